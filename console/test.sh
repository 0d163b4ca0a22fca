#!/bin/sh
# Lints and type-checks the console, and tests it in Chromium against a real server. See docs/console.md.
set -eu
cd "$(dirname "$0")"
npm ci --no-audit --no-fund
# The tests run the snippets for Python too.
python3 -m venv node_modules/.python
node_modules/.python/bin/pip install --quiet --disable-pip-version-check -r tests/requirements.txt
npm run lint
npm test
