# shellcheck shell=bash
# Functions that fetch development tools from conda-forge into a cache shared by all checkouts. To be sourced.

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
