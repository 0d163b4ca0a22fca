#!/bin/sh
# Lints and type-checks the console, and tests it in Chromium against a real server. See docs/console.md.
set -eu
cd "$(dirname "$0")"
npm ci --no-audit --no-fund
npm run lint
npm test
