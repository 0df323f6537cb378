#!/usr/bin/env bash
# `make cross`: compiles and links the program for other systems, on Debian. It is not optimised, and not for shipping.
#
#   scripts/cross.sh [macos] [arm64] [emulated]     default: all three
#
#   macos      build for macOS on arm64
#   arm64      build for Linux on arm64
#   emulated   run the main job with that program under QEMU
#
# CHRONIK_CROSS_DIR: the folder of the builds; default: target/cross.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
cache=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}
target=$(realpath -m "${CHRONIK_CROSS_DIR:-${CARGO_TARGET_DIR:-target}/cross}")

# build TARGET C-COMPILER
# conda-forge has this compiler's standard library for neither target, so it is built too.
build() {
    local triple=$1 compiler=$2
    env PATH="$cache/cross/bin:$PATH" RUSTC_BOOTSTRAP=1 CARGO_TARGET_DIR="$target" \
        RUSTFLAGS="-C opt-level=0 -C debug-assertions=off" TARGET_CC="$compiler" TARGET_CFLAGS=-O0 \
        TARGET_AR="$cache/zig/bin/cross-ar" \
        cargo rustc --locked --keep-going -Z build-std -p chronik --bin chronik --target "$triple" \
        --config "target.$triple.linker='$compiler'" -- -C strip=none
    echo "linked $target/$triple/debug/chronik"
}

scripts/install-test-tools.sh cross
[ $# -gt 0 ] || set -- macos arm64 emulated
for step in "$@"; do
    case $step in
    macos) build aarch64-apple-darwin "$cache/zig/bin/macos-cc" ;;
    arm64) build aarch64-unknown-linux-gnu aarch64-linux-gnu-gcc ;;
    emulated)
        scripts/install-test-tools.sh python
        # With the default processor, QEMU would emulate the authentication of every return address.
        "$cache/python/bin/python" tests/platforms/main_job.py qemu-aarch64 -cpu neoverse-n1 \
            -L /usr/aarch64-linux-gnu "$target/aarch64-unknown-linux-gnu/debug/chronik"
        ;;
    *) echo "unknown step: $step" >&2 && exit 64 ;;
    esac
done
