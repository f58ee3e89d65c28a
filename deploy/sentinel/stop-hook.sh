#!/bin/sh
# Hands over a Sentinel group's primary before its server stops. On a replica it does nothing.
#
#     stop-hook.sh GROUP
#
# SERVER_CLI and SENTINEL_CLI are the commands that reach this server and a Sentinel. Both read a password from REDISCLI_AUTH.
# Exits with 1 if the server is still the primary, which then accepts writes again.
set -eu

group=${1:?usage: stop-hook.sh GROUP}

server() { ${SERVER_CLI:-redis-cli} --raw "$@"; }
sentinel() { ${SENTINEL_CLI:-redis-cli -p 26379} --raw SENTINEL "$@"; }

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

role=$(server ROLE | head -n 1)
case $role in
    master) ;;
    slave) exit 0 ;;
    *) fail "cannot read the server's role: $role" ;;
esac

primary=$(sentinel GET-MASTER-ADDR-BY-NAME "$group") || fail "cannot reach the Sentinel"
[ -n "$primary" ] || fail "the Sentinel does not monitor $group"
ping_period=$(server CONFIG GET repl-ping-replica-period | sed -n 2p)
trap resume EXIT
trap 'exit 1' INT TERM

# Sentinel promotes a replica without telling this server, whose later writes would be lost. A write or ping that reaches the
# other replica after the promotion also forces it into a full synchronisation. The pause outlasts the 20 s below.
expect_ok server CONFIG SET repl-ping-replica-period 3600
expect_ok server CLIENT PAUSE 22000 WRITE
expect_ok sentinel FAILOVER "$group"

deadline=$(($(date +%s) + 20))
while sentinel MASTER "$group" | grep -q failover_in_progress && [ "$(date +%s)" -lt "$deadline" ]; do
    sleep 0.1
done

successor=$(sentinel GET-MASTER-ADDR-BY-NAME "$group") || fail "cannot reach the Sentinel"
[ "$successor" != "$primary" ] || fail "no replica was promoted"
# The server stays paused until it is stopped.
trap - EXIT
