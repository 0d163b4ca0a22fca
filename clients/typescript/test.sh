#!/usr/bin/env bash
# Type-checks, lints and tests the TypeScript client. Needs Node 20, git, Chromium ($CHROMIUM, or on PATH), and the programs
# insid ($INSID, by default the repository's debug build) and insic ($INSIC, by default next to insid).
set -euo pipefail
# Paths in the environment are relative to the caller's directory.
for name in INSID INSIC; do
    if [ -n "${!name:-}" ]; then export "$name=$(realpath -m "${!name}")"; fi
done
cd "$(dirname "$0")"

npm ci --include=dev --no-audit --no-fund --loglevel=error --ignore-scripts
npm run --silent build
rm -rf build
node_modules/.bin/tsc --project test
node_modules/.bin/prettier --log-level warn --check "**/*.{ts,js,html}"
node_modules/.bin/eslint --max-warnings 0 .
# One file at a time: each starts its own nodes, and the test of the package rebuilds dist.
node --test --test-concurrency=1 --test-timeout=300000 --test-reporter=spec build/*.test.js
