#!/usr/bin/env bash
# Installs n8n and PostgreSQL into DIR unless they are there, and runs `large_response.py` with the programs in PROGRAMS_DIR.
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 DIR PROGRAMS_DIR" >&2; exit 2; }
here=$(dirname "$(realpath "$0")")
mkdir -p "$1"
if ! cmp -s "$here/package.json" "$1/installed"; then
    # package.json replaces the one dependency that is not in npm's registry.
    cp "$here/package.json" "$1"
    npm install --prefix "$1" --ignore-scripts --omit=optional --no-audit --no-fund --loglevel error
    micromamba create --quiet --yes --prefix "$(realpath "$1")/pg" --channel conda-forge postgresql=16
    cp "$here/package.json" "$1/installed"
fi
python3 -B "$here/large_response.py" "$(realpath "$1")" "$(realpath "$2")"
