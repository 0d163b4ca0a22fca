#!/usr/bin/env bash
# Signs the files in DIR, and attaches them to a draft release on GitHub. Pushes the image and the chart to GitHub's registry.
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 TAG DIR" >&2; exit 2; }
tag=$1 dir=$2
: "${MINISIGN_KEY:?set this secret of the repository, as deploy/README.md describes}"
for file in "$dir/insidb-${tag#v}"-linux-{x86_64,aarch64}.tar.gz; do
    [ -e "$file" ] || { echo "$file is missing: does the tag match what deploy/version.sh prints?" >&2; exit 1; }
done
"$(dirname "$0")/../deploy/sign.sh" <(echo "$MINISIGN_KEY") "$dir"
gh release create "$tag" --draft --verify-tag --title "InsiDB ${tag#v}" --notes "See CHANGELOG.md and docs/install.md." "$dir"/*

registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}
buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
buildah manifest create insidb-release
for image in "$dir"/*.image.tar; do buildah manifest add insidb-release "containers-storage:$(buildah pull --quiet "docker-archive:$image")"; done
# The other format has no health check.
buildah manifest push --all --format v2s2 insidb-release "docker://$registry/insidb:${tag#v}"

work=$(mktemp -d)
cp -r "$(dirname "$0")/../deploy/chart" "$work"
sed -i "s|repository: .*|repository: $registry/insidb|" "$work/chart/values.yaml"
helm package "$work/chart" --destination "$work"
helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
helm push "$work"/*.tgz "oci://$registry/charts"
