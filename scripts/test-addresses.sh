#!/usr/bin/env bash
# `make test-addresses`: nine clients with their default settings behind HAProxy, in each form of broker addresses,
# through restarts and kills of every gateway and broker.
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

stage "test tools" check scripts/install-test-tools.sh
stage "further clients" check scripts/install-test-tools.sh addresses
stage "build of the tests" check linted 3600 build --test long
stage "optimised build" check use_optimised_build
stage "addresses" cargo_tests linted 1800 test --no-fail-fast --test long -- addresses:: --test-threads=1
summary
