#!/usr/bin/env bash
# A throwaway PostgreSQL for the example service and its drills.
#
#   scripts/postgres.sh find         prints the folder of its programs: REDQUORUM_POSTGRES, the system's, or one that it fetches
#   scripts/postgres.sh init FOLDER  only creates FOLDER/data, which `run` otherwise does
#   scripts/postgres.sh run FOLDER   becomes a server for the user `postgres`, with its data and its only socket in FOLDER
#   scripts/postgres.sh start FOLDER starts the same server as a daemon, with pg_ctl

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

# first_with_server FOLDER...
first_with_server() {
    local folder
    for folder; do
        [ -x "$folder/initdb" ] && [ -x "$folder/postgres" ] && (cd "$folder" && pwd) && return
    done
    return 1
}

find_programs() {
    local prefix initdb
    if [ -n "${REDQUORUM_POSTGRES:-}" ]; then
        first_with_server "$REDQUORUM_POSTGRES" && return
    else
        initdb=$(command -v initdb) && first_with_server "${initdb%/*}" && return
        first_with_server /usr/lib/postgresql/*/bin && return
        find_conda >/dev/null && prefix=$(conda_prefix postgresql=17) && first_with_server "$prefix/bin" && return
        # Only unpacked, because installing it would start a server.
        prefix=$(debian_prefix postgresql) && first_with_server "$prefix"/usr/lib/postgresql/*/bin && return
    fi
    echo "no PostgreSQL: install it, or set REDQUORUM_POSTGRES to the folder that has initdb and postgres" >&2
    return 1
}

# init FOLDER: also enters the folder, and sets `programs` and `launch`.
init() {
    local prefix
    launch=(env LC_ALL=C TZ=UTC0)
    programs=$(find_programs)
    prefix=${programs%/bin}
    prefix=${prefix%/usr/lib/postgresql/*}
    mkdir -p "$1"
    cd "$1"
    # The server asks for no password, so only the folder keeps other users out.
    chmod 700 .

    # PostgreSQL refuses to run as root, and another user may be unable to read root's cache.
    if [ "$(id -u)" = 0 ]; then
        launch=(setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups "${launch[@]}")
        chown nobody .
        if ! "${launch[@]}" test -x "$programs/postgres"; then
            [ -e programs ] || cp -al "$prefix" programs 2>/dev/null || cp -aT "$prefix" programs
            programs=$PWD/programs${programs#"$prefix"}
            prefix=$PWD/programs
        fi
    fi
    if [ -n "$prefix" ] && [ -d "$prefix/usr/lib" ]; then
        launch+=("LD_LIBRARY_PATH=$prefix/usr/lib$(find "$prefix" -maxdepth 3 -type d -path '*/lib/*-linux-*' -printf ':%p')")
    fi

    [ -e data ] || "${launch[@]}" "$programs/initdb" --no-sync --auth trust --username postgres --encoding UTF8 data
}

run() {
    init "$1"
    exec "${launch[@]}" "$programs/postgres" -D data -k "$PWD" -p 5432 -c listen_addresses= -c fsync=off
}

start() {
    init "$1"
    "${launch[@]}" "$programs/pg_ctl" start -D data -l log -o "-k '$PWD' -p 5432 -c listen_addresses= -c fsync=off"
}

case ${1:-}:$# in
find:1) find_programs ;;
init:2 | run:2 | start:2) "$1" "$2" ;;
*)
    echo "usage: scripts/postgres.sh find | init FOLDER | run FOLDER | start FOLDER" >&2
    exit 2
    ;;
esac
