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
failures=()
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

# fail COUNT TEXT: counts failures, and reports them now and in the summary.
fail() {
    failed=$((failed + $1))
    failures+=("$2")
    printf '!!! %s\n' "$2"
}

# Prints the start of each failed test's panic in a log of tests, and the test programs that failed.
failures_in() {
    awk '/^!!! / { print }
        /^---- .* stdout ----$/ { name = $2; print name; left = 0 }
        /^(failures:$|test result: |note: run with )/ { left = 0 }
        name != "" && /^thread .* panicked at / { sub(/.* panicked /, ""); name = ""; left = 4 }
        left-- > 0 && NF { print "    " substr($0, 1, 200) }' "$1"
}

# check NAME COMMAND...: a command that counts as one test.
check() {
    local name=$1
    shift
    if "$@"; then
        passed=$((passed + 1))
    else
        fail 1 "$name failed"
    fi
}

# cargo_tests NAME COMMAND...: a run of cargo test. Adds up the counts that each test binary prints last.
cargo_tests() {
    local name=$1 log counts details status
    shift
    log=$(mktemp)
    "$@" 2>&1 | tee "$log"
    status=${PIPESTATUS[0]}
    # "test result: ok. 12 passed; 0 failed; 0 ignored; ..."
    counts=$(awk '/^test result: / { p += $4; f += $6; i += $8; n++ } END { print p+0, f+0, i+0, n+0 }' "$log")
    details=$(failures_in "$log")
    rm -f "$log"
    # shellcheck disable=SC2086
    set -- $counts
    passed=$((passed + $1))
    [ "$2" -eq 0 ] || fail "$2" "$name: $2 failed"
    [ "$3" -eq 0 ] || fail "$3" "$name: $3 tests were ignored, which counts as failed"
    if [ "$1" -eq 0 ] && [ "$2" -eq 0 ]; then
        fail 1 "$name: no test ran"
    elif [ "$status" -ne 0 ] && [ "$2" -eq 0 ]; then
        # A test binary that did not compile or was killed prints no counts.
        fail 1 "$name failed with exit code $status"
    fi
    [ -z "$details" ] || failures+=("$details")
}

# test_script NAME COMMAND...: runs a script that has a summary of its own, and adds its counts and failures to ours.
test_script() {
    local log line details
    log=$(mktemp)
    "${@:2}" 2>&1 | tee "$log"
    line=$(tail -n 1 "$log")
    details=$(sed '1,/^=== failures$/d; /^$/,$d' "$log")
    rm -f "$log"
    if ! [[ $line =~ ^([0-9]+)\ passed,\ ([0-9]+)\ failed$ ]]; then
        fail 1 "$1 did not finish"
        return
    fi
    passed=$((passed + BASH_REMATCH[1]))
    [ "${BASH_REMATCH[2]}" -eq 0 ] || fail "${BASH_REMATCH[2]}" "$1: $details"
}

# linted SECONDS build|test ARGUMENT...: runs cargo with Clippy's lints, for at most so many seconds, and fails on any
# warning. Cargo repeats the warnings of crates that `make run` has compiled.
linted() {
    local log status
    scripts/compiled-crates.sh restore
    log=$(mktemp)
    {
        RUSTC_WORKSPACE_WRAPPER=$root/scripts/compile-linted.sh CARGO_TERM_QUIET=false \
            timeout -k 30 "$1" cargo "$2" --locked --workspace --color never "${@:3}" 2>&1 >&3 3>&- | tee "$log" >&2
        status=${PIPESTATUS[0]}
    } 3>&1
    if grep -qE '^warning: .* generated [0-9]+ warning' "$log"; then
        echo "!!! warnings count as errors" >&2
        status=1
    fi
    rm -f "$log"
    return "$status"
}

# The stages that need no build of the product.
check_text() {
    scripts/compiled-crates.sh restore
    stage "format" check cargo fmt --all --check
    stage "text of the manual" check cargo test --locked --quiet -p chronik-text-tests
    stage "lints of other languages" check scripts/lint.sh
}

# run_tests JOBS MESSAGES [FILTER...]: runs the test programs in a file of cargo's JSON messages, so many tests at once.
run_tests() { python3 scripts/run_tests.py --jobs "$1" "${@:3}" <"$2"; }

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
    [ "${#failures[@]}" -eq 0 ] || printf '%s\n' '=== failures' "${failures[@]}" ''
    printf '%d passed, %d failed\n' "$passed" "$failed"
    [ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
}
