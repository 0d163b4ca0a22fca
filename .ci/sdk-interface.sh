#!/usr/bin/env bash
# Compares the SDK's public interface with that of each release. Needs cargo-semver-checks and the releases' commits.
set -euo pipefail
cd "$(dirname "$0")/.."
cargo semver-checks --version >/dev/null 2>&1 || exec testing/skip.sh sdk-interface "cargo-semver-checks is not installed"
for release in b9c4c64 a0312c3 944e4c7 656d023 d26d81f 8da595f 54c0f2a; do
    git cat-file -e $release 2>/dev/null || exec testing/skip.sh sdk-interface "this clone lacks commit $release"
    cargo semver-checks --release-type minor --baseline-rev $release -p insidb-api -p insidb-client
done
