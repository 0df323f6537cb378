//! Transactions with unmodified clients: librdkafka (which sends AddPartitionsToTxn), and franz-go (which follows
//! KIP-890). `read_committed` consumers see whole transactions only.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::mirror::{COMMITTED, UNCOMMITTED};
use chronik_tests::tools::{run_franz_go, words};
use chronik_tests::transactions::{Producers, expect_committed, read};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use crate::shared_cluster::SharedCluster;

const DEADLINE: Duration = Duration::from_secs(120);

#[test]
fn librdkafka_and_kafkas_tool_end_transactions() {
    SharedCluster::new(Cluster::start_with(
        "transactions",
        Options::one_controller(),
    ))
    .run(librdkafka_commits_aborts_and_is_fenced)
    .run(kafka_transactions_shows_transactions_and_aborts_one)
    .finish();
}

fn librdkafka_commits_aborts_and_is_fenced(cluster: &Cluster) {
    cluster.rest().create_topic("t", 2, 3, json!({}));
    let mut producers = Producers::start(cluster);
    producers.run(&[
        "open a payments",
        "begin a",
        "send a t 0 kept-1",
        "send a t 1 kept-1",
        "commit a",
        "begin a",
        "send a t 0 dropped",
        "abort a",
        "begin a",
        "send a t 0 kept-2",
        "send a t 0 kept-3",
        "commit a",
        "begin a",
        "send a t 0 open",
    ]);
    // Readers stop before the open transaction.
    let committed = ["kept-1", "kept-2", "kept-3"];
    assert_eq!(read(cluster, "t", 0, COMMITTED), committed);
    assert_eq!(read(cluster, "t", 1, COMMITTED), ["kept-1"]);
    let all = ["kept-1", "dropped", "kept-2", "kept-3", "open"];
    assert_eq!(read(cluster, "t", 0, UNCOMMITTED), all);

    // Another producer takes the transactional id over, and ends the open transaction.
    producers.run(&["open b payments"]);
    let why = producers
        .try_to("commit a")
        .expect_err("the first producer is fenced");
    assert!(why.ends_with(" fatal"), "{why}");
    producers.run(&["begin b", "send b t 0 kept-4", "commit b"]);
    let committed = ["kept-1", "kept-2", "kept-3", "kept-4"];
    expect_committed(cluster, "t", 0, &committed);
    producers.finish();
}

#[test]
fn franz_go_commits_aborts_and_copies_with_offsets() {
    let options = Options {
        gateways: 2,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("transactions-franz-go", options);
    for topic in ["source", "copy"] {
        cluster.rest().create_topic(topic, 3, 3, json!({}));
    }
    let bootstrap = cluster.bootstrap();
    let arguments = ["-topic", "source", "-id", "id", "-transactions", "9"];
    run_franz_go("transact", &bootstrap, &arguments, DEADLINE);
    // Every third of the transactions was aborted.
    let kept = (0..9).filter(|transaction| transaction % 3 != 2);
    let expected = |partition: u32| -> Vec<String> {
        let records = (0..10).filter(move |record| record % 3 == partition);
        kept.clone()
            .flat_map(|t| records.clone().map(move |r| format!("id:{t}:{r}")))
            .collect()
    };
    let arguments = ["-topic", "source", "-to", "copy", "-records", "60"];
    run_franz_go("copy", &bootstrap, &arguments, DEADLINE);
    for partition in 0..3 {
        for topic in ["source", "copy"] {
            expect_committed(&cluster, topic, partition, &expected(partition));
        }
    }
    let all = read(&cluster, "source", 0, UNCOMMITTED);
    assert_eq!(all.len(), 9 * 4);
    cluster.assert_sound();
    cluster.stop();
}

/// Runs kafka-transactions, and returns its table: for each row, the values by the names of their columns.
fn kafka_transactions(tools: &KafkaTools, arguments: &[&str]) -> Vec<BTreeMap<String, String>> {
    let output = tools.ok("org.apache.kafka.tools.TransactionsCommand", arguments);
    let mut lines = output.lines();
    let words =
        |line: &str| -> Vec<String> { line.split_whitespace().map(str::to_owned).collect() };
    let names = lines.next().map(words).unwrap_or_default();
    let row = |line: &str| names.iter().cloned().zip(words(line)).collect();
    lines
        .filter(|line| !line.trim().is_empty())
        .map(row)
        .collect()
}

fn kafka_transactions_shows_transactions_and_aborts_one(cluster: &Cluster) {
    let tools = KafkaTools::start(cluster);
    cluster.rest().create_topic("u", 1, 3, json!({}));
    let mut producers = Producers::start(cluster);
    producers.run(&["open a stuck", "begin a", "send a u 0 lost"]);
    producers.run(&["open b other", "begin b", "send b u 0 kept", "commit b"]);
    assert!(read(cluster, "u", 0, COMMITTED).is_empty());

    let listed = kafka_transactions(&tools, &["list"]);
    let state = |id: &str| {
        let row = listed.iter().find(|row| row["TransactionalId"] == id);
        row.map(|row| row["TransactionState"].clone())
    };
    assert_eq!(state("stuck").as_deref(), Some("Ongoing"), "{listed:?}");
    // PrepareCommit until all markers are written.
    assert!(state("other").is_some_and(|state| state.ends_with("Commit")));
    let described = kafka_transactions(&tools, &["describe", "--transactional-id", "stuck"]);
    assert_eq!(described[0]["TopicPartitions"], "u-0", "{described:?}");

    let arguments = ["describe-producers", "--topic", "u", "--partition", "0"];
    // The marker of the other transaction may be written after its client has the response.
    wait_for("only one transaction to be open", DEADLINE, || {
        let known = kafka_transactions(&tools, &arguments);
        let starts = known
            .iter()
            .map(|row| row["CurrentTransactionStartOffset"].as_str());
        let mut starts: Vec<&str> = starts.collect();
        starts.sort_unstable();
        holds(starts == ["0", "None"], format!("{known:?}"))
    });

    // The transaction no longer holds readers back.
    let arguments = words("abort --topic u --partition 0 --start-offset 0");
    kafka_transactions(&tools, &arguments);
    expect_committed(cluster, "u", 0, &["kept"]);
    producers.finish();
}
