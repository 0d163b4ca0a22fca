#!/usr/bin/env bash
# Gathers the files of the image in a new directory: `system` belongs to root there, and `state` to the node's user.
# Shared libraries and certificate authorities are those of this machine.
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 PROGRAMS_DIR NEW_DIR" >&2; exit 2; }
programs=$1 rootfs=$2 system=$2/system here=$(dirname "$0")

umask 022
mkdir "$rootfs"
# A new volume takes the owner of its mount point. Several nodes share the second one.
mkdir -p "$rootfs"/state/{insidb,insidb-history}
install -d -m 1777 "$system/tmp"
install -D -t "$system/usr/bin" "$programs"/{insid,insic}
strip --strip-debug "$system"/usr/bin/*
# Static programs need none. Since version 2.34, glibc looks up names without further modules.
for library in $(ldd "$system"/usr/bin/* | grep -oP '/\S+(?= \(0x)' | sort -u); do
    install -D "$library" "$system$library"
done
install -D -m 644 -t "$system/etc/ssl/certs" /etc/ssl/certs/ca-certificates.crt
install -D -m 644 -t "$system/etc/insidb" "$here/insid.toml"
install -D -m 644 -t "$system/usr/share/doc/insidb" "$here/../../LICENSE"
"$here/../components.py" licenses >"$system/usr/share/doc/insidb/THIRD-PARTY-LICENSES"
echo 'hosts: files dns' >"$system/etc/nsswitch.conf"
