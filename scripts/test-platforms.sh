#!/usr/bin/env bash
# Runs tests/portable on musl, on arm64 under qemu and on Windows under Wine. `scripts/test-platforms.sh musl` runs only that one.
# The host is Debian on x86-64. As root, the script installs the linkers and emulators.

set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/tools.sh

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/platforms")
export CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0
# Emulated clients are slow enough one at a time.
export RUST_TEST_THREADS=1

need_packages() {
    dpkg --status "$@" >/dev/null 2>&1 || scripts/apt.sh "$@" >/dev/null || {
        echo "install these packages first: $*" >&2
        return 1
    }
}

# portable TARGET
portable() {
    rustup target add "$1"
    scripts/portable.sh --package redquorum-portable-tests --target "$1"
}

platform_musl() {
    portable x86_64-unknown-linux-musl
}

platform_arm64() {
    need_packages qemu-user gcc-aarch64-linux-gnu libc6-dev-arm64-cross
    export REDQUORUM_TEST_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu"
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=$REDQUORUM_TEST_RUNNER
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    portable aarch64-unknown-linux-gnu
}

set_up_wine() {
    export WINEPREFIX=$cache/wine WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml="
    local library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
    [ ! -e "$library" ] || return 0
    mkdir -p "$WINEPREFIX"
    wineboot --init
    wineserver --wait
    # Rust's standard library needs this function, which Wine 8.0 lacks.
    [ -e "$library" ] || x86_64-w64-mingw32-gcc -shared -xc - -o "$library" <<'END'
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T size) { return RtlGenRandom(data, size); }
END
}

platform_windows() {
    need_packages wine wine64 gcc-mingw-w64-x86-64-win32
    set_up_wine
    # The stack of a program that MSVC has linked.
    export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUSTFLAGS="-Clink-arg=-Wl,--stack,1048576"
    export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine
    portable x86_64-pc-windows-gnu
}

[ $# != 0 ] || set -- musl arm64 windows
run_steps platform "$@"
