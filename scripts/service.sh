#!/usr/bin/env bash
# scripts/service.sh FOLDER: runs the example service, whose programs are in FOLDER, until Ctrl-C or TERM.
# It starts what DATABASE_URL, REDQUORUM_NODES and PROVIDER_URL do not name, and removes that at the end.

set -euo pipefail
cd "$(dirname "$0")/.."

programs=${1:?usage: scripts/service.sh FOLDER}
# Not in TMPDIR, whose path may be too long for a socket, or closed to PostgreSQL's user.
scratch=$(mktemp -d /tmp/redquorum-service.XXXXXX)
started=''

# In reverse order, since the service needs the servers to finish its work.
stop() {
    local pid
    trap '' INT TERM HUP
    for pid in $started; do
        # A script's background job inherits INT as ignored, and after TERM alone PostgreSQL waits for its clients.
        kill -TERM -- "-$pid" 2>/dev/null || true
        kill -INT -- "-$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    rm -rf "$scratch"
}
trap stop EXIT
trap 'exit 0' INT TERM HUP

# start COMMAND...: in a process group of its own, which Ctrl-C does not reach.
start() {
    set -m
    "$@" </dev/null &
    set +m
    started="$! $started"
}

# await_line TEXT LOG: waits for the program that was started last.
await_line() {
    until grep -qi "$1" "$2"; do
        if ! kill -0 $! 2>/dev/null; then
            echo "$(basename "$2" .log) does not start:" >&2
            cat "$2" >&2
            exit 1
        fi
        sleep 0.1
    done
}

if [ -z "${DATABASE_URL:-}" ]; then
    REDQUORUM_POSTGRES=$(scripts/postgres.sh find)
    export REDQUORUM_POSTGRES DATABASE_URL="host=$scratch/postgres user=postgres"
    chmod 711 "$scratch"
    start scripts/postgres.sh run "$scratch/postgres" >"$scratch/postgres.log" 2>&1
    await_line 'ready to accept' "$scratch/postgres.log"
    echo "Started PostgreSQL: DATABASE_URL='$DATABASE_URL'"
fi

if [ -z "${REDQUORUM_NODES:-}" ]; then
    server=$(scripts/servers.sh default)
    for node in "$scratch"/node-{1..5}; do
        mkdir -m 700 "$node"
        LC_ALL=C start "$server" --port 0 --unixsocket "$node/socket" --dir "$node" --appendonly yes >"$node.log" 2>&1
        await_line 'ready to accept' "$node.log"
        export REDQUORUM_NODES=${REDQUORUM_NODES:+$REDQUORUM_NODES,}redis+unix://$node/socket
    done
    echo "Started five nodes: REDQUORUM_NODES=$REDQUORUM_NODES"
    echo "New nodes grant their first lock after about 10 s."
fi

if [ -z "${PROVIDER_URL:-}" ]; then
    start "$programs/stand-in-provider" >"$scratch/provider.log"
    await_line http "$scratch/provider.log"
    PROVIDER_URL=$(cat "$scratch/provider.log")
    export PROVIDER_URL NO_PROXY=127.0.0.1
fi

LISTEN=${LISTEN:-127.0.0.1:0} start "$programs/redquorum-service"
wait $!
