//! Allocations per request. The gateway shares its thread with the test's client, whose few allocations are included.
//! `tests/tests/it/budgets.rs` counts system calls and wakes.

use std::sync::Arc;

use chronik_fuzz::{Budget, allocations, assert_within_budgets, taken_by};

use super::fetch_test::fetch;
use super::*;
use crate::testing::fakes::broker::HIGH_WATERMARK;
use chronik_gateway_core::protocol::rights::{READ_TOPIC, WRITE_TOPIC};

/// Rounds are short, so that one passes without the work of timers even on a busy machine.
const REQUESTS: u64 = 10;
const ROUNDS: usize = 50;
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

#[test]
fn a_fetch_in_a_session_costs_the_same_with_few_and_with_many_quiet_partitions() {
    let (few, many) = (cost_in_session(10), cost_in_session(4000));
    println!("allocations and bytes: {few:?} with few partitions, {many:?} with many");
    // Both vary a little between runs. Waking all partitions would add 175 allocations and 1.5 MB.
    assert!(few.0 > 0 && many.0 <= few.0 + 5, "{few:?}, {many:?}");
    assert!(many.1 <= few.1 + 8192, "{few:?}, {many:?}");
}

/// The fewest allocations of several fetches, and the median of the most bytes that each holds at a time. Before each,
/// one partition gets a record, the client moves on in another, and a new image changes a third.
fn cost_in_session(count: i32) -> (u64, usize) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let _entered = runtime.enter();
    let cluster = runtime.block_on(Cluster::enforcing());
    let leaders = Vec::from_iter((0..count).map(|index| Some(1 + index % 3)));
    let topic_id = cluster.controller.add_topic("wide", 100, &leaders);
    for broker in &cluster.brokers {
        *broker.state.session.lock() = Some(Vec::new());
    }
    let at = |indexes: &[i32], fetch_offset| {
        let mut request = fetch("wide", indexes, 0, 1 << 20);
        for partition in &mut request.topics[0].partitions {
            partition.fetch_offset = fetch_offset;
        }
        request
    };
    let mut client = runtime.block_on(cluster.client(0));
    let mut request = at(&Vec::from_iter(0..count), HIGH_WATERMARK);
    let (mut session_id, mut fewest, mut held) = (0, u64::MAX, Vec::new());
    for round in 0..ROUNDS as i32 {
        cluster.controller.change_image(|image| {
            let topic = image.topics.get_mut(&chronik_types::id::TopicId(topic_id));
            Arc::make_mut(topic.unwrap()).partitions[9].isr.reverse();
        });
        runtime.block_on(cluster.allow(&[(READ_TOPIC, "wide")]));
        // `allow` has closed a connection, whose buffers must not be freed during the fetch.
        runtime.block_on(client.call(&k::ApiVersionsRequest::default(), 0));
        let index = round % 9;
        let broker = &cluster.brokers[index as usize % 3];
        broker.set_records(100 + index as u64, batch_with_headers(&[]));
        (request.session_id, request.session_epoch) = (session_id, round);
        let (before, mut response) = (allocations(), None);
        let bytes = taken_by("a fetch", 0, || {
            response = Some(runtime.block_on(client.call(&request, 11)));
        });
        fewest = fewest.min(allocations() - before);
        held.push(bytes);
        let response = response.unwrap();
        let returned = &response.responses[0].partitions;
        assert_eq!(returned.len(), if round == 0 { count as usize } else { 1 });
        assert_eq!(returned[0].partition_index, index);
        broker.state.records.lock().clear();
        session_id = response.session_id;
        request = at(&[index], HIGH_WATERMARK + 1 + i64::from(round));
    }
    held.sort_unstable();
    (fewest, held[ROUNDS / 2])
}
