#!/usr/bin/env bash
# Shows that a backup can be restored, and how long that takes:
#
# 1. Check the file, or the newest backup of a directory. If its cluster has archived its log there, check the whole archive too.
# 2. Restore it below TMPDIR (/var/tmp), and start a node on loopback under a secret of its own.
# 3. Take a backup of that node, and compare its counts and hash with those of the file.
#
# If the directory has the backups of several clusters, the variable CLUSTER chooses one by its id.
# Needs insid, insic and jq on the PATH. Leaves nothing behind.
set -euo pipefail
[ $# = 1 ] || [ $# = 2 ] || { echo "usage: $0 BACKUP_FILE_OR_DIR [IDENTITY_FILE]" >&2; exit 2; }
identity=(${2:+--identity "$2"})
export TMPDIR=${TMPDIR:-/var/tmp}
# The settings of a real node must not reach this one: it would use that node's directory, peers or bucket.
unset "${!INSIDB_@}" NOTIFY_SOCKET

fail() {
    echo "the drill FAILED: $*" >&2
    exit 1
}

# A scheduled backup has its time in its name, which survives copying. Other files count from their last change.
newest_in() {
    TZ=UTC find -L "$1" -maxdepth 1 -type f -name "${CLUSTER:+insidb-$CLUSTER}*" \( -name '*.zst' -o -name '*.zst.age' \) -printf '%TY%Tm%TdT%TH%TM%TS %p\n' |
        sed -E 's/^\S+ (.*-([0-9]{8}T[0-9]{6})Z\.zst(\.age)?)$/\2 \1/' | LC_ALL=C sort | tail -n 1 | cut -d ' ' -f 2-
}

clean_up() {
    if [ -n "$node" ] && kill "$node" 2>/dev/null; then wait "$node" || true; fi
    rm -rf "$work"
}

hash insid insic jq
backup=$1
[ ! -d "$1" ] || backup=$(newest_in "$1")
[ -n "$backup" ] || fail "$1 holds no backup (*.zst)"
expected=$(insic backup --check "$backup" "${identity[@]}" --json) || fail "$backup cannot be used. $expected"
echo "$backup, made at $(jq -r .created <<<"$expected")"
cluster=$(jq -r .cluster_id <<<"$expected")
# A founded cluster has a UUID of version 4. Unlike a restored one, it is not the successor of the others.
if [ -d "$1" ] && [ -z "${CLUSTER:-}" ] && [ "${cluster:14:1}" = 4 ]; then
    other=$(find -L "$1" -maxdepth 1 -name 'insidb-*-*-*-*-*-*Z.zst*' ! -name "insidb-$cluster-*" -print -quit)
    [ -z "$other" ] || fail "cluster $cluster began empty, and $other is another's. Choose one with CLUSTER=ID"
fi
if [ -d "$1/insidb-$cluster-log" ]; then
    insic backup --check "$1" --cluster "$cluster" "${identity[@]}" || fail "the archive cannot be used"
fi

node='' work=$(mktemp -d -p "$TMPDIR")
trap clean_up EXIT
config=$work/insid.toml
head -c 32 /dev/urandom | base64 >"$work/secret"
cat >"$config" <<END
data_dir = "data"
instance_secret_file = "secret"
public_address = "127.0.0.1:0"
private_address = "127.0.0.1:0"
log_level = "error"
END

began_ms=$(date +%s%3N)
insid restore "$backup" "${identity[@]}" --data-dir "$work/data" >/dev/null || fail "the backup was not restored"
insid run --config "$config" 2>"$work/log" &
node=$!
deadline=$((SECONDS + 600))
until insid health --config "$config" 2>/dev/null; do
    kill -0 $node 2>/dev/null || fail "the restored node has ended: $(tail -n 1 "$work/log")"
    ((SECONDS < deadline)) || fail "the restored node is not ready after ten minutes"
    sleep 0.1
done
took_ms=$(($(date +%s%3N) - began_ms))

INSIDB_URL=http://$(jq -r .public "$work/data/addresses.json")
INSIDB_ADMIN_URL=http://$(jq -r .private "$work/data/addresses.json")
INSIDB_API_KEY=$(insid root-key --config "$config")
export INSIDB_URL INSIDB_ADMIN_URL INSIDB_API_KEY
found=$(insic backup - | insic backup --check - --json) || fail "the restored node cannot be read. $found"

printf '%-14s %32s  %32s\n' '' backup restored
for field in keys expiring_keys bytes api_keys data_hash; do
    printf '%-14s %32s  %32s\n' $field "$(jq -r .$field <<<"$expected")" "$(jq -r .$field <<<"$found")"
done
# Keys may have expired since the backup. The hash covers those that never do.
jq -e --argjson backup "$expected" '
    def lasting: [.data_hash, .api_keys, .keys - .expiring_keys];
    .data_hash != null and lasting == ($backup | lasting)
        and (.keys < $backup.keys or [.keys, .bytes] == [$backup.keys, $backup.bytes])
' <<<"$found" >/dev/null || fail "the restored data differs from the backup"
printf 'the drill passed: restored and ready in %d.%d s, with %s on disk\n' \
    $((took_ms / 1000)) $((took_ms % 1000 / 100)) "$(du -sh "$work/data" | cut -f 1)"
