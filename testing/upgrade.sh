#!/usr/bin/env bash
# Upgrades clusters of the release before to the working tree, node by node and under load.
#
#   testing/upgrade.sh         builds that release from git, once, and keeps its insid in target/releases
#   testing/upgrade.sh INSID   uses this program instead
#
# INSIDB_UPGRADE_FROM names the commit of another release, from 944e4c7 on.
set -euo pipefail
release_before=${INSIDB_UPGRADE_FROM:-54c0f2a}

fail() {
    echo "upgrade.sh: $1" >&2
    exit 2
}

# Builds the release's insid at this path.
build() {
    git cat-file -e "$release_before^{commit}" 2>/dev/null ||
        fail "commit $release_before is missing. Run 'git fetch --unshallow', or pass the path of that release's insid."
    # The releases share the builds of their dependencies. New modification times make Cargo build all of InsiDB's crates.
    local work=${1%/*/*}/build
    mkdir -p "$work" "${1%/*}"
    (
        flock 3
        rm -rf "$work/source" && mkdir "$work/source"
        git archive "$release_before" | tar -C "$work/source" --touch -x
        . testing/build-settings.sh
        cd "$work/source"
        cargo build --locked --bin insid --target-dir ../target
        mv ../target/debug/insid "$1"
    ) 3>"$work/lock"
}

[ $# -le 1 ] || fail "usage: testing/upgrade.sh [INSID]"
insid=${1:+$(realpath -m -- "$1")}
cd "$(dirname "$0")/.."
if [ -z "$insid" ]; then
    insid=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases/$release_before/insid")
    [ -x "$insid" ] || build "$insid"
fi
[[ -f $insid && -x $insid ]] || fail "$insid is not a program. Pass the path of the insid of release $release_before."

EARLIER_INSID=$insid cargo test --workspace --locked --test cluster -- upgrade:: --ignored --test-threads 1
