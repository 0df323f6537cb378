#!/usr/bin/env bash
# `make test`: runs what every change must pass: formatting, lints, end-to-end tests with real clients against real
# clusters, and unit and property tests. No test is skipped: missing tools are installed first, and a tool that cannot
# be installed is a failure.
#
# Lints and tests always cover the whole workspace: for a selection of packages, cargo enables other features and builds
# their dependencies again.
#
# A failure in the stages that need no build ends the run. A later stage that hangs is stopped, and the next ones still
# run.
#
# The last line of output is `N passed, N failed`, for all stages together; a stage that cannot run counts as one
# failure.
set -uo pipefail

# shellcheck source=scripts/iceberg-stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/iceberg-stages.sh"

stage "system packages" check scripts/system-packages.sh test
[ "$failed" -ne 0 ] || check_text
[ "$failed" -eq 0 ] || summary || exit

results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT

# ahead NAME COMMAND...: runs a command, and keeps its output and status for `outcome`.
ahead() {
    "${@:2}" >"$results/$1.log" 2>&1 </dev/null && touch "$results/$1.passed"
}

outcome() {
    wait
    cat "$results/$1.log" && [ -e "$results/$1.passed" ]
}

# Without --tests, rustdoc would read every crate for tests in its documentation. There are none
# (tests/tests/it/tidy.rs).
build_other_tests() {
    linted 5400 build --bins --tests && linted 3600 build --test long && scripts/compiled-crates.sh save
}

# Alone, these would leave a core idle most of the time.
beside_build() {
    ahead tools scripts/install-test-tools.sh
    ahead iceberg-tools iceberg_end_to_end --install
    ahead lint-test scripts/lint-test.sh
    ahead audit scripts/audit.sh licenses bans sources
}

# The end-to-end tests wait much of the time, which these use at the lowest priority.
beside_end_to_end_tests() {
    renice -n 19 -p "$BASHPID" >/dev/null
    ahead other-tests build_other_tests
    ahead chart "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/chart-python/bin/python" -X utf8 \
        tests/kubernetes/test_chart.py
    ahead release "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/chart-python/bin/python" -X utf8 \
        tests/release/test_release.py
}

# built ARGUMENT...: builds these tests, and lists their programs in a file.
built() { linted 1800 test --no-run --message-format=json-render-diagnostics "$@" >"$results/built.json"; }

end_to_end_tests() {
    built --test it || return
    beside_end_to_end_tests </dev/null &
    local status=0
    run_tests "$threads" "$results/built.json" || status=1
    wait
    return "$status"
}

# Many of these tests wait for timers or the disk.
unit_tests() { built --tests && run_tests $((threads + 2)) "$results/built.json"; }

# The packages for pip and npm, around the program of these tests, with the newest and the oldest Python and Node.js.
test_packages() {
    local cache=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}
    mkdir "$results/notices" && python3 -X utf8 scripts/notices.py >"$results/notices/THIRD-PARTY-NOTICES" &&
        strip -o "$results/chronik" "$CHRONIK_BIN_DIR/chronik" &&
        timeout 600 packages/build.sh "$results/chronik" "$results/notices" "$results/packages" &&
        timeout 900 packages/test.sh "$results/packages" &&
        PATH=$cache/old-python/bin:$cache/old-node/bin:$PATH timeout 900 packages/test.sh "$results/packages" examples
}

beside_unit_tests() {
    ahead iceberg iceberg_end_to_end
    ahead packages test_packages
}

threads=${CHRONIK_TEST_THREADS:-3}
beside_build &
stage "lints, and build of the program and the end-to-end tests" check linted 3600 build --bin chronik --test it
stage "test tools" check outcome tools
stage "Iceberg: test tools" check outcome iceberg-tools
stage "test of the other languages' lints" check outcome lint-test
stage "licences and sources of dependencies" check outcome audit
stage "end-to-end tests, and the next three stages" cargo_tests end_to_end_tests
stage "lints, and build of the other tests" check outcome other-tests
stage "Helm chart" check outcome chart
stage "workflows and scripts of a release" check outcome release
beside_unit_tests &
stage "unit and property tests" cargo_tests unit_tests
stage "packages for pip and npm" check outcome packages
stage "Iceberg: end-to-end tests" test_script outcome iceberg
stage "Iceberg: sample configurations" check check_iceberg_samples
stage "Iceberg: licence notices" check check_iceberg_notices
summary
