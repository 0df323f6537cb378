//! Makes a follower fall behind the log start, so that it has to copy the segment files of a large log.

use std::ops::Range;
use std::time::Duration;

use serde_json::json;

use crate::cluster::{BROKERS, Cluster};
use crate::kafka_tools::KafkaTools;
use crate::numbered::write;
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(120);
/// More than a segment, so that deleting them removes one.
const DELETED: u64 = 10 * 1024;
pub const SEGMENT_BYTES: u64 = 8 << 20;
pub const RECORDS: u64 = 100 * 1024;
/// The records that are left.
pub const KEPT: Range<u64> = DELETED..DELETED + RECORDS;
/// Brokers purge deleted records at once.
pub const PURGES_SOON: (&str, &str) = ("RETENTION_CHECK_INTERVAL_MS", "200");

/// Restarts a follower of an empty topic with segments of `SEGMENT_BYTES`. Meanwhile, records are written, and those
/// before `KEPT` are deleted.
pub fn fall_behind(cluster: &mut Cluster, topic: &str, follower: &str) {
    cluster.stop_service(follower);
    write(cluster, topic, 0, KEPT.end);
    let file = cluster.file("delete.json");
    let partition = json!({"topic": topic, "partition": 0, "offset": DELETED});
    let wanted = json!({"version": 1, "partitions": [partition]});
    std::fs::write(&file, wanted.to_string()).expect("the folder is writable");
    KafkaTools::start(cluster).ok(
        "org.apache.kafka.tools.DeleteRecordsCommand",
        &["--offset-json-file", &file.to_string_lossy()],
    );
    for broker in BROKERS.into_iter().filter(|broker| *broker != follower) {
        cluster.expect_metrics(broker, "raft_log_index{position=purged} > 0");
    }
    wait_for("the follower to leave the ISR", DEADLINE, || {
        let partition = cluster.rest().partition(topic, 0)?;
        holds(!partition.is_healthy(), format!("{partition:?}"))
    });
    cluster.start_service(follower);
}
