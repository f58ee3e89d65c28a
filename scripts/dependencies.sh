#!/usr/bin/env bash
# Keeps compiled dependencies between checkouts. The project's own crates are never kept, so nothing stale is tested.
#
#   scripts/dependencies.sh save      copies those in target/ to the cache, replacing the earlier copy
#   scripts/dependencies.sh restore   unpacks that copy, unless this checkout has a target/

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

archive=$cache/dependencies.tar

case ${1:-} in
save)
    [ -d target ] || { echo "nothing to save: this checkout has no target/" >&2 && exit 1; }
    mkdir -p "$cache"
    trap 'rm -f "$archive.$$"' EXIT
    compiled_dependencies target/ | tar --format=posix -cf "$archive.$$" -T -
    mv "$archive.$$" "$archive"
    ;;
restore)
    if [ ! -e target ] && [ -e "$archive" ]; then
        tar -xf "$archive"
    fi
    ;;
*)
    echo "usage: scripts/dependencies.sh save|restore" >&2
    exit 2
    ;;
esac
