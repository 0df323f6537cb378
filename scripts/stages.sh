# Runs the stages of a test script, and reports the time of each and the passed and failed tests of all together.
# Sourced by the test scripts, client-suite.sh and figures.sh, which then run in the root folder of the project.
# shellcheck shell=bash

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root" || exit 1

target=${CARGO_TARGET_DIR:-$root/target}
given_bin_dir=${CHRONIK_BIN_DIR:-}
export CHRONIK_BIN_DIR=${given_bin_dir:-$target/debug}

passed=0
failed=0
times=()
started=$SECONDS

# stage NAME RUNNER COMMAND...
stage() {
    local name=$1 runner=$2 began=$SECONDS
    shift 2
    printf '\n=== %s\n' "$name"
    "$runner" "$name" "$@"
    times+=("$(printf '%5d s  %s' $((SECONDS - began)) "$name")")
}

# check NAME COMMAND...: a command that counts as one test.
check() {
    local name=$1
    shift
    if "$@"; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        printf '!!! %s failed\n' "$name"
    fi
}

# cargo_tests NAME COMMAND...: a run of cargo test. Adds up the counts that each test binary prints last.
cargo_tests() {
    local name=$1 log counts status
    shift
    log=$(mktemp)
    "$@" 2>&1 | tee "$log"
    status=${PIPESTATUS[0]}
    # "test result: ok. 12 passed; 0 failed; 0 ignored; ..."
    counts=$(awk '/^test result: / { p += $4; f += $6; i += $8; n++ } END { print p+0, f+0, i+0, n+0 }' "$log")
    rm -f "$log"
    # shellcheck disable=SC2086
    set -- $counts
    passed=$((passed + $1))
    failed=$((failed + $2))
    if [ "$3" -gt 0 ]; then
        failed=$((failed + $3))
        printf '!!! %s: %d tests were ignored, which counts as failed\n' "$name" "$3"
    fi
    if [ "$1" -eq 0 ] && [ "$2" -eq 0 ]; then
        failed=$((failed + 1))
        printf '!!! %s: no test ran\n' "$name"
    elif [ "$status" -ne 0 ] && [ "$2" -eq 0 ]; then
        # A test binary that did not compile or was killed prints no counts.
        failed=$((failed + 1))
        printf '!!! %s failed with exit code %d\n' "$name" "$status"
    fi
}

# linted SECONDS build|test ARGUMENT...: runs cargo with Clippy's lints, for at most so many seconds.
linted() {
    RUSTC_WORKSPACE_WRAPPER=$root/scripts/compile-linted.sh CLIPPY_ARGS=-Dwarnings \
        timeout -k 30 "$1" cargo "$2" --locked --workspace "${@:3}"
}

# Builds the optimised program, unless one was given. All later stages run it. For tests that measure, or that move
# gigabytes.
use_optimised_build() {
    CHRONIK_BIN_DIR=${given_bin_dir:-$target/release}
    [ -n "$given_bin_dir" ] || cargo build --release --locked -p chronik
}

summary() {
    printf '\n=== times\n'
    printf '%s\n' "${times[@]}"
    printf '%5d s  total\n\n' $((SECONDS - started))
    printf '%d passed, %d failed\n' "$passed" "$failed"
    [ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
}
