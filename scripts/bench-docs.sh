#!/usr/bin/env bash
# Measures every table and plot of docs/benchmarks.md in one run, and writes them into that page. Use an idle machine.
#
#   scripts/bench-docs.sh [SECONDS]   SECONDS is the length of a round, 0.5 by default
#   scripts/bench-docs.sh --quick     only shows that everything works, and writes target/bench/page/benchmarks.md instead
#   scripts/bench-docs.sh --build     only fetches and builds, which needs no idle machine

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

[ $# != 0 ] || set -- 0.5
figures=target/bench
scenarios=(open-loop wide-area cold-start capacity server-cost idle confirm)

need etcd
need protoc libprotobuf
REDQUORUM_REDIS_SERVER=$(scripts/servers.sh default)
REDQUORUM_VALKEY=${REDQUORUM_VALKEY:-$(scripts/servers.sh valkey)}
REDQUORUM_CLI=$(realpath -m "${CARGO_TARGET_DIR:-target}")/release/redquorum
export REDQUORUM_REDIS_SERVER REDQUORUM_VALKEY REDQUORUM_CLI

own() { cargo bench --locked --package redquorum-bench --bench scenarios "$@"; }
peers() { cargo bench --locked --manifest-path benches/peers/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}" "$@"; }

# All builds come first, so that an error in one wastes no measurement.
cargo build --locked --release --package redquorum-cli
own --no-run
peers --no-run
built=$SECONDS
[ "$1" != --build ] || exit 0

rm -rf "$figures"
peers -- "$@"
own -- "${scenarios[@]}" "$@"

output=docs
[[ " $* " != *" --quick "* ]] || output=$figures/page
python3 scripts/bench_page.py docs/benchmarks.md "$figures" "$output"
echo "Wrote $output/benchmarks.md: $built s of builds, $((SECONDS - built)) s of measurements."
