#!/usr/bin/env bash
# Tests the working tree against tests/compat/releases.txt. Those are built from Git history and cached. Arguments go to the tests.

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# build_release REVISION CLI_PACKAGE_FOLDER SED_SCRIPT_FOR_THE_CLIENT
build_release() (
    tree=$releases/$1
    [ ! -e "$tree/.complete" ] || exit 0
    git cat-file -e "$1" || { echo "revision $1 is missing: run git fetch --unshallow" >&2 && exit 1; }
    mkdir -p "$tree/$2/src/bin"
    # With fresh timestamps, since the releases share a target directory.
    git archive "$1" | tar -xmC "$tree"
    sed "$3" tests/compat/client.rs >"$tree/$2/src/bin/compat-client.rs"
    [ ! -d "$tree/src/client/primitives" ] || cp tests/compat/peer.rs "$tree/$2/src/bin/compat-peer.rs"
    cd "$tree"
    export CARGO_TARGET_DIR=$cache/releases-target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
    export CARGO_PROFILE_DEV_OPT_LEVEL=0
    cargo build --locked --all-features --bins --manifest-path "$2/Cargo.toml"
    for program in redquorum "$2"/src/bin/compat-*.rs; do
        cp "$CARGO_TARGET_DIR/debug/$(basename "$program" .rs)" .
    done
    if [ "$1" != f7bf8af ]; then
        rm -rf "$CARGO_TARGET_DIR/doc"
        cargo doc --locked --no-deps --all-features --package redquorum
        cp -r "$CARGO_TARGET_DIR/doc" .
    fi
    touch .complete
)

releases=$cache/releases-$({ rustc --version && declare -f build_release && cat tests/compat/{client,peer}.rs; } | cksum | cut -d' ' -f1)
revisions=()
while read -r -u 3 _ revision _ cli_folder adaptation; do
    build_release "$revision" "$cli_folder" "$adaptation"
    revisions+=("$revision")
done 3< <(grep -v '^#' tests/compat/releases.txt)
scripts/languages.sh

status=0
rm -rf "$target/doc/redquorum"
cargo doc --locked --no-deps --all-features --package redquorum
# The first release predates the stable API.
for release in "${revisions[@]:1}"; do
    python3 tests/compat/api.py "$releases/$release/doc/redquorum" "$target/doc/redquorum" || status=1
done

workspace=(--locked --features redquorum-harness/slow)
cargo build "${workspace[@]}" --bins --examples --message-format json-render-diagnostics >"$target/artifacts.json"
REDQUORUM_REDIS_SERVER=$(scripts/servers.sh default) REDQUORUM_RELEASES=$releases \
    cargo test "${workspace[@]}" --test compat -- --ignored "$@" || status=1
exit $status
