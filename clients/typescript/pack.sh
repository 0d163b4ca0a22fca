#!/usr/bin/env bash
# Builds the package, writes its archive insidb-VERSION.tgz into DIR, and prints the archive's path.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: pack.sh DIR" >&2; exit 2; }
mkdir -p -- "$1"
out=$(CDPATH='' cd -- "$1" && pwd)
cd "$(dirname "$0")"

[ -x node_modules/.bin/tsc ] || npm ci --include=dev --no-audit --no-fund --loglevel=error >&2
npm run --silent build >&2
cp ../../LICENSE .
archive=$(npm pack --silent --ignore-scripts --pack-destination "$out")
echo "$out/$archive"
