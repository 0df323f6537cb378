//! Acknowledged records are there, once and in order, whatever was killed meanwhile.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options, STOP_GOAL_SECONDS};
use chronik_tests::figures::{report, watch};
use chronik_tests::history::AgedLogs;
use chronik_tests::keyed::CleanupPolicy;
use chronik_tests::ledger::{RunningProducer, produce};
use chronik_tests::tools::{run_franz_go, words};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const PRODUCE_DEADLINE: Duration = Duration::from_secs(300);
/// Some seconds of writing at full speed, so that a fault hits many requests.
const RECORDS: u64 = 300_000;
const AT_FULL_SPEED: [&str; 6] = ["-partitions", "6", "-records", "300000", "-timeout", "290s"];

#[test]
fn acked_records_survive_a_leader_killed_and_restarted_in_the_middle() {
    let mut cluster = Cluster::start_with(
        "kill-leader",
        Options::one_controller().with_busy_maintenance(),
    );
    let history = AgedLogs::begin(&cluster);
    let rest = cluster.rest();
    rest.create_topic("kill-leader", 6, 3, CleanupPolicy::Never.configs());
    let producer = RunningProducer::start(&cluster, "kill-leader", &AT_FULL_SPEED);
    producer.wait_until_acked(RECORDS / 4, PRODUCE_DEADLINE);
    let leader = rest.wait_for_leader("kill-leader", 0);
    let broker = format!("broker-{leader}");
    cluster.kill_9(&broker);
    producer.wait_until_acked(RECORDS / 2, PRODUCE_DEADLINE);
    cluster.start_service(&broker);
    let produced = producer.finish(PRODUCE_DEADLINE);
    let verdict = produced.verify(&cluster);
    report(&format!(
        "leader killed among {RECORDS} records, {:.0} records/s: {verdict}",
        produced.acked as f64 / produced.seconds
    ));
    // An idempotent producer with unlimited retries succeeds in the end.
    produced.assert_all_acked(RECORDS);
    // The killed broker is a full replica again: with it and one other, every record is still there.
    rest.wait_until_healthy("kill-leader", DEADLINE);
    let other = if leader == 1 { "broker-2" } else { "broker-1" };
    cluster.kill_9(other);
    produced.verify(&cluster);
    cluster.start_service(other);
    rest.wait_until_healthy("kill-leader", DEADLINE);
    history.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn acked_records_survive_kill_9_of_every_process_at_once() {
    let mut cluster = Cluster::start_with("kill-all", Options::default().with_busy_maintenance());
    let history = AgedLogs::begin(&cluster);
    cluster
        .rest()
        .create_topic("kill-all", 6, 3, CleanupPolicy::Never.configs());
    let producer = RunningProducer::start(&cluster, "kill-all", &AT_FULL_SPEED);
    producer.wait_until_acked(RECORDS / 3, PRODUCE_DEADLINE);
    cluster.kill_9_everything();
    cluster.launch();
    // The same producer continues, so its sequence numbers must survive the restart.
    let produced = producer.finish(PRODUCE_DEADLINE);
    let verdict = produced.verify(&cluster);
    report(&format!(
        "all processes killed among {RECORDS} records: {verdict}"
    ));
    produced.assert_all_acked(RECORDS);
    // Again without writers, and then with an orderly stop.
    cluster.kill_9_everything();
    cluster.launch();
    produced.verify(&cluster);
    cluster.stop();
    cluster.launch();
    produced.verify(&cluster);
    history.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_gateway_killed_under_load_loses_and_repeats_nothing() {
    let mut cluster = Cluster::start_with("gateway-kill", Options::one_controller());
    cluster.rest().create_topic("through", 6, 3, json!({}));
    let producer = RunningProducer::start(&cluster, "through", &AT_FULL_SPEED);
    for stage in 1..=3 {
        producer.wait_until_acked(stage * 50_000, PRODUCE_DEADLINE);
        cluster.kill_9("gateway-1");
        cluster.start_service("gateway-1");
    }
    let produced = producer.finish(PRODUCE_DEADLINE);
    produced.verify(&cluster);
    produced.assert_all_acked(RECORDS);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_broker_stopped_in_order_hands_over_without_an_error_to_clients() {
    let mut cluster = Cluster::start_with(
        "handover",
        Options::one_controller().with_busy_maintenance(),
    );
    let history = AgedLogs::begin(&cluster);
    let rest = cluster.rest();
    rest.create_topic("handover", 12, 3, json!({}));
    rest.wait_until_healthy("handover", DEADLINE);
    let arguments = words("-partitions 12 -records 3000000 -until-told -rate 20000 -timeout 290s");
    let producer = RunningProducer::start(&cluster, "handover", &arguments);
    producer.wait_until_acked(20_000, PRODUCE_DEADLINE);
    let took = cluster.stop_service("broker-2");
    report(&format!(
        "orderly stop of a broker under load: {:.2} s",
        took.as_secs_f64()
    ));
    watch(
        "seconds of an orderly stop",
        took.as_secs_f64(),
        STOP_GOAL_SECONDS,
    );
    let leads: Vec<_> = rest
        .partitions("handover")
        .expect("REST answers")
        .into_iter()
        .filter(|partition| partition.leader == Some(2))
        .collect();
    assert!(
        leads.is_empty(),
        "broker 2 has stopped but still leads {leads:?}"
    );
    cluster.start_service("broker-2");
    producer.wait_until_acked_more(20_000, PRODUCE_DEADLINE);
    let produced = producer.finish(PRODUCE_DEADLINE);
    produced.verify(&cluster);
    produced.assert_at_least_acked(40_000);
    rest.wait_until_healthy("handover", DEADLINE);
    history.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn acks_all_is_refused_while_too_few_replicas_are_in_sync() {
    let mut cluster = Cluster::start_with("min-isr", Options::one_controller());
    let rest = cluster.rest();
    rest.create_topic("strict", 1, 3, json!({"min.insync.replicas": "3"}));
    rest.wait_until_healthy("strict", DEADLINE);
    cluster.kill_9("broker-3");
    wait_for("the ISR to shrink", DEADLINE, || {
        let partition = rest.partition("strict", 0)?;
        let shrunk = partition.isr == [1, 2] && partition.leader.is_some();
        holds(shrunk, format!("{partition:?}"))
    });
    let arguments = words("-partitions 1 -records 10 -retries 2 -idempotent=false");
    let refused = produce(&cluster, "strict", &arguments, DEADLINE);
    assert_eq!(
        refused.acked, 0,
        "acknowledged with two of three in-sync replicas"
    );
    assert!(
        refused.first_error.contains("NOT_ENOUGH_REPLICAS"),
        "{}",
        refused.first_error
    );
    cluster.start_service("broker-3");
    rest.wait_until_healthy("strict", DEADLINE);
    let arguments = ["-topic", "strict", "-count", "5"];
    run_franz_go("probe", &cluster.bootstrap(), &arguments, DEADLINE);
    cluster.assert_no_panic();
    cluster.stop();
}
