# Builds the files of a release, and keeps them as an artifact of the run. It publishes nothing.
# Checked with actionlint. It has not run on GitHub yet.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    # The C library of this image decides on which systems the command runs: see docs/operations/install.md.
    container: rust:1.95-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends dpkg-dev python3-venv npm maven default-jdk-headless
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
