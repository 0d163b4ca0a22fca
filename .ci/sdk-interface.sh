#!/usr/bin/env bash
# Compares the SDK's public interface with that of the first release, where cargo-semver-checks and that commit are at hand.
set -euo pipefail
cd "$(dirname "$0")/.."
first_release=b9c4c64
if cargo semver-checks --version >/dev/null 2>&1 && git cat-file -e $first_release 2>/dev/null; then
    cargo semver-checks --release-type minor --baseline-rev $first_release -p insidb-api -p insidb-client
else
    echo "NOT COMPARED: the SDK's public interface (needs cargo-semver-checks and commit $first_release)" >&2
fi
