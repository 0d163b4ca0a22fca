#!/usr/bin/env bash
# Builds insid and insic for Linux on ARM64, and runs smoke.sh on them under qemu. The compiler and the build stay in target/arm64.
# Needs Linux 6.7 or later, micromamba, and Debian's qemu-user, gcc-aarch64-linux-gnu and libc6-dev-arm64-cross.
set -euo pipefail
cd "$(dirname "$0")/.."
triple=aarch64-unknown-linux-gnu
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/arm64")
for tool in micromamba qemu-aarch64 aarch64-linux-gnu-gcc; do
    command -v $tool >/dev/null || exec testing/skip.sh arm64 "$tool is not installed"
done

[ -d "$work/rust/lib/rustlib/src" ] ||
    micromamba create --quiet --yes --prefix "$work/rust" --channel conda-forge rust=1.96 rust-src=1.96
export PATH=$work/rust/bin:$PATH CARGO_TARGET_DIR=$work/target CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
RUSTC_BOOTSTRAP=1 cargo build -Z build-std --locked --profile quick --target $triple --bin insid --bin insic

# insid starts itself for each node of a cluster, so the kernel must choose qemu. The rule holds only in the new user namespace.
# It matches the type and the machine in an ELF header.
RULE=":arm64:M:16:\x03\x00\xb7\x00::$(command -v qemu-aarch64):"
export RULE QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
unshare --map-root-user --mount bash -es "$CARGO_TARGET_DIR/$triple/quick" <<'END'
mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
echo "$RULE" >/proc/sys/fs/binfmt_misc/register
testing/smoke.sh "$1" </dev/null
END
