//! Records of one producer keep their order, without idempotence, and with as many requests in flight as librdkafka
//! allows by default: under more load than a broker can take at once, and with outdated metadata.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::process::OwnChild;
use chronik_tests::tools::{kcat, python};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(240);
const RECORDS: usize = 200_000;

#[test]
fn records_of_a_producer_keep_their_order_under_load() {
    let mut cluster = Cluster::start_with("pipelined", Options::one_controller());
    let rest = cluster.rest();
    rest.create_topic("pipelined", 1, 3, json!({"min.insync.replicas": "2"}));
    rest.wait_until_healthy("pipelined", DEADLINE);
    write_numbers(&cluster.bootstrap());

    let output = Kcat::of(&cluster, "pipelined", DEADLINE).read("-p 0 -o beginning -f %k\n");
    let found: Vec<usize> = output
        .lines()
        .map(|line| line.parse().expect("a number"))
        .collect();
    let misplaced = (1..).zip(&found).find(|(due, found)| due != *found);
    assert_eq!(
        misplaced, None,
        "the first misplaced record, as (expected, found)"
    );
    assert_eq!(found.len(), RECORDS);
    cluster.assert_sound();
    cluster.stop();
}

/// Without a refusal, the producer would move at some later refresh of its metadata, with requests in flight.
#[test]
fn a_producer_with_outdated_metadata_moves_before_it_writes() {
    const REFUSALS: &str = "chronik_gateway_produce_partition_errors_total{error=\"6\"}";
    let mut cluster = Cluster::start_with("outdated", Options::one_controller());
    let rest = cluster.rest();
    rest.create_topic("outdated", 2, 3, json!({}));
    rest.wait_until_healthy("outdated", DEADLINE);
    let mut script = python("outdated.py", &[&cluster.bootstrap(), "outdated"]);
    let mut producer = OwnChild::spawn(script.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let output = producer.0.stdout.take().expect("stdout is piped");
    let line = BufReader::new(output).lines().next().and_then(Result::ok);
    assert_eq!(line.as_deref(), Some("has metadata"));

    let former = rest.wait_for_leader("outdated", 1);
    cluster.stop_service(&format!("broker-{former}"));
    wait_for("another leader", DEADLINE, || {
        let leader = rest.wait_for_leader("outdated", 1);
        holds(leader != former, leader)
    });
    drop(producer.0.stdin.take());
    let status = producer.wait("the producer", DEADLINE);
    assert!(status.success(), "the producer ended with {status}");
    let refusals = cluster.metric("gateway-1", REFUSALS);
    assert!(
        refusals.as_ref().is_ok_and(|count| *count > 0.0),
        "{refusals:?}"
    );
    cluster.assert_no_panic();
    cluster.stop();
}

/// `seq | kcat -P`: the key is the number, the value fills the record up to a kilobyte.
fn write_numbers(bootstrap: &str) {
    let format = format!("%07.0f:{}", "x".repeat(1000));
    let mut numbers = Command::new("seq");
    numbers.args(["-f", &format, &RECORDS.to_string()]);
    let mut numbers = OwnChild::spawn(numbers.stdout(Stdio::piped()));
    let output = numbers.0.stdout.take().expect("stdout is piped");
    let mut produce = kcat(&["-P", "-b", bootstrap, "-t", "pipelined", "-p", "0"]);
    let mut producer = OwnChild::spawn(produce.args(["-K", ":"]).stdin(output));
    let status = producer.wait("the producer", DEADLINE);
    assert!(status.success(), "the producer ended with {status}");
}
