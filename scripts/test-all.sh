#!/usr/bin/env bash
# `make test-all`: runs `make test`, then tests that take longer or need more of the machine: traces read back from a
# real Jaeger, the container images with the compose file, answers compared with those of a live Apache Kafka,
# deliberately broken brokers that the consistency checker has to find, Kafka's own applications through kills, a
# rolling restart, nine clients behind HAProxy, upgrades from earlier releases and back, the catch-up of a replica,
# compaction, replication lag, the tier against emulators of Google and Azure, and 10,000 partitions. Needs root for the
# container engine, and the git history for those releases.
#
# Long tests that hang are stopped, which counts as a failure.
#
# The last line of output is `N passed, N failed`, for both parts together.
set -uo pipefail

# shellcheck source=scripts/stages.sh
. "$(dirname "${BASH_SOURCE[0]}")/stages.sh"

# Shows the output of `make test`, and adds the counts in its last line to ours.
make_test() {
    local log line
    log=$(mktemp)
    scripts/test.sh 2>&1 | tee "$log"
    line=$(grep -E '^[0-9]+ passed, [0-9]+ failed$' "$log" | tail -n 1)
    rm -f "$log"
    if [ -z "$line" ]; then
        failed=$((failed + 1))
        printf '!!! make test did not finish\n'
        return
    fi
    passed=$((passed + ${line%% passed*}))
    line=${line##*, }
    failed=$((failed + ${line%% failed*}))
}

stage "make test" make_test
stage "portable form" check scripts/test-portable.sh
stage "buckets at Google and Azure" check scripts/test-buckets.sh
stage "more seeds of the simulation" cargo_tests env CHRONIK_SIMULATION_SEEDS=6..100 \
    cargo test --release --locked --workspace --test simulation seeds_keep
stage "Kafka Streams and Kafka Connect" check scripts/install-test-tools.sh apps
stage "signer for MSK" check scripts/install-test-tools.sh msk
stage "further clients" check scripts/install-test-tools.sh addresses
stage "CoreDNS" check scripts/install-test-tools.sh coredns
stage "Jaeger" check scripts/install-test-tools.sh jaeger
stage "OpenID provider" check scripts/install-test-tools.sh oidc
stage "schema registry" check scripts/install-test-tools.sh schemas
stage "container engine" check scripts/install-test-tools.sh containers
stage "release 0.1" check scripts/build-release.sh 23a93f5
stage "release 0.2" check scripts/build-release.sh 2a4ab0a
stage "optimised build" check use_optimised_build
stage "one container" check tests/container/run.sh
stage "build for packages" check scripts/build.sh
# The broken broker is a separate binary; nothing of it is in the product.
stage "broken broker" check cargo build --release --locked -p chronik -p chronik-broker \
    --features chronik-broker/sabotage --bin chronik-broker-sabotaged
stage "long tests" cargo_tests linted 7200 test --no-fail-fast --test long -- --test-threads=1
stage "checker with security on" check timeout -k 30 3600 "$target/debug/chronik-checker" --secure --minutes 2
summary
