//! Fails for a metric that no test looks at. A metric that is registered and never fed would stay at 0 unnoticed.

use std::collections::HashSet;

use super::{metrics, registries};
use crate::{project_root, read};

/// The tests that make metrics move, by the prefix that they may leave out of names. Full names count in all of them.
const TESTS: [(&str, &[&str]); 6] = [
    (
        "chronik_broker_",
        &[
            "tests/tests/it/budgets.rs",
            "tests/tests/it/metrics/brokers.rs",
            "tests/tests/it/share_groups.rs",
            "tests/tests/it/tier/holds.rs",
            "tests/tests/it/tier/metrics.rs",
            "tests/tests/long/upgrade/wal_folder.rs",
        ],
    ),
    (
        "chronik_controller_",
        &[
            "controller/tests/service/rest_security/guard.rs",
            "controller/tests/service/security.rs",
            "tests/tests/it/metrics/controllers.rs",
            "tests/tests/it/mirror.rs",
            "tests/tests/it/tier/metrics.rs",
        ],
    ),
    (
        "chronik_gateway_",
        &[
            "gateway/tests/service/addresses_test.rs",
            "gateway/tests/service/fetch_session_test.rs",
            "gateway/tests/service/fetch_test.rs",
            "gateway/tests/service/listeners_test.rs",
            "gateway/tests/service/listeners_test/sasl_test.rs",
            "gateway/tests/service/rest_records_test.rs",
            "gateway/tests/service/shards_test.rs",
            "gateway/tests/service/throttling_test.rs",
            "tests/tests/it/metrics/gateways.rs",
            "tests/tests/it/records/resend.rs",
            "tests/tests/it/registry/api.rs",
        ],
    ),
    (
        "chronik_gateway_acl_",
        &["gateway/tests/service/authorization_test.rs"],
    ),
    ("chronik_tls_", &["crates/service/src/tls_test.rs"]),
    (
        "",
        &[
            "broker/tests/brokers/data/disk_test.rs",
            "broker/tests/brokers/cluster/metrics_test.rs",
            "broker/tests/brokers/cluster/mirror_test/copy_test.rs",
            "broker/tests/brokers/cluster/mirror_test/fault_test.rs",
            "controller/core/src/sample/sample_test.rs",
            "controller/tests/service/catch_up.rs",
            "controller/tests/service/metrics.rs",
            "controller/tests/service/reach.rs",
            "crates/client/src/names/names_test.rs",
            "crates/oauth/src/provider_test.rs",
            "crates/service/src/shards.rs",
            "tests/tests/it/aged/space.rs",
            "tests/tests/it/balancer.rs",
            "tests/tests/it/client_metrics.rs",
            "tests/tests/it/connections.rs",
            "tests/tests/it/damage.rs",
            "tests/tests/it/follower_reads.rs",
            "tests/tests/it/gateway_rest.rs",
            "tests/tests/it/last_copy.rs",
            "tests/tests/it/lost_entries.rs",
            "tests/tests/it/memory.rs",
            "tests/tests/it/paused.rs",
            "tests/tests/it/records/reading.rs",
            "tests/tests/it/records/schemas.rs",
            "tests/tests/it/records/writing.rs",
            "tests/tests/it/security/listeners.rs",
            "tests/tests/it/security/services.rs",
            "tests/tests/long/bucket/compacted.rs",
            "tests/tests/long/copies.rs",
        ],
    ),
];

/// These move for moments only, or after 20 minutes. Unit tests beside their code check their values.
const NOT_SCRAPED: [&str; 4] = [
    "chronik_broker_late_transactions",
    "chronik_broker_raft_apply_lag_entries",
    "chronik_controller_raft_apply_lag_entries",
    "chronik_controller_raft_learners",
];

/// The words of the tests' code, with and without their prefix.
fn names_in_tests() -> HashSet<String> {
    let mut names = HashSet::from(NOT_SCRAPED.map(str::to_owned));
    for (prefix, files) in TESTS {
        for file in files {
            let text = read(&project_root().join(file));
            let code = text
                .lines()
                .filter(|line| !line.trim_start().starts_with("//"));
            let words =
                code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
            names.extend(words.flat_map(|word| [word.to_owned(), format!("{prefix}{word}")]));
        }
    }
    names
}

#[test]
fn every_metric_is_named_in_a_test_or_listed_as_an_exception() {
    let tested = names_in_tests();
    let mut untested = Vec::new();
    for metric in registries()
        .iter()
        .flat_map(|(_, registry)| metrics(registry))
    {
        let suffixes: &[&str] = match metric.kind.as_str() {
            "counter" => &["_total"],
            "histogram" => &["_count", "_sum", "_bucket"],
            _ => &[""],
        };
        if !suffixes
            .iter()
            .any(|suffix| tested.contains(&format!("{}{suffix}", metric.name)))
        {
            untested.push(metric.name);
        }
    }
    assert!(
        untested.is_empty(),
        "no test in `TESTS` names these metrics; `Cluster::expect_metrics` helps to write one: {untested:#?}"
    );
}
