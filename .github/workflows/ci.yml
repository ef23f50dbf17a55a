# Runs the parts of .ci/run side by side, each on a machine of its own.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: echo "parts=$(bash .ci/run --list | jq --raw-input . | jq --slurp --compact-output .)" >> "$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests read earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: |
            3.14
            3.13
            3.11
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # As root, the script installs what a part needs, and can make network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" bash .ci/run "$PART"
        env:
          PART: ${{ matrix.part }}
          REQUIRE_COMPOSE: "1"

  platform:
    name: ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    env:
      PYTHON: python3.13
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - run: make test
      - run: scripts/install-check.sh 3.13
      - if: runner.os == 'Linux'
        run: REQUIRE_COMPOSE=1 scripts/compose-check.sh
