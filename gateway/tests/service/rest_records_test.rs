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
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .build()
        .unwrap()
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    let url = format!(
        "http://{}/v1/topics/t/{path}",
        cluster.gateway.rest_address.unwrap()
    );
    let response = http().post(url).json(&body).send().await.unwrap();
    let status = u64::from(response.status().as_u16());
    let body: Value = response.json().await.unwrap();
    assert_eq!(body["status"].as_u64().unwrap_or(200), status, "{body}");
    body
}

/// The batches that the brokers have received.
fn batches(cluster: &Cluster) -> Vec<bytes::Bytes> {
    let mut batches = Vec::new();
    for broker in &cluster.brokers {
        let requests = broker.state.produced.lock();
        batches.extend(
            requests
                .iter()
                .map(|request| request.partitions[0].records.clone()),
        );
    }
    batches
}

fn header_of(batch: &[u8]) -> chronik_types::record_batch::BatchHeader {
    chronik_types::record_batch::BatchHeader::parse(batch).unwrap()
}

#[tokio::test]
async fn a_batch_is_sent_again_unchanged_and_stays_unknown_until_it_is_confirmed() {
    let refuse = |error| ProduceMode::Refuse(error, None);
    let too_large = refuse(PartitionError::BatchTooLarge);
    let moved = ProduceMode::Refuse(PartitionError::NotLeader, Some(hint(2, 99)));
    // The first mode lasts until the second attempt has arrived.
    for (first, then, outcome) in [
        (too_large.clone(), None, "refused"),
        (moved, None, "written"),
        (ProduceMode::Break, Some(ProduceMode::Respond), "written"),
        (
            refuse(PartitionError::TimedOut),
            Some(ProduceMode::Respond),
            "written",
        ),
        (
            refuse(PartitionError::NotEnoughReplicasAfterAppend),
            Some(too_large.clone()),
            "unknown",
        ),
        (refuse(PartitionError::Storage), Some(too_large), "unknown"),
    ] {
        let cluster = start().await;
        cluster.brokers[0].set_mode(first);
        let records = json!({"records": [{"partition": 0}], "timeout_ms": 60_000});
        let recovery = async {
            if let Some(mode) = then {
                until("a second attempt", async || batches(&cluster).len() >= 2).await;
                cluster.brokers[0].set_mode(mode);
            }
        };
        let (response, ()) = tokio::join!(post(&cluster, "records", records), recovery);
        assert_eq!(response["results"][0]["outcome"], outcome, "{response}");
        let status = match outcome {
            "refused" => json!(400),
            "unknown" => json!(504),
            _ => Value::Null,
        };
        assert_eq!(response["status"], status, "{response}");
        assert_eq!(
            response["results"][0]["offset"].is_null(),
            outcome != "written"
        );
        let sent = batches(&cluster);
        assert_eq!(sent.len() == 1, outcome == "refused");
        assert!(header_of(&sent[0]).is_idempotent() && sent.iter().all(|batch| *batch == sent[0]));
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
async fn each_request_is_a_new_epoch_of_the_same_producer_and_has_its_own_outcomes() {
    let cluster = start().await;
    cluster.brokers[0].set_mode(ProduceMode::Silent);
    let records = json!({"records": [{"partition": 0}], "timeout_ms": 1000});
    // A connection that comes too late leaves the batch unsent.
    until("an unknown outcome", async || {
        post(&cluster, "records", records.clone()).await["results"][0]["outcome"] == "unknown"
    })
    .await;
    cluster.brokers[0].set_mode(ProduceMode::Refuse(PartitionError::BatchTooLarge, None));
    let records = json!({"records": [{"partition": 0}, {"partition": 2}], "timeout_ms": 60_000});
    let response = post(&cluster, "records", records).await;
    assert_eq!(
        response["status"], 500,
        "a client must not repeat the request: {response}"
    );
    let results = &response["results"];
    assert_eq!(
        [&results[0]["outcome"], &results[1]["outcome"]],
        ["refused", "written"],
        "{results}"
    );
    let sent = batches(&cluster);
    let (first, last) = (header_of(&sent[0]), header_of(&sent[sent.len() - 1]));
    assert_eq!(
        (first.producer_id, first.base_sequence),
        (last.producer_id, last.base_sequence)
    );
    assert!(first.producer_epoch.0 < last.producer_epoch.0);
}

#[tokio::test]
async fn a_write_that_no_leader_takes_may_be_repeated() {
    let cluster = start().await;
    cluster.brokers[0].set_mode(ProduceMode::Refuse(PartitionError::NotEnoughReplicas, None));
    let records = json!({"records": [{"partition": 0}], "timeout_ms": 400});
    // On a busy machine, the broker's refusal can come too late.
    until("a certain refusal", async || {
        let response = post(&cluster, "records", records.clone()).await;
        response["status"] == 503 && response["results"][0]["outcome"] == "refused"
    })
    .await;
}

#[tokio::test]
async fn a_partition_without_a_leader_is_reported_and_keeps_the_search_open() {
    let cluster = start().await;
    cluster
        .brokers
        .iter()
        .for_each(|broker| broker.set_not_leader(10, hint(1, 0)));
    let response = post(&cluster, "records/search", json!({})).await;
    let problem = &response["problems"][0];
    assert!(
        response["done"] == false && problem["partition"] == 0 && problem["retried"] == true,
        "{response}"
    );
    cluster.brokers[0].state.not_leader_of.lock().clear();
    let next = json!({"cursor": response["cursor"]});
    until("the search ends", async || {
        post(&cluster, "records/search", next.clone()).await["done"] == true
    })
    .await;
}

/// The topic `t` is compacted.
async fn start_compacted() -> Cluster {
    let cluster = start().await;
    cluster.controller.change_image(|image| {
        let topic_id = image.topic_by_name("t").unwrap().topic_id;
        let topic = std::sync::Arc::make_mut(image.topics.get_mut(&topic_id).unwrap());
        topic
            .configs
            .insert("cleanup.policy".to_owned(), "compact".to_owned());
    });
    until("a search for the key", async || {
        write_tombstone(&cluster, false).await["results"][0]["key_not_found"] == true
    })
    .await;
    cluster
}

async fn write_tombstone(cluster: &Cluster, skip_key_search: bool) -> Value {
    let body = json!({"records": [{"key": "k"}], "skip_key_search": skip_key_search, "timeout_ms": 60_000});
    post(cluster, "records", body).await
}

#[tokio::test]
async fn a_tombstones_key_is_not_searched_above_the_fetch_quota() {
    let cluster = start_compacted().await;
    cluster.brokers[0].set_records(10, crate::testing::batch(&vec![0; 100_000]));
    cluster
        .set_quota("user", "consumer_byte_rate", Some(100.0))
        .await;
    let fetch = super::fetch_test::fetch("t", &[0], 10_000, 1 << 20);
    cluster.client(0).await.call(&fetch, 11).await;
    let written_count = batches(&cluster).len();
    let refused = write_tombstone(&cluster, false).await;
    assert_eq!(refused["status"], 429, "{refused}");
    assert_eq!(batches(&cluster).len(), written_count);
    let response = write_tombstone(&cluster, true).await;
    assert_eq!(response["results"][0]["outcome"], "written", "{response}");
}

#[tokio::test]
async fn a_third_search_for_keys_is_refused_and_other_writes_go_on() {
    let cluster = start_compacted().await;
    let broker = &cluster.brokers[0].state;
    *broker.log_start.lock() = Some(0);
    *broker.holds_fetches.lock() = true;
    let searches = futures::future::join(
        write_tombstone(&cluster, false),
        write_tombstone(&cluster, false),
    );
    let others = async {
        until("both searches read", async || {
            broker.fetches.lock().len() == 2
        })
        .await;
        let refused = write_tombstone(&cluster, false).await;
        assert_eq!(refused["status"], 503, "{refused}");
        let detail = refused["detail"].as_str().unwrap();
        assert!(detail.contains("the keys of other tombstones"), "{detail}");
        let response = write_tombstone(&cluster, true).await;
        assert_eq!(response["results"][0]["outcome"], "written", "{response}");
    };
    tokio::select! {
        ended = searches => panic!("{ended:?}"),
        () = others => {}
    }
}
