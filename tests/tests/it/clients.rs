//! Unmodified Kafka clients: each writes a few thousand records with every codec it supports and reads them back, in
//! order and unchanged. Then another client reads them, too.

use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::kafka_tools::{CONSOLE_CONSUMER, CONSOLE_PRODUCER, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::tools::{kcat, node, python, run_franz_go, run_ok, words};
use serde_json::json;

use crate::shared_cluster::SharedCluster;

const RECORDS: usize = 3000;
const DEADLINE: Duration = Duration::from_secs(180);
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

#[test]
fn each_client_round_trips_every_codec() {
    SharedCluster::new(Cluster::start("clients"))
        .run(kcat_creates_a_topic_by_writing_to_it)
        .run(kcat_round_trips)
        .run(franz_go_round_trips)
        .run(confluent_kafka_round_trips)
        .run(kafka_python_round_trips)
        .run(kafkajs_round_trips)
        .run(the_java_console_tools_round_trip)
        .finish();
}

/// Creates a topic for each codec, named as the clients expect.
fn create_topics(cluster: &Cluster, client: &str, partitions: u32) {
    let rest = cluster.rest();
    for codec in CODECS {
        rest.create_topic(&format!("{client}-{codec}"), partitions, 3, json!({}));
    }
}

fn topics(client: &str) -> String {
    CODECS.map(|codec| format!("{client}-{codec}")).join(",")
}

/// Reads the records with another client than the one that wrote them.
fn franz_go_reads(cluster: &Cluster, writer: &str) {
    let (topics, records) = (topics(writer), RECORDS.to_string());
    let arguments = ["-writer", writer, "-topic", &topics, "-records", &records];
    run_franz_go("read", &cluster.bootstrap(), &arguments, DEADLINE);
}

fn value(writer: &str, number: usize) -> String {
    let letter = char::from(b'a' + u8::try_from(number % 26).expect("less than 26"));
    format!("{writer}:{number:08}:{}", letter.to_string().repeat(100))
}

fn all_values(writer: &str) -> String {
    (0..RECORDS)
        .map(|number| value(writer, number) + "\n")
        .collect()
}

fn franz_go_round_trips(cluster: &Cluster) {
    create_topics(cluster, "franz-go", 3);
    let records = RECORDS.to_string();
    let arguments = ["-records", &records];
    run_franz_go("roundtrip", &cluster.bootstrap(), &arguments, DEADLINE);
}

/// Runs a client's own round trip, with the bootstrap addresses and the number of records as its last arguments.
fn assert_round_trips(cluster: &Cluster, client: &str, mut script: Command) {
    create_topics(cluster, client, 3);
    script.args([cluster.bootstrap(), RECORDS.to_string()]);
    run_ok(&mut script, "", DEADLINE);
    franz_go_reads(cluster, client);
}

fn confluent_kafka_round_trips(cluster: &Cluster) {
    assert_round_trips(cluster, "confluent", python("roundtrip.py", &["confluent"]));
}

fn kafka_python_round_trips(cluster: &Cluster) {
    assert_round_trips(
        cluster,
        "kafka-python",
        python("roundtrip.py", &["kafka-python"]),
    );
}

fn kafkajs_round_trips(cluster: &Cluster) {
    assert_round_trips(cluster, "kafkajs", node("roundtrip.js", &[]));
}

fn kcat_round_trips(cluster: &Cluster) {
    create_topics(cluster, "kcat", 1);
    let input = all_values("kcat");
    for codec in CODECS {
        let topic = format!("kcat-{codec}");
        let client = Kcat::of(cluster, &topic, DEADLINE);
        client.write(&format!("-z {codec} -X acks=all"), &input);
        let output = client.read("-o beginning -X check.crcs=true");
        assert!(
            output == input,
            "{topic}: read {} of {RECORDS} lines",
            output.lines().count()
        );
    }
    franz_go_reads(cluster, "kcat");
}

fn kcat_creates_a_topic_by_writing_to_it(cluster: &Cluster) {
    let bootstrap = cluster.kafka()[0].clone();
    let hello = Kcat::at(&bootstrap, "hello", DEADLINE);
    hello.write("", "hello\n");
    assert_eq!(hello.read(""), "hello\n");
    let list = run_ok(&mut kcat(&["-L", "-J", "-b", &bootstrap]), "", DEADLINE);
    let list: serde_json::Value = serde_json::from_str(&list).expect("kcat -J prints JSON");
    assert_eq!(list["brokers"].as_array().map(Vec::len), Some(3), "{list}");
}

fn the_java_console_tools_round_trip(cluster: &Cluster) {
    create_topics(cluster, "java", 1);
    let tools = KafkaTools::start(cluster);
    let input = all_values("java");
    for codec in CODECS {
        let topic = format!("java-{codec}");
        let line =
            format!("--topic {topic} --compression-codec {codec} --command-property acks=all");
        let written = tools.run_with(CONSOLE_PRODUCER, &words(&line), &input);
        assert!(written.success, "{}", written.stderr);
        let line =
            format!("--topic {topic} --from-beginning --max-messages {RECORDS} --timeout-ms 30000");
        let output = tools.ok(CONSOLE_CONSUMER, &words(&line));
        assert!(
            output == input,
            "{topic}: read {} of {RECORDS} lines",
            output.lines().count()
        );
    }
    franz_go_reads(cluster, "java");
}
