#!/usr/bin/env bash
# `make test-buckets`: the tests of the tier against MinIO, and those that are not about S3 itself against
# fake-gcs-server and Azurite.
#
#   scripts/test-buckets.sh [minio|gs|az]...
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

[ $# -gt 0 ] || set -- minio gs az

stage "test tools" check scripts/install-test-tools.sh
case " $* " in *" minio "*) stage "MinIO" check scripts/install-test-tools.sh minio ;; esac
case " $* " in *" gs "* | *" az "*) stage "emulators" check scripts/install-test-tools.sh buckets ;; esac
stage "build" check linted 3600 build --bin chronik --test it --test long
for platform in "$@"; do
    export CHRONIK_TEST_BUCKET=$platform
    skipped=(--skip tier::the_tier_is_measured)
    [ "$platform" = minio ] || skipped+=(--skip tier::servers::)
    stage "the tier with $platform" cargo_tests linted 1800 test --no-fail-fast --test it --test long -- \
        tier:: bucket:: "${skipped[@]}" --test-threads="${CHRONIK_TEST_THREADS:-2}"
done
summary
