//! Refusals that applications often meet begin with Apache Kafka's words, and the manual quotes what clients print.

use std::process::Stdio;
use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::kafka_tools::{CONFIGS, CONSOLE_CONSUMER, CONSUMER_GROUPS, KafkaTools, TOPICS};
use chronik_tests::kcat::Kcat;
use chronik_tests::process::OwnChild;
use chronik_tests::project_root;
use chronik_tests::tools::{Finished, kcat, words};
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::{RawConnection, RawResponse, request_header};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);

/// A tool, its arguments, and how the message that it prints begins. The topic `re.fused` has two partitions.
const REFUSALS: &[(&str, &str, &str)] = &[
    (
        TOPICS,
        "--create --topic re.fused",
        "Topic 're.fused' already exists.",
    ),
    (
        TOPICS,
        "--create --topic re_fused",
        "Topic 're_fused' collides with existing topic: re.fused",
    ),
    (TOPICS, "--create --topic a/b", "Topic name is invalid: "),
    (
        TOPICS,
        "--create --topic new --replication-factor 4",
        "Unable to replicate the partition 4 time(s): ",
    ),
    (
        TOPICS,
        "--alter --topic re.fused --partitions 2",
        "Topic already has 2 partition(s).",
    ),
    (
        TOPICS,
        "--alter --topic re.fused --partitions 1",
        "The topic re.fused currently has 2 partition(s); 1 would not be an increase.",
    ),
    (
        CONFIGS,
        "--alter --topic re.fused --add-config bad_option=1",
        "Unknown topic config name: bad_option",
    ),
    (
        CONFIGS,
        "--alter --topic re.fused --add-config retention.ms=soon",
        "Invalid value soon for configuration retention.ms: ",
    ),
    (
        CONFIGS,
        "--alter --group g --add-config bad_option=1",
        "Unknown group config name: bad_option",
    ),
    (
        CONSUMER_GROUPS,
        "--describe --group missing",
        "Group missing not found.",
    ),
];

/// Needs a cluster of three brokers.
pub fn refusals_have_the_words_of_kafka_and_of_the_manual(cluster: &Cluster, tools: &KafkaTools) {
    cluster.rest().create_topic("re.fused", 2, 3, json!({}));
    wait_for("the gateway to know the topic", DEADLINE, || {
        let topics = tools.ok(TOPICS, &["--list"]);
        holds(topics.contains("re.fused"), topics)
    });
    let mut all_printed = vec![
        printed(Kcat::of(cluster, "missing", DEADLINE).try_read("")),
        create_too_many_topics(cluster),
        join_with_another_assignor(cluster, tools),
    ];
    for (tool, line, beginning) in REFUSALS {
        let text = printed(tools.run(tool, &words(line)));
        // Tools put the exception's name or words of their own before the message.
        assert!(text.contains(&format!(": {beginning}")), "{line}: {text}");
        all_printed.push(text);
    }
    let all_printed = all_printed.join("\n");
    for quote in quotes_in_table_of_client_errors() {
        assert!(
            all_printed.contains(&quote),
            "no client has printed {quote:?}:\n{all_printed}"
        );
    }
}

fn printed(finished: Finished) -> String {
    finished.stdout + &finished.stderr
}

fn quotes_in_table_of_client_errors() -> Vec<String> {
    let page = project_root().join("docs/troubleshooting.md");
    let page = std::fs::read_to_string(page).expect("the page is readable");
    let (_, section) = page
        .split_once("## What clients get")
        .expect("the page has the section");
    let rows = section.lines().take_while(|line| !line.starts_with('#'));
    let quotes = rows.flat_map(|row| row.split('"').skip(1).step_by(2));
    let quotes = Vec::from_iter(quotes.map(str::to_owned));
    assert!(!quotes.is_empty(), "the table has no quotes");
    quotes
}

/// Sends CreateTopics 2 with one topic too many, and returns the response as text.
fn create_too_many_topics(cluster: &Cluster) -> String {
    const COUNT: i32 = 10_001;
    let mut request = request_header(19, 2, 1, false);
    request.extend(COUNT.to_be_bytes());
    for number in 0..COUNT {
        request.extend(5_i16.to_be_bytes());
        request.extend(format!("{number:05}").bytes());
        // One partition with one replica, and neither assignments nor configs.
        request.extend([0, 0, 0, 1, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
    }
    // The timeout, and that the request only validates.
    request.extend([0, 0, 0, 0, 1]);
    let mut connection = RawConnection::open(&cluster.kafka()[0]);
    assert!(connection.send_frame(&request));
    let RawResponse::Frame(response) = connection.read_response("too many topics") else {
        panic!("the gateway has closed the connection");
    };
    String::from_utf8_lossy(&response[..500]).into_owned()
}

/// Java's consumer has no assignor in common with the group's first member.
fn join_with_another_assignor(cluster: &Cluster, tools: &KafkaTools) -> String {
    let line = format!(
        "-b {} -q -X partition.assignment.strategy=roundrobin -G clash re.fused",
        cluster.bootstrap()
    );
    let _first = OwnChild::spawn(kcat(&words(&line)).stdout(Stdio::null()));
    wait_for("kcat to join", DEADLINE, || {
        let group = cluster.rest().get("/v1/groups/clash")?;
        holds(group["members"][0].is_object(), group.to_string())
    });
    let line = "--topic re.fused --group clash --timeout-ms 30000";
    printed(tools.run(CONSOLE_CONSUMER, &words(line)))
}
