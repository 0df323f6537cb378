#!/usr/bin/env bash
# `make test-all`: runs `make test`, then tests that take longer or need more of the machine: traces read back from a
# real Jaeger, the container images with the compose file, answers compared with those of a live Apache Kafka,
# deliberately broken brokers that the consistency checker has to find, Kafka's own applications through kills, a
# rolling restart, nine clients behind HAProxy, the upgrade from the previous release and back, the catch-up of a
# replica, compaction, replication lag, the tier against emulators of Google and Azure, and 10,000 partitions. Needs
# root for the container engine, and the git history for earlier releases.
#
#   scripts/test-all.sh [PATTERN]
#
# With PATTERN, an extended regular expression, only the parts whose names match run, with the tools and builds that
# they need.
#
# Long tests that hang are stopped, which counts as a failure.
#
# The last line of output is `N passed, N failed`, for all parts together.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

# is_chosen NAME...: whether the pattern matches one of these parts.
is_chosen() {
    local name
    for name in "$@"; do
        [[ $name =~ $pattern ]] && return
    done
    return 1
}

# part NAME RUNNER COMMAND...: a stage that runs if the pattern matches its name.
part() {
    if is_chosen "$1"; then stage "$@"; fi
}

pattern=${1:-.}
container="one container" long="long tests" checker="checker with security on"

part "make test" test_script scripts/test.sh
part "Iceberg with Spark" test_script scripts/test-iceberg.sh --long
part "portable form" test_script scripts/test-portable.sh
part "buckets at Google and Azure" test_script scripts/test-buckets.sh
# Without `it`, cargo would compile the broker again, because it shares fewer crates with build scripts then.
CHRONIK_SIMULATION_SEEDS=24..300 part "more seeds of the simulation" cargo_tests \
    linted 3600 test --test it --test simulation seeds_keep
if is_chosen "$checker"; then
    stage "test tools" check scripts/install-test-tools.sh
    stage "build of the checker" check linted 3600 build --bin chronik --bin chronik-checker --test long
fi
if is_chosen "$container"; then
    stage "container engine" check scripts/install-test-tools.sh containers
fi
if is_chosen "$container" "$long" "$checker"; then
    stage "optimised build" check use_optimised_build
fi
part "$container" check tests/container/run.sh
# The name of every test contains `::`.
part "$long" test_script scripts/test-e2e.sh long ::
part "$checker" check timeout -k 30 3600 "$target/debug/chronik-checker" --secure --minutes 2
if [ $((passed + failed)) -eq 0 ]; then
    printf '!!! no part matches "%s"; docs/contributing/tests.md lists them\n' "$pattern"
fi
summary
