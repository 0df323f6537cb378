//! Records of one producer keep their order: under more load than a broker can take at once, without idempotence, and
//! with as many requests in flight as librdkafka allows by default.

use std::process::{Command, Stdio};
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::kcat::Kcat;
use chronik_tests::process::OwnChild;
use chronik_tests::tools::kcat;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(240);
const RECORDS: usize = 200_000;

#[test]
fn records_of_a_producer_keep_their_order_under_load() {
    let mut cluster = Cluster::start("pipelined");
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
