# Only calls the project's scripts, so that each failure can be repeated on a contributor's machine.
# actionlint checks this file, but it has not yet run on GitHub.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      script:
        description: The script in .ci
        type: choice
        options: [run, nightly, coverage]

permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # `.ci/install` expects Debian 12 and root, and the tests keep their data in /dev/shm.
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size 8g
    env:
      SCRIPT: ${{ inputs.script || (github.event_name == 'schedule' && 'nightly') || 'run' }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests read the released versions
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/"$SCRIPT"
      - if: ${{ !cancelled() && inputs.script == 'coverage' }}
        uses: actions/upload-artifact@v4
        with:
          name: coverage
          path: target/llvm-cov/html

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 --component clippy && rustup default 1.100
      - run: .ci/macos
