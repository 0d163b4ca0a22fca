#!/usr/bin/env bash
# Reports a test or check that cannot run on this machine. Scripts call it directly, and tests through `insidb_harness::skip`.
#
#   INSIDB_NO_SKIPS=1   fail, unless allowed-skips.txt lists the name. CI sets this.
#   INSIDB_SKIP_LOG     a file to append the report to. test.sh prints it at the end, because the output of a test
#                       that passes is not shown.
set -euo pipefail
[ $# = 2 ] || { echo "usage: testing/skip.sh NAME REASON" >&2; exit 2; }
name=$1 reason=$2

is_allowed() {
    local listed why
    while read -r listed why; do
        if [ "$listed" = "$name" ] && [ -n "$why" ]; then return 0; fi
    done <"$(dirname "$0")/allowed-skips.txt"
    return 1
}

if [ "${INSIDB_NO_SKIPS:-0}" != 0 ] && ! is_allowed; then
    echo "error: $name cannot run: $reason" >&2
    echo "INSIDB_NO_SKIPS is set. Provide what is missing, or add the name and a reason to testing/allowed-skips.txt." >&2
    exit 1
fi
echo "SKIPPED $name: $reason" | tee -a "${INSIDB_SKIP_LOG:-/dev/null}" >&2
