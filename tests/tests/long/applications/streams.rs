//! Kafka Streams with `exactly_once_v2`: two instances of an application with a repartition topic and a state store
//! (`tests/clients/java/applications/RunningSums.java`).

use std::collections::HashMap;

use chronik_tests::cluster::Cluster;
use chronik_tests::tools::java_with_streams;

use super::client::{Client, properties, text_of};
use super::kills::{self, Kills, wait_for_transactions};
use super::topics::{self, INPUT, Topic};

const OUTPUT: &str = "sums";
/// It has no factor in common with the number of the input's keys, so each sum gets numbers from all partitions.
const DIVISOR: u64 = 37;

fn instance(cluster: &Cluster, name: &str) -> Client {
    let folder = text_of(&cluster.file(name));
    let settings = [
        &format!("bootstrap.servers={}", cluster.bootstrap()),
        &format!("state.dir={folder}"),
        "application.id=running-sums",
        "replication.factor=3",
        "consumer.session.timeout.ms=6000",
        "consumer.heartbeat.interval.ms=1000",
        // An instance that comes back gets tasks at once, and has to restore their state.
        "acceptable.recovery.lag=9223372036854775807",
    ];
    let properties = properties(cluster, name, &settings);
    Client::start(cluster, name, move |_| {
        let mut command = java_with_streams();
        // RocksDB unpacks its library there, and a killed process leaves it behind.
        command.arg(format!("-Djava.io.tmpdir={folder}"));
        command.args(["RunningSums", &properties, INPUT, OUTPUT]);
        command.arg(DIVISOR.to_string());
        command
    })
}

/// Asserts that each number of the input was added exactly once, to a state that held exactly the numbers before it.
/// The order in which a sum gets the numbers of different partitions is free.
fn assert_sums(output: &Topic, input: &Topic) {
    let number = |text: &str| -> u64 { text.parse().expect("a number") };
    let mut sums: HashMap<u64, (u64, u64)> = HashMap::new();
    let mut added = Vec::new();
    for record in output.iter().flatten() {
        let last = number(record.value.rsplit(':').next().unwrap_or_default());
        let (count, sum) = sums.entry(last % DIVISOR).or_default();
        (*count, *sum) = (*count + 1, *sum + last);
        assert_eq!(number(&record.key), last % DIVISOR, "{record:?}");
        assert_eq!(record.value, format!("{count}:{sum}:{last}"), "{record:?}");
        added.push(last);
    }
    let mut expected: Vec<u64> = input.iter().flatten().map(|r| number(&r.value)).collect();
    added.sort_unstable();
    expected.sort_unstable();
    topics::assert_same("the numbers that were added", &added, &expected);
}

#[test]
fn streams_adds_each_number_once() {
    let mut cluster = kills::cluster("streams");
    topics::create(&cluster, OUTPUT);
    let mut producer = topics::start_input(&cluster);
    let mut instances = ["streams-1", "streams-2"].map(|name| instance(&cluster, name));

    let mut kills = Kills {
        cluster: &mut cluster,
        clients: &mut instances,
        wait_for_work: &|cluster, instances, step| {
            wait_for_transactions(cluster, instances, OUTPUT, step);
        },
    };
    kills.kill_services();
    kills.kill_clients();

    producer.stop();
    let input = topics::read_committed(&cluster, INPUT);
    let output = topics::final_output(&cluster, &mut instances, &input, OUTPUT);
    assert_sums(&output, &input);
    topics::report_output(&cluster, "Kafka Streams", OUTPUT, &output);
    cluster.assert_no_panic();
    cluster.stop();
}
