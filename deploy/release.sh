#!/usr/bin/env bash
# Makes a release for this machine's architecture: an archive, the Debian package, the image, the clients for TypeScript and Python,
# and the list of components. sign.sh adds the checksums. With PROGRAMS_DIR it compiles nothing, and packs the insid and insic there.
set -euo pipefail
[[ $# = [12] ]] || { echo "usage: $0 NEW_DIR [PROGRAMS_DIR]" >&2; exit 2; }
out=$(realpath -m "$1") programs=${2:+$(realpath -e "$2")}
[ ! -e "$out" ] || { echo "$out exists: name a new directory" >&2; exit 2; }
# A missing tool should not be noticed only after the build.
hash buildah dpkg-shlibdeps npm python3

cd "$(dirname "$0")/.."
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
version=$(deploy/version.sh)
name=insidb-$version-linux-$(uname -m)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH

# build DIR [options of rustc]. The options reach only the programs, so both builds share the compiled libraries.
build() {
    cargo rustc --release --locked -p insidb-server --bin insid -- "${@:2}"
    cargo rustc --release --locked -p insidb-cli --bin insic -- "${@:2}"
    install -D -t "$1" "${CARGO_TARGET_DIR:-target}"/release/{insid,insic}
}

if [ -n "$programs" ]; then
    install -D -t "$work/$name" "$programs"/{insid,insic}
else
    RUSTFLAGS=$(deploy/optimize.sh)
    export RUSTFLAGS
    build "$work/$name" -C target-feature=+crt-static
    # The package uses the system's C library, and so gets its security updates and name services.
    programs=$work/dynamic
    build "$programs"
fi
strip --strip-debug "$work/$name"/*
if [[ $(readelf --dynamic "$work/$name"/*) = *NEEDED* ]]; then
    echo "NOT STATIC: the programs in the archive need shared libraries" >&2
fi

mkdir -p "$out"
deploy/docs.py "$work/$name"
deploy/components.py licenses >"$work/$name/THIRD-PARTY-LICENSES"
tar -C "$work" --sort=name --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" -czf "$out/$name.tar.gz" "$name"
deploy/debian/build.sh "$programs" "$version" "$out/insidb_$version-1_$(dpkg --print-architecture).deb" >/dev/null
deploy/container/rootfs.sh "$programs" "$work/rootfs"
buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs build --quiet --pull-never --format docker \
    --build-context rootfs="$work/rootfs" -t "docker-archive:$out/$name.image.tar:insidb:$version" . >/dev/null
clients/typescript/pack.sh "$out" >/dev/null
clients/python/pack.sh "$out" >/dev/null
deploy/components.py cyclonedx >"$out/$name.cdx.json"
ls -1 "$out"/*
