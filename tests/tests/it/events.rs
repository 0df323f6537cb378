//! `chronik events` while a broker and a controller fail.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::program;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(90);

#[test]
fn follow_prints_each_event_once_and_controllers_agree_on_them() {
    let mut cluster = Cluster::start_with(
        "events",
        Options {
            brokers: 1,
            ..Options::default()
        },
    );
    let mut command = program("chronik");
    command
        .args(words("events --follow --output json --rest-url"))
        .arg(cluster.rest_addresses().join(","));
    let follower = InteractiveProcess::spawn("events", &mut command, &cluster.file("events.log"));
    let mut seen = Vec::new();
    let mut follow_until = |kind: &str| {
        while seen
            .first()
            .is_none_or(|event: &Value| event["kind"] != kind)
        {
            seen.insert(
                0,
                follower.wait_for_line(kind, DEADLINE, |line| serde_json::from_str(line).ok()),
            );
        }
    };
    let topic = json!({"name": "t", "partition_count": 20, "replication_factor": 1});
    cluster.rest().create_topic_in_the_end(&topic, DEADLINE);
    follow_until("topic-created");
    cluster.kill_9("controller-1");
    cluster.stop_service("broker-1");
    follow_until("broker-fenced");
    cluster.start_service("controller-1");
    cluster.start_service("broker-1");
    follow_until("broker-returned");

    for controller in cluster.rest().each(DEADLINE) {
        wait_for("the same events", DEADLINE, || {
            let all = &controller.get("/v1/events")?["events"];
            holds(all.as_array().is_some_and(|all| all.ends_with(&seen)), all)
        });
    }
    let printed = Operator::of(&cluster)
        .run("events --since 1h --category broker --severity warning")
        .stdout;
    assert!(
        printed.contains("broker 1 stopped or is unreachable; it holds 20 replicas\n"),
        "{printed}"
    );
    let counter = r#"chronik_controller_events_total{category="topic",severity="info"}"#;
    assert_eq!(cluster.metric("controller-2", counter), Ok(1.0));
    cluster.wait_until_ready("broker-1", DEADLINE);
    cluster.stop();
}
