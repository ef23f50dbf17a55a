#!/usr/bin/env bash
# Builds and starts the Compose network, casts votes while killing containers, and then removes the network.
#   compose-check.sh [ENGINE]   ENGINE: a script that manages a Docker engine, with the actions up, seal and down
# If there is no engine (`ENGINE up` exits with code 3), the test is skipped. REQUIRE_COMPOSE=1 makes it fail instead.
set -euo pipefail
cd "$(dirname "$0")/.."
engine=${1:-}
[ -x "$engine" ] || engine=''
python=.venv/bin/python

not_run() {
    echo "compose: NOT RUN: $1"
    [ "${REQUIRE_COMPOSE:-}" != 1 ] || { echo "compose: failed, because REQUIRE_COMPOSE=1 forbids skipping"; exit 1; }
    exit 0
}

if [ -n "$engine" ]; then
    code=0
    "$engine" up || code=$?
    [ "$code" != 3 ] || not_run "no Docker engine is available on this machine"
    [ "$code" = 0 ] || { echo "compose: the engine did not start (exit code $code)"; exit 1; }
elif ! docker info > /dev/null 2>&1; then
    not_run "no Docker engine answers and nothing here can start one"
fi

compose=(docker compose --project-name psephos-check)
# Port 0 lets Docker choose a free port. This avoids conflicts with a network that is already running on this machine.
export PSEPHOS_GATEWAY_PORT=0 PSEPHOS_RPC_PORT_1=0 PSEPHOS_RPC_PORT_2=0 PSEPHOS_RPC_PORT_3=0 PSEPHOS_BOOTNODE_PORT=0
export PSEPHOS_OBSERVER_PORT=0 PSEPHOS_PROMETHEUS_PORT=0 PSEPHOS_GRAFANA_PORT=0

finish() {
    code=$?
    [ "$code" = 0 ] || "${compose[@]}" logs --no-color --tail 40 || true
    "${compose[@]}" --profile observer down --volumes --timeout 20 || true
    [ -z "$engine" ] || "$engine" down || true
    exit "$code"
}
trap finish EXIT

docker compose version > /dev/null 2>&1 || not_run "Docker is running, but Compose v2 is not installed"
"${compose[@]}" build
[ -z "$engine" ] || "$engine" seal
"${compose[@]}" up --detach --wait
# Act as a backend twice: first from a container on the Docker network, then from the host through the published port.
"${compose[@]}" run --rm --no-deps -T --entrypoint python bootnode - http://blockchain-service:8003 4242 20 \
    < scripts/compose_client.py
"$python" scripts/compose_client.py "http://$("${compose[@]}" port gateway 8003)" 4243 20
"$python" scripts/compose_check.py "${compose[@]}"
echo "compose: passed"
