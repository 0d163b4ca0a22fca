#!/usr/bin/env bash
# Adds to the image rust:bookworm what .ci/run and deploy/release.sh expect of Debian.
set -euo pipefail
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends buildah crun netavark python3-pip python3-venv
rustup component add llvm-tools
# The clone belongs to the runner's user, and the job runs as root.
git config --system --add safe.directory "$PWD"
