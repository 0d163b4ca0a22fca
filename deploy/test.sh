#!/usr/bin/env bash
# The last stage of CI: runs the named checks of deploy/checks, or all but `rollout` and `chart`. Needs root,
# and install-tools.sh before it.
#
#   PROGRAMS       the directory with insid and insic (target/debug)
#   OLD_PROGRAMS   those of the release before, which the package is upgraded from (the same)
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
TOOLS=$(realpath -e "$target/deploy-tools")
PROGRAMS=$(realpath -e "${PROGRAMS:-$target/debug}")
OLD_PROGRAMS=$(realpath -e "${OLD_PROGRAMS:-$PROGRAMS}")
export TOOLS PROGRAMS OLD_PROGRAMS PATH=$PROGRAMS:$TOOLS/bin:$TOOLS/conda/bin:$TOOLS/python/bin:$PATH
if [ $# = 0 ]; then
    set -- lint crates release package production container life kubernetes monitoring
    for named in rollout chart; do testing/skip.sh deploy::$named "it runs only when it is named; see deploy/README.md"; done
fi
export DPKG_DEB_COMPRESSOR_LEVEL=1
unset "${!INSIDB_@}"

cargo fetch --quiet --locked
scratch=$(mktemp -d)
trap 'rm -rf --one-file-system "$scratch"' EXIT
failed=0
for check; do
    # No process, mount or port outlives its check. Only `crates`, which starts no server, sees the network.
    isolate=(unshare --pid --kill-child --mount-proc)
    [ "$check" = crates ] || isolate+=(--net sh -c 'ip link set lo up && exec "$@"' -)
    mkdir "$scratch/$check"
    SECONDS=0
    if WORK=$scratch/$check timeout --foreground -s KILL 600 "${isolate[@]}" bash "deploy/checks/$check.sh" \
        </dev/null >"$scratch/log" 2>&1; then
        echo "ok      $check ($SECONDS s)"
    else
        tail -n 80 "$scratch/log"
        echo "FAILED  $check"
        failed=$((failed + 1))
    fi
done
echo "deploy: $(($# - failed)) passed, $failed failed"
[ $failed = 0 ]
