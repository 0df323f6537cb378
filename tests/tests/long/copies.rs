//! A copy of segment files reads from all replicas, and continues when either side is killed half-way.

mod behind;

use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster};
use chronik_tests::copies::{KEPT, PURGES_SOON, RECORDS, SEGMENT_BYTES, fall_behind};
use chronik_tests::figures::report;
use chronik_tests::log_files;
use chronik_tests::numbered::read;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;
const TOPIC: &str = "copied";

/// A cluster in which one replica has received half of a slow copy.
struct HalfCopied {
    cluster: Cluster,
    leader: &'static str,
    /// The broker that copies.
    away: &'static str,
    other: &'static str,
    /// Bytes copied so far.
    came: u64,
}

impl HalfCopied {
    fn start(name: &str) -> Self {
        let rate = ("COPY_BYTES_PER_SECOND", "15000000");
        let mut cluster = Cluster::with_log_settings(name, &[PURGES_SOON, rate]);
        let rest = cluster.rest();
        let configs =
            json!({"segment.bytes": SEGMENT_BYTES.to_string(), "min.insync.replicas": "2"});
        rest.create_topic(TOPIC, 1, 3, configs);
        rest.wait_until_healthy(TOPIC, DEADLINE);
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
        fall_behind(&mut cluster, TOPIC, away);
        let came = wait_for("half of a copy", DEADLINE, || {
            let bytes = moved(&cluster, away, "")?;
            holds(bytes > RECORDS * 1024 / 2, format!("{bytes} bytes")).map(|()| bytes)
        });
        assert!(came < RECORDS * 1000, "the copy was not caught half-way");
        HalfCopied {
            cluster,
            leader,
            away,
            other,
            came,
        }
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
        came,
    } = HalfCopied::start("copy-on");
    let rest = cluster.rest();
    for broker in [leader, other] {
        let served = moved(&cluster, broker, "_served").unwrap();
        assert!(served >= SEGMENT_BYTES, "{broker} gave {served} bytes");
    }
    cluster.kill_9(leader);
    let installed = cluster.metric(away, "chronik_broker_copies_installed_total");
    assert_eq!(installed, Ok(0.0), "the copy was over before the kill");
    wait_for("the other two to be in sync", DEADLINE, || {
        let partition = rest.partition(TOPIC, 0)?;
        let has_leader = |id: &i64| leader == format!("broker-{id}");
        let is_whole = partition.isr.len() == 2 && !partition.isr.iter().any(has_leader);
        holds(is_whole, format!("{partition:?}"))
    });
    let copied = moved(&cluster, away, "").unwrap();
    let size = log_files::content(&cluster, other).len() as u64;
    report(&format!(
        "a copy of {} MiB lost its leader after {} MiB: {} MiB were copied in all",
        size / MIB,
        came / MIB,
        copied / MIB
    ));
    // What was in flight is copied again, and the last segment may be, too: the new leader's may end elsewhere.
    assert!(
        copied < size + 3 * SEGMENT_BYTES,
        "{copied} bytes for {size}"
    );
    cluster.start_service(leader);
    rest.wait_until_healthy(TOPIC, DEADLINE);
    cluster.kill_9(other);
    assert_eq!(read(&cluster, TOPIC), Vec::from_iter(KEPT));
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_copy_continues_after_its_broker_was_killed_and_after_it_was_stopped() {
    let HalfCopied {
        mut cluster,
        away,
        other,
        came,
        ..
    } = HalfCopied::start("copy-restart");
    let rest = cluster.rest();
    cluster.kill_9(away);
    cluster.start_service(away);
    let after_kill = wait_for("more of the copy", DEADLINE, || {
        let bytes = moved(&cluster, away, "")?;
        holds(bytes > 2 * SEGMENT_BYTES, format!("{bytes} bytes")).map(|()| bytes)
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
    let copied = came + after_kill + after_stop;
    assert!(
        copied < size + 3 * SEGMENT_BYTES,
        "{copied} bytes for {size}"
    );
    cluster.kill_9(other);
    assert_eq!(read(&cluster, TOPIC), Vec::from_iter(KEPT));
    cluster.assert_no_panic();
    cluster.stop();
    let contents = [away, other].map(|broker| log_files::content(&cluster, broker));
    assert!(contents[0] == contents[1]);
}
