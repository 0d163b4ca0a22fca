#!/usr/bin/env bash
# Makes the Debian package from programs that are built already.
set -euo pipefail
[ $# = 3 ] || { echo "usage: $0 PROGRAMS_DIR VERSION OUTPUT_FILE" >&2; exit 2; }
programs=$(realpath -e "$1") version=$2 output=$(realpath -m "$3")

cd "$(dirname "$0")/../.."
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/debian/insidb
docs=$root/usr/share/doc/insidb

install -D -t "$root/usr/bin" "$programs"/{insid,insic}
strip --strip-debug "$root"/usr/bin/*
install -D -m 644 -t "$root/lib/systemd/system" deploy/debian/insid.service
install -D -m 644 -t "$root/usr/share/insidb" deploy/debian/insid.toml deploy/haproxy.cfg
install -m 644 config/insid.toml "$root/usr/share/insidb/defaults.toml"
install -D -m 644 LICENSE "$docs/copyright"
deploy/docs.py "$docs"
deploy/components.py licenses >"$docs/THIRD-PARTY-LICENSES"
install -D -t "$root/DEBIAN" deploy/debian/{postinst,prerm,postrm}

# dpkg-shlibdeps insists on debian/control, though it needs nothing from it.
libraries=$(cd "$work" && touch debian/control && dpkg-shlibdeps -O "$root"/usr/bin/{insid,insic})
# With a tilde, 1.0.0-rc.1 sorts before 1.0.0.
cat >"$root/DEBIAN/control" <<END
Package: insidb
Version: $(tr - '~' <<<"$version")-1
Architecture: $(dpkg --print-architecture)
Maintainer: The InsiDB maintainers
Section: database
Priority: optional
Installed-Size: $(du -sk --apparent-size "$root" | cut -f 1)
Depends: adduser, ca-certificates, procps${libraries/shlibs:Depends=/, }
Description: replicated key-value service for many tenants
 This package has the InsiDB server, insid, and the command line, insic.
END
dpkg-deb --root-owner-group -Zgzip --build "$root" "$output"
