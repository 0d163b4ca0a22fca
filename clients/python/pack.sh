#!/usr/bin/env bash
# Writes the client's wheel, insidb-VERSION-py3-none-any.whl, into a directory. Needs Python 3.11 or later, with pip.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: pack.sh DIR" >&2; exit 2; }
python3 -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$1" "$(cd "$(dirname "$0")" && pwd)"
