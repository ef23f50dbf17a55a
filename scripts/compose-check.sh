#!/usr/bin/env bash
# Builds the image, and runs compose_check.py on a project of its own.
#   compose-check.sh [ENGINE]   ENGINE: a script that manages a Docker engine, with the actions up, seal and down
# Without that script, it uses this machine's Docker. If there is no engine (`ENGINE up` exits with code 3), the test is
# skipped. REQUIRE_COMPOSE=1 makes it fail instead.
set -euo pipefail
cd "$(dirname "$0")/.."
engine=${1:-}
[ -x "$engine" ] || engine=true

not_run() {
    echo "compose: NOT RUN: $1"
    [ "${REQUIRE_COMPOSE:-}" != 1 ] || { echo "compose: failed, because REQUIRE_COMPOSE=1 forbids skipping"; exit 1; }
    exit 0
}

"$engine" up || [ $? = 3 ] || { echo "compose: the engine did not start"; exit 1; }
docker info > /dev/null 2>&1 || not_run "no Docker engine answers"
trap '"$engine" down || true' EXIT
docker compose version > /dev/null 2>&1 || not_run "Docker is running, but Compose v2 is not installed"
docker compose build
"$engine" seal
.venv/bin/python scripts/compose_check.py
