# `just` lists the verbs.
_default:
    @just --list

# The core, both protocols, a crash and a failover. `rest` runs all other checks, `all` both, and `quick` the changed crates.
test *STAGE:
    ./test.sh {{STAGE}}

# The last stage of CI, after the gate and as root: package, image, manifests, alerts. See deploy/README.md.
test-deploy *CHECKS:
    deploy/install-tools.sh
    deploy/test.sh {{CHECKS}}

# Static archive, Debian package, image, clients, list of components and checksums in a new directory, signed with a minisign key.
release KEY DIR="target/dist" PROGRAMS="":
    test -r {{quote(KEY)}} && minisign -v
    deploy/release.sh {{quote(DIR)}} {{quote(PROGRAMS)}}
    deploy/sign.sh {{quote(KEY)}} {{quote(DIR)}}

# All that is too long for CI: planted bugs, 1,000 seeds, fuzzers, the rolling upgrade and the SDK's interface. It resumes.
release-check *WORDS:
    testing/release-check.sh {{WORDS}}

# A node to try things on: data in ./insidb-data.
dev *ARGS:
    cargo run --profile quick --bin insid -- dev {{ARGS}}

# Count the lines of the product at a commit, and apart from them those of its tests.
lines COMMIT="HEAD":
    @tools/lines.py {{quote(COMMIT)}}

# What the dependency tree may hold.
deny:
    cargo deny check bans licenses sources

# What the releases offered keeps working: data directories, backups, requests, commands and settings.
compat:
    cargo test --workspace --locked --test commands --test insic compat::

# Upgrade clusters of the release before node by node under load. Builds that release from git, unless INSID is its program.
upgrade INSID="" OLDER="":
    testing/upgrade.sh {{quote(INSID)}} {{quote(OLDER)}}

# Kill the server at random moments and check that nothing acknowledged is lost; N rounds.
crash N="1000":
    INSIDB_CRASH_ROUNDS={{N}} cargo nextest run --release -p insidb-server --test soak --no-capture crash::

# The same with three nodes, killed one at a time and now and then two at once; N rounds.
crash-cluster N="100":
    INSIDB_CRASH_ROUNDS={{N}} cargo nextest run --release -p insidb-server --test soak --no-capture crash_cluster::

# Kill it on a file system that loses what was not synced (needs the right to mount through FUSE); N rounds.
crash-unsynced N="100":
    INSIDB_NO_SKIPS=1 INSIDB_LOSS_ROUNDS={{N}} cargo nextest run -p insidb-server --test soak --no-capture not_synced does_not_sync

# Damage the files of a stopped node, N random cases beside the systematic ones.
corruption N="500":
    INSIDB_CORRUPTION_CASES={{N}} cargo nextest run -p insidb-server --test soak --no-capture corruption::

# Run N weeks of mixed load in compressed time: files, descriptors, disk and memory must level off.
soak N="180":
    INSIDB_SOAK_WEEKS={{N}} cargo nextest run --release -p insidb-server --test soak --no-capture weeks::

# Compare Lua's functions with those of redis-server 7.0, N calls of each.
lua N="2000" SEED="1":
    INSIDB_NO_SKIPS=1 INSIDB_LUA_CALLS={{N}} INSIDB_LUA_SEED={{SEED}} cargo test -p insidb-commands --test commands like_redis::every_lua -- --nocapture

# Compare the commands on collections with Redis, with so many calls of each form.
commands N="2000" SEED="1":
    INSIDB_NO_SKIPS=1 INSIDB_COMMAND_CALLS={{N}} INSIDB_COMMAND_SEED={{SEED}} cargo test -p insidb-commands --test commands like_redis::commands_on -- --nocapture

# Take a CSV export through LibreOffice Calc, which must be installed, and import it again.
spreadsheet:
    cargo test --workspace --test commands migrate::spreadsheet -- --ignored

# Fuzz decoders, layout and messages, guided by coverage, so many seconds each (needs a C++ compiler).
fuzz SECONDS="600" *TARGETS:
    fuzz/run.sh {{SECONDS}} {{TARGETS}}

# Write the seeds of the fuzzing corpus anew.
fuzz-seeds:
    cargo test -p insidb-state -p insidb-consensus -p insidb-resp --lib fuzz::tests::write_seeds -- --ignored

# Whole clusters in one process, N runs from seed FROM on: see docs/internals/testing.md.
sim FROM="1" N="1000":
    cargo run --release --bin insidb-sim -- --seed {{FROM}} --seeds {{N}}

# Put deliberate bugs in, one after another, and demand that each is found: all, or those with these words in their names.
mutations *NAMES:
    mutations/run.sh {{NAMES}}

# Real nodes, real clients, faults of every kind, and every check of what was answered: see docs/internals/testing.md. For example
# `just blackbox --for 1h --seed 7 --dir /tmp/run`, and `just blackbox check /tmp/run`.
blackbox *ARGS:
    cargo build --release --bin insid --bin insidb-blackbox
    target/release/insidb-blackbox {{ARGS}}

# Five times what the nodes can serve, thousands of connections, slow and greedy clients: see docs/internals/testing.md. For example
# `just overload --nodes 3 --seconds 5`.
overload *ARGS:
    cargo build --release --bin insid --bin insidb-overload
    target/release/insidb-overload {{ARGS}}

# InsiDB beside Redis, etcd and a bare handler, as far as they are there, and whatever else bench/README.md lists. For example
# `just bench`, `just bench --suite sizes,keys`, `just bench --suite table --rounds 2 --seconds 3`, `just bench --help`.
bench *ARGS:
    cargo build --release -p insidb-server -p insidb-cli
    cargo build --release -p insidb-server --example bare
    bench/run.py {{ARGS}}
