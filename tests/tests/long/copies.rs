//! A copy of segment files reads from all replicas, and continues when either side is killed half-way.

mod behind;

use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster};
use chronik_tests::copies::{FORGETS_SOON, RECORDS, write_many};
use chronik_tests::figures::report;
use chronik_tests::log_files;
use chronik_tests::numbered::{read, write};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;
const SEGMENT: u64 = 8 * MIB;
const TOPIC: &str = "copied";

/// A cluster in which one replica has received half of a slow copy.
struct HalfCopied {
    cluster: Cluster,
    leader: &'static str,
    /// The broker that copies.
    away: &'static str,
    other: &'static str,
    /// Number of records written so far.
    next: u64,
    /// Bytes copied so far.
    came: u64,
    /// Bytes that it had before the copy.
    own: u64,
}

impl HalfCopied {
    fn start(name: &str) -> Self {
        let rate = ("COPY_BYTES_PER_SECOND", "15000000");
        let settings = [FORGETS_SOON.as_slice(), &[rate]].concat();
        let mut cluster = Cluster::with_log_settings(name, &settings);
        let rest = cluster.rest();
        let configs = json!({"segment.bytes": SEGMENT.to_string(), "min.insync.replicas": "2"});
        rest.create_topic(TOPIC, 1, 3, configs);
        rest.wait_until_healthy(TOPIC, DEADLINE);
        write(&cluster, TOPIC, 0, 1024);
        // Leadership may still move until the preferred replica leads.
        let leader = wait_for("the preferred leader", DEADLINE, || {
            let partition = rest.partition(TOPIC, 0)?;
            let preferred = partition.replicas.first().copied();
            holds(partition.leader == preferred, format!("{partition:?}"))?;
            partition.leader.ok_or_else(|| "no replica".to_owned())
        });
        let is_leader = |name: &&str| *name == format!("broker-{leader}");
        let (leaders, followers): (Vec<_>, Vec<_>) = BROKERS.into_iter().partition(is_leader);
        let (leader, away, other) = (leaders[0], followers[0], followers[1]);
        let mut next = 1024;
        // Raft trims its log with a delay, so on a busy machine the first round may not need a copy.
        for _ in 0..4 {
            // After kill -9, it would not know that the end of its files is committed, and would copy that too.
            cluster.stop_service(away);
            let own = log_files::content(&cluster, away).len() as u64;
            write_many(&cluster, TOPIC, next);
            next += RECORDS;
            cluster.start_service(away);
            let came = wait_for("half of a copy, or the replica in sync", DEADLINE, || {
                let bytes = moved(&cluster, away, "")?;
                let is_half = bytes > RECORDS * 1024 / 2;
                match rest.partition(TOPIC, 0)?.isr.len() {
                    // It caught up through Raft, or the copy completed between two checks.
                    3 => Ok(0),
                    _ => holds(is_half, format!("{bytes} bytes")).map(|()| bytes),
                }
            });
            if came > 0 {
                return HalfCopied {
                    cluster,
                    leader,
                    away,
                    other,
                    next,
                    came,
                    own,
                };
            }
        }
        panic!("no copy was caught half-way");
    }
}

/// Bytes that a broker has copied since its start or, with `_served`, sent to others.
fn moved(cluster: &Cluster, broker: &str, what: &str) -> Result<u64, String> {
    let metric = format!("chronik_broker_copied_bytes{what}_total");
    cluster.metric(broker, &metric).map(|bytes| bytes as u64)
}

#[test]
fn a_copy_reads_from_all_replicas_and_continues_when_its_leader_dies() {
    let HalfCopied {
        mut cluster,
        leader,
        away,
        other,
        next,
        came,
        own,
    } = HalfCopied::start("copy-on");
    let rest = cluster.rest();
    for broker in [leader, other] {
        let served = moved(&cluster, broker, "_served").unwrap();
        assert!(served >= SEGMENT, "{broker} gave {served} bytes");
    }
    cluster.kill_9(leader);
    wait_for("the other two to be in sync", DEADLINE, || {
        let partition = rest.partition(TOPIC, 0)?;
        let has_leader = |id: &i64| leader == format!("broker-{id}");
        let is_whole = partition.isr.len() == 2 && !partition.isr.iter().any(has_leader);
        holds(is_whole, format!("{partition:?}"))
    });
    let broken_off = cluster.metric(away, "chronik_broker_copies_failed_total");
    assert!(
        broken_off.unwrap() >= 1.0,
        "the copy did not need its leader"
    );
    let copied = moved(&cluster, away, "").unwrap();
    let size = log_files::content(&cluster, other).len() as u64;
    report(&format!(
        "a copy of {} MiB lost its leader after {} MiB: {} MiB were copied in all",
        size / MIB,
        came / MIB,
        copied / MIB
    ));
    // What was in flight is copied again, and the last segment may be, too: the new leader's may end elsewhere.
    let missed = size - own;
    assert!(copied < missed + 3 * SEGMENT, "{copied} bytes for {missed}");
    cluster.start_service(leader);
    rest.wait_until_healthy(TOPIC, DEADLINE);
    cluster.kill_9(other);
    assert_eq!(read(&cluster, TOPIC), (0..next).collect::<Vec<_>>());
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_copy_continues_after_its_broker_was_killed_and_after_it_was_stopped() {
    let HalfCopied {
        mut cluster,
        away,
        other,
        next,
        came,
        own,
        ..
    } = HalfCopied::start("copy-restart");
    let rest = cluster.rest();
    cluster.kill_9(away);
    cluster.start_service(away);
    let after_kill = wait_for("more of the copy", DEADLINE, || {
        let bytes = moved(&cluster, away, "")?;
        holds(bytes > 2 * SEGMENT, format!("{bytes} bytes")).map(|()| bytes)
    });
    cluster.stop_service(away);
    cluster.start_service(away);
    rest.wait_until_healthy(TOPIC, DEADLINE);
    let after_stop = moved(&cluster, away, "").unwrap();
    let size = log_files::content(&cluster, other).len() as u64;
    report(&format!(
        "a copy of {} MiB was killed after {} MiB and stopped after {} MiB more: the rest had {} MiB",
        size / MIB,
        came / MIB,
        after_kill / MIB,
        after_stop / MIB
    ));
    assert!(after_stop > 0, "the copy was over before the stop");
    // What was in flight is copied again.
    let (copied, missed) = (came + after_kill + after_stop, size - own);
    assert!(copied < missed + 3 * SEGMENT, "{copied} bytes for {missed}");
    cluster.kill_9(other);
    assert_eq!(read(&cluster, TOPIC), (0..next).collect::<Vec<_>>());
    cluster.assert_no_panic();
    cluster.stop();
    let contents = [away, other].map(|broker| log_files::content(&cluster, broker));
    assert!(contents[0] == contents[1]);
}
