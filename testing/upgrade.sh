#!/usr/bin/env bash
# Upgrades clusters of the release before to the working tree, node by node and under load, and one of an older release at once.
#
#   testing/upgrade.sh                 builds both releases from git, once, and keeps their insid in target/releases
#   testing/upgrade.sh INSID [OLDER]   uses these programs instead
set -euo pipefail
shopt -s inherit_errexit
release_before=54c0f2a
older_release=8da595f

fail() {
    echo "upgrade.sh: $1" >&2
    exit 2
}

# built COMMIT: prints the path of that release's insid, and builds it if it is missing.
built() {
    local releases work
    releases=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases")
    echo "$releases/$1/insid"
    [ ! -x "$releases/$1/insid" ] || return 0
    git cat-file -e "$1^{commit}" 2>/dev/null ||
        fail "commit $1 is missing. Run 'git fetch --unshallow', or pass the path of that release's insid."
    # The releases share the builds of their dependencies. New modification times make Cargo build all of InsiDB's crates.
    work=$releases/build
    mkdir -p "$work" "$releases/$1"
    (
        flock 3
        rm -rf "$work/source" && mkdir "$work/source"
        git archive "$1" | tar -C "$work/source" --touch -x
        . testing/build-settings.sh
        cd "$work/source"
        cargo build --locked --bin insid --target-dir ../target
        mv ../target/debug/insid "$releases/$1/insid"
    ) 3>"$work/lock"
}

[ $# -le 2 ] || fail "usage: testing/upgrade.sh [INSID [OLDER]]"
insid=${1:+$(realpath -m -- "$1")}
older=${2:+$(realpath -m -- "$2")}
cd "$(dirname "$0")/.."
insid=${insid:-$(built $release_before)}
older=${older:-$(built $older_release)}
for program in "$insid" "$older"; do
    [[ -f $program && -x $program ]] || fail "$program is not a program. Pass the path of an insid."
done

EARLIER_INSID=$insid OLDER_INSID=$older cargo test --workspace --locked --test cluster --test faults -- upgrade:: after_the_upgrade --ignored --test-threads 1
