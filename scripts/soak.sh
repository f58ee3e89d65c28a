#!/usr/bin/env bash
# The long tests. Every step runs, and the summary lists each. `scripts/soak.sh torture loom` runs only the named steps.
#
#   PERCENT   the share of each step's duration or number of rounds, from 1 to 100 (default)
#   PROFILE   cargo's profile: release (default), or dev to reuse the build of `make test-all`

set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/tools.sh

export REDQUORUM_SOAK_PERCENT=${PERCENT:-${REDQUORUM_SOAK_PERCENT:-100}}
profile=${PROFILE:-${REDQUORUM_SOAK_PROFILE:-release}}
if [[ ! $REDQUORUM_SOAK_PERCENT =~ ^(100|[1-9][0-9]?)$ ]]; then
    echo "the percentage must be a whole number from 1 to 100, not '$REDQUORUM_SOAK_PERCENT'" >&2
    exit 2
fi

# scaled FULL LEAST: the share of FULL, but at least LEAST.
scaled() {
    local share=$(($1 * REDQUORUM_SOAK_PERCENT / 100))
    echo $((share > $2 ? share : $2))
}

threads=1

# A filter that runs no test is an error. The entry points of child processes do not count as tests.
cargo_test() {
    local log=target/soak-$step.log ran
    cargo test --locked "$@" --nocapture --test-threads "$threads" 2>&1 | tee "$log"
    grep -q '^test result: ok. [1-9]' "$log"
    ran=$(sed -nE '/ \.\.\. ignored|child_process_/d; s/.*test ([^ ]+) \.\.\. .*/\1/p' "$log")
    while [ "$1" != -- ]; do shift; done
    while [ $# != 0 ]; do
        if [ "$1" = --skip ]; then
            shift
        elif [[ $1 != --* && $ran != *"$1"* ]]; then
            echo "no test ran that matches '$1'" >&2
            return 1
        fi
        shift
    done
}

# Always with the packages and features of `make test-all`, so that nothing is built twice.
tests() { cargo_test --profile "$profile" --features redquorum-harness/slow "$@"; }
simulated() { cargo_test --profile simulation --package redquorum-protocol-tests --package redquorum-load-tests "$@"; }
protocol_tests() { simulated --test protocol -- "$@"; }
load_tests() { simulated --test days --test floods -- "$@"; }

# A torture run needs about a minute to inject every kind of fault.
step_torture() { REDQUORUM_TORTURE_SECONDS=$(scaled 3600 90) tests --test torture -- --ignored long_torture_run; }
step_reconfiguration() { REDQUORUM_TORTURE_SECONDS=$(scaled 600 90) tests --test torture -- --ignored nodes_change; }
step_sentinel() { REDQUORUM_TORTURE_SECONDS=$(scaled 600 30) tests --test torture -- --ignored sentinel_group; }
step_web_service() { REDQUORUM_TORTURE_SECONDS=$(scaled 600 45) tests --test torture -- --ignored web_service::; }
step_failover() { tests --test servers -- --ignored failover::; }
step_simulation() { REDQUORUM_SEEDS=$(scaled 1000000 20000) protocol_tests simulation::every_invariant; }
step_days() { REDQUORUM_DAYS=$(scaled 100000 2000) load_tests every_day; }
step_checker() { protocol_tests --ignored checker:: groups::; }
step_loom() { LOOM_MAX_PREEMPTIONS=$(scaled 4 3) tests --test loom --; }
step_cli() { tests --test cli -- --ignored --skip drills::; }
# The drills mostly wait, so each round runs them side by side.
step_drills() {
    local server threads=16
    for server in "$(scripts/servers.sh default)" "$(scripts/servers.sh valkey)"; do
        for _ in $(seq "$(scaled 20 1)"); do
            REDQUORUM_REDIS_SERVER=$server tests --test cli -- --include-ignored drills::
        done
    done
}
step_servers() {
    tests --test servers -- --ignored wall_clock:: max_clients::
}
step_server_memory() { tests --test servers -- --ignored short_lived::; }
step_no_scripts() {
    REDQUORUM_NO_SCRIPTS_CYCLES=$(scaled 1000 30) REDQUORUM_NO_SCRIPTS_KEPT=$(scaled 100 20) \
        tests --test servers -- locks_work_without_scripts
}
step_signals() { REDQUORUM_STRANGERS=$(scaled 1000 20) tests --test cli -- inherited_children a_reused_pid; }
step_hostile() { REDQUORUM_HOSTILE_SECONDS=$(scaled 60 2) tests --test hostile --; }
step_lua() { tests --test lua -- --ignored crowd:: every_script_mutant; }
step_memory() { load_tests --ignored; }
# The tests that call `harness::repeats`.
step_repeats() {
    tests --test lua -- match_the_in_memory_store
    tests --test servers -- equivalence:: pushes_are_delivered releasing_a_failed_attempt \
        waits_for_a_frozen_node contended_cycles_over_seven_nodes rotating_passwords leftovers:: many_cycles \
        hand_overs_survive one_of_three_tries a_flush_notification
    tests --test memory -- address_errors_show_no_password histories:: many_locks_are_renewed a_crowd_leaves
    tests --test cli -- bench_output_matches_the_manual
}
step_config_files() { REDQUORUM_FUZZ=$(scaled 1000000 20000) tests --bin redquorum -- any_file; }
step_containers() {
    REDQUORUM_TORTURE_SECONDS=$(scaled 60 30) scripts/compose-test.sh \
        "cargo test --locked --profile $profile --features redquorum-harness/slow --test torture -- --ignored containers --nocapture"
}

[ $# != 0 ] || set -- torture reconfiguration sentinel web_service failover drills simulation days checker loom cli servers no_scripts signals \
    hostile lua memory server_memory repeats config_files containers
need_test_programs >/dev/null
export REDQUORUM_SKIP_LOG=$PWD/target/soak-skipped.txt
: >"$REDQUORUM_SKIP_LOG"

run_steps step "$@"
status=$?
echo "$REDQUORUM_SOAK_PERCENT % of the full length, profile $profile"
sort -u "$REDQUORUM_SKIP_LOG"
[ "$status" = 0 ]
