# shellcheck shell=bash
# Functions for the other scripts, to be sourced. Tools come from conda-forge, into a cache shared by all checkouts.

cache=${REDQUORUM_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/redquorum}

# conda_prefix PACKAGE...: installs the packages once, and prints their prefix.
conda_prefix() {
    local name="$*" prefix conda
    prefix=$cache/${name//[ =]/-}
    if [ ! -e "$prefix/.complete" ]; then
        conda=$(command -v micromamba || command -v mamba || command -v conda) || {
            echo "cannot fetch $name: install micromamba, mamba or conda" >&2
            return 1
        }
        echo "fetching $name" >&2
        mkdir -p "$cache"
        rm -rf "$prefix"
        "$conda" create --yes --prefix "$prefix" --override-channels --channel conda-forge "$@" >"$prefix.log" 2>&1 || {
            tail "$prefix.log" >&2
            return 1
        }
        touch "$prefix/.complete"
    fi
    echo "$prefix"
}

# need PROGRAM [PACKAGE]: puts the program on the PATH, unless it is there already.
need() {
    local prefix
    command -v "$1" >/dev/null && return
    prefix=$(conda_prefix "${2:-$1}") || return
    export PATH=$PATH:$prefix/bin
}

# Installs the servers and programs that tests start, and exports their paths.
need_test_programs() {
    local entry missing=()
    REDQUORUM_REDIS_SERVER=$(scripts/servers.sh default)
    export REDQUORUM_REDIS_SERVER

    # The rest is optional here: each test reports what it lacks.
    scripts/servers.sh matrix >/dev/null || true
    REDQUORUM_VALKEY=${REDQUORUM_VALKEY:-$(scripts/servers.sh valkey)} && export REDQUORUM_VALKEY
    REDQUORUM_KVROCKS=${REDQUORUM_KVROCKS:-$(scripts/servers.sh kvrocks)} && export REDQUORUM_KVROCKS
    for entry in fish ip:iproute2 lua5.4 man:man-db redis-cli:redis-tools tmux zsh; do
        command -v "${entry%:*}" >/dev/null || missing+=("${entry#*:}")
    done
    [ ${#missing[@]} = 0 ] || scripts/apt.sh "${missing[@]}" >/dev/null || echo "cannot install: ${missing[*]}" >&2
    # Valkey's package has a redis-cli too.
    command -v redis-cli >/dev/null || [ -z "$REDQUORUM_VALKEY" ] || PATH=$PATH:$(dirname "$REDQUORUM_VALKEY")
    scripts/faketime.sh
    scripts/languages.sh
}

# run_steps PREFIX NAME...: calls PREFIX_NAME for each name, goes on after failures, and ends with a summary.
run_steps() {
    local summary='' status=0 result
    for step in "${@:2}"; do
        if ! declare -F "${1}_$step" >/dev/null; then
            echo "'$step' is none of: $(compgen -A function "${1}_" | sed "s/^${1}_//" | xargs)" >&2
            return 2
        fi
    done
    for step in "${@:2}"; do
        printf '\n== %s\n' "$step"
        SECONDS=0
        # Not the condition of an `if`, which would disable `set -e`.
        (set -e && "${1}_$step")
        case $? in
        0) result=ok ;;
        *) result=FAILED status=1 ;;
        esac
        summary+="$result $step ($SECONDS s)"$'\n'
    done
    printf '\n== summary\n%s' "$summary"
    return $status
}
