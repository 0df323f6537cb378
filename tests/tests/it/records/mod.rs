//! The record routes of a gateway, with real brokers, beside real clients.

mod access;
mod reading;
mod resend;
mod rules;
mod schemas;
mod writing;

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::records::{Records, offsets};
use chronik_tests::rest::HttpResponse;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

use crate::shared_cluster::SharedCluster;

const DEADLINE: Duration = Duration::from_secs(120);

#[test]
fn records_of_one_broker_are_written_and_read() {
    let settings = [
        ("BROKER_LOG__COMPACTION_CHECK_INTERVAL_MS", "200"),
        ("BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", "200"),
        ("GATEWAY_TRANSACTIONS_TOPIC__PARTITIONS", "1"),
    ];
    let options = Options::smallest().with_settings("CHRONIK_", &settings);
    SharedCluster::new(Cluster::start_with("records", options))
        // First, because it counts all writes of the gateway.
        .run(writing::records_are_the_same_for_rest_and_for_kafka_clients)
        .run(rules::a_range_of_time_applies_to_each_record)
        .run(rules::a_tombstone_goes_to_each_partition_of_its_key)
        .run(rules::expired_records_need_a_flag)
        .run(rules::a_deletion_hits_only_the_topic_of_its_preview)
        .run(rules::a_resend_skips_only_if_asked_to_and_reports_earlier_progress)
        .run(reading::only_committed_records_show_unless_asked_for)
        .run(reading::a_search_passes_compacted_and_deleted_offsets)
        .finish();
}

#[test]
fn records_of_three_brokers_are_searched_and_downloaded() {
    SharedCluster::new(Cluster::start_with(
        "records-search",
        Options::one_controller(),
    ))
    .run(reading::searches_start_anywhere_filter_and_follow)
    .run(writing::a_large_record_is_cut_says_so_and_can_be_downloaded)
    .finish();
}

fn values(records: &[Value]) -> Vec<&str> {
    records
        .iter()
        .map(|record| record["value"]["text"].as_str().expect("a text"))
        .collect()
}

#[track_caller]
fn assert_problem(response: &HttpResponse, status: u16, cause: &str) {
    let detail = response.body["detail"].as_str().unwrap_or_default();
    assert!(
        response.status == status && detail.contains(cause),
        "not {status} with {cause:?}: {response:?}"
    );
}
