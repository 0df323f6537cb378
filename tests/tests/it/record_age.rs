//! Records expire by their own timestamps, whatever was written or compacted beside them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::records::Records;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);
const HOUR_MS: u128 = 60 * 60 * 1000;
const DAY_MS: u128 = 24 * HOUR_MS;

fn write_with_age(records: &Records, age_ms: u128, key: &str) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let timestamp_ms = now.expect("a clock after 1970").as_millis() - age_ms;
    let record = json!({"timestamp_ms": timestamp_ms, "key": key, "value": "v"});
    records.write("none", &[record]);
}

fn wait_for_keys(cluster: &Cluster, topic: &str, expected: &str) {
    wait_for("retention and compaction", DEADLINE, || {
        let read = Kcat::of(cluster, topic, DEADLINE).try_read("-o beginning -f %k,");
        holds(read.stdout == expected, read.stdout)
    });
}

#[test]
fn old_records_expire_beside_new_ones() {
    let options = Options::smallest()
        .with_setting("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", 100)
        .with_setting("CHRONIK_BROKER_LOG__COMPACTION_CHECK_INTERVAL_MS", 100);
    let mut cluster = Cluster::start_with("record-age", options);
    a_backfill_keeps_only_the_records_within_the_retention(&cluster);
    a_key_that_is_not_written_again_expires_in_a_compacted_topic(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

/// Kafka 4.4 keeps the same seven records.
fn a_backfill_keeps_only_the_records_within_the_retention(cluster: &Cluster) {
    let configs = json!({"retention.ms": "-1", "segment.ms": (DAY_MS - HOUR_MS).to_string()});
    let records = Records::create(cluster, "backfill", 1, configs);
    for days in (0..=30).rev() {
        write_with_age(&records, days * DAY_MS, &days.to_string());
    }
    set_retention(cluster, "backfill", 7 * DAY_MS);
    wait_for_keys(cluster, "backfill", "6,5,4,3,2,1,0,");
}

fn a_key_that_is_not_written_again_expires_in_a_compacted_topic(cluster: &Cluster) {
    let configs = json!({"cleanup.policy": "compact,delete", "segment.ms": "100",
        "min.cleanable.dirty.ratio": "0.01", "retention.ms": (20 * DAY_MS).to_string()});
    let records = Records::create(cluster, "people", 1, configs);
    write_with_age(&records, 10 * DAY_MS, "retired");
    for days in (0..10).rev() {
        write_with_age(&records, days * DAY_MS, "busy");
    }
    wait_for_keys(cluster, "people", "retired,busy,");
    // This stands for the passing of 13 days.
    set_retention(cluster, "people", 7 * DAY_MS);
    wait_for_keys(cluster, "people", "busy,");
}

fn set_retention(cluster: &Cluster, topic: &str, retention_ms: u128) {
    let configs = json!({"configs": {"retention.ms": retention_ms.to_string()}});
    let path = format!("/v1/topics/{topic}/configs");
    let response = cluster
        .rest()
        .ask(reqwest::Method::PATCH, &path, Some(&configs));
    assert_eq!(response.map(|response| response.status), Some(200));
}
