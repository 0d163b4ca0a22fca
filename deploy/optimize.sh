#!/usr/bin/env bash
# Trains a profile for profile-guided optimization of insid, and prints the RUSTFLAGS that build with it:
#
#   RUSTFLAGS=$(deploy/optimize.sh) cargo build --release -p insidb-server --bin insid
#
# Needs python3, and an llvm-profdata of the LLVM that `rustc -vV` names: LLVM_PROFDATA, that of `rustup component add llvm-tools`, or
# one on the PATH.
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/training")
profdata=${LLVM_PROFDATA:-$(PATH=$(rustc --print target-libdir)/../bin:$PATH command -v llvm-profdata || true)}
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
if [[ -z $profdata || $("$profdata" --version) != *"version $llvm."* ]]; then
    echo "$0 needs llvm-profdata $llvm: run 'rustup component add llvm-tools', or name it in LLVM_PROFDATA" >&2
    exit 2
fi

# Both builds must have the same settings, because the names of functions depend on them.
RUSTFLAGS="-Cprofile-generate=$work/build" cargo build --release --locked -p insidb-server --bin insid --target-dir "$work" >&2
rm -rf "$work/raw" "$work"/*.profdata
LLVM_PROFILE_FILE=$work/raw/%p.profraw INSIDB_BENCH_BIN_DIR=$work/release bench/train.py >&2
"$profdata" merge --output "$work/new" "$work"/raw/*.profraw

# Cargo builds anew only if the flags change, so the name follows the content.
profile=$work/$(cksum <"$work/new" | cut -d ' ' -f 1).profdata
mv "$work/new" "$profile"
echo "-Cprofile-use=$profile"
