#!/usr/bin/env bash
# Starts a node, writes, restarts it in order and after a kill, and reads. Then writes to a cluster of three.
# It runs on Linux and on macOS, whose bash has version 3.
#
#   testing/smoke.sh DIR    DIR holds insid and insic
set -euo pipefail
[ $# = 1 ] || { echo "usage: $0 DIR" >&2; exit 2; }
PATH=$(cd "$1" && pwd):$PATH
home=$(mktemp -d)
node=
export XDG_CONFIG_HOME=$home

end() {
    local status=$?
    [ -z "$node" ] || stop TERM || status=1
    [ $status = 0 ] || tail -n 40 "$home/log" >&2
    rm -rf "$home"
    exit $status
}
trap end EXIT

fail() {
    echo "smoke.sh: $1" >&2
    exit 1
}

# start DIR OPTION...: returns once insic can use the node.
start() {
    local line deadline=$((SECONDS + 120))
    : >"$home/out"
    insid dev --data-dir "$home/$1" --public 127.0.0.1:0 --private 127.0.0.1:0 --resp 127.0.0.1:0 "${@:2}" \
        >"$home/out" 2>>"$home/log" &
    node=$!
    until line=$(grep -m 1 'export INSIDB_' "$home/out"); do
        kill -0 "$node" || fail "the node has ended"
        [ $SECONDS -lt $deadline ] || fail "the node is not ready"
        sleep 0.1
    done
    eval "$line"
}

# stop SIGNAL
stop() {
    local process=$node
    node=
    kill -s "$1" "$process"
    wait "$process" 2>/dev/null
}

# prints TEXT COMMAND...
prints() {
    local printed
    printed=$("${@:2}")
    [ "$printed" = "$1" ] || fail "'${*:2}' has printed '$printed' instead of '$1'"
}

# A value of this size gets a file of its own at a checkpoint.
large=$(printf '%09000d' 7)
# The default of macOS, which the node must raise.
ulimit -S -n 256
start single
insic set greeting hello
insic set large "$large"
insic set --ttl 1h expiring v
insic cache set cached v
prints v insic cache get cached
insic redis HSET hash field value >/dev/null
prints '{"result":"value"}' insic --json redis EVAL "return redis.call('HGET', KEYS[1], 'field')" 1 hash
files=$(curl -sf "$INSIDB_ADMIN_URL/metrics" | sed -n 's/^process_max_fds //p')
[ "${files:-0}" -gt 256 ] || fail "the node may open only '$files' files"
stop TERM || fail "the node has not stopped in order"

start single
prints hello insic get greeting
prints "$large" insic get large
prints 1 insic bump counter
stop KILL || true

start single
prints 2 insic bump counter
prints v insic get expiring
prints '{"result":"value"}' insic --json redis HGET hash field
insic backup "$home/backup.zst" >/dev/null
insic backup --check "$home/backup.zst" >/dev/null
stop TERM || fail "the node has not stopped in order"

start cluster --nodes 3
insic set greeting "hello, all"
prints "hello, all" insic get greeting
echo "The smoke test has passed on $(uname)."
