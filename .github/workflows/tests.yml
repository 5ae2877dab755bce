# Checked with actionlint. It has not run on GitHub yet.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    # Debian, as on the machines where the tests have run.
    container: &debian
      image: rust:1.100-bookworm
      options: --init --shm-size 6g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/toolchains
      - run: .ci/run
      # With the same setting as in .ci/run, nothing is compiled again.
      - run: CARGO_INCREMENTAL=0 tests/run scenarios
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: output
          path: target/tests-run

  layers:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - id: list
        working-directory: tests/runner
        run: python3 -c 'import json, long_checks; print("names=" + json.dumps(list(long_checks.SOAK)))' >>"$GITHUB_OUTPUT"

  # All layers of a soak, with new seeds. Each is a job of its own, because together they exceed GitHub's limit of six hours.
  soak:
    needs: layers
    strategy:
      fail-fast: false
      matrix:
        layer: ${{ fromJSON(needs.layers.outputs.names) }}
    runs-on: ubuntu-24.04
    container: *debian
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # Some layers build the released commits.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # For Oracle's MySQL.
      - uses: mamba-org/setup-micromamba@v2
      - uses: ./.github/actions/toolchains
      - run: tests/full ${{ matrix.layer }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: report-${{ matrix.layer }}
          path: target/tests-full
