//! Writes and checks the old logs that fixtures have from release 66078562 on: logs of many segments, of which
//! retention has shortened one, and compaction has rewritten another.
//!
//! Invariant: the logs do not change until a test writes to them, or lets compaction go on.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::content::{self, SENT_MS, alter, create, in_the_end, wait_for_start};
use super::features::topic;
use super::requests::{Sequence, batch, produce};
use crate::cluster::Cluster;
use crate::wait::{holds, wait_for};

/// In the data of 0.4, Raft has purged entries whose segments still exist. Later releases keep them.
pub const PURGED: &str = "old-purged";
/// Retention has deleted the first segments, and deletes another one for each that is written.
pub const RETAINED: &str = "old-retained";
/// The first half is compacted.
const COMPACTED: &str = "old-compacted";
const TOPICS: [&str; 3] = [PURGED, RETAINED, COMPACTED];

const DEADLINE: Duration = Duration::from_secs(60);
const BROKER: &str = "broker-1";
/// Each round writes one batch to a topic.
const ROUNDS: i64 = 40;
const RETAINED_ROUNDS: i64 = 25;
const RECORDS_PER_ROUND: i64 = 10;

pub fn fill(cluster: &Cluster) {
    fill_retained(cluster);
    fill_compacted(cluster);
    fill_purged(cluster);
}

/// Offsets and records of the old logs.
pub fn describe(cluster: &Cluster) -> String {
    let partitions = TOPICS.map(|name| content::describe_partition(cluster, name, 0));
    partitions.concat()
}

/// Gives the old logs these replicas, and waits until the first of them leads.
pub fn move_to(cluster: &Cluster, replicas: &[i64]) {
    let rest = cluster.rest();
    let moves = TOPICS.map(|name| json!({"topic": name, "partition": 0, "replicas": replicas}));
    let body = json!({"partitions": moves});
    let response = rest.ask(Method::POST, "/v1/reassignments", Some(&body));
    assert_eq!(response.map(|response| response.status), Some(200));
    for name in TOPICS {
        wait_for(&format!("the move of {name}"), DEADLINE, || {
            let now = rest.partition(name, 0)?;
            let is_moved = now.replicas == replicas && now.leader == Some(replicas[0]);
            holds(is_moved && now.is_healthy(), format!("{now:?}"))
        });
    }
    cluster.wait_until_spread();
}

/// Retention must delete exactly the oldest segments, and compaction must leave exactly the last value of each key.
pub fn assert_retention_and_compaction_continue(cluster: &Cluster) {
    let end = ROUNDS + 5;
    for round in ROUNDS..end {
        append(cluster, RETAINED, &retained_batch(round));
    }
    let first = end - RETAINED_ROUNDS;
    wait_for_start(cluster, RETAINED, first * RECORDS_PER_ROUND);
    let lines = |round| format!("round {round}\n").repeat(RECORDS_PER_ROUND as usize);
    assert_eq!(
        topic(cluster, RETAINED).read(""),
        String::from_iter((first..end).map(lines))
    );

    alter(cluster, COMPACTED, json!({"min.compaction.lag.ms": "0"}));
    wait_for_compaction(cluster, ROUNDS);
}

/// Appends a batch to a topic with `segment.ms=1`, and waits until it has a segment of its own. The batch must be below
/// `prewrite-from-bytes`, so that only the seal creates the segment's file.
pub(super) fn write_segment(cluster: &Cluster, name: &str, batch: &[u8]) {
    let offset = append(cluster, name, batch);
    let file = log_folder(cluster, name).join(format!("{offset:020}.log"));
    wait_for("the segment to be sealed", DEADLINE, || {
        holds(file.exists(), file.display())
    });
}

fn fill_retained(cluster: &Cluster) {
    create(cluster, RETAINED, 1, json!({"segment.ms": "1"}));
    for round in 0..ROUNDS {
        write_segment(cluster, RETAINED, &retained_batch(round));
    }
    let kept_bytes = RETAINED_ROUNDS as usize * retained_batch(0).len();
    let limit = json!({"retention.bytes": kept_bytes.to_string()});
    alter(cluster, RETAINED, limit);
    let start = (ROUNDS - RETAINED_ROUNDS) * RECORDS_PER_ROUND;
    wait_for_start(cluster, RETAINED, start);
}

fn fill_compacted(cluster: &Cluster) {
    let paused = || json!({"min.compaction.lag.ms": "3000000000000"});
    let mut configs = paused();
    configs["cleanup.policy"] = json!("compact");
    configs["segment.ms"] = json!("1");
    configs["min.cleanable.dirty.ratio"] = json!("0.01");
    create(cluster, COMPACTED, 1, configs);
    // Each round has one key fewer than the one before, so one of its records stays.
    let write = |rounds: Range<i64>| {
        for round in rounds {
            let values = vec![format!("round {round}"); (ROUNDS - round) as usize];
            write_segment(cluster, COMPACTED, &batch_of(&values));
        }
    };
    write(0..ROUNDS / 2);
    alter(cluster, COMPACTED, json!({"min.compaction.lag.ms": "0"}));
    wait_for_compaction(cluster, ROUNDS / 2);
    alter(cluster, COMPACTED, paused());
    write(ROUNDS / 2..ROUNDS);
}

/// Writes 16 MB, which is many times the `raft-keep-bytes` of the recording cluster.
fn fill_purged(cluster: &Cluster) {
    create(cluster, PURGED, 1, json!({"segment.bytes": "1048576"}));
    for round in 0..ROUNDS {
        let value = format!("round {round:02} {}", "x".repeat(40_000));
        let values = vec![value; RECORDS_PER_ROUND as usize];
        append(cluster, PURGED, &batch_of(&values));
    }
}

/// Waits until the log has only the last value of each key, after so many rounds.
fn wait_for_compaction(cluster: &Cluster, rounds: i64) {
    let last = rounds - 1;
    let earlier = (0..last).map(|round| (ROUNDS - 1 - round, round));
    let kept = earlier.chain((0..ROUNDS - last).map(|key| (key, last)));
    let expected = String::from_iter(kept.map(|(key, round)| format!("{key}:round {round}\n")));
    wait_for("compaction", DEADLINE, || {
        let found = topic(cluster, COMPACTED).read("-K :");
        holds(found == expected, found)
    });
}

/// All rounds have the same size.
fn retained_batch(round: i64) -> Vec<u8> {
    batch_of(&vec![
        format!("round {round:02}");
        RECORDS_PER_ROUND as usize
    ])
}

fn batch_of(values: &[String]) -> Vec<u8> {
    let values = Vec::from_iter(values.iter().map(String::as_str));
    batch(&values, SENT_MS, Sequence::NONE)
}

/// Returns the offset of the batch's first record.
fn append(cluster: &Cluster, name: &str, batch: &[u8]) -> i64 {
    in_the_end(|| produce(&cluster.kafka()[0], name, 0, batch))
}

fn log_folder(cluster: &Cluster, name: &str) -> PathBuf {
    let described = cluster.rest().get(&format!("/v1/topics/{name}"));
    let group = &described.expect("REST responds")["partitions"][0]["raft_group_id"];
    let partitions = cluster.data_dir().join(BROKER).join("storage/partitions");
    partitions.join(group.to_string())
}
