name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"

permissions:
  contents: read

env:
  REDQUORUM_NO_SKIPS: "1"
  CARGO_INCREMENTAL: "0"

jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target: [lint, test-all, compat, test-release, package, image-test]
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # make compat builds the previous release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt && rustup default 1.100
      # As root: set-up installs packages, and some tests create namespaces or run the CLI as another user.
      - run: chmod o+x "$HOME" && sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.target }}

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: brew install valkey
      - run: scripts/portable.sh --package redquorum-portable-tests

  weekly:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        target: [advisories, test-matrix, soak PERCENT=17] # ten minutes of torture
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: chmod o+x "$HOME" && sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.target }}

  # Supported versions that conda-forge lacks, built from their source.
  servers:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - {repository: redis/redis, branch: "8.2", program: redis-server}
          - {repository: redis/redis, branch: "8.12", program: redis-server}
          - {repository: valkey-io/valkey, branch: "8.0", program: valkey-server}
          - {repository: valkey-io/valkey, branch: "8.1", program: valkey-server}
          - {repository: valkey-io/valkey, branch: "9.2", program: valkey-server}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: |
          git clone --depth 1 --branch ${{ matrix.branch }} https://github.com/${{ matrix.repository }} "$RUNNER_TEMP/server"
          make -C "$RUNNER_TEMP/server" -j "$(nproc)" BUILD_TLS=yes
      - run: |
          chmod o+x "$HOME"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" \
            "REDQUORUM_REDIS_SERVER=$RUNNER_TEMP/server/src/${{ matrix.program }}" scripts/test.sh --profile matrix
