#!/usr/bin/env bash
# Installs what test.sh needs: Debian's packages on this machine, and the rest in target/deploy-tools. Needs root, Debian 12
# and micromamba. A second run adds only what is missing.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/deploy-tools")
mkdir -p "$tools/bin"
work=$(mktemp -d -p "$tools")
trap 'rm -rf --one-file-system "$work"' EXIT

# One source that is down need not matter. If it does, the next command fails.
apt-get update -qq || true
DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends --no-upgrade \
    aardvark-dns age binutils buildah ca-certificates crun curl debootstrap dpkg-dev haproxy iproute2 iptables jq minisign netavark \
    podman redis-tools shellcheck systemd-container >/dev/null

python3 -m venv "$tools/python"
"$tools/python/bin/pip" install --quiet --disable-pip-version-check -r deploy/checks/requirements.txt
[ -x clients/typescript/node_modules/.bin/tsc ] || npm ci --prefix clients/typescript --include=dev --silent --no-audit --no-fund
[ -x "$tools/conda/bin/helm" ] || micromamba create -qy -p "$tools/conda" -c conda-forge actionlint=1.7 docker-compose=5.5 kubernetes-helm=4

# Installing this package would start a server.
if [ ! -x "$tools/bin/promtool" ]; then
    (cd "$work" && apt-get download -qq prometheus && dpkg -x prometheus_*.deb .)
    mv "$work"/usr/bin/{prometheus,promtool} "$tools/bin"
fi

# A clean Debian, with systemd and the package's dependencies.
if [ ! -e "$tools/debian.tar" ]; then
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    # shellcheck disable=SC2016 # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' "Codename: $suite" | sed -n 1p)
    unshare --mount debootstrap --variant=minbase --include=systemd,adduser,ca-certificates,procps \
        "$suite" "$work/debian" "$mirror" | tail -n 1
    tar -C "$work/debian" --numeric-owner --exclude='*.deb' -cf "$work/debian.tar" .
    mv "$work/debian.tar" "$tools"
fi
