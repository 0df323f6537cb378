#!/usr/bin/env bash
# `make test-mirror`: the migration guide against a live Apache Kafka, mirrors between two clusters through faults and
# switches, and one cluster over three sites.
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

stage "test tools" check scripts/install-test-tools.sh
stage "MirrorMaker 2" check scripts/install-test-tools.sh apps
stage "build of the tests" check linted_tests 3600 --no-run --test it --test long
stage "build" check cargo build --release --locked "${product[@]}"
stage "mirrors" cargo_tests linted_tests 1800 --no-fail-fast --test it --test long -- mirror \
    --test-threads="${CHRONIK_TEST_THREADS:-2}"
stage "three sites" cargo_tests linted_tests 900 --test long -- sites:: --test-threads=1
summary
