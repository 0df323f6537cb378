//! Compares Chronik with a live Kafka.

use std::time::Duration;

use chronik_tests::comparison::{compare, record};
use chronik_tests::figures::report;
use chronik_tests::kafka_cluster::{KafkaCluster, KafkaOptions};
use chronik_tests::process::ProcessId;
use chronik_tests::tools::{kcat, run_ok};

const DEADLINE: Duration = Duration::from_secs(120);

#[test]
fn answers_differ_from_kafkas_only_as_listed() {
    let compared = compare(&record());
    assert!(compared.wrong.is_empty(), "{compared}");
    report(&compared.to_string());
    std::fs::remove_dir_all(compared.folder).expect("the folder is the test's own");
}

#[test]
fn a_single_kafka_broker_has_its_properties_serves_a_group_and_ends() {
    let options = KafkaOptions {
        brokers: 1,
        properties: vec![("num.partitions".into(), "5".into())],
    };
    let kafka = KafkaCluster::start_with("single", &options);
    let bootstrap = kafka.bootstrap();
    let kcat = |arguments: &[&str], input| {
        run_ok(kcat(arguments).args(["-b", &bootstrap]), input, DEADLINE)
    };
    kcat(&["-P", "-t", "greetings"], "hello\n");
    let listed = kcat(&["-L", "-t", "greetings"], "");
    assert!(listed.contains("with 5 partitions"), "{listed}");
    let group = ["-G", "readers", "-o", "beginning", "-c", "1", "greetings"];
    assert_eq!(kcat(&group, ""), "hello\n");

    let process = ProcessId::of(kafka.pids()[0]).expect("the broker runs");
    drop(kafka);
    assert!(!process.is_alive());
}
