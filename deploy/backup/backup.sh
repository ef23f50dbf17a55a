#!/bin/bash
# Fetches the chain, and each host's keys and settings, over ssh. It saves what it can, and fails if anything is
# missing. docs/guides/backup.md describes the archives and these variables.
set -euo pipefail
: "${VALIDATORS:?expected the hosts of the validators, like \"host-1 host-2\", in /etc/psephos/backup.env}"
: "${GATEWAYS?expected the hosts of the gateways, like \"host-5 host-6\", in /etc/psephos/backup.env}"
: "${KEEP:=7}" "${FILES_MIB:=16}" "${ARCHIVES:=/var/backups/psephos}" "${METRICS:=/var/lib/prometheus/node-exporter}"
RESERVE_KIB=1048576 # with less free space, a node refuses outsiders' transactions
# A line of `tar -tv`: the mode, owner, size, date, time and name. Root unpacks it, so no file may be setuid or setgid.
# Nor may a folder, since tar lists a sparse file as a folder if its name ends in "/". So hosts pack with --mode=g-s.
PLAIN_MEMBER='^[-d][-rwx]{8}[-xtT] '
CHAIN_MEMBER=$PLAIN_MEMBER'(\S+ +){2}\d+-\d\d-\d\d \S+ backups/latest/(backup\.json|chain(/\w[\w.-]{0,99}){0,2}/?)$'
# Reads paths, and prints links in them that leave their process's folder, such as validator/node.key -> /etc/shadow.
FIND_LEAVING_LINKS='while read -r path; do find -L "$path" -xtype l \
    ! -exec sh -c "realpath -m --relative-base=\"\$0\" \"\$1\" | grep -qzv ^/" "${path%%/*}" {} \; -print -quit; done'

# Passes on a text that may come from a host. With escape codes, the host could hide the errors on a terminal.
tell() { LC_ALL=C.UTF-8 sed 's/[[:cntrl:]]/ /g' >&2; }

fail() { echo "backup: $*" | tell; exit 1; }

too_large() {
    fail "what $1 has sent is too large: over $(($2 / 1024)) MiB. For a chain, free space in $PWD; else raise FILES_MIB"
}

# at_most HOST KIB: passes on what a host has sent, and fails if there is more.
at_most() {
    local more
    head -c "$2K" || fail "what $1 has sent cannot be passed on: it is damaged, or $PWD is full"
    more=$(head -c 1 | wc -c) || fail "what $1 has sent cannot be measured"
    ((more == 0)) || too_large "$@"
}

# on HOST COMMAND [TIME_LIMIT KIB]. A host with a hung disk still answers ssh, and must not hold up the others.
on() {
    { timeout --foreground --verbose "${3:-10m}" \
        ssh -oBatchMode=yes -oConnectTimeout=20 -oServerAliveInterval=20 "$1" "set -e; cd /srv/psephos; $2" 2>&1 >&3 |
        at_most "$1" "$files_kib" | tell; } 3>&1 | at_most "$1" "${4:-$files_kib}"
}

# Runs a step up to its first error, and sets `status`. In a condition, bash would ignore `set -e`.
attempt() {
    set +e
    (set -e; "$@")
    status=$?
    set -e
    rm -f .incoming/*
}

# check_archive HOST FILE KIB MEMBER WHAT: checks the unpacked size, and that each line of `tar -tv` matches MEMBER.
check_archive() {
    gzip -dc < "$2" | at_most "$1" "$3" | tar --numeric-owner -itv | at_most "$1" "$files_kib" > .incoming/list || {
        ((PIPESTATUS[1] || PIPESTATUS[3])) || fail "the archive from $1 is cut short or damaged"
        exit 1 # `at_most` has said why
    }
    if grep -m 1 -vP "$4" .incoming/list >&2; then
        fail "$1 has sent the link or file above, which is not part of $5. Check that host for a break-in"
    elif (($? != 1)); then # only 1 means that grep has read all lines, and found none
        fail "the names in the archive from $1 cannot be checked. Check that host for a break-in"
    fi
    awk -v most="$3" '{ sum += $3 } END { exit sum > 1024 * most }' .incoming/list || too_large "$1" "$3" # sparse files
}

# save_files HOST KIND OTHER_KIND NEEDED...: archives a host, without the folder of the other kind of process.
# It also leaves out backups/, which the patterns name for operators who still run the commands of release 2.1.0.
save_files() {
    local files links listed needed name=$2s/$1
    # A power cut may have left a copy of the chain.
    files=$(on "$1" 'rm -rf .backup; ls -d */*' | grep -E "$patterns" | grep -v -e "^$3" -e ^backups/)
    links=$(on "$1" "$FIND_LEAVING_LINKS" <<< "$files")
    [ -z "$links" ] || fail "$1 has a link that leaves its folder: $links. Put the file itself in its place"
    on "$1" 'tar --mode=g-s --hard-dereference -chzT -' <<< "$files" > .incoming/newest
    # A gateway erases an election's key after the election, so no archive but the newest may have it.
    on "$1" 'tar --mode=g-s --hard-dereference --exclude=election-keys -chzT -' <<< "$files" > .incoming/dated
    check_archive "$1" .incoming/newest "$files_kib" "$PLAIN_MEMBER" "keys and settings"
    check_archive "$1" .incoming/dated "$files_kib" "$PLAIN_MEMBER" "keys and settings"
    listed=$(tar -tzf .incoming/newest)
    for needed in '[^/]*\.key' genesis.json "${@:4}"; do
        grep -qx "$2/$needed" <<< "$listed" || fail "$1 has no file that matches $2/$needed"
    done
    mkdir -p "$name"
    store .incoming/dated "$name/$(date -u +%Y-%m-%dT%H%M%S.%3NZ).tgz"
    store .incoming/newest "$name.tgz"
    printf '%s\n' "$name"/*Z.tgz | head -n "-$KEEP" | xargs -r rm
}

# store FILE NAME: puts a checked archive in place, so that it survives a power cut.
store() {
    sync "$1"
    mv "$1" "$2"
    sync -f .
    echo "backup: saved $PWD/$2"
}

manifest() { tar -xzO --occurrence backups/latest/backup.json; }

# values_of FIELD: the numbers in a manifest. Many matches in one line would take grep hours.
values_of() { tr ',{' '\n' | grep -oP "^ *\"$1\": ?(\"0x)?\K\w+"; }

# Prints the validators' hosts: those without a copy of the chain first, and then the one whose copy is oldest.
by_age() {
    for host in $VALIDATORS; do
        echo "$(date -r "chains/$host.tgz" +%s%N 2> /dev/null || echo 0) $host"
    done | sort -sn | cut -d ' ' -f 2
}

# save_chain HOST: replaces that host's copy, and no other.
save_chain() {
    local needed_kib free_kib room_kib most_kib listed found height last_height=0 copy=chains/$1.tgz
    needed_kib=$(on "$1" 'du -sk validator/chain/ || true' | grep -oE '^[0-9]+') # files may vanish while du counts
    needed_kib=$((needed_kib + RESERVE_KIB))
    free_kib=$(on "$1" 'df -k --output=avail .' | tail -n 1 | tr -cd 0-9)
    [ "$free_kib" -gt "$needed_kib" ] || fail "$1 has $free_kib KiB free, and a copy needs $needed_kib. Free some space"
    room_kib=$(($(df -k --output=avail . | tail -n 1) + $(du -sk chains | cut -f 1) - RESERVE_KIB))
    most_kib=$((room_kib / ($(wc -w <<< "$VALIDATORS") + 1))) # a share for each copy, and one for the copy that arrives
    ((most_kib > 0)) || fail "$PWD has less than $RESERVE_KIB KiB free, and so no room for a chain. Free some space"
    on "$1" 'trap "rm -rf .backup" EXIT
        psephos backup .backup/backups/latest --node validator >&2
        tar --mode=g-s -czC .backup backups/latest/backup.json backups/latest/chain' 5h "$most_kib" > .incoming/chain
    # Other hosts unpack this archive beside their own keys and settings.
    check_archive "$1" .incoming/chain "$most_kib" "$CHAIN_MEMBER" "a chain"
    manifest < .incoming/chain | at_most "$1" "$files_kib" > .incoming/manifest
    listed=$(values_of sha256 < .incoming/manifest | sort)
    found=$(tar -xzf .incoming/chain -C .incoming --to-command=sha256sum backups/latest/chain | cut -c -64 | sort)
    [ "$found" = "$listed" ] || fail "the chain from $1 does not match its checksums"
    height=$(values_of height < .incoming/manifest | sed -n 1p)
    if [ -e "$copy" ]; then
        last_height=$(manifest < "$copy" | values_of height | sed -n 1p) ||
            fail "the height of $PWD/$copy cannot be read. If that copy is damaged, move it away"
    fi
    [ "$height" -ge "$last_height" ] || fail "$1 has only $height blocks, but $PWD/$copy has $last_height"
    ln .incoming/chain .incoming/latest
    store .incoming/chain "$copy"
    store .incoming/latest chain.tgz
}

[[ $KEEP =~ ^[1-9][0-9]*$ ]] || fail "KEEP is '$KEEP'; expected a number of archives, at least 1"
[[ $FILES_MIB =~ ^[1-9][0-9]*$ ]] || fail "FILES_MIB is '$FILES_MIB'; expected a number of MiB, at least 1"
files_kib=$((1024 * FILES_MIB))
patterns=$(cat "$(dirname "$0")/../backup.patterns")
umask 077
mkdir -p "$ARCHIVES/.incoming" "$ARCHIVES/chains"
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
status=1 # until a chain is saved
for host in $(by_age); do
    attempt save_chain "$host"
    if ((status == 0)); then break; fi
    echo "backup: the chain of $host is not saved, for the reason above" >&2
done
((status == 0)) || missing+=(chain)
((${#missing[@]} == 0)) || fail "NOT saved: ${missing[*]}. Earlier archives are kept. Fix the errors above, and repeat"

echo "psephos_backup_success_timestamp_seconds $(date +%s)" > "$METRICS/psephos-backup.new"
chmod 644 "$METRICS/psephos-backup.new"
mv "$METRICS/psephos-backup.new" "$METRICS/psephos-backup.prom"
