#!/usr/bin/env bash
# Writes and signs the checksums of what release.sh has made, for all architectures in the directory.
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 MINISIGN_SECRET_KEY DIR" >&2; exit 2; }
(cd "$2" && sha256sum insidb[-_]* >SHA256SUMS)
minisign -S -s "$1" -m "$2/SHA256SUMS"
