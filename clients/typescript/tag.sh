#!/usr/bin/env bash
# Creates the git tag typescript-vVERSION, which holds the built package at its root, and prints the tag's name. npm cannot
# install from a subdirectory of a git repository. The tag goes into REPOSITORY, by default this one. No branch changes.
set -euo pipefail
[ $# -le 1 ] || { echo "usage: tag.sh [REPOSITORY]" >&2; exit 2; }
here=$(dirname "$0")
GIT_DIR=$(git -C "${1:-$here}" rev-parse --absolute-git-dir)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

archive=$("$here/pack.sh" "$work")
tar -xzf "$archive" -C "$work"
cd "$work/package"
# With a build script, npm would try to build the package again at each installation.
npm pkg delete scripts devDependencies
version=$(node -p 'require("./package.json").version')

export GIT_DIR GIT_WORK_TREE=$PWD GIT_INDEX_FILE=$work/index
git add --force .
tree=$(git write-tree)
commit=$(git commit-tree -m "typescript: package version $version" "$tree")
git tag "typescript-v$version" "$commit"
echo "typescript-v$version"
