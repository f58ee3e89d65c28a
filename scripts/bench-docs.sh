#!/usr/bin/env bash
# Measures every table and plot of docs/benchmarks.md in one run, and writes them into that page. Use an idle machine.
#
#   scripts/bench-docs.sh [SECONDS]   SECONDS is the length of a round, 0.4 by default
#   scripts/bench-docs.sh --quick     only shows that everything works, and writes the page to target/bench/page/ instead
#   scripts/bench-docs.sh --build     only fetches and builds, which needs no idle machine

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

[ $# != 0 ] || set -- 0.4
figures=target/bench

for program in ip nft python3 unshare valgrind; do
    command -v $program >/dev/null || { echo "bench-docs: install $program first" >&2 && exit 1; }
done
need etcd
need protoc libprotobuf
REDQUORUM_REDIS_SERVER=$(scripts/servers.sh shipped)
REDQUORUM_VALKEY=${REDQUORUM_VALKEY:-$(scripts/servers.sh valkey)}
export REDQUORUM_REDIS_SERVER REDQUORUM_VALKEY

own() { cargo bench --locked --package redquorum-bench --bench scenarios "$@"; }
peers() { cargo bench --locked --manifest-path benches/peers/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}" "$@"; }

# All builds come first, so that an error in one wastes no measurement.
own --no-run
peers --no-run
scripts/bench-previous.sh --build
built=$SECONDS
[ "$1" != --build ] || exit 0

rm -rf "$figures"
peers --bench sick-node --bench calls --bench peers --bench overload --bench full-cache -- "$@"
scripts/bench-previous.sh "$@"
own -- capacity "$@"

# server-cost only counts commands and mostly sleeps, so it can run beside others.
own -- server-cost "$@" &
server_cost=$!
own -- idle "$@"
wait "$server_cost"

output=docs
[[ " $* " != *" --quick "* ]] || output=$figures/page
python3 scripts/bench_page.py docs "$figures" "$output"
echo "Wrote the page in $output: $built s of builds, $((SECONDS - built)) s of measurements."
