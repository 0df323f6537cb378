//! Coordinators of groups and transactions under faults, and at their limits.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::tools::{python, run_ok};
use chronik_tests::transactions::{Producers, expect_committed};
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::{RawConnection, RawResponse, request_header};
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
        let response = rest.ask(method, path, body.as_ref()).expect("an answer");
        assert!(
            response.status / 100 == 4 && response.body.to_string().contains(why),
            "{response:?}"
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
        assert_eq!(changed.map(|response| response.status), Some(200));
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

/// The only member of the classic group `g`. It sends version 0 of each request, with an assignment of its choice.
struct LoneMember {
    bootstrap: String,
    id: Vec<u8>,
    generation: Vec<u8>,
}

impl LoneMember {
    const JOIN_GROUP: i16 = 11;
    const SYNC_GROUP: i16 = 14;

    /// Returns the response after its error code. The fields follow the group's id.
    fn ask(&self, api_key: i16, fields: &[&[u8]]) -> Result<Vec<u8>, String> {
        let header = request_header(api_key, 0, 1, false);
        let mut connection = RawConnection::open(&self.bootstrap);
        connection.send_frame(&[&header[..], b"\0\x01g", &fields.concat()].concat());
        let RawResponse::Frame(mut response) = connection.read_response("a request of a group")
        else {
            return Err("closed".to_owned());
        };
        match i16::from_be_bytes([response[4], response[5]]) {
            0 => Ok(response.split_off(6)),
            code => Err(format!("error {code}")),
        }
    }

    fn join(&mut self) -> Result<(), String> {
        let (session_ms, one, none) = (600_000_i32.to_be_bytes(), 1_i32.to_be_bytes(), [0; 4]);
        let fields = [
            &session_ms[..],
            b"\0\0",
            b"\0\x01t",
            &one,
            b"\0\x01p",
            &none,
        ];
        let response = self.ask(Self::JOIN_GROUP, &fields)?;
        // The protocol's name is between the generation and the leader's id, which is the member's own.
        let (generation, leader) = (&response[..4], &response[7..]);
        (self.generation, self.id) = (
            generation.to_vec(),
            leader[..2 + usize::from(leader[1])].to_vec(),
        );
        Ok(())
    }

    /// Returns the size of the assignment that the coordinator responds with.
    fn sync(&self, size_bytes: u32) -> Result<usize, String> {
        let (one, size) = (1_i32.to_be_bytes(), size_bytes.to_be_bytes());
        let assignment = vec![7; size_bytes as usize];
        let fields = [
            &self.generation[..],
            &self.id,
            &one,
            &self.id,
            &size,
            &assignment,
        ];
        Ok(self.ask(Self::SYNC_GROUP, &fields)?.len() - size.len())
    }
}

#[test]
fn a_refused_group_is_logged_and_passes_every_hop_once_the_offsets_topic_allows_it() {
    /// Above the limit for other requests.
    const LARGE_BYTES: u32 = 9 << 20;
    let options = Options::one_controller().with_setting(
        "CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS",
        0,
    );
    let mut cluster = Cluster::start_with("large-assignment", options);
    let rest = cluster.rest();
    rest.create_topic(CONSUMER_OFFSETS, 1, 3, json!({}));
    rest.wait_until_healthy(CONSUMER_OFFSETS, DEADLINE);
    let mut member = LoneMember {
        bootstrap: cluster.kafka()[0].clone(),
        id: Vec::new(),
        generation: Vec::new(),
    };
    wait_for("the member to join", DEADLINE, || member.join());
    let coordinator = format!("broker-{}", rest.wait_for_leader(CONSUMER_OFFSETS, 0));

    assert_eq!(member.sync(2 << 20), Err("error 12".to_owned()));
    wait_for("the refusal to be logged", DEADLINE, || {
        let log = cluster.log(&coordinator);
        let parts = [
            "WARN",
            "consumer_group",
            "max.message.bytes of __consumer_offsets allows 1048588",
        ];
        holds(
            log.lines()
                .any(|line| parts.iter().all(|part| line.contains(part))),
            &log,
        )
    });

    let path = format!("/v1/topics/{CONSUMER_OFFSETS}/configs");
    let raised = json!({"configs": {"max.message.bytes": "10000000"}});
    let changed = rest.ask(Method::PATCH, &path, Some(&raised));
    assert_eq!(changed.map(|response| response.status), Some(200));
    let stored = wait_for("the assignment to be stored", DEADLINE, || {
        member.sync(LARGE_BYTES)
    });
    cluster.kill_9(&coordinator);
    let loaded = wait_for("another broker to load the group", DEADLINE, || {
        member.sync(0)
    });
    assert_eq!([stored, loaded], [LARGE_BYTES as usize; 2]);
    cluster.kill_9_everything();
}
