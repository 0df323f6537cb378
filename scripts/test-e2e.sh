#!/usr/bin/env bash
# `make test-e2e` and `make test-long`: run some end-to-end tests, with the build of `make run` and `make test`.
#
#   scripts/test-e2e.sh [--optimised] it|long NAME...
#
# A test runs if its full name contains one of the names. The tools and programs that those tests need are installed or
# built first. With --optimised, they start a release build of the program, unless CHRONIK_BIN_DIR names one.
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

is_optimised=
if [ "$1" = --optimised ]; then
    is_optimised=1
    shift
fi
suite=$1
shift
[ $# -gt 0 ] || {
    echo "Name a test, or a part of its name: make test-e2e TEST=guides::" >&2
    exit 64
}
# The long tests run one at a time, because they share the container engine, and some of them measure.
jobs=${CHRONIK_TEST_THREADS:-3}
if [ "$suite" = long ]; then
    jobs=1
    export CHRONIK_TEST_TIMEOUT_SECONDS=9000
fi

messages=$(mktemp)
trap 'rm -f "$messages"' EXIT
build() { linted 3600 build --bin chronik --test "$suite" --message-format=json-render-diagnostics >"$messages"; }

# is_selected MODULE...: whether a test in one of these modules is to run.
is_selected() {
    local module
    for module in "$@"; do
        grep -q "^$module::" <<<"$selected" && return
    done
    return 1
}

# tools PART MODULE...: installs a part of install-test-tools.sh if a test in one of these modules is to run.
tools() {
    if is_selected "${@:2}"; then stage "test tools: $1" check scripts/install-test-tools.sh "$1"; fi
}

# prepare_long_tests NAME...
prepare_long_tests() {
    local program selected
    program=$(sed -n 's|.*"executable":"\([^"]*/long-[^"/]*\)".*|\1|p' "$messages")
    selected=$("$program" --list --format=terse "$@") || fail 1 "the long tests cannot be listed"
    tools addresses addresses
    tools apps applications mirror
    tools containers containers packages
    tools coredns discovery
    tools jaeger tracing
    tools keycloak keycloak
    tools msk mirror
    tools registry registry
    tools schemas schemas
    if is_selected upgrade; then
        stage "release 0.5" check scripts/build-release.sh d8ded916
        stage "release 0.4, which must be refused" check scripts/build-release.sh 66078562
    fi
    if is_selected containers packages && [ -z "${CHRONIK_PROGRAM:-}" ]; then
        stage "build for packages" check scripts/build.sh
        stage "build of chronik-iceberg for packages" check scripts/build.sh iceberg
    fi
    if is_selected broken_build; then
        # The broken broker is a separate binary; nothing of it is in the product. The tests expect it beside `chronik`.
        is_optimised=1
        stage "broken broker" check cargo build --release --locked -p chronik -p chronik-broker \
            --features chronik-broker/sabotage --bin chronik-broker-sabotaged
    fi
}

stage "system packages" check scripts/system-packages.sh test
stage "test tools" check scripts/install-test-tools.sh
stage "lints, and build" check build
if [ "$failed" -eq 0 ]; then
    [ "$suite" != long ] || prepare_long_tests "$@"
    [ -z "$is_optimised" ] || stage "optimised build" check use_optimised_build
    stage "end-to-end tests" cargo_tests run_tests "$jobs" "$messages" "$@"
fi
summary
