#!/usr/bin/env bash
# Sets up what the tests need and runs them, without retries. With REDQUORUM_NO_SKIPS=1 a missing prerequisite is a failure.
#
#   scripts/test.sh           `cargo test`, and then the slow suites
#   scripts/test.sh matrix    the tests that depend on the server's version, on every supported one
#   scripts/test.sh ARGS...   `cargo nextest run ARGS...`

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

# The same packages and features as plain `cargo test`, so that only the test harness is built twice.
workspace=(--locked --features redquorum-harness/slow)
slow_suites=(--test cli --test hostile --test servers --test torture)
simulated=(--locked --cargo-profile simulation --package redquorum-protocol-tests --package redquorum-load-tests)
failed=()

set_up() {
    need_test_programs
    need cargo-nextest || {
        echo "the tests need cargo-nextest: install it, or micromamba or conda to fetch it" >&2
        exit 1
    }

    export REDQUORUM_SKIP_LOG=$PWD/target/skipped.txt
    # Starts each test directly, not through a second copy of nextest.
    export NEXTEST_DOUBLE_SPAWN=0
    mkdir -p target
    : >"$REDQUORUM_SKIP_LOG"
}

# step NAME COMMAND...: records a failure and goes on.
step() {
    printf '\n== %s (at %d s)\n' "$1" "$SECONDS"
    "${@:2}" || failed+=("$1")
}

nextest() {
    cargo nextest run "${workspace[@]}" "$@"
}

native_commands() {
    if [ -n "$REDQUORUM_VALKEY" ]; then
        REDQUORUM_REDIS_SERVER=$REDQUORUM_VALKEY nextest --test servers --profile native
    else
        echo "SKIPPED native commands: needs Valkey" >>"$REDQUORUM_SKIP_LOG"
        [ -z "${REDQUORUM_NO_SKIPS:-}" ]
    fi
}

# What only computes yields to the tests on servers, but not so much that other work on the machine starves it.
simulation() {
    # The model checkers' large tables are quicker in huge pages.
    GLIBC_TUNABLES=glibc.malloc.hugetlb=1 nice -n 7 cargo nextest run "${simulated[@]}" --profile simulation
}

quick_suite() {
    # Cargo does not end a test that hangs.
    cargo test --locked --no-run && timeout --foreground 15m cargo test --locked --no-fail-fast -- --quiet
}

containers() {
    local cli=${CARGO_TARGET_DIR:-target}/debug/redquorum
    scripts/compose-test.sh "$cli demo --real && scripts/image-test.sh $cli"
}

set_up
case ${1:-} in
'')
    # The later step shows any errors of this build.
    nice -n 7 cargo nextest run "${simulated[@]}" --no-run >/dev/null 2>&1 &
    building=$!
    step "cargo test" quick_suite
    step "build of the slow suites" nextest "${slow_suites[@]}" --no-run
    wait $building || true
    simulation >target/simulation.log 2>&1 &
    simulating=$!
    step "slow suites" nextest "${slow_suites[@]}"
    step "load tests, simulation and model checker" wait $simulating
    cat target/simulation.log
    # Beside the slow suites, these would take the CPU time that tests with deadlines need.
    step "native commands on Valkey" native_commands
    step "containers" containers
    ;;
matrix)
    while read -r -u 3 name program; do
        REDQUORUM_REDIS_SERVER=$program step "$name" nextest --profile matrix
    done 3<target/servers/matrix.txt
    ;;
*) step "selected tests" nextest "$@" ;;
esac

printf '\n== summary\n'
sort -u "$REDQUORUM_SKIP_LOG" | grep . || echo "No test lacked a prerequisite."
if [ ${#failed[@]} != 0 ]; then
    printf 'FAILED %s\n' "${failed[@]}"
    exit 1
fi
echo "All steps passed in $SECONDS s."
