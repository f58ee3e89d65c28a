#!/usr/bin/env bash
# Takes a lock from the image of deploy/Dockerfile: scripts/compose-test.sh 'scripts/image-test.sh [BINARY]'
#
# With a binary of the CLI it needs no registry. Files of this machine then replace the base image and the build stage.

set -euo pipefail
cd "$(dirname "$0")/.."

image=$REDQUORUM_PROJECT-cli
scratch=$(mktemp -d)
trap 'docker image rm -f "$image" >/dev/null 2>&1; rm -rf "$scratch"' EXIT

if [ $# = 0 ]; then
    docker build --quiet --tag "$image" --file deploy/Dockerfile .
else
    install -D "$1" "$scratch/build/usr/local/bin/redquorum"
    cp -L --parents /etc/ssl/certs/ca-certificates.crt "$scratch/build"
    mkdir "$scratch/base"
    { echo /bin/sh /usr/bin/id && ldd "$1" /bin/sh /usr/bin/id | grep -v ':$'; } | grep -oE '/[^ ]+' | sort -u |
        xargs cp -L --parents -t "$scratch/base"
    {
        printf '%s\n' 'FROM scratch AS build' 'COPY build /' 'FROM scratch' 'COPY base /'
        sed '1,/^FROM debian/d' deploy/Dockerfile
    } >"$scratch/Dockerfile"
    docker build --quiet --force-rm --tag "$image" "$scratch"
fi

# With the restrictions of deploy/kubernetes/cronjob.yaml.
run_once() {
    docker run --rm --read-only --cap-drop ALL --network "${REDQUORUM_PROJECT}_default" \
        --env "REDQUORUM_NODES=$(echo redis://redquorum-{1..5})" "$image" \
        run --prefix locks: --once today image-test -- sh -c 'test -s /etc/ssl/certs/ca-certificates.crt && id -u'
}

first=$(run_once)
second=$(run_once)
[ "$first,$second" = "65532," ] || { echo "expected one run as user 65532, got '$first' and '$second'" >&2 && exit 1; }
echo "the image ran its job once, without root"
