#!/usr/bin/env bash
# Sets up what the tests need and runs them, without retries. With REDQUORUM_NO_SKIPS=1 a missing prerequisite is a failure.
#
#   scripts/test.sh           all tests: `quick`, then `slow`
#   scripts/test.sh quick     `cargo test` and the portable test, which need nothing but one server program
#   scripts/test.sh slow      all other tests
#   scripts/test.sh prebuild  only builds the parts of `slow` that share no build with `quick`
#   scripts/test.sh service   the drills of examples/service, which are part of `slow`
#   scripts/test.sh matrix    the tests that depend on the server's version, on every supported one
#   scripts/test.sh ARGS...   `cargo nextest run ARGS...`
#
# `quick` uses the system's server. The others use the newest line of Redis that conda-forge has, if it can be had.
# REDQUORUM_REDIS_SERVER replaces both. These variables begin with REDQUORUM_ too:
#
#   VALKEY, KVROCKS   the path of a Valkey or Kvrocks server, for the tests that need one
#   FAKETIME          the path of the libfaketime library
#   LANGUAGES         the folder with other languages' Redlock packages
#   IMAGE             the server image for the container tests
#   CACHE             where the scripts keep servers and tools, instead of ~/.cache/redquorum
#   TIME_LIMIT        the time limit for each step of `make test`, instead of 15m

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

# The same packages and features as plain `cargo test`, so that only the test harness is built twice.
workspace=(--locked --features redquorum-harness/slow)
slow_suites=(--test cli --test hostile --test servers --test torture)
simulated=(--locked --package redquorum-protocol-tests --package redquorum-load-tests)
drills=(--package redquorum-service --test drills)
# The one test of plain `cargo test` that needs a second program.
lua54=lua54::
native_tls_target=$PWD/target/native-tls
time_limit=${REDQUORUM_TIME_LIMIT:-15m}
failed=()
durations=

# set_up_server default|shipped
set_up_server() {
    REDQUORUM_REDIS_SERVER=$(scripts/servers.sh "$1")
    export REDQUORUM_REDIS_SERVER
}

set_up_all() {
    echo "Missing servers and tools go into $cache, and take up to 1.1 GB."
    system_server=$(scripts/servers.sh default)
    need_test_programs
    echo "The slow suites run on $("$REDQUORUM_REDIS_SERVER" --version | cut -d' ' -f1-3)."
    need_nextest
    # Starts each test directly, not through a second copy of nextest.
    export NEXTEST_DOUBLE_SPAWN=0
}

# step NAME COMMAND...: records a failure and goes on.
step() {
    local began=$SECONDS
    printf '\n== %s (at %d s)\n' "$1" "$began"
    "${@:2}" || failed+=("$1")
    durations+="$1: $((SECONDS - began)) s"$'\n'
}

nextest() {
    cargo nextest run "${workspace[@]}" "$@"
}

# Before Redis 8.4, scripts do the work of the native commands that the slow suites use.
scripted_commands() {
    if [ "$system_server" = "$REDQUORUM_REDIS_SERVER" ]; then
        echo "The slow suites have run on this server."
    else
        REDQUORUM_REDIS_SERVER=$system_server nextest --test servers --profile native
    fi
}

# Valkey's native commands differ from those of Redis.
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
    GLIBC_TUNABLES=glibc.malloc.hugetlb=1 nice -n 7 cargo nextest run "${simulated[@]}" --cargo-profile simulation --profile simulation
}

# limited COMMAND...: ends the command and its process group at the time limit, since cargo does not end a test that hangs.
limited() (
    # Not every system has GNU's timeout.
    timeout --version >/dev/null 2>&1 || exec "$@"
    timeout "$time_limit" "$@" &
    # The terminal's signals do not reach that group.
    trap 'kill $! 2>/dev/null' EXIT
    status=0
    wait $! || status=$?
    trap - EXIT
    if [ $status = 124 ]; then
        echo "Stopped after $time_limit: a test hangs, or the machine is very slow. REDQUORUM_TIME_LIMIT=1h allows more." >&2
    fi
    exit $status
)

cargo_test() {
    cargo test --locked --no-run "$@" && limited cargo test --locked --no-fail-fast "$@"
}

# Without --locked, since this lock file has to follow the library's version and dependencies.
build_native_tls_application() {
    nice -n 7 cargo build --manifest-path tests/applications/native_tls/Cargo.toml --target-dir "$native_tls_target"
}

# Builds in the CPU time that other work leaves. The steps that need these programs show any errors.
prebuild() {
    nice -n 7 cargo test --profile simulation "${simulated[@]}" --no-run || true
    build_native_tls_application || true
    nice -n 7 cargo test --locked "${drills[@]}" --no-run || true
} >/dev/null 2>&1

applications() {
    if pkg-config --exists openssl 2>/dev/null; then
        build_native_tls_application || return
        export REDQUORUM_NATIVE_TLS_APPLICATION=$native_tls_target/debug/redquorum-native-tls-application
    fi
    nextest --test applications
}

service_drills() {
    if REDQUORUM_POSTGRES=$(scripts/postgres.sh find); then
        export REDQUORUM_POSTGRES
        # They mostly wait, so all run at once.
        RUST_TEST_THREADS=${RUST_TEST_THREADS:-16} cargo_test "${drills[@]}"
    else
        echo "SKIPPED drills of the service: needs PostgreSQL" >>"$REDQUORUM_SKIP_LOG"
        [ -z "${REDQUORUM_NO_SKIPS:-}" ]
    fi
}

containers() {
    local cli=${CARGO_TARGET_DIR:-target}/debug/redquorum
    local sample="cargo test ${workspace[*]} --test compose"
    # Built first, so that it meets new nodes. Its second run meets what the first has left.
    $sample --no-run || return
    # shellcheck disable=SC2016 # The shell of compose-test.sh expands it.
    sample='REDQUORUM_NODES=$(echo "$REDQUORUM_NODES" | sed -E "s/,|$/?mode=test&/g") '$sample
    scripts/compose-test.sh "$sample && $sample && $cli demo --real && scripts/image-test.sh $cli"
}

quick_steps() {
    step "cargo test" cargo_test -- --quiet --skip $lua54
    step "portable test" limited scripts/portable.sh
}

slow_steps() {
    local building simulating
    prebuild &
    building=$!
    step "scripts in Lua 5.4" cargo_test --test lua $lua54
    step "build of the slow suites" nextest "${slow_suites[@]}" --test applications --no-run
    step "build of the simulation and the applications" wait $building
    simulation >target/simulation.log 2>&1 &
    simulating=$!
    step "slow suites" nextest "${slow_suites[@]}"
    step "load tests, simulation and model checker" wait $simulating
    cat target/simulation.log
    # Beside the slow suites, these would take the CPU time that tests with deadlines need.
    step "commands on the system's server" scripted_commands
    step "native commands on Valkey" native_commands
    step "containers" containers
    step "applications" applications
    step "drills of the service" service_drills
}

if [ "${1:-}" = prebuild ]; then
    prebuild
    exit
fi

export REDQUORUM_SKIP_LOG=$PWD/target/skipped.txt
mkdir -p target
: >"$REDQUORUM_SKIP_LOG"

case ${1:-} in
quick) set_up_server default ;;
service) set_up_server shipped ;;
*) set_up_all ;;
esac

case ${1:-} in
'')
    REDQUORUM_REDIS_SERVER=$system_server quick_steps
    slow_steps
    ;;
quick) quick_steps ;;
slow) slow_steps ;;
service) step "drills of the service" service_drills ;;
matrix)
    while read -r -u 3 name program; do
        REDQUORUM_REDIS_SERVER=$program step "$name" nextest --profile matrix
    done 3<target/servers/matrix.txt
    ;;
*) step "selected tests" nextest "$@" ;;
esac

printf '\n== summary\n%s' "$durations"
sort -u "$REDQUORUM_SKIP_LOG" | grep . || echo "No test lacked a prerequisite."
if [ ${#failed[@]} != 0 ]; then
    printf 'FAILED %s\n' "${failed[@]}"
    exit 1
fi
echo "All steps passed in $SECONDS s."
