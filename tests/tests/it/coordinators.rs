//! Coordinators of groups and transactions under faults.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::tools::{python, run_ok};
use chronik_tests::transactions::{Producers, expect_committed};
use chronik_tests::wait::{holds, wait_for};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use reqwest::Method;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

/// With one partition each.
fn create_topics(cluster: &Cluster, replication: u32) {
    for topic in ["t", CONSUMER_OFFSETS, TRANSACTION_STATE] {
        cluster
            .rest()
            .create_topic(topic, 1, replication, json!({}));
        cluster.rest().wait_until_healthy(topic, DEADLINE);
    }
}

#[test]
fn internal_topics_refuse_what_would_lose_their_state() {
    let mut cluster = Cluster::start_with("internal-topics", Options::smallest());
    let rest = cluster.rest();
    let refused = |method, path: &str, body: Option<Value>, why: &str| {
        let answer = rest.ask(method, path, body.as_ref()).expect("an answer");
        assert!(
            answer.status / 100 == 4 && answer.body.to_string().contains(why),
            "{answer:?}"
        );
    };
    let deleting = json!({"name": CONSUMER_OFFSETS, "configs": {"cleanup.policy": "delete"}});
    refused(Method::POST, "/v1/topics", Some(deleting), "internal topic");
    refused(
        Method::POST,
        "/v1/topics",
        Some(json!({"name": "__consumer.offsets"})),
        "collides",
    );
    create_topics(&cluster, 1);
    let mut producers = Producers::start(&cluster);
    producers.run(&[
        "open a a transaction.timeout.ms=600000",
        "begin a",
        "send a t 0 read",
        "offset a a t 1",
    ]);
    producers.run(&["commit a", "begin a", "send a t 0 unread"]);

    for topic in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
        let path = format!("/v1/topics/{topic}");
        let (partitions, configs) = (format!("{path}/partitions"), format!("{path}/configs"));
        refused(Method::DELETE, &path, None, "internal topic");
        refused(
            Method::POST,
            &partitions,
            Some(json!({"total_count": 2})),
            "internal topic",
        );
        for change in [
            json!({"configs": {"cleanup.policy": null}}),
            json!({"append": {"cleanup.policy": "delete"}}),
            json!({"configs": {"max.message.bytes": "1000"}}),
            json!({"configs": {"delete.retention.ms": "0"}}),
        ] {
            refused(Method::PATCH, &configs, Some(change), "internal topic");
        }
        // Retention has no effect on a compacted topic.
        let harmless = json!({"configs": {"retention.ms": "1"}});
        let changed = rest.ask(Method::PATCH, &configs, Some(&harmless));
        assert_eq!(changed.map(|answer| answer.status), Some(200));
        let codes = run_ok(
            &mut python("internal_topics.py", &[&cluster.bootstrap(), topic]),
            "",
            DEADLINE,
        );
        assert_eq!(
            codes,
            "grow 37\nreplace-configs 40\ndelete-records 17\ndelete 42\n"
        );
        assert!(
            !Kcat::of(&cluster, topic, DEADLINE)
                .try_write("-p 0 -k key", "value\n")
                .success
        );
    }
    producers.run(&["commit a"]);
    expect_committed(&cluster, "t", 0, &["read", "unread"]);
    assert_eq!(
        Kcat::of(&cluster, "t", DEADLINE).read("-p 0 -o stored -X group.id=a"),
        "unread\n"
    );
    cluster.stop();
}

#[test]
fn a_known_transactional_producer_starts_without_controllers_and_producer_ids() {
    let mut cluster = Cluster::start_with("known-producer", Options::smallest());
    create_topics(&cluster, 1);
    Producers::start(&cluster).run(&["open a id", "begin a", "send a t 0 open"]);
    // An orderly stop saves the image.
    cluster.stop_service("gateway-1");
    cluster.kill_9("controller-1");
    cluster.start_service("gateway-1");
    Producers::start(&cluster).run(&["open b id", "begin b", "send b t 0 kept", "commit b"]);
    expect_committed(&cluster, "t", 0, &["kept"]);
    cluster.kill_9_everything();
}

#[test]
fn librdkafka_commits_offsets_after_its_group_coordinator_has_stopped() {
    let mut cluster = Cluster::start_with("stopped-coordinator", Options::one_controller());
    create_topics(&cluster, 3);
    let mut producers = Producers::start(&cluster);
    producers.run(&["open a id", "begin a", "offset a g t 0", "commit a"]);
    let rest = cluster.rest();
    let stopped = rest.wait_for_leader(CONSUMER_OFFSETS, 0);
    cluster.stop_service(&format!("broker-{stopped}"));
    wait_for("the broker to be fenced", DEADLINE, || {
        let broker = rest.get(&format!("/v1/brokers/{stopped}"))?;
        holds(broker["fenced"] == true, broker)
    });
    for _ in 0..2 {
        producers.run(&[
            "brokers a",
            "begin a",
            "send a t 0 kept",
            "offset a g t 1",
            "commit a",
        ]);
    }
    expect_committed(&cluster, "t", 0, &["kept", "kept"]);
    cluster.kill_9_everything();
}
