# Tests every change, and drafts a release for a tag. See deploy/README.md.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests need Debian 12 and root: they mount file systems, create namespaces and leave orphans to be reaped.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 2g --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-node@v5
        with: {node-version: 20}
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none, generate-run-shell: false}
      - uses: taiki-e/install-action@v2
        with: {tool: cargo-nextest}
      - run: rustup component add clippy rustfmt
      - run: .github/prepare.sh
      - run: .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --profile quick --bin insid --bin insic
      - run: testing/smoke.sh target/quick
      - run: cargo test --locked --package insidb-platform

  build:
    if: github.ref_type == 'tag'
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    # The package runs on this Debian and later ones. Buildah needs the privileges.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-node@v5
        with: {node-version: 20}
      - run: .github/prepare.sh
      - run: deploy/release.sh target/dist
      - uses: actions/upload-artifact@v6
        with: {name: "${{ runner.arch }}", path: target/dist}

  publish:
    needs: [test, macos, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      # Both artifacts hold the clients, so they must not be unpacked at the same time.
      - uses: actions/download-artifact@v7
        with: {name: ARM64, path: target/dist}
      - uses: actions/download-artifact@v7
        with: {name: X64, path: target/dist}
      - run: sudo apt-get update -qq && sudo apt-get install -qq buildah minisign
      - uses: azure/setup-helm@v4
      - run: .github/publish.sh "$GITHUB_REF_NAME" target/dist
        env:
          GH_TOKEN: ${{ github.token }}
          MINISIGN_KEY: ${{ secrets.MINISIGN_KEY }}
