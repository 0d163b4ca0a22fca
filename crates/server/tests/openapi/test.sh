#!/usr/bin/env bash
# Generates clients for Python and TypeScript from openapi.json, calls a real node through them, and checks the node against
# openapi.json with schemathesis. Arguments go to `schemathesis run`, such as `--seed 7`.
# The node is $INSID, by default the debug build.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=$(cd "$here/../../../.." && realpath -m "${CARGO_TARGET_DIR:-target}")
insid=$(realpath -m "${INSID:-$target/debug/insid}")
[ -x "$insid" ] || { echo "test.sh: $insid is missing; run cargo build, or set INSID" >&2; exit 2; }

venv=$target/openapi-check
if ! cmp -s "$here/requirements.txt" "$venv/installed.txt"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$venv/installed.txt"
fi

cd "$here/generated"
description=$here/../../../../openapi.json
rm -rf insidb_api
"$venv/bin/openapi-python-client" generate --path "$description" --config python.yaml --meta none \
    --output-path insidb_api --fail-on-warning
"$venv/bin/mypy" --strict --cache-dir /dev/null --follow-imports silent calls.py
npm ci --include=dev --no-audit --no-fund --loglevel=error
node_modules/.bin/openapi-typescript "$description" --output api.d.ts
node_modules/.bin/tsc --strict --target es2022 --module nodenext calls.ts
node_modules/.bin/eslint --max-warnings 0 calls.ts

cd "$here"
"$venv/bin/ruff" check --no-cache --line-length 120 --select B,E,F,I,SIM,UP .
"$venv/bin/ruff" format --no-cache --line-length 120 --check .
exec "$venv/bin/python" -B "$here/run.py" "$insid" "$@"
