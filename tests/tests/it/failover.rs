//! The outcome of a failover: another replica leads, writes go on, and each record is stored once and in order.
//! `long/failover.rs` measures how long it takes.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::history::AgedLogs;
use chronik_tests::kcat::Kcat;
use chronik_tests::probe::{self, Ack, now};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const TOPIC: &str = "failover";
const ROUNDS: usize = 5;
const DEADLINE: Duration = Duration::from_secs(60);

#[test]
fn killed_leaders_are_replaced_and_no_record_is_lost_or_repeated() {
    let mut cluster = Cluster::start_with(TOPIC, Options::one_controller().with_busy_maintenance());
    let history = AgedLogs::begin(&cluster);
    let rest = cluster.rest();
    rest.create_topic(TOPIC, 1, 3, json!({"min.insync.replicas": "2"}));
    let client = Kcat::of(&cluster, TOPIC, DEADLINE);
    // The probe fails at the first error that reaches it.
    let probe = probe::start(&cluster, TOPIC, 1);
    let ack_of_a_new_write = || {
        let asked = now();
        probe.wait_for_line("an ack", DEADLINE, |line| {
            Ack::parse(line).filter(|ack| ack.began >= asked)
        })
    };
    for _ in 0..ROUNDS {
        let before = wait_for("three replicas in sync", DEADLINE, || {
            let partition = rest.partition(TOPIC, 0)?;
            holds(partition.is_healthy(), format!("{partition:?}")).map(|()| partition)
        });
        let dead = before.leader.expect("healthy means led");
        let broker = format!("broker-{dead}");
        cluster.kill_9(&broker);
        ack_of_a_new_write();
        wait_for("another leader, which clients see too", DEADLINE, || {
            let after = rest.partition(TOPIC, 0)?;
            let has_moved = after.leader.is_some_and(|leader| leader != dead);
            holds(
                has_moved && after.leader_epoch > before.leader_epoch && !after.isr.contains(&dead),
                format!("{after:?}"),
            )?;
            let seen = client.metadata()?["topics"][0]["partitions"][0]["leader"].as_i64();
            holds(seen == after.leader, format!("{seen:?} in {after:?}"))
        });
        cluster.start_service(&broker);
        cluster.wait_until_ready(&broker, DEADLINE);
    }
    let last = ack_of_a_new_write();
    probe.finish(DEADLINE);

    let stored = client.read("-o beginning");
    for (sequence, value) in stored.lines().enumerate() {
        assert_eq!(value, format!("probe 0 {sequence}"));
    }
    assert!(stored.lines().count() > last.sequence, "{last:?} is lost");
    history.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}
