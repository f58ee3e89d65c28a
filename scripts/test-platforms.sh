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
# Has the files that rustup's standard libraries include, and that `-Zbuild-std` does not make.
link_files=$CARGO_TARGET_DIR/link-files
mkdir -p "$link_files"

need_packages() {
    dpkg --status "$@" >/dev/null 2>&1 || scripts/apt.sh "$@" >/dev/null || {
        echo "install these packages first: $*" >&2
        return 1
    }
}

# Whether `rustup target add` has installed this target.
has_target() {
    [ -d "$(rustc --print target-libdir --target "$1")" ]
}

# conda-forge has a standard library for arm64, and the source from which `-Zbuild-std` makes the others.
use_conda_rust() {
    rust=$(conda_prefix rust=1.94.0 rust-src rust-std-aarch64-unknown-linux-gnu)
    export PATH=$rust/bin:$PATH RUSTC_BOOTSTRAP=1 CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=cc
}

# portable TARGET [CARGO_OPTION...]
portable() {
    scripts/portable.sh --package redquorum-portable-tests --target "$@"
}

platform_musl() {
    local target=x86_64-unknown-linux-musl options=()
    if ! has_target $target; then
        need_packages musl-tools
        use_conda_rust
        options=(-Zbuild-std)
        ln -sf "$(find "$rust" -name libgcc_eh.a -print -quit)" "$link_files/libunwind.a"
        export CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_LINKER=musl-gcc
        # That unwinder refers weakly to three functions. Without -u, any panic is a segmentation fault.
        export CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_RUSTFLAGS="-Clink-self-contained=no -Crelocation-model=static \
            -L$link_files -L/usr/lib/x86_64-linux-musl -Clink-arg=-Wl,-u,pthread_once,-u,pthread_mutex_lock,-u,pthread_mutex_unlock"
    fi
    portable $target "${options[@]}"
}

platform_arm64() {
    local target=aarch64-unknown-linux-gnu
    need_packages qemu-user gcc-aarch64-linux-gnu libc6-dev-arm64-cross
    if ! has_target $target; then
        use_conda_rust
    fi
    export REDQUORUM_TEST_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu"
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=$REDQUORUM_TEST_RUNNER
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    portable $target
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
    local target=x86_64-pc-windows-gnu options=() file
    need_packages wine wine64 gcc-mingw-w64-x86-64-win32
    set_up_wine
    # The stack of a program that MSVC has linked.
    export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUSTFLAGS="-Clink-arg=-Wl,--stack,1048576"
    export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine
    if ! has_target $target; then
        use_conda_rust
        options=(-Zbuild-std)
        # Empty start files suffice on x86-64.
        for file in rsbegin rsend; do
            x86_64-w64-mingw32-gcc -xc -c /dev/null -o "$link_files/$file.o"
        done
        CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUSTFLAGS+=" -L$link_files"
    fi
    portable $target "${options[@]}"
}

[ $# != 0 ] || set -- musl arm64 windows
run_steps platform "$@"
