#!/usr/bin/env bash
# Makes the Debian package from programs that are built already. crates/server/Cargo.toml lists its files.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 PROGRAMS_DIR OUTPUT [options of cargo deb]" >&2; exit 2; }
programs=$1 output=$2 repository=$(dirname "$0")/../..

# cargo deb takes what was built from a target directory only.
target=$(mktemp -d)
trap 'rm -rf "$target"' EXIT
install -D -t "$target/release" "$programs"/{insid,insic}
strip --strip-debug "$target"/release/*
"$repository/deploy/components.py" licenses >"$target/release/THIRD-PARTY-LICENSES"
CARGO_TARGET_DIR=$target cargo deb --manifest-path "$repository/crates/server/Cargo.toml" --locked --no-build --no-strip \
    --compress-type gzip --compress-system --output "$output" "${@:3}"
