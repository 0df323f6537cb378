//! Allocations per request. The gateway shares its thread with the test's client, whose few allocations are included.
//! `tests/tests/it/budgets.rs` counts system calls and wakes.

use chronik_fuzz::{Budget, allocations, assert_within_budgets};

use super::fetch_test::fetch;
use super::*;
use chronik_gateway_core::protocol::rights::{READ_TOPIC, WRITE_TOPIC};

/// Rounds are short, so that one passes without the work of timers even on a busy machine.
const REQUESTS: u64 = 20;
const ROUNDS: usize = 25;
const PRODUCE_BUDGET: f64 = 39.0;
const FETCH_BUDGET: f64 = 39.0;

async fn rounds(mut request: impl AsyncFnMut()) -> Vec<u64> {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let before = allocations();
        for _ in 0..REQUESTS {
            request().await;
        }
        rounds.push(allocations() - before);
    }
    rounds
}

#[tokio::test]
async fn produce_and_fetch_stay_within_their_allocations() {
    check_budgets(Cluster::start(1).await).await;
}

#[tokio::test]
async fn acls_and_the_audit_log_need_no_larger_budget() {
    let cluster = Cluster::enforcing().await;
    cluster
        .allow(&[(WRITE_TOPIC, "t"), (READ_TOPIC, "t")])
        .await;
    check_budgets(cluster).await;
}

async fn check_budgets(cluster: Cluster) {
    let mut client = cluster.client(0).await;
    let request = produce("t", 0, -1, 10_000);
    let produced = rounds(async || {
        assert_eq!(partition_of(&client.call(&request, 7).await).error_code, 0);
    });
    let produce = Budget::new("allocations to produce", PRODUCE_BUDGET, produced.await);

    let records = batch_with_headers(&[]);
    cluster.brokers[0].set_records(10, records.clone());
    let request = fetch("t", &[0], 10_000, 1 << 20);
    let fetched = rounds(async || {
        let response = client.call(&request, 11).await;
        assert_eq!(
            response.responses[0].partitions[0].records.as_ref(),
            Some(&records)
        );
    });
    let fetch = Budget::new("allocations to fetch", FETCH_BUDGET, fetched.await);
    assert_within_budgets(REQUESTS, &[produce, fetch]);
}
