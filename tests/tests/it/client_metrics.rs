//! Kafka's own tool subscribes to the metrics of clients, and Kafka's own producer pushes them.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(60);
const SUBSCRIPTION: &str = "producers";
const CLIENT_METRICS: &str = "org.apache.kafka.tools.ClientMetricsCommand";

#[test]
fn a_java_producer_pushes_what_kafkas_tool_subscribes_to() {
    let mut cluster = Cluster::start_with("client-metrics", Options::smallest());
    let tools = KafkaTools::start(&cluster);
    let client_metrics = |arguments: &[&str]| tools.ok(CLIENT_METRICS, arguments);
    let alter = ["--alter", "--name", SUBSCRIPTION, "--interval", "100"];
    let selected = words("--metrics org.apache.kafka.producer. --match client_id=pushing.*");
    client_metrics(&[&alter[..], &selected[..]].concat());
    assert_eq!(client_metrics(&["--list"]).trim(), SUBSCRIPTION);
    let described = client_metrics(&["--describe"]);
    assert!(described.contains("interval.ms=100"), "{described}");

    // Two seconds, so that there is time for several pushes.
    let records = ["--topic", "pushed", "--num-records", "1000"];
    let pace = ["--record-size", "10", "--throughput", "500"];
    let client = ["--command-property", "client.id=pushing-1"];
    let arguments = [&records[..], &pace[..], &client[..]].concat();
    tools.ok("org.apache.kafka.tools.ProducerPerformance", &arguments);
    // No collector is configured, so the metrics are only counted.
    wait_for("pushes to be counted", DEADLINE, || {
        let pushes = "chronik_gateway_client_metrics_pushes_total{outcome=\"lost\"}";
        let pushes = cluster.metric("gateway-1", pushes)?;
        let bytes = cluster.metric("gateway-1", "chronik_gateway_client_metrics_bytes_total")?;
        holds(
            pushes >= 2.0 && bytes > 100.0,
            format!("{pushes} pushes, {bytes} bytes"),
        )
    });

    client_metrics(&["--delete", "--name", SUBSCRIPTION]);
    assert_eq!(client_metrics(&["--list"]).trim(), "");
    cluster.assert_sound();
    cluster.stop();
}
