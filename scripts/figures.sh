#!/usr/bin/env bash
# `make figures`: runs the tests whose goals depend on the machine (seconds, MB/s, CPU time), and fails on any missed
# goal. `make test-all` runs them too, but only reports a missed goal. Nothing else should run on the machine.
#
# The last line of output is `N passed, N failed`.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

stage "optimised build" check use_optimised_build
export CHRONIK_HOLD_GOALS=true CHRONIK_TEST_THREADS=1
stage "figures of the short tests" test_script scripts/test-e2e.sh it \
    scale:: a_broker_stopped_in_order a_broker_leads_nothing_while_its_disk_hangs
stage "figures" test_script scripts/test-e2e.sh long \
    figures:: failover:: scale catch_up replication_lag compaction sites:: tier upgrade:: rolling::
summary
