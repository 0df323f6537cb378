//! Measures the time from kill -9 of a partition leader to the next acknowledged write with acks=all. `make figures`
//! runs this test alone, and holds the time to its goal.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::{DurationSummary, report, watch};
use chronik_tests::probe::{self, Ack, now};
use chronik_tests::process::InteractiveProcess;
use chronik_tests::rest::{Partition, Rest};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const ROUNDS: usize = 20;
const GOAL: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_secs(60);

/// Waits until all replicas are in sync and two checks in a row show the same leader.
fn settled(rest: &Rest, topic: &str) -> Partition {
    let mut before: Option<Partition> = None;
    wait_for("the partition to be settled", DEADLINE, || {
        let partition = rest.partition(topic, 0)?;
        holds(partition.is_healthy(), format!("{partition:?}"))?;
        // Otherwise leadership could move to the preferred replica just before the kill.
        holds(
            partition.leader == partition.replicas.first().copied(),
            format!("{partition:?}"),
        )?;
        if before.as_ref() == Some(&partition) {
            return Ok(partition);
        }
        before = Some(partition);
        Err("seen once".to_owned())
    })
}

#[test]
fn a_killed_leader_is_replaced_in_each_of_twenty_rounds() {
    // A killed broker soon gets its leadership back, so that the next round can begin.
    let back_after = "CHRONIK_CONTROLLER_LEADER_BALANCE_DELAY_MS";
    let options = Options::default().with_setting(back_after, 500);
    let mut cluster = Cluster::start_with("failover", options);
    let rest = cluster.rest();
    let mut gaps = Vec::new();
    // One partition per broker, each with its own probe, so that every broker is killed while it leads.
    let topics = ["failover-a", "failover-b", "failover-c"];
    for topic in topics {
        rest.create_topic(topic, 1, 3, json!({"min.insync.replicas": "2"}));
    }
    let probes: Vec<InteractiveProcess> = topics
        .iter()
        .map(|topic| probe::start(&cluster, topic, 1))
        .collect();
    for round in 0..ROUNDS {
        let topic = topics[round % topics.len()];
        let probe = &probes[round % topics.len()];
        let before = settled(&rest, topic);
        let leader = before.leader.expect("settled means led");
        probe.lines_so_far();
        probe.wait_for_line("an ack before the kill", DEADLINE, Ack::parse);
        let broker = format!("broker-{leader}");
        let process = cluster.service(&broker).process.clone();
        let killed = now();
        process.signal(libc::SIGKILL);
        // The write must have begun after the kill: one in flight may have been committed before.
        let ack = probe.wait_for_line("an ack after the kill", DEADLINE, |line| {
            Ack::parse(line).filter(|ack| ack.began >= killed)
        });
        assert_eq!(ack.partition, 0);
        gaps.push(Duration::from_nanos(
            u64::try_from(ack.ended - killed).expect("it is later"),
        ));
        let after = wait_for("REST to show the new leader", DEADLINE, || {
            let after = rest.partition(topic, 0)?;
            let moved = after.leader.is_some() && after.leader != Some(leader);
            holds(moved, format!("{after:?}"))?;
            Ok::<_, String>(after)
        });
        assert!(
            after.leader_epoch > before.leader_epoch,
            "{before:?} {after:?}"
        );
        cluster.kill_9(&broker);
        cluster.start_service(&broker);
        for topic in topics {
            rest.wait_until_healthy(topic, DEADLINE);
        }
    }
    let spread = DurationSummary::of(gaps);
    report(&format!(
        "kill -9 of a leader to the next acked write, {ROUNDS} rounds: {spread}"
    ));
    let (slowest, goal) = (spread.max.as_secs_f64(), GOAL.as_secs_f64());
    watch("slowest replacement of a killed leader", slowest, goal);
    for probe in probes {
        probe.finish(DEADLINE);
    }
    cluster.assert_no_panic();
    cluster.stop();
}
