#!/usr/bin/env bash
# `make test-buckets`: the tests of the tier that are not about S3 itself, against fake-gcs-server and Azurite.
#
#   scripts/test-buckets.sh [gs|az]...
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

[ $# -gt 0 ] || set -- gs az

stage "test tools" check scripts/install-test-tools.sh
stage "emulators" check scripts/install-test-tools.sh buckets
stage "build" check linted 3600 build --bins --test it --test long
for platform in "$@"; do
    export CHRONIK_TEST_BUCKET=$platform
    stage "the tier with $platform://" cargo_tests linted 1800 test --no-fail-fast --test it --test long -- \
        tier:: bucket:: --skip tier::servers:: --skip tier::the_tier_is_measured \
        --test-threads="${CHRONIK_TEST_THREADS:-2}"
done
summary
