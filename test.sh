#!/usr/bin/env bash
# What a change must pass, here and in CI: the gate, the long runs, and the console and clients. `./test.sh gate`,
# `./test.sh long` and `./test.sh web` run one stage.
# Needs cargo and a C compiler.
#
# Cargo compiles a dependency again for each set of features. So each step selects the whole workspace with its dev-dependencies
# (`--examples` does that for the docs), and the instructions are counted on the program that the tests have run.
set -euo pipefail
cd "$(dirname "$0")"
target=${CARGO_TARGET_DIR:-target}
# Cargo cuts a crate into many pieces, to compile fewer of them the next time. The first time that takes twice as long as one
# piece. No failure shows the line tables of debug information.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_PROFILE_DEV_DEBUG=0

# Lists at the end what could not run on this machine (testing/skip.sh).
INSIDB_SKIP_LOG=$(mktemp)
export INSIDB_SKIP_LOG
trap 'sort -u "$INSIDB_SKIP_LOG" >&2; rm -f "$INSIDB_SKIP_LOG"' EXIT

# Seeds of the simulator, and rounds of faults under load.
long_runs='package(insidb-sim) & test(/^seeds::/)
    | package(insidb-server) & (binary(soak) | binary(faults) | binary(redis) & test(/^clients::/))
    | package(insidb-server) & binary(cluster) & test(/^(watch|watch_clients|moves)::/)'

has_nextest() {
    cargo nextest --version >/dev/null 2>&1
}

# Runs the tests of a filter, each with a process and a time limit of its own.
run_tests() {
    cargo nextest run --workspace --tests --locked --filterset "$1"
    if command -v python3 >/dev/null; then .ci/slowest.py target/nextest/default/junit.xml; fi
}

lint() {
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --locked -- -D warnings
    clients=crates/server/tests/redis/clients
    if [ -d "$target/redis-clients/node/node_modules" ]; then
        tools=$(realpath "$target/redis-clients/python/bin")
        # The other programs in Python are older than these checks.
        typed=(bench/expiry.py bench/hits.py bench/pipelines.py bench/replicated.py bench/resp.py bench/backup.py bench/large.py)
        typed+=(bench/members.py bench/moving.py bench/readers.py bench/watch.py)
        typed+=(crates/commands/tests/differential/*.py crates/server/tests/commands/compat/{record*,peer_tap}.py)
        "$tools/ruff" check --no-cache "${typed[@]}" crates/server/tests/redis
        "$tools/mypy" --cache-dir /dev/null --follow-imports silent "${typed[@]}"
        (cd $clients && "$tools/mypy" --cache-dir /dev/null .)
        (cd "$target/redis-clients/node" && npm run --silent lint)
    else
        testing/skip.sh lint::python-and-javascript "the linters are missing; run $clients/install.sh $target/redis-clients"
    fi
    if type php ruby >/dev/null 2>&1; then
        php -l $clients/php/rounds.php
        ruby -wc $clients/ruby/rounds.rb
    else
        testing/skip.sh lint::php-and-ruby "php or ruby is not installed"
    fi
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked --lib --examples \
        --bin insic --bin insid --bin insidb-overload --bin insidb-sim
    .ci/sdk-interface.sh
}

gate() {
    lint
    if has_nextest; then run_tests "not ($long_runs)"; else cargo test --workspace --tests --locked; fi
    cargo test --workspace --doc --locked
    # How many instructions the hot paths take: counts, where seconds would say little.
    if command -v valgrind >/dev/null && command -v python3 >/dev/null; then
        bench/instructions.py --insid "$target/debug/insid"
    else
        testing/skip.sh instruction-counts "valgrind or python3 is not installed"
    fi
    echo "The gate has passed after $SECONDS s."
}

# The console, the clients for TypeScript and Python, and the OpenAPI description, against the programs that the gate has built.
web() {
    if ! type npm python3 chromium-headless-shell >/dev/null 2>&1; then
        testing/skip.sh web "npm, python3 or chromium-headless-shell is not installed"
        return
    fi
    cargo build --workspace --bins --examples --locked
    for part in console clients/typescript clients/python crates/server/tests/openapi; do
        "$part/test.sh"
        echo "$part has passed after $SECONDS s."
    done
}

case ${1:-all} in
gate) gate ;;
long)
    has_nextest || { echo "test.sh: the long runs alone need cargo-nextest; without it the gate includes them" >&2; exit 2; }
    run_tests "$long_runs"
    ;;
web) web ;;
all)
    gate
    if has_nextest; then run_tests "$long_runs"; fi
    web
    ;;
*) echo "usage: ./test.sh [gate | long | web]" >&2; exit 2 ;;
esac
