#!/usr/bin/env bash
# `make test-iceberg`: the end-to-end tests of chronik-iceberg. `make test` has all but the long ones.
#
#   scripts/test-iceberg.sh [ARGUMENT...]            the arguments go to pytest
#   scripts/test-iceberg.sh --long [ARGUMENT...]     only the long end-to-end tests
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/iceberg-stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/iceberg-stages.sh"

stage "test tools" check iceberg_end_to_end --install
stage "lints, and build" check linted 3600 build --bin chronik --bin chronik-iceberg --examples
stage "end-to-end tests" test_script iceberg_end_to_end "$@"
summary
