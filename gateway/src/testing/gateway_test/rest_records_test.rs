//! The record routes when brokers fail.

use serde_json::{Value, json};

use super::*;
use crate::testing::hint;

async fn start() -> Cluster {
    Cluster::start_with(1, |config| {
        config.rest_listen = Some("127.0.0.1:0".to_owned())
    })
    .await
}

pub fn http() -> reqwest::Client {
    let tls = chronik_tls::client_config_without_roots();
    reqwest::Client::builder()
        .use_preconfigured_tls(tls)
        .no_proxy()
        .build()
        .unwrap()
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    let url = format!(
        "http://{}/v1/topics/t/{path}",
        cluster.gateway.rest_address.unwrap()
    );
    http()
        .post(url)
        .json(&body)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap()
}

#[tokio::test]
async fn a_batch_is_sent_again_only_if_it_was_certainly_not_appended() {
    let refuse = |error| ProduceMode::Refuse(error, None);
    for (mode, outcome) in [
        (refuse(PartitionError::BatchTooLarge), "refused"),
        (refuse(PartitionError::TimedOut), "unknown"),
        (
            refuse(PartitionError::NotEnoughReplicasAfterAppend),
            "unknown",
        ),
        (refuse(PartitionError::Storage), "unknown"),
        (ProduceMode::Break, "unknown"),
        (
            ProduceMode::Refuse(PartitionError::NotLeader, Some(hint(2, 99))),
            "written",
        ),
    ] {
        let cluster = start().await;
        cluster.brokers[0].set_mode(mode);
        let records =
            json!({"records": [{"partition": 0}, {"partition": 2}], "timeout_ms": 60_000});
        let results = &post(&cluster, "records", records).await["results"];
        assert_eq!(
            [&results[0]["outcome"], &results[1]["outcome"]],
            [outcome, "written"],
            "{results}"
        );
        assert_eq!(results[0]["offset"].is_null(), outcome != "written");
        assert_eq!(cluster.brokers[0].state.produced.lock().len(), 1);
        let metrics = http()
            .get(format!("http://{}/metrics", cluster.gateway.http_address))
            .send()
            .await
            .unwrap();
        let is_counted = metrics
            .text()
            .await
            .unwrap()
            .contains("record_unknown_outcomes_total 1");
        assert_eq!(is_counted, outcome == "unknown");
    }
}

#[tokio::test]
async fn a_partition_without_a_leader_is_reported_and_keeps_the_search_open() {
    let cluster = start().await;
    cluster
        .brokers
        .iter()
        .for_each(|broker| broker.set_not_leader(10, hint(1, 0)));
    let answer = post(&cluster, "records/search", json!({})).await;
    let problem = &answer["problems"][0];
    assert!(
        answer["done"] == false && problem["partition"] == 0 && problem["retried"] == true,
        "{answer}"
    );
    cluster.brokers[0].state.not_leader_of.lock().clear();
    let next = json!({"cursor": answer["cursor"]});
    until("the search ends", async || {
        post(&cluster, "records/search", next.clone()).await["done"] == true
    })
    .await;
}
