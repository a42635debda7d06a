# Builds a tag with the make targets that a maintainer would run, and attaches the files to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: The tag names the version of Cargo.toml
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "Cargo.toml does not have the version of the tag $GITHUB_REF_NAME; correct one of them"; exit 1; }
      - uses: actions/checkout@v4
        with:
          repository: RustSec/advisory-db
          path: target/advisory-db
          persist-credentials: false
      - run: make deny advisories ADVISORY_DB=target/advisory-db

  build:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # On Debian 12, so that the programs ask for no newer C library than that has.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Let git read a clone that the runner's user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make release ARCHES='amd64 arm64'
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/publish/
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Quorate ${GITHUB_REF_NAME#v}" --notes 'See CHANGELOG.md.' ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
