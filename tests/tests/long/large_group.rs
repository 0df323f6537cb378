//! Java consumers with default settings form a group as large as Apache Kafka's.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::tools::{kafka_tool, run_ok};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(300);

#[test]
fn two_hundred_java_consumers_of_a_hundred_topics_form_one_classic_group() {
    let mut cluster = Cluster::start_with("large-group", Options::smallest());
    let topics: Vec<_> = (0..100).map(|number| format!("{number:040}")).collect();
    for topic in &topics {
        cluster.rest().create_topic(topic, 1, 1, json!({}));
    }
    let mut crowd = kafka_tool("Crowd", &[&cluster.bootstrap(), "sinks", "200"]);
    assert_eq!(run_ok(crowd.args(&topics), "", DEADLINE), "200 members\n");
    cluster.assert_sound();
    cluster.stop();
}
