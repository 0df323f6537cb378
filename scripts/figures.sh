#!/usr/bin/env bash
# `make figures`: runs the tests whose goals depend on the machine (seconds, MB/s, CPU time), and fails on any missed
# goal. `make test-all` runs them too, but only reports a missed goal. Nothing else should run on the machine.
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

stage "test tools" check scripts/install-test-tools.sh
stage "optimised build" check use_optimised_build
stage "release 0.1" check scripts/build-release.sh 23a93f5
stage "release 0.2" check scripts/build-release.sh 2a4ab0a
stage "release 0.3" check scripts/build-release.sh 66bfa4e3
stage "release 0.4" check scripts/build-release.sh 66078562
stage "release 0.5" check scripts/build-release.sh d8ded916
export CHRONIK_HOLD_GOALS=true
stage "figures of the short tests" cargo_tests linted 3600 test --no-fail-fast --test it -- --test-threads=1 \
    scale:: a_broker_stopped_in_order a_broker_leads_nothing_while_its_disk_hangs
stage "figures" cargo_tests linted 3600 test --no-fail-fast --test long -- --test-threads=1 \
    figures:: failover:: scale catch_up replication_lag compaction sites:: tier upgrade:: rolling::
summary
