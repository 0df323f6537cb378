//! Dead letters and delays of share groups: beside a live Apache Kafka, through faults, and with a large backlog.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_cluster::{KafkaCluster, KafkaOptions};
use chronik_tests::operator::Operator;
use chronik_tests::queue::Queue;
use chronik_tests::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(180);
const GROUP: &str = "share.auto.offset.reset=earliest share.delivery.count.limit=3";
const TARGET: &str = "errors.deadletterqueue.group.enable=true";

/// The letters of a group that copies records, and of one that does not.
fn letters_of(mut queue: Queue) -> [Vec<String>; 2] {
    queue.run("topic jobs 3 1");
    queue.run("write jobs 3 0 30");
    [("copies", true), ("headers", false)].map(|(group, copies)| {
        queue.run(&format!("topic dlq.{group} 2 1 {TARGET}"));
        queue.run(&format!(
            "set GROUP {group} {GROUP} errors.deadletterqueue.topic.name=dlq.{group} \
             errors.deadletterqueue.copy.record.enable={copies}"
        ));
        queue.run(&format!("work {group} jobs"));
        queue.letters(&format!("dlq.{group}"), 12)
    })
}

#[test]
fn the_letters_are_those_of_apache_kafka() {
    let mut cluster = Cluster::start_with("same-letters", Options::smallest());
    let ours = letters_of(Queue::start(
        &cluster.bootstrap(),
        &cluster.file("ours.log"),
    ));
    let options = KafkaOptions {
        brokers: 1,
        ..KafkaOptions::default()
    };
    let kafka = KafkaCluster::start_with("same-letters", &options);
    let theirs = letters_of(Queue::start(
        &kafka.bootstrap(),
        &cluster.file("theirs.log"),
    ));
    // Kafka's copies lack the record's own headers.
    let [copies, headers] = theirs;
    let copies = Vec::from_iter(copies.into_iter().map(|letter| letter + "|own=header"));
    assert_eq!(ours, [copies, headers]);
    cluster.stop();
}

#[test]
fn through_kills_and_moves_each_record_is_accepted_or_has_a_letter_and_none_comes_early() {
    const ROUNDS: u32 = 9;
    const PER_ROUND: u32 = 300;
    let mut cluster = Cluster::start_with("letters-through-faults", Options::one_controller());
    let mut queue = Queue::start(&cluster.bootstrap(), &cluster.file("queue.log"));
    queue.run("topic jobs 6 3");
    queue.run(&format!("topic dlq.jobs 3 3 {TARGET}"));
    queue.run(&format!(
        "set GROUP g {GROUP} share.redelivery.backoff.ms=2000 errors.deadletterqueue.topic.name=dlq.jobs \
         errors.deadletterqueue.copy.record.enable=true"
    ));
    for _member in 0..2 {
        queue.run("work g jobs");
    }
    for round in 0..ROUNDS {
        let (first, id) = (round * PER_ROUND, round % 3 + 1);
        queue.run(&format!("write jobs 6 {first} {}", first + PER_ROUND));
        wait_for("a record of this round", DEADLINE, || {
            holds(
                queue.deliveries().iter().any(|one| one.value >= first),
                "none has come",
            )
        });
        if (3..6).contains(&round) {
            Operator::of(&cluster).chronik(&format!("broker drain {id} --wait"));
            Operator::of(&cluster).chronik(&format!("broker undrain {id}"));
        } else {
            cluster.crash_and_restart(&format!("broker-{id}"), DEADLINE);
        }
        cluster.rest().wait_until_healthy("jobs", DEADLINE);
    }
    wait_for("an end for each record", DEADLINE, || {
        let letters = queue.run("letters dlq.jobs");
        let value = |letter: &String| letter.split('|').nth(2).unwrap().parse().unwrap();
        let mut ended: BTreeSet<u32> = letters.iter().map(value).collect();
        let accepted = queue.deliveries().iter().filter(|one| one.is_accepted);
        ended.extend(accepted.map(|one| one.value));
        let open = Vec::from_iter((0..ROUNDS * PER_ROUND).filter(|value| !ended.contains(value)));
        holds(open.is_empty(), format!("{open:?}"))
    });
    assert!(queue.assert_none_early(0, 2000) > 0);
    drop(queue);
    cluster.stop();
}

#[test]
fn a_reset_does_not_wait_for_the_pauses_of_the_old_state() {
    let mut cluster = Cluster::start_with("reset-while-paused", Options::smallest());
    let work = || {
        let mut queue = Queue::start(&cluster.bootstrap(), &cluster.file("queue.log"));
        queue.run("work g jobs");
        wait_for("the record", DEADLINE, || {
            holds(!queue.deliveries().is_empty(), "it has not come")
        });
        queue.run("stop");
    };
    let mut queue = Queue::start(&cluster.bootstrap(), &cluster.file("setup.log"));
    queue.run("topic jobs 1 1");
    queue.run(&format!(
        "set GROUP g {GROUP} share.redelivery.backoff.ms=3600000"
    ));
    queue.run("write jobs 1 1 2");
    work();
    wait_for("the reset", DEADLINE, || {
        let reset =
            Operator::of(&cluster).run("group reset g --topic jobs --to-earliest --execute --yes");
        holds(reset.success, reset.stderr)
    });
    work();
    drop(queue);
    cluster.stop();
}

#[test]
fn a_million_waiting_records_stay_within_the_budget() {
    let options = Options::one_controller().with_least_budgets();
    let mut cluster = Cluster::start_with("waiting-records", options);
    let mut queue = Queue::start(&cluster.bootstrap(), &cluster.file("queue.log"));
    queue.run("topic jobs 3 3");
    let groups = [
        ("delayed", "share.delivery.delay.ms=3600000"),
        ("paused", "share.redelivery.backoff.ms=3600000"),
        ("held", "errors.deadletterqueue.topic.name=dlq.missing"),
    ];
    for (group, config) in groups {
        queue.run(&format!("set GROUP {group} {GROUP} {config}"));
        queue.run(&format!("work {group} jobs"));
    }
    queue.run("write jobs 3 0 1000000");
    // Two groups fill their windows in each partition, and stop there.
    wait_for("full windows", DEADLINE, || {
        let first = queue
            .deliveries()
            .iter()
            .filter(|one| one.count == 1)
            .count();
        assert!(first < 2 * 3 * 4000, "{first} records were delivered");
        holds(
            first >= 2 * 3 * 2000,
            format!("{first} records were delivered"),
        )
    });
    for broker in ["broker-1", "broker-2", "broker-3"] {
        let [peak, budget] = ["chronik_memory_peak_bytes", "chronik_memory_budget_bytes"]
            .map(|name| cluster.metric(broker, name).unwrap());
        println!("{broker}: {peak} of {budget} bytes");
        assert!(peak <= budget);
    }
    drop(queue);
    cluster.stop();
}
