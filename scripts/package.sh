#!/usr/bin/env bash
# Packages both crates. Then, outside the checkout, takes a lock with the packaged library and with the CLI installed from Git.

set -euo pipefail
cd "$(dirname "$0")/.."

top=$PWD
server=$(scripts/servers.sh default)
scratch=$(mktemp -d)
# shellcheck disable=SC2046 # One argument for each server.
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$scratch"' EXIT
export CARGO_TARGET_DIR=$top/target/packaging

rm -rf "$CARGO_TARGET_DIR/package"
cargo package --locked --no-verify --package redquorum --package redquorum-cli

cd "$scratch"
mkdir library cli
tar -xmf "$CARGO_TARGET_DIR"/package/redquorum-[0-9]*.crate --strip-components 1 -C library
tar -xmf "$CARGO_TARGET_DIR"/package/redquorum-cli-*.crate --strip-components 1 -C cli
ls library/{docker-compose.yml,README.md,LICENSE-MIT} cli/LICENSE-MIT

nodes=()
for node in 1 2 3; do
    LC_ALL=C "$server" --port 0 --unixsocket "$scratch/$node.sock" --save '' >"$node.log" &
    nodes+=("redis+unix://$scratch/$node.sock")
done

cargo new --quiet --vcs none user
cat >user/src/main.rs <<'END'
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let builder = redquorum::Redlock::builder().nodes(std::env::args().skip(1));
    let redlock = builder.prefix("locks:").build_blocking()?;
    redlock.acquire("package")?.release()?;
    println!("the packaged library took a lock");
    Ok(())
}
END
(cd user && cargo add --quiet --path ../library --features blocking && cargo run --quiet -- "${nodes[@]}")

# In place of cargo's own verification, which would reuse any earlier package with the same version.
cargo build --quiet --manifest-path cli/Cargo.toml --config "patch.crates-io.redquorum.path='$scratch/library'"

cargo install --quiet --locked --debug --root . --git "file://$top" --rev "$(git -C "$top" rev-parse HEAD)" redquorum-cli
REDQUORUM_NODES="${nodes[*]}" bin/redquorum run --prefix locks: package -- echo "the installed CLI took a lock"
ls "$CARGO_TARGET_DIR"/package/*.crate
