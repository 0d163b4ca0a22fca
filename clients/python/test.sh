#!/usr/bin/env bash
# Lints, type-checks and tests the Python client. Arguments go to pytest.
# The tests run $INSID and $INSIC, by default the debug builds. They need git, and a package index for pip.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
INSID=$(realpath -m "${INSID:-$(cd "$here/../.." && realpath -m "${CARGO_TARGET_DIR:-target}")/debug/insid}")
INSIC=$(realpath -m "${INSIC:-$(dirname "$INSID")/insic}")
export INSID INSIC
for program in "$INSID" "$INSIC"; do
    [ -x "$program" ] || { echo "test.sh: $program is missing; run cargo build, or set INSID and INSIC" >&2; exit 2; }
done

cd "$here"
if ! cmp -s requirements-dev.txt .venv/installed.txt; then
    python3 -m venv --clear .venv
    .venv/bin/pip install --quiet --disable-pip-version-check -r requirements-dev.txt
    cp requirements-dev.txt .venv/installed.txt
fi
.venv/bin/ruff check .
.venv/bin/ruff format --check .
.venv/bin/mypy
.venv/bin/pytest -q "$@"
