#!/bin/bash
# Fetches the chain, and each host's keys and settings, over ssh. It saves what it can, and fails if anything is
# missing. docs/guides/backup.md describes the archives and these variables.
set -euo pipefail
: "${VALIDATORS:?expected the hosts of the validators, like \"host-1 host-2\", in /etc/psephos/backup.env}"
: "${GATEWAYS?expected the hosts of the gateways, like \"host-5 host-6\", in /etc/psephos/backup.env}"
: "${KEEP:=7}" "${ARCHIVES:=/var/backups/psephos}" "${METRICS:=/var/lib/prometheus/node-exporter}"
RESERVE_KIB=1048576 # with less free space, a node refuses outsiders' transactions
CHAIN_MEMBER='^[-d](\S+ +){5}backups/latest/(backup\.json|chain(/\w[\w.-]*)*/?)$' # a line of `tar -tv`

fail() { echo "backup: $*" >&2; exit 1; }

# on HOST COMMAND [TIME_LIMIT]. A host with a hung disk still answers ssh, and must not hold up the others.
on() {
    timeout --foreground --verbose "${3:-10m}" \
        ssh -oBatchMode=yes -oConnectTimeout=20 -oServerAliveInterval=20 "$1" "set -e; cd /srv/psephos; $2"
}

# Runs a step up to its first error, and sets `status`. In a condition, bash would ignore `set -e`.
attempt() {
    set +e
    (set -e; "$@")
    status=$?
    set -e
    rm -f .incoming/*
}

# store NAME NEWEST DATED: puts two checked archives in place, and only then deletes the oldest of that name.
store() {
    mkdir -p "$1"
    sync "$2" "$3"
    ln -f "$3" "$1/$(date -u +%Y-%m-%dT%H%M%S.%3NZ).tgz"
    mv "$2" "$1.tgz"
    sync -f .
    printf '%s\n' "$1"/*Z.tgz | head -n "-$KEEP" | xargs -r rm
    echo "backup: saved $PWD/$1.tgz"
}

# save_files HOST KIND OTHER_KIND NEEDED...: archives a host, without the folder of the other kind of process.
# It also leaves out backups/, which the patterns name for operators who still run the commands of release 2.1.0.
save_files() {
    local files listed needed
    files=$(on "$1" 'ls -d */*' | grep -E "$patterns" | grep -v -e "^$3" -e ^backups/)
    on "$1" 'tar -chzT -' <<< "$files" > .incoming/newest
    listed=$(tar -tzf .incoming/newest)
    for needed in '[^/]*\.key' genesis.json "${@:4}"; do
        grep -qx "$2/$needed" <<< "$listed" || fail "$1 has no file that matches $2/$needed"
    done
    # A gateway erases an election's key after the election, so no archive but the newest may have it.
    on "$1" 'tar --exclude=election-keys -chzT -' <<< "$files" > .incoming/dated
    gzip -t < .incoming/dated
    store "$2s/$1" .incoming/newest .incoming/dated
}

manifest_of() { tar -xzOf "$1" --occurrence backups/latest/backup.json; }

height_in() { grep -oP '"height": ?\K\d+' | sed -n 1p; }

# Prints the validators' hosts, the one with the longest chain first. Also deletes a copy that a power cut has left.
by_height() {
    for host in $VALIDATORS; do
        echo "$(on "$host" 'rm -rf .backup; curl -sm 20 http://localhost:8001/health' | height_in) $host"
    done | sort -snrt ' ' -k 1,1 | cut -d ' ' -f 2
}

# require_room WHERE NEEDED_KIB FREE_KIB
require_room() { [ "$3" -gt "$2" ] || fail "$1 has $3 KiB free, and a copy of the chain needs $2. Free some space"; }

# save_chain HOST
save_chain() {
    local size_kib members listed found height last_height
    size_kib=$(on "$1" 'du -sk validator/chain/ || true' | grep -oE '^[0-9]+') # files may vanish while du counts
    require_room "$1" $((size_kib + RESERVE_KIB)) "$(on "$1" 'df -k --output=avail .' | tail -n 1)"
    require_room "$PWD" $((size_kib + RESERVE_KIB)) "$(df -k --output=avail . | tail -n 1)"
    on "$1" 'trap "rm -rf .backup" EXIT
        psephos backup .backup/backups/latest --node validator >&2
        tar -czC .backup backups/latest/backup.json backups/latest/chain' 5h > .incoming/chain
    # Other hosts unpack this archive beside their own keys and settings.
    members=$(tar --numeric-owner -tvzf .incoming/chain)
    if grep -m 1 -vP "$CHAIN_MEMBER" <<< "$members" >&2; then
        fail "$1 has sent the file above, which is not part of a chain. Check that host for a break-in"
    fi
    listed=$(manifest_of .incoming/chain | grep -oP '"sha256": "0x\K\w+' | sort)
    found=$(tar -xzf .incoming/chain -C .incoming --to-command=sha256sum backups/latest/chain | cut -c -64 | sort)
    [ "$found" = "$listed" ] || fail "the chain from $1 does not match its checksums"
    height=$(manifest_of .incoming/chain | height_in)
    last_height=$(manifest_of chain.tgz 2> /dev/null | height_in) || last_height=0
    [ "$height" -ge "$last_height" ] || fail "$1 has only $height blocks, but $PWD/chain.tgz has $last_height"
    store chain .incoming/chain .incoming/chain
}

[[ $KEEP =~ ^[1-9][0-9]*$ ]] || fail "KEEP is '$KEEP'; expected a number of archives, at least 1"
patterns=$(cat "$(dirname "$0")/../backup.patterns")
umask 077
mkdir -p "$ARCHIVES/.incoming"
cd "$ARCHIVES"
exec 9< .
flock -n 9 || fail "another backup is running in $PWD"
rm -f .incoming/* # a killed run may have left a link to a stored archive

missing=()
for host in $VALIDATORS; do
    attempt save_files "$host" validator gateway node.toml
    ((status == 0)) || missing+=("$host")
done
for host in $GATEWAYS; do
    attempt save_files "$host" gateway validator gateway.toml master.secret
    ((status == 0)) || missing+=("$host")
done
for host in $(by_height); do
    attempt save_chain "$host"
    if ((status == 0)); then break; fi
done
((status == 0)) || missing+=(chain)
((${#missing[@]} == 0)) || fail "NOT saved: ${missing[*]}. Earlier archives are kept. Fix the errors above, and repeat"

echo "psephos_backup_success_timestamp_seconds $(date +%s)" > "$METRICS/psephos-backup.new"
chmod 644 "$METRICS/psephos-backup.new"
mv "$METRICS/psephos-backup.new" "$METRICS/psephos-backup.prom"
