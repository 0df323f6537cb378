#!/usr/bin/env bash
# Builds the program for packages and benchmarks, and prints the folder that contains it. CHRONIK_PROFILE is one of:
#
#   pgo       the default: `dist`, guided by a profile of the load in bench/train.py. Needs Go and Python
#   dist      with link-time optimisation
#   release   as `cargo install` does; builds soonest
#
# `scripts/build.sh iceberg` does the same for chronik-iceberg, which is always built with `release`.
#
# Both run with glibc 2.28 or newer. With CHRONIK_SYSTEM_GLIBC=1, they are built with this machine's C compiler, and
# need its glibc.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
profile=${CHRONIK_PROFILE:-pgo}
# Cargo compiles the C code again if one of these changes, and then all that depends on it. Tests inherit most of them.
unset SOURCE_DATE_EPOCH CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"

host=$(rustc --print host-tuple)
if [ -z "${CHRONIK_SYSTEM_GLIBC:-}" ]; then
    scripts/install-test-tools.sh glibc
    machine=$(uname -m)
    compiler=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/glibc-$machine/bin/$machine-conda-linux-gnu-gcc
    export "CC_${host//-/_}=$compiler" "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$host")_LINKER=$compiler"
fi

if [ "${1:-}" = iceberg ]; then
    cargo build --release --locked -p chronik-iceberg
    echo "$target/release"
    exit
fi

if [ "$profile" != pgo ]; then
    cargo build --profile "$profile" --locked -p chronik
    echo "$target/$profile"
    exit
fi

scripts/check-toolchains.sh go python3 || {
    echo "only the training load needs this: set CHRONIK_PROFILE=dist to build without it" >&2
    exit 1
}
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
[ -x "$profdata" ] || rustup component add llvm-tools >&2
out=$target/pgo

# build FOLDER FLAG ARGUMENT...: with --target, the flag does not apply to build scripts and macros.
build() {
    local flags
    read -ra flags <<<"${RUSTFLAGS:-}"
    flags+=("$2")
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") \
        cargo build --profile dist --locked -p chronik --target "$host" "${@:3}"
    mkdir -p "$1"
    cmp --silent "$target/$host/dist/chronik" "$1/chronik" || cp --remove-destination "$target/$host/dist/chronik" "$1/"
}

# The counters are in place before the link-time optimisation, so level 0 saves its time.
build "$out/instrumented" "-Cprofile-generate=$out/counts" --config profile.dist.package.chronik.opt-level=0
# With CHRONIK_SAVE_DISK, the training and the second build get this room, but the next run compiles it all again.
[ -z "${CHRONIK_SAVE_DISK:-}" ] || rm -rf "${target:?}/$host/dist"
# A new profile makes cargo compile everything again.
if [ ! -f "$out/chronik.profdata" ] ||
    [ -n "$(find "$out/instrumented/chronik" bench/train.py bench/load -newer "$out/chronik.profdata")" ]; then
    rm -rf "$out/counts"
    CHRONIK_BIN_DIR=$out/instrumented python3 bench/train.py >&2
    "$profdata" merge --output "$out/merged" "$out/counts"
    mv "$out/merged" "$out/chronik.profdata"
fi
build "$out" "-Cprofile-use=$out/chronik.profdata"
echo "$out"
