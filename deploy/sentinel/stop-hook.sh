#!/bin/sh
# Hands over a Sentinel group's primary before its server stops. On any other server, or in a second call, it does nothing.
#
#     stop-hook.sh GROUP
#
# SERVER_CLI and SENTINEL_CLI are the commands that reach this server and a Sentinel. Both read a password from REDISCLI_AUTH.
# Exits with 1 if the server is still the primary, which then accepts writes again.
set -eu

group=${1:?usage: stop-hook.sh GROUP}

# Prints the command, without the password if its target has none: redis-cli 6.2 would give up.
adapt_to_password() {
    case $($1 PING 2>&1) in
        *'without any password configured'*) echo "env -u REDISCLI_AUTH $1" ;;
        *) echo "$1" ;;
    esac
}

server_cli=$(adapt_to_password "${SERVER_CLI:-redis-cli}")
sentinel_cli=$(adapt_to_password "${SENTINEL_CLI:-redis-cli -p 26379}")
server() { $server_cli --raw "$@"; }
sentinel() { $sentinel_cli --raw SENTINEL "$@"; }
primary_field() { sentinel MASTER "$group" | sed -n "/^$1\$/{n;p;}"; }

fail() {
    echo "stop-hook.sh: $1" >&2
    exit 1
}

# redis-cli exits with 0 after an error reply, so the reply decides.
expect_ok() {
    reply=$("$@" 2>&1) || true
    [ "$(echo "$reply" | tail -n 1)" = OK ] || fail "$*: $reply"
}

resume() {
    server CLIENT UNPAUSE >/dev/null
    server CONFIG SET repl-ping-replica-period "$ping_period" >/dev/null
}

is_failing_over() { primary_field flags | grep -q failover_in_progress; }

# A Sentinel learns the run ID of a new primary a moment after the failover.
is_unsettled() { is_failing_over || [ -z "$(primary_field runid)" ]; }

deadline=$(($(date +%s) + 20))
wait_while() {
    while "$@"; do
        [ "$(date +%s)" -lt "$deadline" ] || return 1
        sleep 0.1
    done
}

role=$(server ROLE | head -n 1)
case $role in
    master) ;;
    slave) exit 0 ;;
    *) fail "cannot read the server's role: $role" ;;
esac

known=$(sentinel MASTER "$group") || fail "cannot reach the Sentinel"
echo "$known" | grep -qx runid || fail "the Sentinel does not show $group: $known"

# An old primary keeps its role until it is demoted. Another failover would depose its successor.
wait_while is_unsettled || fail "the Sentinel is still failing over, or has not reached the primary"
run_id=$(server INFO server | tr -d '\r' | sed -n 's/^run_id://p')
[ -n "$run_id" ] || fail "cannot read the server's run ID: allow INFO"
primary_id=$(primary_field runid)
primary=$(sentinel GET-MASTER-ADDR-BY-NAME "$group") || fail "cannot reach the Sentinel"
if [ "$primary_id" != "$run_id" ]; then
    echo "stop-hook.sh: nothing to do: the Sentinel names another server as the primary"
    exit 0
fi

ping_period=$(server CONFIG GET repl-ping-replica-period | sed -n 2p)
trap resume EXIT
trap 'exit 1' INT TERM

# Sentinel promotes a replica without telling this server, whose later writes would be lost. A write or ping that reaches the
# other replica after the promotion also forces it into a full synchronisation. The pause outlasts the deadline.
expect_ok server CONFIG SET repl-ping-replica-period 3600
expect_ok server CLIENT PAUSE 22000 WRITE
expect_ok sentinel FAILOVER "$group"

wait_while is_failing_over || true

successor=$(sentinel GET-MASTER-ADDR-BY-NAME "$group") || fail "cannot reach the Sentinel"
[ "$successor" != "$primary" ] || fail "no replica was promoted"
# The server stays paused until it is stopped.
trap - EXIT
