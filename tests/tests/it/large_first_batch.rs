//! A new producer's first batch is too large, while its second one is already in flight.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::CONSOLE_PRODUCER;
use chronik_tests::kcat::Kcat;
use chronik_tests::tools::{kafka_tool, run_ok, words};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

fn lines(numbers: std::ops::Range<u32>) -> String {
    String::from_iter(numbers.map(|number| format!("{number:01000}\n")))
}

#[test]
fn java_stores_all_records_in_order_and_librdkafka_all_but_the_refused_ones() {
    let mut cluster = Cluster::start_with("large-first-batch", Options::smallest());
    for topic in ["java", "librdkafka"] {
        let configs = json!({"max.message.bytes": "200000"});
        cluster.rest().create_topic(topic, 1, 1, configs);
        cluster.rest().wait_until_healthy(topic, DEADLINE);
    }
    // Java splits the refused batch, and sends its sequence numbers again.
    let mut producer = kafka_tool(
        CONSOLE_PRODUCER,
        &["--bootstrap-server", &cluster.bootstrap()],
    );
    producer.args(words("--topic java --batch-size 262144 --timeout 60000"));
    producer.args(words("--command-property retries=2147483647"));
    run_ok(&mut producer, &lines(0..300), DEADLINE);
    let stored = Kcat::of(&cluster, "java", DEADLINE).read("-o beginning");
    assert!(
        stored == lines(0..300),
        "{} records",
        stored.lines().count()
    );

    // librdkafka gives the refused batch up, and sends the next one again with a new epoch.
    let client = Kcat::of(&cluster, "librdkafka", DEADLINE);
    let options = "-X enable.idempotence=true -X batch.num.messages=259 -X linger.ms=1000";
    let written = client.try_write(options, &lines(0..300));
    let failed = written.stderr.matches("Delivery failed").count();
    let too_large = written.stderr.matches("Message size too large").count();
    assert!(failed == 259 && too_large >= 259, "{written:?}");
    let stored = client.read("-o beginning");
    assert!(
        stored == lines(259..300),
        "{} records",
        stored.lines().count()
    );
    cluster.assert_no_panic();
    cluster.stop();
}
