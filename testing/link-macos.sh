#!/usr/bin/env bash
# Compiles and links insid and insic for macOS on Apple silicon, on Linux. Nothing is run.
# Needs micromamba and python3 with venv. The tools and the build stay in target/macos.
set -euo pipefail
cd "$(dirname "$0")/.."
triple=aarch64-apple-darwin
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/macos")

if [ ! -d "$work/rust/lib/rustlib/$triple" ]; then
    command -v micromamba >/dev/null || exec testing/skip.sh macos "micromamba is not installed"
    micromamba create --quiet --yes --prefix "$work/rust" --channel conda-forge rust=1.96 "rust-std-$triple=1.96"
fi
if [ ! -x "$work/zig/bin/cargo-zigbuild" ]; then
    python3 -m venv "$work/zig"
    "$work/zig/bin/pip" install --quiet --disable-pip-version-check cargo-zigbuild==0.24.1 ziglang==0.17.1
fi
export PATH=$work/rust/bin:$work/zig/bin:$PATH CARGO_TARGET_DIR=$work/target
export CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0

# stub FRAMEWORK CRATE
# Zig knows the symbols of macOS's C library, but not the frameworks that verify certificates. So this describes a
# framework to the linker, with the symbols that its crate of bindings declares.
stub() {
    local source symbols folder=$work/frameworks/$1.framework
    source=$(cargo metadata --locked --format-version 1 --filter-platform $triple | grep -oE "/[^\"]*/$2-[0-9.]+/src/" | sort -u)
    symbols=$(grep -rhoP '^\s+pub (fn|static( mut)?) \K\w+' "$source" | sort -u | sed 's/^/_/' | paste -sd ,)
    mkdir -p "$folder"
    cat >"$folder/$1.tbd" <<EOT
--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: '/System/Library/Frameworks/$1.framework/Versions/A/$1'
exports:
  - targets: [ arm64-macos ]
    symbols: [ ${symbols//,/, } ]
...
EOT
}
stub CoreFoundation core-foundation-sys
stub Security security-framework-sys

CARGO_ENCODED_RUSTFLAGS="-Lframework=$work/frameworks" cargo-zigbuild zigbuild --locked --target $triple --bin insid --bin insic "$@"
for program in "$CARGO_TARGET_DIR/$triple"/debug/{insid,insic}; do
    # The magic number of a 64-bit Mach-O file, and the processor type ARM64.
    [ "$(od -An -tx1 -N8 "$program" | tr -d ' ')" = cffaedfe0c000001 ] || { echo "$program is not for $triple" >&2; exit 1; }
    echo "linked $program"
done
