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

fail() {
    echo "release-check.sh: $1" >&2
    exit 2
}

# Identifies the committed code, without these files.
version() {
    local changed
    changed=$(git status --porcelain -- "${code[@]}") || exit 2
    [ -z "$changed" ] || fail "these files differ from HEAD. Commit, remove or ignore them."$'\n'"$changed"
    git ls-files --stage -- "${code[@]}" "$@" | git hash-object --stdin | cut -c 1-12
}

[[ $* != *--help* ]] || { sed -n '2,/^set/s/^# \?//p' testing/release-check.sh; exit; }
[[ $* != *--table* || $# -eq 1 ]] || fail "--table takes no words."
checked=$(version) || exit 2
# The variable overrides Cargo's other settings, so the programs that run are those that were built.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
results=$(realpath -m "$CARGO_TARGET_DIR/release-check/$(version ':!mutations/*.patch')")
mkdir -p "$results" || exit 2
[ -e "$results/version-$checked" ] || { rm -f "$results"/{mutations,version-*} && touch "$results/version-$checked"; }
words=("$@") rows=() missing=0
trap 'echo "Interrupted. Run the command again to resume." >&2; exit 130' INT TERM

is_selected() {
    for word in "${words[@]}"; do [[ $1 == *"$word"* ]] && return; done
    [ ${#words[@]} -eq 0 ]
}

# check NAME COMMAND...
check() {
    local name=$1 verdict=pending seconds=- began=$SECONDS
    [ -s "$results/$name" ] && read -r verdict seconds <"$results/$name"
    if is_selected "$name" && [ "$verdict" != passed ]; then
        exec 4>"$results/$name.lock" || exit 2
        flock --nonblock 4 || fail "another run is at $name. Wait for it to end."
        echo "running $name" >&2
        # A check that skips itself has not passed, even if CI allows that.
        if "${@:2}" >"$results/$name.log" 2>&1 4>&- && ! grep --quiet '^SKIPPED ' "$results/$name.log"; then
            verdict=passed
        else
            verdict=FAILED
            tail -n 5 "$results/$name.log" >&2
        fi
        [ "$(version)" = "$checked" ] || fail "the code has changed during $name, which therefore does not count."
        seconds=$((SECONDS - began))
        echo "$verdict $seconds" >"$results/$name"
    fi
    [ "$verdict" = passed ] || missing=$((missing + 1))
    rows+=("$name" "$verdict" "$seconds")
}

# Runs a command with the build settings of test.sh, so that it reuses that build.
as_tested() {
    CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 RUSTC_WRAPPER=$PWD/testing/rustc.sh "$@"
}

seeds_from() {
    as_tested cargo build --workspace --bins --examples --locked &&
        "$CARGO_TARGET_DIR/debug/insidb-sim" --seed "$1" --seeds 100 --jobs "$(nproc)" --keep-going
}

run_n8n() {
    cargo build --workspace --bins --examples --locked &&
        crates/server/tests/redis/clients/n8n/run.sh "$CARGO_TARGET_DIR/n8n" "$CARGO_TARGET_DIR/debug"
}

export INSIDB_NO_SKIPS=1
check sdk-interface .ci/sdk-interface.sh
check time-bounds as_tested env INSIDB_TIME_BOUNDS=1 cargo nextest run --workspace --tests --locked --test-threads 1 \
    --filterset 'test(/_in_time$/)'
check stalls as_tested env INSIDB_STALLS=20 cargo nextest run --workspace --tests --locked --filterset 'test(/^clients::celery_loses/)'
check queues as_tested env INSIDB_QUEUE_KILLS=10 cargo nextest run --workspace --tests --locked --filterset 'test(/^clients::job_queues/)'
check outage as_tested env INSIDB_OUTAGE_S=600 cargo test --workspace --test commands --locked history::destination::an_outage_of_the_bucket
check n8n as_tested run_n8n
check upgrade as_tested testing/upgrade.sh
check upgrade-656d023 as_tested env INSIDB_UPGRADE_FROM=656d023 testing/upgrade.sh
check upgrade-944e4c7 as_tested env INSIDB_UPGRADE_FROM=944e4c7 testing/upgrade.sh
check macos testing/link-macos.sh
for file in fuzz/fuzz_targets/*.rs; do
    fuzzer=$(basename "$file" .rs)
    check "fuzz-$fuzzer" env -u CARGO_TARGET_DIR fuzz/run.sh $fuzz_seconds "$fuzzer"
done
for first in $(seq 1 100 1000); do
    check "seeds-$first-$((first + 99))" seeds_from "$first"
done
check seeds-2000-2005 as_tested cargo nextest run --workspace --tests --locked --filterset 'test(=seeds::seeds_from_2000)'
check mutations env INSIDB_MUTATIONS_RESULTS="$results/mutations.d" mutations/run.sh

printf '%-20s %-8s %7s\n' check verdict seconds "${rows[@]}"
echo "$(git log -1 --format=%h): $missing of $((${#rows[@]} / 3)) have not passed. The logs are in $results."
for word; do
    [[ $word == --table || ${rows[*]} == *"$word"* ]] || fail "no check matches '$word'. The table has their names."
done
[ $missing -eq 0 ]
