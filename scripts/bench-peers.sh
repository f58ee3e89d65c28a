#!/usr/bin/env bash
# Fetches what benches/peers needs, and runs it with the given arguments.

set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/tools.sh

need etcd
need protoc libprotobuf
REDQUORUM_REDIS_SERVER=$(scripts/servers.sh shipped)
REDQUORUM_VALKEY=${REDQUORUM_VALKEY:-$(scripts/servers.sh valkey)}
export REDQUORUM_REDIS_SERVER REDQUORUM_VALKEY

cargo bench --bench calls --bench peers --manifest-path benches/peers/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}" -- "$@"
