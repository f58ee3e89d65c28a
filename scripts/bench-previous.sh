#!/usr/bin/env bash
# Measures a free lock and a busy semaphore beside rslock and the previous release, which is read from Git history.
#
#   scripts/bench-previous.sh [--quick] [SECONDS]   SECONDS is the length of a round
#   scripts/bench-previous.sh --build               only builds, which needs no idle machine
#
# PROFILE=dev builds without optimisation, to show that the program works.

set -euo pipefail
cd "$(dirname "$0")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
read -r version revision <tests/compat/previous.txt
release=$target/bench-previous/$revision
package=$target/bench-previous/package

if [ ! -e "$release/.complete" ]; then
    git cat-file -e "$revision" || { echo "revision $revision is missing: run git fetch --unshallow" >&2 && exit 1; }
    mkdir -p "$release"
    git archive "$revision" | tar -xmC "$release"
    # A lock file cannot hold two packages with the same name and version.
    sed -i.old "s/^version = \"$version\"/version = \"$version-previous\"/" "$release/Cargo.toml"
    touch "$release/.complete"
fi

# The manifest is written here, since cargo cannot read one whose dependency has yet to be unpacked.
mkdir -p "$package"
cp benches/peers/Cargo.lock "$package"
cat >"$package/Cargo.toml" <<END
[package]
name = "redquorum-bench-previous"
edition = "2024"

[workspace]

[[bin]]
name = "previous"
path = "$PWD/benches/previous/main.rs"

[dependencies]
previous = { package = "redquorum", path = "$release", features = ["blocking"] }
redquorum = { path = "$PWD", features = ["blocking"] }
redquorum-bench = { path = "$PWD/benches" }
redquorum-bench-peers = { path = "$PWD/benches/peers", default-features = false }
redquorum-harness = { path = "$PWD/tests/harness" }
tempfile = "3"
tokio = "1"
END

export PREVIOUS_VERSION=$version
build=(--profile "${PROFILE:-release}" --manifest-path "$package/Cargo.toml" --target-dir "$target")
[ "${1:-}" != --build ] || exec cargo build "${build[@]}"
REDQUORUM_REDIS_SERVER=${REDQUORUM_REDIS_SERVER:-$(scripts/servers.sh shipped)} exec cargo run "${build[@]}" -- "$@"
