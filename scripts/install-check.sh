#!/usr/bin/env bash
# Installs Psephos as a new user would, starts a network and casts a vote, once for each Python:
#   install-check.sh 3.11 3.13 3.14
#
# It runs `make up` in a copy of the checkout. A Python that is not on the PATH comes from conda-forge, by micromamba.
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

# Casts a vote on the network in $data, loads a page, and stops the network.
vote() {
    "$psephos" status --json --data-dir "$data" > "$work/status.json" || true
    "$python" - "$work/status.json" << 'END'
import json, sys, urllib.request as web
processes = json.load(open(sys.argv[1]))["processes"]
url = next(process["url"] for process in processes if process["kind"] == "gateway")
fetch = web.build_opener(web.ProxyHandler({})).open
vote = json.dumps({"voter_id": "alice", "election_id": 1, "choice": 0}).encode()
headers = {"content-type": "application/json", "prefer": "wait=30"}
answer = json.load(fetch(web.Request(f"{url}/api/votes/submit", vote, headers), timeout=60))
assert answer["status"] == "confirmed", answer
for page in ("/", "/check.html"):
    assert b"Psephos" in fetch(url + page, timeout=60).read(), page
END
    "$psephos" down --data-dir "$data"
    psephos=''
}

for version in "$@"; do
    python=python$version
    if ! "$python" -c 'import venv, ensurepip' 2> /dev/null; then
        if ! command -v micromamba > /dev/null; then
            echo "install-check: Python $version NOT CHECKED: there is neither $python nor micromamba"
            continue
        fi
        micromamba create --quiet --yes --prefix "$work/python-$version" --override-channels -c conda-forge "python=$version"
        python=$work/python-$version/bin/python
    fi
    clone=$work/$version data=$work/$version/data
    mkdir "$clone"
    git -C "$root" ls-files -z | tar -C "$root" -c --null -T - | tar -C "$clone" -x
    psephos=$clone/.venv/bin/psephos
    make -s -C "$clone" up PYTHON="$python" ARGS="--detach $(ports)" > "$work/up.log" 2>&1 ||
        { cat "$work/up.log"; exit 1; }
    if grep 'pip takes over' "$work/up.log"; then cat "$clone/.venv/install.log"; exit 1; fi
    "$psephos" sim --plan liar-among-four --out "$clone/report" > /dev/null
    vote
    echo "install-check: Python $version installs, starts a network and confirms a vote"
done
