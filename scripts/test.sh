#!/usr/bin/env bash
# `make test`: runs what every change must pass: formatting, lints, unit and property tests, then the end-to-end tests
# with real clients against real clusters. No test is skipped: missing tools are installed first, and a tool that cannot
# be installed is a failure.
#
# Lints and tests always cover the whole workspace: for a selection of packages, cargo enables other features and builds
# their dependencies again.
#
# A stage that hangs is stopped, and the next ones still run.
#
# The last line of output is `N passed, N failed`, for all stages together; a stage that cannot run counts as one
# failure.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

# Downloads leave the processor to the build.
tools_log=$(mktemp)
trap 'rm -f "$tools_log"' EXIT
scripts/install-test-tools.sh >"$tools_log" 2>&1 &
tools=$!
test_tools() {
    local status=0
    wait "$tools" || status=$?
    cat "$tools_log"
    return "$status"
}

# Many tests wait more than they compute, so the product is built meanwhile, at the lowest priority. That starts with the
# first test, when cargo has released its lock. The stage "build" shows any errors.
unit_tests() {
    linted_tests 1800 --no-fail-fast --tests 2>&1 | {
        sed --unbuffered '/^ *Running /q'
        nice -n 19 cargo build --release --locked "${product[@]}" >/dev/null 2>&1 &
        cat
        wait
    }
}

stage "format" check cargo fmt --all --check
# Without --tests, rustdoc would read every crate for tests in its documentation. There are none
# (tests/tests/it/tidy.rs).
stage "lints, and build of unit and property tests" check linted_tests 3600 --no-run --tests --examples
stage "unit and property tests, and build" cargo_tests unit_tests
# After the unit tests, which leave a `chronik` of their own behind.
stage "build" check cargo build --release --locked "${product[@]}"
stage "lints, and build of end-to-end tests" check linted_tests 3600 --no-run --test it --test long
stage "test tools" check test_tools
stage "lints of other languages" check scripts/lint.sh
stage "test of those lints" check scripts/lint-test.sh
stage "Helm chart" check "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/chart-python/bin/python" -X utf8 \
    tests/kubernetes/test_chart.py
stage "licences and sources of dependencies" check scripts/audit.sh licenses bans sources
stage "end-to-end tests" cargo_tests linted_tests 2400 --no-fail-fast --test it -- \
    --test-threads="${CHRONIK_TEST_THREADS:-3}"
summary
