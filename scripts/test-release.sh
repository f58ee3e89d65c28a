#!/usr/bin/env bash
# What must pass before a release, in addition to .ci/run. `scripts/test-release.sh features peers` runs only the named parts.
#
#   features    the library compiles with each feature alone, and with all together; a merge checks only
#               no features, and all except `tls-aws-lc-rs`
#   late_node   the server and CLI suites pass with one node late
#   peers       the benchmarks of other clients compile
#   platforms   both crates compile for Windows and macOS

set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/tools.sh

export REDQUORUM_NO_SKIPS=1
# Most of these builds are used once.
export CARGO_INCREMENTAL=0

target=${CARGO_TARGET_DIR:-target}
published=(--package redquorum --package redquorum-cli)

# Each position and each kind of delay once. `REDQUORUM_LATE_NODE` has two more combinations.
check_late_node() {
    local late status=0
    for late in first:connect last:reply; do
        REDQUORUM_LATE_NODE=$late scripts/test.sh --test cli --test servers --profile late-node || status=1
    done
    return $status
}

# Each feature alone, and all together.
check_features() {
    local features
    export CARGO_TARGET_DIR=$target/lint
    mapfile -t features < <(library_features)
    lint_features "${features[@]}" "$(library_features | paste -sd,)"
}

# A workspace of its own, which nothing else in CI compiles.
check_peers() {
    need protoc libprotobuf
    cargo clippy --locked --manifest-path benches/peers/Cargo.toml --target-dir "$target/lint" --all-targets -- -D warnings
}

# Without TLS, because ring needs a C compiler for the target.
check_platforms() {
    local targets=(x86_64-pc-windows-msvc aarch64-apple-darwin)
    rustup target add "${targets[@]}"
    CARGO_TARGET_DIR=$target/lint cargo check --locked --keep-going "${published[@]}" "${targets[@]/#/--target=}" \
        --no-default-features --features redquorum/blocking,redquorum/metrics
}

[ $# != 0 ] || set -- features peers platforms late_node
run_steps check "$@"
