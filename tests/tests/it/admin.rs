//! Administration with Apache Kafka's own tools, the REST API and `chronik`: all show the same cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools, TOPICS};
use chronik_tests::operator::Operator;
use chronik_tests::rest::Partition;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};
use reqwest::Method;
use serde_json::{Value, json};

use crate::api_versions::VERSIONS;
use crate::refusals::refusals_have_the_words_of_kafka_and_of_the_manual;

const DEADLINE: Duration = Duration::from_secs(60);

/// Parses `kafka-topics --describe`: leader, replicas and sorted ISR by partition.
fn described(output: &str) -> BTreeMap<i64, (i64, Vec<i64>, Vec<i64>)> {
    let ids = |text: &str| -> Vec<i64> {
        text.split(',')
            .filter_map(|id| id.trim().parse().ok())
            .collect()
    };
    let mut partitions = BTreeMap::new();
    for line in output.lines().filter(|line| line.contains("\tPartition: ")) {
        let field = |name: &str| -> String {
            line.split('\t')
                .find_map(|field| field.trim().strip_prefix(name))
                .unwrap_or_else(|| panic!("no {name} in {line:?}"))
                .trim()
                .to_owned()
        };
        let mut isr = ids(&field("Isr:"));
        isr.sort_unstable();
        partitions.insert(
            field("Partition:").parse().expect("a partition number"),
            (
                field("Leader:").parse().unwrap_or(-1),
                ids(&field("Replicas:")),
                isr,
            ),
        );
    }
    partitions
}

fn as_described(partitions: &[Partition]) -> BTreeMap<i64, (i64, Vec<i64>, Vec<i64>)> {
    let row = |p: &Partition| (p.leader.unwrap_or(-1), p.replicas.clone(), p.isr.clone());
    partitions.iter().map(|p| (p.partition, row(p))).collect()
}

fn assert_tools_agree(cluster: &Cluster, tools: &KafkaTools, topic: &str, partitions: usize) {
    let rest = cluster.rest();
    wait_for("kafka-topics and REST to agree", DEADLINE, || {
        let before = rest.partitions(topic)?;
        let output = tools.ok(TOPICS, &["--describe", "--topic", topic]);
        let (kafka, rest) = (described(&output), as_described(&before));
        holds(
            kafka.len() == partitions,
            format!("{} partitions: {output}", kafka.len()),
        )?;
        holds(
            kafka == rest,
            format!("kafka-topics {kafka:?}, REST {rest:?}"),
        )
    });
}

/// One cluster for everything in this file: each check has topics of its own, and the last one stops a controller.
#[test]
fn kafkas_tools_rest_and_chronik_administer_a_cluster() {
    let mut cluster = Cluster::start("admin");
    let tools = KafkaTools::start(&cluster);
    leaders_are_spread_over_the_brokers(&cluster, &tools);
    kafkas_own_tool_finds_every_version_usable(&tools);
    kafka_metadata_quorum_shows_the_controllers(&tools);
    kafka_topics_creates_describes_alters_and_deletes(&cluster, &tools);
    rest_errors_are_problem_details_and_the_api_describes_itself(&cluster);
    refusals_have_the_words_of_kafka_and_of_the_manual(&cluster, &tools);
    cluster.assert_sound();
    chronik_administers_topics_over_rest(&mut cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

fn kafkas_own_tool_finds_every_version_usable(tools: &KafkaTools) {
    let told = tools.ok("org.apache.kafka.tools.BrokerApiVersionsCommand", &[]);
    // Every endpoint advertises the same versions.
    let endpoints = told.lines().filter(|line| line.ends_with("-> (")).count();
    assert_eq!(endpoints, 3, "{told}");
    let offered = told.lines().filter(|line| line.contains("[usable: "));
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    for line in offered {
        let (offer, _) = line.trim().split_once(" [usable: ").expect("just found");
        *seen.entry(offer).or_default() += 1;
    }
    let expected: BTreeMap<&str, usize> = VERSIONS.iter().map(|offer| (*offer, 3)).collect();
    assert_eq!(seen, expected, "{told}");
}

fn kafka_topics_creates_describes_alters_and_deletes(cluster: &Cluster, tools: &KafkaTools) {
    let topics = |arguments: &[&str]| tools.ok(TOPICS, arguments);
    let create = words("--create --topic orders --partitions 6 --replication-factor 3");
    let configs = words("--config min.insync.replicas=2 --config retention.ms=3600000");
    topics(&[create, configs].concat());
    let rest = cluster.rest();
    rest.wait_until_healthy("orders", DEADLINE);
    assert_tools_agree(cluster, tools, "orders", 6);
    let topic = rest.get("/v1/topics/orders").expect("REST knows the topic");
    assert_eq!(topic["configs"]["min.insync.replicas"], "2", "{topic}");
    let by_name = topics(&["--describe", "--topic", "orders"]);
    assert!(by_name.contains("retention.ms=3600000"), "{by_name}");
    let mut fields = by_name.split_whitespace();
    let id = fields.find(|field| *field == "TopicId:").and(fields.next());
    let by_id = topics(&["--describe", &format!("--topic-id={}", id.expect("an id"))]);
    assert!(by_id.contains("Topic: orders"), "{by_id}");

    let refused = tools.run(TOPICS, &["--create", "--topic", "orders"]);
    assert!(!refused.success, "a topic was created twice: {refused:?}");

    topics(&["--alter", "--topic", "orders", "--partitions", "9"]);
    rest.wait_until_healthy("orders", DEADLINE);
    assert_tools_agree(cluster, tools, "orders", 9);
    // The tool asks again until it has all pages.
    let size = "--partition-size-limit-per-response";
    let paged = topics(&["--describe", "--topic", "orders", size, "4"]);
    assert_eq!(described(&paged).len(), 9, "{paged}");

    let entity = ["--entity-type", "topics", "--entity-name", "orders"];
    let configs = |arguments: &[&str]| tools.ok(CONFIGS, &[&entity, arguments].concat());
    configs(&["--alter", "--add-config", "retention.ms=7200000"]);
    assert!(configs(&["--describe"]).contains("retention.ms=7200000"));

    // Every broker reports its own disk. A new partition may have a leader before all its replicas exist.
    wait_for("nine replicas on each disk", DEADLINE, || {
        let told = tools.ok("org.apache.kafka.tools.LogDirsCommand", &["--describe"]);
        let told = told.lines().find(|line| line.starts_with('{'));
        let told: Value = serde_json::from_str(told.expect("a line of JSON")).expect("JSON");
        let brokers = told["brokers"].as_array().expect("a list");
        assert_eq!(brokers.len(), 3, "{told}");
        for broker in brokers {
            let folder = format!("broker-{}", broker["broker"]);
            let log_dir = &broker["logDirs"][0];
            let path = log_dir["logDir"].as_str().unwrap_or_default();
            assert!(path.ends_with(&folder), "{broker}");
            let partitions = log_dir["partitions"].as_array().expect("a list");
            let of_topic = |one: &&Value| {
                let name = one["partition"].as_str().unwrap_or_default();
                name.starts_with("orders-")
            };
            let count = partitions.iter().filter(of_topic).count();
            holds(count == 9, broker)?;
        }
        Ok::<_, String>(())
    });

    assert!(topics(&["--list"]).lines().any(|line| line == "orders"));
    topics(&["--delete", "--topic", "orders"]);
    wait_for("the topic to be gone", DEADLINE, || {
        let list = topics(&["--list"]);
        holds(!list.lines().any(|line| line == "orders"), list)
    });
    wait_for("REST to show the same", DEADLINE, || {
        let response = rest.ask(Method::GET, "/v1/topics/orders", None);
        let status = response.expect("an answer").status;
        holds(status == 404, status)
    });
}

fn kafka_metadata_quorum_shows_the_controllers(tools: &KafkaTools) {
    let class = "org.apache.kafka.tools.MetadataQuorumCommand";
    let describe = |what: &str| tools.ok(class, &["describe", what]);
    let status = describe("--status");
    let field = |name: &str| -> &str {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value
            .unwrap_or_else(|| panic!("no {name}: {status}"))
            .trim()
    };
    let number = |name: &str| -> i64 { field(name).parse().expect("a number") };
    assert!((1..=3).contains(&number("LeaderId:")), "{status}");
    assert!(number("LeaderEpoch:") >= 1, "{status}");
    assert!(number("HighWatermark:") > 0, "{status}");
    assert_eq!(
        field("CurrentVoters:").matches("CONTROLLER://").count(),
        3,
        "{status}"
    );
    assert_eq!(field("CurrentObservers:"), "[]");

    wait_for("every controller to have the whole log", DEADLINE, || {
        let replication = describe("--replication");
        let rows = replication.lines().skip(1);
        let rows = rows.map(|line| line.split_whitespace().collect::<Vec<_>>());
        let rows: Vec<_> = rows.filter(|row| row.len() == 7).collect();
        let column = |number: usize| rows.iter().map(move |row| row[number]).collect::<Vec<_>>();
        let mut ids = column(0);
        ids.sort_unstable();
        let disks: std::collections::BTreeSet<_> = column(1).into_iter().collect();
        let are_known = |column: Vec<&str>| column.iter().all(|time| *time != "-1");
        let is_complete = ids == ["1", "2", "3"]
            && disks.len() == 3
            && column(3) == ["0"; 3]
            && are_known(column(4))
            && are_known(column(5))
            && column(6) == ["Leader", "Follower", "Follower"];
        holds(is_complete, replication)
    });
}

fn leaders_are_spread_over_the_brokers(cluster: &Cluster, tools: &KafkaTools) {
    let rest = cluster.rest();
    rest.create_topic("spread", 12, 3, json!({}));
    wait_for("each broker to lead a third", DEADLINE, || {
        let mut leaders: BTreeMap<Option<i64>, usize> = BTreeMap::new();
        for partition in rest.partitions("spread")? {
            *leaders.entry(partition.leader).or_default() += 1;
        }
        let balanced = leaders.len() == 3 && leaders.values().all(|count| *count == 4);
        holds(balanced, format!("{leaders:?}"))
    });
    assert_tools_agree(cluster, tools, "spread", 12);
}

fn chronik_administers_topics_over_rest(cluster: &mut Cluster) {
    let operator = Operator::with_deadline(cluster, DEADLINE);
    for line in [
        "topic create books --partitions 4 --replication-factor 3",
        "topic alter-config books --set retention.ms=1000000 --yes",
        "topic add-partitions books --total 5",
    ] {
        operator.run(line).output_of_success(line);
    }
    let topic = operator.chronik("topic describe books");
    assert_eq!(
        topic["partitions"].as_array().map(Vec::len),
        Some(5),
        "{topic}"
    );
    assert_eq!(topic["configs"]["retention.ms"], "1000000", "{topic}");
    let brokers = operator.chronik("broker list");
    assert_eq!(
        brokers["brokers"].as_array().map(Vec::len),
        Some(3),
        "{brokers}"
    );
    assert_eq!(operator.chronik("cluster describe")["broker_count"], 3);

    let missing = operator.run("topic describe no-such-topic");
    assert!(
        !missing.success && missing.stderr.contains("no-such-topic"),
        "{missing:?}"
    );

    // Every controller accepts writes, leader or not, even while another one is down.
    cluster.kill_9("controller-1");
    wait_for("a write with one controller down", DEADLINE, || {
        let finished = operator.run("topic create after");
        holds(
            finished.success || finished.stderr.contains("exist"),
            finished.stderr,
        )
    });
    wait_for("a deletion with one controller down", DEADLINE, || {
        let finished = operator.run("topic delete books --yes");
        holds(
            finished.success || finished.stderr.contains("no topic"),
            finished.stderr,
        )
    });
    wait_for("the topic to be gone", DEADLINE, || {
        let finished = operator.run("topic describe books");
        holds(!finished.success, finished.stdout)
    });
}

fn rest_errors_are_problem_details_and_the_api_describes_itself(cluster: &Cluster) {
    let rest = cluster.rest();
    let openapi = rest.get("/openapi.json").expect("OpenAPI is served");
    for path in [
        "/v1/cluster",
        "/v1/brokers",
        "/v1/gateways",
        "/v1/controllers",
        "/v1/topics",
    ] {
        assert!(
            openapi["paths"][path].is_object(),
            "{path} is not described"
        );
        rest.get(path).unwrap_or_else(|error| panic!("{error}"));
    }
    let topic = |name: &str| json!({"name": name, "partition_count": 1, "replication_factor": 1});
    for (method, path, body, status) in [
        (Method::GET, "/v1/topics/none", None, 404),
        (Method::GET, "/v1/nothing", None, 404),
        (Method::DELETE, "/v1/cluster", None, 405),
        (Method::POST, "/v1/topics", Some(topic("bad name")), 400),
        (Method::POST, "/v1/topics", Some(topic("..")), 400),
        (Method::POST, "/v1/topics", Some(json!({"unknown": 1})), 400),
    ] {
        let response = rest
            .ask(method.clone(), path, body.as_ref())
            .expect("an answer");
        let told = format!("{method} {path}: {response:?}");
        let in_range = response.status == status || (status == 400 && response.status == 422);
        assert!(in_range, "{told}");
        assert!(
            response
                .content_type
                .starts_with("application/problem+json"),
            "{told}"
        );
        assert_eq!(response.body["status"], response.status, "{told}");
        assert!(
            response.body["title"].is_string() && response.body["detail"].is_string(),
            "{told}"
        );
    }
}
