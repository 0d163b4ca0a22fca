#!/usr/bin/env bash
# `./test.sh` tests the core, both protocols, a crash and a failover, and needs only cargo and a C compiler.
# `./test.sh rest` runs all other tests and checks. CONTRIBUTING.md describes the further stages.
#
# Cargo compiles a dependency again for each set of features. So each step selects the whole workspace with its dev-dependencies
# (`--examples` does that for the docs), and the instructions are counted on the program that the tests have run.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")"
target=${CARGO_TARGET_DIR:-target}
stage=${1:-core}
if [ "$stage" = quick ]; then export CARGO_PROFILE_DEV_DEBUG=0; else . testing/build-settings.sh; fi
. testing/core.sh

# Lists at the end what could not run on this machine (testing/skip.sh).
INSIDB_SKIP_LOG=$(mktemp)
export INSIDB_SKIP_LOG
timings=$(mktemp)
declare -A running=()

clean_up() {
    for job in "${!running[@]}"; do
        echo "test.sh: $job has not ended. Its last lines and its processes:"
        tail -n 20 "$target/$job.log"
        pgrep --list-full --pgroup "${running[$job]}" 2>/dev/null | cut -c -200 || true
        kill -- "-${running[$job]}" 2>/dev/null || true
    done
    if [ -s "$timings" ]; then printf '%-18s %8s %8s %8s %8s\n' step seconds user system "ended at" | cat - "$timings"; fi
    sort -u "$INSIDB_SKIP_LOG" >&2
    rm -f "$INSIDB_SKIP_LOG" "$timings" "$timings".*
}
trap clean_up EXIT

# step NAME COMMAND...: runs the command, and prints its time now and, with its processor time, in the table at the end.
step() {
    local TIMEFORMAT='%0R %0U %0S' measured=$timings.$BASHPID real user system
    { time "${@:2}" 2>&9 9>&-; } 9>&2 2>"$measured"
    read -r real user system <"$measured"
    echo "test.sh: $1 took $real s, and ended after $SECONDS s."
    printf '%-18s %8d %8d %8d %8d\n' "$1" "$real" "$user" "$system" $SECONDS >>"$timings"
}

# Leaves this background job only the processor time that the tests do not use.
yield_processor() {
    local job=$BASHPID
    chrt --idle --pid 0 $job 2>/dev/null || renice -n 19 -p $job >/dev/null
}

# beside FUNCTION: runs it in the background, in a process group of its own. `await FUNCTION` shows its output, and fails if it has.
beside() {
    mkdir -p "$target"
    set -m
    "$1" </dev/null >"$target/$1.log" 2>&1 &
    running[$1]=$!
    set +m
}

await() {
    local status=0
    wait "${running[$1]}" || status=$?
    unset "running[$1]"
    cat "$target/$1.log"
    return "$status"
}

# Seeds of the simulator, rounds of faults under load, and the costs of all commands.
long_runs='package(insidb-sim) & test(/^seeds::/)
    | package(insidb-server) & (binary(soak) | binary(costs) | binary(faults) | binary(redis) & test(/^clients::/))
    | package(insidb-server) & binary(cluster) & test(/^(watch|watch_clients|moves)::/)'
repeats=$(grep -v '^#' testing/repeats.txt)
# These only compute. Tests that compare exact output are left out: a simulated thread that is starved for half a second changes the run.
seeds='package(insidb-sim) & test(/^(seeds|half_cut)::/) & not test(=seeds::a_seed_is_a_run)'
web_clients=(clients/typescript clients/python crates/server/tests/openapi)
# The tests that an earlier stage has run.
tested='none()'

has_nextest() {
    cargo nextest --version >/dev/null 2>&1
}

# run_tests FILTER [PROFILE SLOTS]: gives each test a process and a time limit of its own. It does not call on cargo to build,
# which would wait for the linters. .config/nextest.toml gives each core two slots.
run_tests() {
    local profile=${2:-default} slots=${3:-$((2 * $(nproc)))}
    cargo nextest run --binaries-metadata "$target/test-programs.json" --profile "$profile" --test-threads "$slots" \
        --no-tests fail --filterset "($1) - ($repeats) - ($tested)"
    if command -v python3 >/dev/null; then .ci/slowest.py "target/nextest/$profile/junit.xml"; fi
}

clients=crates/server/tests/redis/clients

# Installs the linters, the Redis clients, moto, MinIO and Valkey. They need no root. Without them their checks are skipped.
install_tools() {
    local wanted
    wanted=$(cat $clients/install.sh $clients/requirements-lint.txt $clients/python/requirements.txt $clients/node/package-lock.json | cksum)
    if [ "$(cat "$target/redis-clients/installed" 2>/dev/null)" != "$wanted" ]; then
        # A failed download gets one more try.
        if $clients/install.sh "$target/redis-clients" || $clients/install.sh "$target/redis-clients"; then
            echo "$wanted" >"$target/redis-clients/installed"
        else
            echo "test.sh: cannot install the linters and Redis clients; they need python3 with venv, and npm" >&2
        fi
    fi
    [ -x "$target/moto/bin/moto_server" ] || install_moto || install_moto || echo "test.sh: cannot install moto" >&2
    [ -n "${INSIDB_VALKEY:-}" ] || [ -x "$target/valkey/bin/valkey-server" ] || install_server valkey 9.1.0
    [ -x "$target/minio/bin/minio" ] || install_server minio 2025.01.20.14.49.07
}

# install_server NAME VERSION: from conda-forge.
install_server() {
    local create=(micromamba create --quiet --yes --prefix "$(realpath "$target")/$1" --channel conda-forge "$1-server=$2")
    ! command -v micromamba >/dev/null || "${create[@]}" || "${create[@]}" || echo "test.sh: cannot install $1" >&2
}

# moto stands in for the S3 bucket of backups. Of its many modules, only those that it imports for S3 are compiled.
install_moto() {
    python3 -m venv "$target/moto" &&
        "$target/moto/bin/pip" install --quiet --disable-pip-version-check --no-compile 'moto[server]==5.2.5' &&
        "$target/moto/bin/python" -c 'import moto.server, moto.s3.urls'
}

# The crates that are named, or that differ from the last commit.
quick() {
    local crates=("$@") crate targets
    if [ $# -eq 0 ]; then
        mapfile -t crates < <(git status --porcelain --untracked-files=all --no-renames crates testing | awk -F / 'NF > 2 { print $2 }' | sort -u)
        [ ${#crates[@]} -gt 0 ] || { echo "test.sh: no crate has changed since the last commit; name one: ./test.sh quick state" >&2; exit 2; }
    fi
    for crate in "${crates[@]}"; do
        # The integration tests of these start servers or clusters, and are left to the gate.
        case $crate in
        cli) targets=(--bins) ;;
        blackbox | client | consensus | server | sim) targets=(--lib) ;;
        *) targets=(--tests) ;;
        esac
        cargo fmt --check --package "insidb-$crate"
        cargo clippy --locked --package "insidb-$crate" "${targets[@]}" -- -D warnings
        cargo test --locked --quiet --package "insidb-$crate" "${targets[@]}"
    done
    echo "test.sh: checked ${crates[*]}."
}

lint_scripts() {
    if [ -d "$target/redis-clients/node/node_modules" ]; then
        tools=$(realpath "$target/redis-clients/python/bin")
        # The other programs in Python are older than these checks.
        typed=(bench/expiry.py bench/hits.py bench/pipelines.py bench/replicated.py bench/resp.py bench/backup.py bench/large.py)
        typed+=(bench/applications.py bench/heavy.py bench/isolation.py bench/members.py bench/moving.py bench/ranks.py bench/readers.py bench/relay.py)
        typed+=(bench/backlog.py bench/bulky.py bench/capacity.py bench/distances.py bench/small.py bench/history.py bench/many.py bench/train.py bench/patience.py bench/streams.py bench/tenants.py bench/watch.py)
        typed+=(bench/command_costs.py bench/commits.py bench/slow_disk.py bench/unattended.py bench/volume.py)
        typed+=(crates/commands/tests/differential/*.py crates/server/tests/commands/compat/{record*,peer_tap}.py)
        "$tools/ruff" check --no-cache "${typed[@]}" crates/server/tests/redis
        "$tools/mypy" --cache-dir /dev/null --follow-imports silent "${typed[@]}"
        (cd $clients && "$tools/mypy" --cache-dir /dev/null .)
        (cd "$target/redis-clients/node" && npm run --silent lint)
    else
        testing/skip.sh lint::python-and-javascript "the linters could not be installed"
    fi
    if type php ruby >/dev/null 2>&1; then
        for file in "$clients"/php/*.php; do php -l "$file"; done
        for file in "$clients"/ruby/*.rb; do ruby -wc "$file"; done
    else
        testing/skip.sh lint::php-and-ruby "php or ruby is not installed"
    fi
    if type go >/dev/null 2>&1 && [ -d /usr/share/gocode/src/gopkg.in/redis.v5 ]; then
        gofmt -d $clients/go | diff /dev/null -
        GO111MODULE=off GOPATH=/usr/share/gocode go vet $clients/go/outlast.go
    else
        testing/skip.sh lint::go "Debian's golang-go or golang-gopkg-redis.v5-dev is not installed"
    fi
}

test_tools() {
    if python3 -c 'import tomllib' 2>/dev/null; then
        timeout --verbose 300 python3 -B -m unittest discover --verbose --start-directory tools
    else
        testing/skip.sh tools "Python 3.11 or later is not installed"
    fi
}

check_docs() {
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked --lib --examples \
        --bin insic --bin insid --bin insidb-overload --bin insidb-sim
    cargo test --workspace --doc --locked
}

# Runs generated scripts through the unsafe code at Lua's boundary, under valgrind.
check_boundary() {
    if command -v valgrind >/dev/null && has_nextest; then
        local program
        program=$(grep -o '"[^"]*/deps/lua-[0-9a-f]*"' "$target/test-programs.json" | tr -d '"')
        valgrind --quiet --error-exitcode=1 "$program" fuzz:: | grep '^test result: ok. 2 passed'
    else
        testing/skip.sh lua-boundary "valgrind or cargo-nextest is not installed"
    fi
}

# These only compute. They run beside the tests, on the processor time that those leave.
lint() {
    yield_processor
    step clippy cargo clippy --workspace --all-targets --locked -- -D warnings
    step docs check_docs
}

check_scripts() {
    step linters lint_scripts
    step tools test_tools
    step boundary check_boundary
}

build_programs() {
    cargo build --workspace --bins --examples --locked
}

build_tests() {
    cargo test --workspace --tests --locked --no-run --timings
    build_programs
    if has_nextest; then
        cargo nextest list --workspace --tests --locked --list-type binaries-only --message-format json >"$target/test-programs.json"
    fi
}

# Runs one test at a time. The priority is low but not idle, so that the simulated threads do not starve.
simulate() {
    local job=$BASHPID
    renice -n 10 -p $job >/dev/null || true
    step seeds run_tests "$seeds" background 1
}

installs() {
    step installs install_tools
}

# The installs mostly wait for downloads, so they run beside the build.
prepare() {
    beside installs
    step build build_tests
    await installs
    if [ -z "${INSIDB_VALKEY:-}" ] && [ -x "$target/valkey/bin/valkey-server" ]; then
        INSIDB_VALKEY=$(realpath "$target/valkey/bin/valkey-server")
        export INSIDB_VALKEY
    fi
}

# How many instructions the hot paths take: counts, where seconds would say little.
count_instructions() {
    if command -v valgrind >/dev/null && command -v python3 >/dev/null; then
        bench/instructions.py --insid "$target/debug/insid"
    else
        testing/skip.sh instruction-counts "valgrind or python3 is not installed"
    fi
}

# The allocations and the readings of a clock that a command costs.
count_costs() {
    if getconf GNU_LIBC_VERSION >/dev/null 2>&1 && command -v python3 >/dev/null; then
        bench/command_costs.py --insid "$target/debug/insid"
    else
        testing/skip.sh command-costs "glibc or python3 is not installed"
    fi
}

check_programs() {
    # What the workflow runs on macOS.
    step smoke testing/smoke.sh "$target/debug"
    step instructions count_instructions
    step costs count_costs
}

gate() {
    prepare
    cargo fmt --all --check
    beside lint
    if has_nextest; then step tests run_tests "not ($long_runs)"; else step tests cargo test --workspace --tests --locked; fi
    check_programs
    check_scripts
    await lint
}

# web PART...: runs the test.sh in each of these directories, against the programs that were built.
web() {
    if ! type npm python3 chromium-headless-shell >/dev/null 2>&1; then
        testing/skip.sh web "npm, python3 or chromium-headless-shell is not installed"
        return
    fi
    # Python then compiles only the modules that are imported.
    export PIP_COMPILE=false
    for part; do
        step "${part##*/}" "$part/test.sh"
    done
}

clients_and_deploy() {
    web "${web_clients[@]}"
    if [ "$stage" = rest-and-deploy ]; then step deploy deploy/test.sh; fi
}

rest() {
    if ! has_nextest; then
        gate
        web console
        clients_and_deploy
        return
    fi
    prepare
    tested=$(core_filterset)
    cargo fmt --all --check
    beside lint
    beside simulate
    step tests run_tests "not ($long_runs | $seeds)"
    check_programs
    # The next steps would leave the seeds too little processor time.
    await simulate
    # These spend much of their time waiting, and so do the long runs.
    beside clients_and_deploy
    step long run_tests "($long_runs) - ($seeds)"
    web console
    check_scripts
    await clients_and_deploy
    await lint
}

case $stage in
core)
    core
    farewell=' Run ./test.sh rest for the linters and all other tests.'
    ;;
rest | rest-and-deploy) rest ;;
install)
    mkdir -p "$target"
    installs
    ;;
build) prepare ;;
quick) quick "${@:2}" ;;
gate) gate ;;
long)
    has_nextest || { echo "test.sh: the long runs alone need cargo-nextest; without it the gate includes them" >&2; exit 2; }
    prepare
    step long run_tests "$long_runs"
    ;;
web)
    step build build_programs
    web console "${web_clients[@]}"
    ;;
all)
    core
    rest
    ;;
*) echo "usage: ./test.sh [core | rest | all | quick [CRATE...] | gate | long | web | install | build | rest-and-deploy]" >&2; exit 2 ;;
esac
trap - EXIT
clean_up
echo "test.sh: the stage $stage has passed after $SECONDS s.${farewell:-}"
