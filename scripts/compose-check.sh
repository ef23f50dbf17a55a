#!/usr/bin/env bash
# Builds the image from a clone as Windows and a strict umask make it, and runs compose_check.py.
#   compose-check.sh [ENGINE]   ENGINE: a script that manages a Docker engine, with the actions up, base, seal and down
#   compose-check.sh ENGINE arm64   builds the image for arm64, which ENGINE emulates, and only casts a vote
#   compose-check.sh ENGINE upgrade   also builds the last release, and only checks that its volumes start, and go back
# Without that script, it uses this machine's Docker. If there is no engine (`ENGINE up` exits with code 3), the test is
# skipped. REQUIRE_COMPOSE=1 makes it fail instead.
set -euo pipefail
cd "$(dirname "$0")/.."
engine=${1:-} mode=${2:-}
[ -x "$engine" ] || engine=true

not_run() {
    echo "compose: NOT RUN: $1"
    [ "${REQUIRE_COMPOSE:-}" != 1 ] || { echo "compose: failed, because REQUIRE_COMPOSE=1 forbids skipping"; exit 1; }
    exit 0
}

"$engine" up || [ $? = 3 ] || { echo "compose: the engine did not start"; exit 1; }
docker info > /dev/null 2>&1 || not_run "no Docker engine answers"
work=$(mktemp -d)
trap '"$engine" down || true; rm -rf "$work"' EXIT
docker compose version > /dev/null 2>&1 || not_run "Docker is running, but Compose v2 is not installed"
clone=$work/psephos
(
    umask 077
    git clone --quiet -c core.autocrlf=true -c core.symlinks=false -c advice.detachedHead=false . "$clone"
    git diff --quiet HEAD || git diff --binary HEAD | git -C "$clone" apply # what is not committed yet
)
base=$(sed -n 's/^ARG BASE_IMAGE=//p' Dockerfile)
"$engine" base "${base//[^0-9.]/}" "${mode#upgrade}"
if [ "$mode" = upgrade ]; then
    last=$(.venv/bin/python -c 'from tests.support.cluster.releases import LAST_COMMIT; print(LAST_COMMIT)')
    git cat-file -e "$last" || not_run "git finds no commit $last here: run 'git fetch --unshallow'"
    mkdir "$work/last"
    git archive "$last" | tar -x -C "$work/last"
    sed -i 's/image: psephos$/&:last/' "$work/last/docker-compose.yml"
    (cd "$work/last" && PSEPHOS_BASE_IMAGE=$base docker compose build)
elif [ "$mode" = arm64 ]; then
    base=arm64v8/$base
    sed -i 's/image: psephos$/&:arm64/' "$clone/docker-compose.yml" # this machine's own image keeps its name
fi
(cd "$clone" && PSEPHOS_BASE_IMAGE=$base docker compose build)
"$engine" seal
.venv/bin/python scripts/compose_check.py "$clone" "$mode"
