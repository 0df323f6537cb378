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
stage "signer for MSK" check scripts/install-test-tools.sh msk
stage "build of the tests" check linted 3600 build --test it --test long
stage "optimised build" check use_optimised_build
stage "mirrors" cargo_tests linted 1800 test --no-fail-fast --test it --test long -- mirror \
    --test-threads="${CHRONIK_TEST_THREADS:-2}"
stage "three sites" cargo_tests linted 900 test --test long -- sites:: --test-threads=1
summary
