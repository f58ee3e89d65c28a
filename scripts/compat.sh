#!/usr/bin/env bash
# Tests the working tree against the previous release, which is built from Git history and cached. See tests/compat/main.rs.
#
#   scripts/compat.sh [FILTER...]   the four checks
#   scripts/compat.sh record        records the previous release's stored data as a new format

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
workspace=(--locked --features redquorum-harness/slow)
read -r _ revision <tests/compat/previous.txt

# build_previous: unpacks the previous release into its folder of the cache, and builds its programs and its rustdoc there.
build_previous() (
    [ ! -e "$previous/.complete" ] || exit 0
    git cat-file -e "$revision" || { echo "revision $revision is missing: run git fetch --unshallow" >&2 && exit 1; }
    mkdir -p "$previous/cli/src/bin"
    git archive "$revision" | tar -xmC "$previous"
    cp tests/compat/client.rs "$previous/cli/src/bin/compat-client.rs"
    cp tests/compat/peer.rs "$previous/cli/src/bin/compat-peer.rs"

    # It has nearly the same dependencies as the working tree. They are copied, because in one target directory cargo
    # would take the two versions' own crates for each other.
    CARGO_TARGET_DIR=$(mktemp -d "$target/previous.XXXXXX")
    export CARGO_TARGET_DIR CARGO_INCREMENTAL=0
    trap 'rm -rf "$CARGO_TARGET_DIR"' EXIT
    (cd "$target" && compiled_dependencies debug | tar --format=posix -cf - -T -) | tar -xC "$CARGO_TARGET_DIR"

    cd "$previous"
    # The small test target selects the features of `make test`.
    cargo build --locked --bin redquorum --bin compat-client --bin compat-peer --test portable
    cp "$CARGO_TARGET_DIR"/debug/{redquorum,compat-client,compat-peer} .
    # The features that scripts/lint.sh documents.
    cargo doc --locked --no-deps --package redquorum --features "$(library_features | grep -vx tls-aws-lc-rs | paste -sd,)"
    cp -rT "$CARGO_TARGET_DIR/doc/redquorum" rustdoc
    touch .complete
)

previous=$cache/release-$revision-$({ rustc --version && declare -f build_previous && cat tests/compat/{client,peer}.rs; } | cksum | cut -d' ' -f1)

build() {
    mkdir -p "$target"
    # The one example brings in the libraries that the documented programs use.
    cargo build "${workspace[@]}" --bin redquorum --example basic --example compat-client --example compat-peer --test compat \
        --message-format json-render-diagnostics >"$target/artifacts.json"
    build_previous
    scripts/languages.sh
    REDQUORUM_REDIS_SERVER=$(scripts/servers.sh default)
    export REDQUORUM_REDIS_SERVER REDQUORUM_PREVIOUS=$previous
    echo "Built in $SECONDS s."
}

run_tests() {
    # Most of them wait for timers and servers.
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-4} cargo test "${workspace[@]}" --test compat -- --ignored "$@"
}

# A release may add a format, but must keep the samples that the previous one had.
check_formats_are_kept() {
    git diff --exit-code --stat --no-renames --diff-filter=a "$revision" -- tests/compat/released/formats ||
        { echo "Recorded data was changed or removed." >&2 && return 1; }
}

build
recording=record_the_format_of_the_previous_release
if [ "${1:-}" = record ]; then
    run_tests $recording
    exit
fi

status=0
scripts/lint.sh rustdoc || status=1
run_tests --skip $recording "$@" || status=1
check_formats_are_kept || status=1
exit $status
