#!/usr/bin/env bash
# Runs a client library's own test suite against a cluster on this machine:
#
#   scripts/client-suite.sh librdkafka [--quick] [--kafka] [--again N] [--kip-848] [--idempotent] [TEST...]
#   scripts/client-suite.sh franz-go [--quick] [--kafka] [--again N] [TEST...]
#
# Tests that cannot pass yet are listed with their reasons in tests/clients/LIBRARY/exceptions.txt. The last line of
# output is `N passed, N failed`.
set -euo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

scripts/install-test-tools.sh suites
use_optimised_build
# Without examples or tests, cargo would use other features than `make run`, and compile some crates again.
linted 3600 build --bin chronik-client-suites --examples
exec "$target/debug/chronik-client-suites" "$@"
