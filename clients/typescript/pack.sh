#!/usr/bin/env bash
# Builds the package, writes its archive insidb-VERSION.tgz into DIR, and prints the archive's path.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: pack.sh DIR" >&2; exit 2; }
mkdir -p -- "$1"
out=$(CDPATH='' cd -- "$1" && pwd)
cd "$(dirname "$0")"

rm -rf dist
archive=$(npm pack --silent --pack-destination "$out")
echo "$out/$archive"
