#!/usr/bin/env bash
# Installs Psephos as a new user would, starts a network, and casts an open and a secret vote:  install-check.sh WAY...
#   3.11 to 3.14      `make up` with this Python. One that is not on the PATH comes from conda-forge, by micromamba
#   lowest, highest   the package, with the lowest or the highest versions of its dependencies that pyproject.toml allows
# Each works in a copy of the checkout.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
work=$(mktemp -d)
psephos=''

finish() {
    if [ -x "$psephos" ]; then
        "$psephos" logs --data-dir "$data" --lines 10 || true
        "$psephos" down --data-dir "$data" || true
    fi
    rm -rf "$work"
}
trap finish EXIT

# Prints the options for a network on free ports.
ports() {
    local first
    first=$("$python" -c '
import itertools, socket
def is_used(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
print(next(first for first in itertools.count(31000, 20) if not any(map(is_used, range(first, first + 20)))))')
    echo "--gateway-port $first --rpc-port $((first + 1)) --p2p-port $((first + 8)) --bootnode-port $((first + 15))"
}

# Casts the votes on the network in $data, loads a page, and stops the network.
vote() {
    "$psephos" status --json --data-dir "$data" > "$work/status.json" || true
    "$python" - "$work/status.json" << 'END'
import json, sys, time, urllib.request as web
processes = json.load(open(sys.argv[1]))["processes"]
url = next(process["url"] for process in processes if process["kind"] == "gateway")
fetch = web.build_opener(web.ProxyHandler({})).open
deadline_s = time.monotonic() + 120
while not json.load(fetch(f"{url}/api/elections/1000", timeout=60))["takes_ballots"]:
    assert time.monotonic() < deadline_s, "the trustees have made no key for the secret demo"
    time.sleep(0.2)
headers = {"content-type": "application/json", "prefer": "wait=30"}
for election in (1, 1000):
    vote = json.dumps({"voter_id": "alice", "election_id": election, "choice": 0}).encode()
    response = json.load(fetch(web.Request(f"{url}/api/votes/submit", vote, headers), timeout=60))
    assert response["status"] == "confirmed", response
assert response["tracker"], response
for page in ("/", "/check.html", "/openapi.json"):
    assert b"Psephos" in fetch(url + page, timeout=60).read(), page
END
    "$psephos" down --data-dir "$data"
    psephos=''
}

# make_up VERSION
make_up() {
    if ! has_python "$1"; then
        micromamba create --quiet --yes --prefix "$work/python-$1" --override-channels -c conda-forge "python=$1"
        python=$work/python-$1/bin/python
    fi
    # In a shell that is set up for another project. tests/repository/test_shells.py has more of these, without an index.
    mkdir -p "$work/backend/gateway"
    touch "$work/backend/gateway/__init__.py"
    PYTHONPATH=$work/backend PIP_USER=1 PIP_TARGET=$work/backend \
        make -s -C "$clone" up PYTHON="$python" ARGS="--detach $(ports)" > "$work/up.log" 2>&1 ||
        { cat "$work/up.log"; exit 1; }
    if grep 'pip takes over' "$work/up.log" || (($? != 1)); then cat "$clone/.venv/install.log"; exit 1; fi
}

# package_up RESOLUTION
package_up() {
    python=$clone/.venv/bin/python
    "$root/.venv/bin/python" -m venv --without-pip "$clone/.venv"
    # With -r, the dependencies count as direct ones. Only versions with a wheel count: older ones predate this Python.
    "$root/.venv/bin/uv" pip install --system-certs --python "$python" --resolution "$1" \
        --only-binary=:all: --no-binary=psephos --all-extras -r "$clone/pyproject.toml" "$clone"
    # shellcheck disable=SC2046  # several options
    "$psephos" up --detach --data-dir "$data" $(ports) > "$work/up.log" 2>&1 || { cat "$work/up.log"; exit 1; }
}

has_python() { "python$1" -c 'import venv, ensurepip' 2> /dev/null; }

for way in "$@"; do
    if [[ $way = 3.* ]] && ! has_python "$way" && ! command -v micromamba > /dev/null; then
        echo "install-check: Python $way NOT CHECKED: there is neither python$way nor micromamba"
        continue
    fi
    clone=$work/$way data=$work/$way/data python=python$way
    mkdir "$clone"
    git -C "$root" ls-files -z | tar -C "$root" -c --null -T - | tar -C "$clone" -x
    psephos=$clone/.venv/bin/psephos
    case $way in
        lowest) package_up lowest-direct ;;
        highest) package_up highest ;;
        *) make_up "$way" ;;
    esac
    "$psephos" sim --plan liar-among-four --out "$clone/report" > /dev/null
    vote
    echo "install-check: $way: it installs, starts a network, and confirms an open and a secret vote"
done
