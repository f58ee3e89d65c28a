name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target: [lint, test, compat, package, image-test]
    env:
      REDQUORUM_NO_SKIPS: "1"
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # make compat builds earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt && rustup default 1.95
      # As root: set-up installs packages, and some tests create namespaces or run the CLI as another user.
      - run: chmod o+x "$HOME" && sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.target }}
