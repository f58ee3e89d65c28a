#!/usr/bin/env bash
# Repeats the regression tests of mutual exclusion on independent nodes, against each supported server version, with faults
# at random moments. `make soak` repeats the failovers of groups.
#
#   scripts/test-holders.sh [RUNS]      50 runs for each server, if RUNS is not given
#
# What each run printed is in target/holders/. The tests mostly wait, so two runs go on at a time.

set -uo pipefail
cd "$(dirname "$0")/.." || exit

runs=${1:-50}
beside=${BESIDE:-2}
cases=(data_loss:: different_ttls:: transfers:: node_clocks:: key_ttls:: starved_work:: restart_delay:: replicas::
    miscounted_replies:: last_addresses:: stale_node_lists::)
logs=target/holders

built=(cargo test --features redquorum-harness/slow --test servers --no-run)
program=$("${built[@]}" 2>&1 | tee >(cat >&2) | sed -E 's/\x1b\[[0-9;]*m//g; s/^ *Executable .* \((.*)\)$/\1/; t; d')
. scripts/tools.sh
[ -n "$program" ] && need_test_programs >/dev/null || exit
mkdir -p "$logs"
rm -f "$logs"/*

once() {
    local name=$1 server=$2 run=$3
    # One that needs no random moment, and many servers of its own, is left to the ordinary run.
    REDQUORUM_REDIS_SERVER=$server REDQUORUM_RANDOM_MOMENTS=1 RUST_TEST_THREADS=12 "$program" "${cases[@]}" \
        --skip a_flush_notification --skip pushes_are_delivered >"$logs/$name-$run.log" 2>&1 ||
        mv "$logs/$name-$run.log" "$logs/$name-$run.FAILED"
}

for run in $(seq "$runs"); do
    while read -r name server; do
        while [ "$(jobs -rp | wc -l)" -ge "$beside" ]; do wait -n; done
        once "$name" "$server" "$run" &
    done <target/servers/matrix.txt
done
wait

failed=$(find "$logs" -name '*.FAILED' | sort)
echo "$(find "$logs" -type f | wc -l) runs of all cases, of which failed: ${failed:-none}"
[ -z "$failed" ]
