# shellcheck shell=bash
# Functions for the other scripts, to be sourced. Tools come from conda-forge or Debian, into a cache shared by all checkouts.

cache=${REDQUORUM_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/redquorum}

find_conda() {
    command -v micromamba || command -v mamba || command -v conda
}

# conda_prefix PACKAGE...: installs the packages once, and prints their prefix.
conda_prefix() {
    local name="$*" prefix conda
    prefix=$cache/${name//[ =]/-}
    if [ ! -e "$prefix/.complete" ]; then
        conda=$(find_conda) || {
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

# debian_prefix PACKAGE...: unpacks the packages once, with the dependencies that the system lacks, and prints their prefix.
# This needs no root. The prefix's bin/ has wrappers that find the unpacked libraries. `apt_source` can name a further source, as a
# line of sources.list.
debian_prefix() {
    local name="$*" prefix apt file libraries
    prefix=$cache/debian-${name// /-}
    if [ ! -e "$prefix/.complete" ]; then
        command -v apt-get >/dev/null || return
        echo "fetching $name into $prefix" >&2
        rm -rf "$prefix"
        mkdir -p "$prefix"/{apt/{archives,lists}/partial,bin,usr/lib} || return
        # The system's package lists may be missing or stale, and only root can update them.
        apt=(apt-get --yes -o Debug::NoLocking=1 -o "Dir::Cache=$prefix/apt" -o "Dir::State::lists=$prefix/apt/lists")
        if [ -n "${apt_source:-}" ]; then
            { cat /etc/apt/sources.list 2>/dev/null || true; echo "$apt_source"; } >"$prefix/apt/sources.list"
            apt+=(-o "Dir::Etc::SourceList=$prefix/apt/sources.list")
        fi
        # The update also fails if only an unrelated source is unreachable.
        "${apt[@]}" update >"$prefix.log" 2>&1 || true
        "${apt[@]}" install --download-only --reinstall --no-install-recommends "$@" >>"$prefix.log" 2>&1 || {
            echo "apt-get cannot download $name: see $prefix.log" >&2
            return 1
        }
        for file in "$prefix"/apt/archives/*.deb; do
            dpkg --extract "$file" "$prefix" || return
        done
        rm -rf "$prefix/apt"
        libraries=$prefix/usr/lib$(find "$prefix" -maxdepth 3 -type d -path '*/lib/*-linux-*' -printf ':%p')
        for file in "$prefix"/usr/{bin,sbin}/*; do
            [ -e "$file" ] || continue
            printf '#!/bin/bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$libraries" "$file" >"$prefix/bin/${file##*/}"
        done
        chmod +x "$prefix"/bin/* && touch "$prefix/.complete" || return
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

need_nextest() {
    # Later versions need a newer Rust than this project does.
    local version=0.9.114 prefix
    prefix=$cache/cargo-nextest-$version
    export PATH=$PATH:$prefix/bin
    need cargo-nextest && return
    echo "building cargo-nextest $version from source instead, which takes some minutes" >&2
    # It only starts processes, so optimisation would not repay its build time.
    CARGO_PROFILE_DEV_DEBUG=false cargo install --locked --debug --no-default-features --features default-no-update \
        --root "$prefix" "cargo-nextest@$version"
}

# conda-forge has no promtool. Debian's package is only unpacked, because installing it would start a server.
need_promtool() {
    export PATH=$PATH:$cache/promtool/usr/bin
    command -v promtool >/dev/null || (
        mkdir -p "$cache/promtool" && cd "$cache/promtool" || exit
        [ "$(id -u)" != 0 ] || apt-get update -qq
        apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus || exit
        dpkg --extract ./*.deb .
    )
}

# Installs the servers and programs that tests start, and exports their paths.
need_test_programs() {
    local entry prefix missing=()
    # First, because with a server named it would not install the system's.
    scripts/servers.sh matrix >/dev/null || true
    REDQUORUM_REDIS_SERVER=$(scripts/servers.sh shipped)
    export REDQUORUM_REDIS_SERVER

    # The rest is optional here: each test reports what it lacks.
    REDQUORUM_VALKEY=${REDQUORUM_VALKEY:-$(scripts/servers.sh valkey)} && export REDQUORUM_VALKEY
    REDQUORUM_KVROCKS=${REDQUORUM_KVROCKS:-$(scripts/servers.sh kvrocks)} && export REDQUORUM_KVROCKS
    for entry in fish ip:iproute2 lua5.4 man:man-db nft:nftables ninja:ninja-build parallel pkg-config python3 redis-cli:redis-tools \
        ssh-agent:openssh-client tmux valgrind zsh; do
        command -v "${entry%:*}" >/dev/null || missing+=("${entry#*:}")
    done
    pkg-config --exists openssl 2>/dev/null || missing+=(libssl-dev)
    if [ ${#missing[@]} != 0 ] && ! scripts/apt.sh "${missing[@]}" >/dev/null; then
        echo "cannot install system packages: ${missing[*]}" >&2
        # These also work outside their usual place.
        if prefix=$(debian_prefix lua5.4 redis-tools tmux); then
            PATH=$PATH:$prefix/bin
        fi
    fi
    # Valkey's package has a redis-cli too.
    command -v redis-cli >/dev/null || [ -z "$REDQUORUM_VALKEY" ] || PATH=$PATH:$(dirname "$REDQUORUM_VALKEY")
    # Only unpacked, because installing the module would change this machine's nsswitch.conf.
    REDQUORUM_DNS_TOOLS=${REDQUORUM_DNS_TOOLS:-$(debian_prefix dnsmasq-base libnss-myhostname)} && export REDQUORUM_DNS_TOOLS
    need_promtool || true
    scripts/faketime.sh
    scripts/languages.sh
}

# compiled_dependencies FOLDER: lists the files of other projects' crates in a target directory.
compiled_dependencies() {
    find "$1" \( -name '*redquorum*' -o -name incremental -o -name packaging -o -name release \) -prune -o -type f \
        -path '*/build/*' -print
}

# The library's features, one on each line.
library_features() {
    sed -nE '/^\[features/,/^\[dep/ s/^([a-z0-9-]+) = .*/\1/p' Cargo.toml
}

# lint_features FEATURE...: runs clippy on the library with each of these features alone.
lint_features() {
    local feature
    for feature in "$@"; do
        cargo clippy --locked --package redquorum --features "$feature" -- -D warnings
    done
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
