# Finds what changes without a commit: known faults of the locked dependencies, and new releases that break us.
name: Weekly

on:
  schedule:
    - cron: "23 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.13"] # each has its own binding of LevelDB
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install pip-audit
      - run: pip-audit --disable-pip --require-hashes -r requirements.lock -r requirements-installer.lock

  newest:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      PYTHON: python3.14
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.14"
      - run: make environment-dev
      - run: scripts/install-check.sh highest
      - run: .venv/bin/uv pip install --upgrade --all-extras --group dev -r pyproject.toml
      - run: make test TESTS="-k 'not listed_with_a_licence'" # that test expects the locked versions
