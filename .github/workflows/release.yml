# Makes the release run, builds the files of a release, and keeps them as an artifact of the run. It publishes nothing.
# Checked with actionlint. It has not run on GitHub yet.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size 6g
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade and the check of interfaces build the last release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # For the other versions of the servers.
      - uses: mamba-org/setup-micromamba@v2
      - uses: ./.github/actions/toolchains
      - run: tests/full --for-release
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: reports
          path: target/tests-full/*.*

  build:
    needs: check
    runs-on: ubuntu-24.04
    # The C library of this image decides on which systems the command runs: see docs/operations/install.md.
    container: rust:1.100-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends dpkg-dev
      - uses: ./.github/actions/toolchains
      - name: The tag names the version of the packages
        if: github.ref_type == 'tag'
        run: test "$GITHUB_REF_NAME" = "v$(python3 coordinator/deploy/version.py)"
      - run: cargo install --locked cargo-deb
      - run: coordinator/deploy/release
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/dist
          if-no-files-found: error
