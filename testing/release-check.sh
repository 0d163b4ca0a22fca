#!/usr/bin/env bash
# Runs the checks that are too long for CI on the committed code, and prints one table.
#
#   testing/release-check.sh              all checks that this code has not passed yet
#   testing/release-check.sh fuzz sdk     only those whose names contain one of these words
#   testing/release-check.sh --table      none
#
# Results and logs stay in target/release-check. They count until the code changes. After a change to a mutation's patch, only
# that mutation runs again.
# The exit code is 0 only once every check has passed.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 2
fuzz_seconds=180
code=(. ':!*.md' ':!docs' ':!bench' ':!deploy')

if [ -n "$(git status --porcelain -- "${code[@]}")" ]; then
    echo "release-check.sh: the code differs from HEAD. Commit or stash the changes." >&2
    exit 2
fi
version=$(git ls-files --stage -- "${code[@]}" ':!mutations/*.patch' | git hash-object --stdin) || exit 2
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
results=$target/release-check/${version:0:12}
mkdir -p "$results" || exit 2
patches=$results/patches-$(cat mutations/*.patch | git hash-object --stdin)
[ -e "$patches" ] || { rm -f "$results"/{mutations,patches-*} && touch "$patches"; }
words=("$@") rows=() missing=0 selected=0
trap 'echo "Interrupted. Run the command again to resume." >&2; exit 130' INT TERM

is_selected() {
    for word in "${words[@]}"; do [[ $1 == *"$word"* ]] && return; done
    [ ${#words[@]} -eq 0 ]
}

# check NAME COMMAND...
check() {
    local name=$1 verdict=pending seconds=- began=$SECONDS
    [ -s "$results/$name" ] && read -r verdict seconds <"$results/$name"
    if is_selected "$name" && ((++selected)) && [ "$verdict" != passed ]; then
        echo "running $name" >&2
        # A check that skips itself has not passed, even if CI allows that.
        if "${@:2}" >"$results/$name.log" 2>&1 && ! grep --quiet '^SKIPPED ' "$results/$name.log"; then
            verdict=passed
        else
            verdict=FAILED
            tail -n 5 "$results/$name.log" >&2
        fi
        seconds=$((SECONDS - began))
        echo "$verdict $seconds" >"$results/$name"
    fi
    [ "$verdict" = passed ] || missing=$((missing + 1))
    rows+=("$name" "$verdict" "$seconds")
}

# Runs a command with the build settings of test.sh, so that it reuses that build.
as_tested() {
    CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 "$@"
}

seeds_from() {
    as_tested cargo build --workspace --bins --examples --locked &&
        "$target/debug/insidb-sim" --seed "$1" --seeds 100 --jobs "$(nproc)" --keep-going
}

export INSIDB_NO_SKIPS=1
check sdk-interface .ci/sdk-interface.sh
check upgrade as_tested testing/upgrade.sh
for file in fuzz/fuzz_targets/*.rs; do
    fuzzer=$(basename "$file" .rs)
    check "fuzz-$fuzzer" env -u CARGO_TARGET_DIR fuzz/run.sh $fuzz_seconds "$fuzzer"
done
for first in $(seq 1 100 1000); do
    check "seeds-$first-$((first + 99))" seeds_from "$first"
done
check mutations env INSIDB_MUTATIONS_RESULTS="$results/mutations.d" mutations/run.sh

printf '%-20s %-8s %7s\n' check verdict seconds "${rows[@]}"
echo "$(git log -1 --format=%h): $missing checks have not passed. The logs are in $results."
if [ $selected -eq 0 ] && [ "$*" != --table ]; then
    echo "release-check.sh: no check matches '$*'. The table has their names." >&2
    exit 2
fi
[ $missing -eq 0 ]
