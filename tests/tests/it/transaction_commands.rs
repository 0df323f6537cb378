//! `chronik transaction` with producers of librdkafka, and with a coordinator whose log is lost.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::transactions::{Producers, expect_committed};
use chronik_tests::wait::{holds, wait_quietly_for};
use reqwest::Method;
use serde_json::json;

use crate::group_commands::columns;

const DEADLINE: Duration = Duration::from_secs(90);
const FIND: &str = "transaction find-hanging --idle-ms-min 0 --topic t";

#[test]
fn open_and_hanging_transactions_are_found_and_aborted() {
    let options = Options {
        brokers: 2,
        ..Options::one_controller().with_service_tls()
    };
    let mut cluster = Cluster::start_with("transaction-commands", options);
    let operator = Operator::of(&cluster);
    assert_eq!(
        operator.chronik("transaction list")["transactions"],
        json!([])
    );
    for (name, assignments) in [
        ("t", json!([[1], [1]])),
        ("__transaction_state", json!([[2]])),
    ] {
        cluster
            .rest()
            .create_topic_in_the_end(&json!({"name": name, "assignments": assignments}), DEADLINE);
    }
    let mut producers = Producers::start(&cluster);
    producers.run(&[
        "open a stuck/1 transaction.timeout.ms=600000",
        "begin a",
        "send a t 0 lost",
    ]);
    producers.run(&[
        "open b other transaction.timeout.ms=600000",
        "begin b",
        "send b t 0 kept",
        "send b t 1 first",
    ]);
    producers.run(&["commit b", "begin b", "send b t 1 hangs"]);
    producers.run(&["open c idle", "begin c", "send c t 1 blocked", "commit c"]);

    let listed = operator.chronik("transaction list --state ongoing");
    assert_eq!(
        columns(&listed["transactions"], "transactional_id coordinator"),
        json!([["stuck/1", 2], ["other", 2]])
    );
    assert_eq!(
        operator.chronik("transaction list --search STUCK --open-ms-min 0")["total_count"],
        1
    );
    let route = "GET /v1/transactions?sort=open&page_size=1";
    let page = cluster.rest().exchange(route, &[], None).text;
    let page: serde_json::Value = serde_json::from_str(&page).expect("JSON");
    assert_eq!(page["total_count"], 3);
    assert_eq!(
        columns(&page["transactions"], "transactional_id topics"),
        json!([["stuck/1", [{"topic": "t", "partitions": [0]}]]])
    );
    let in_partition = operator.chronik("transaction list --topic t --partition 0");
    assert_eq!(
        columns(&in_partition["transactions"], "transactional_id topics"),
        json!([["stuck/1", [{"topic": "t", "partitions": [0]}]]])
    );
    operator.assert_fails("transaction list --topic typo", "typo");
    let stuck = operator.chronik("transaction describe stuck/1");
    assert_eq!(stuck["topics"], json!([{"topic": "t", "partitions": [0]}]));
    assert_eq!(operator.chronik(FIND)["transactions"], json!([]));
    operator.assert_fails(
        "transaction abort-hanging --topic t --partition 0 --start-offset 0 --yes",
        "not hanging",
    );
    operator.assert_fails("transaction abort idle --yes", "no ongoing transaction");
    operator.assert_fails(
        "transaction abort typo --yes",
        "there is no transactional id",
    );
    operator.assert_fails("transaction abort stuck/1", "--yes");
    let earlier = json!({"started_at_ms": 1});
    let refused = cluster.rest().ask(
        Method::POST,
        "/v1/transactions/stuck%2F1/abort",
        Some(&earlier),
    );
    assert_eq!(refused.unwrap().status, 409);

    operator.chronik("transaction abort stuck/1 --yes");
    assert!(producers.try_to("commit a").is_err());
    expect_committed(&cluster, "t", 0, &["kept"]);
    wait_quietly_for("the markers", DEADLINE, || {
        let idle = operator.chronik("transaction describe idle");
        holds(idle["state"] == "CompleteCommit", idle)
    });
    drop(producers);
    lose_coordinator(&mut cluster, &operator);
    cluster.assert_no_panic();
    cluster.stop();
}

fn lose_coordinator(cluster: &mut Cluster, operator: &Operator) {
    let succeeds = |line: &str| {
        wait_quietly_for(line, DEADLINE, || {
            let finished = operator.run(line);
            holds(finished.success, finished.stderr)
        });
    };
    cluster.kill_9("broker-2");
    assert_eq!(operator.chronik("transaction list")["complete"], false);
    // A coordinator that is only down may still commit it.
    let abort = "transaction abort-hanging --topic t --partition 1 --start-offset 2 --yes";
    operator.assert_fails(abort, "try again later");
    succeeds("partition recover __transaction_state --allow-empty --yes");
    succeeds(FIND);
    assert_eq!(
        columns(
            &operator.chronik(FIND)["transactions"],
            "partition start_offset"
        ),
        json!([[1, 2]])
    );
    expect_committed(cluster, "t", 1, &["first"]);
    operator.chronik(abort);
    expect_committed(cluster, "t", 1, &["first", "blocked"]);
    operator.assert_fails(abort, "no open transaction starts at offset 2");
    let events = operator.chronik("events --subject __transaction_state --severity warning");
    assert_eq!(
        columns(&events["events"], "kind"),
        json!([["partitions-recovered"]])
    );
}
