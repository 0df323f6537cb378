//! Batches that are larger than a fetch's share wait for memory. Here, two of them overdraw the pool.

use futures::future::join_all;

use super::authorization_test::samples::Sample as _;
use super::fetch_test::fetch;
use super::rest_records_test::http;
use super::*;
use crate::testing::batch;

/// More than the buffers of the sockets hold.
const BATCH_BYTES: usize = 12 << 20;
const POOL_BYTES: usize = 16 << 20;

async fn start() -> Cluster {
    let cluster = Cluster::start_with(1, |config| {
        config.limits.fetched_max_bytes = Some(POOL_BYTES);
        config.rest_listen = Some("127.0.0.1:0".to_owned());
    })
    .await;
    cluster.brokers[0].set_records(10, batch(&vec![0; BATCH_BYTES]));
    cluster
}

impl Cluster {
    /// Two consumers that have asked for the batch, and do not read.
    async fn overdraw(&self) -> [KafkaClient; 2] {
        let mut stuck = [self.client(0).await, self.client(0).await];
        for client in &mut stuck {
            client.send(&fetch("t", &[0], 60_000, 50 << 20), 11).await;
        }
        until("both have memory", async || {
            self.used_bytes("fetch").await > 2 * BATCH_BYTES
        })
        .await;
        stuck
    }
}

async fn gets_batch(client: &mut KafkaClient) -> bool {
    client.send(&fetch("t", &[0], 0, 50 << 20), 11).await;
    client.frame().await.unwrap().len() > BATCH_BYTES
}

async fn until_it_gets_batch(client: &mut KafkaClient) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !gets_batch(client).await {
        assert!(Instant::now() < deadline);
    }
}

#[tokio::test]
async fn large_batches_wait_while_the_pool_is_overdrawn_and_every_consumer_gets_one() {
    for withholds in [true, false] {
        let cluster = start().await;
        *cluster.brokers[0].state.ignores_first_batch_max.lock() = !withholds;
        cluster.brokers[1].set_records(11, batch(&[0; 1000]));
        let stuck = cluster.overdraw().await;
        let mut clients = join_all((0..4).map(|_| cluster.client(0))).await;
        assert_eq!(
            join_all(clients.iter_mut().map(gets_batch)).await,
            [false; 4]
        );
        assert!(cluster.used_bytes("fetch").await < POOL_BYTES + BATCH_BYTES);
        let small = clients[0].call(&fetch("t", &[1], 0, 50 << 20), 11).await;
        assert!(
            small.responses[0].partitions[0]
                .records
                .as_ref()
                .unwrap()
                .len()
                > 1000
        );
        drop(stuck);
        join_all(clients.iter_mut().map(until_it_gets_batch)).await;
    }
}

#[tokio::test]
async fn a_consumer_that_does_not_read_loses_its_memory_to_one_that_waits() {
    let cluster = start().await;
    let _stuck = cluster.overdraw().await;
    until_it_gets_batch(&mut cluster.client(0).await).await;
    let page = cluster.gateway.page("/metrics").await;
    assert!(page.contains(r#"reason="slow""#), "{page}");
}

#[tokio::test]
async fn a_large_batch_behind_small_records_is_in_the_same_answer() {
    let cluster = start().await;
    cluster.controller.add_topic("u", 20, &[Some(1), Some(1)]);
    let mut client = cluster.client(0).await;
    until("the gateway has the topic", async || {
        client.call(&all_topics(), 1).await.topics.len() == 2
    })
    .await;
    let batches = [batch(&[0; 20]), batch(&[0; 100_000])];
    for (group, records) in (20..).zip(&batches) {
        cluster.brokers[0].set_records(group, records.clone());
    }
    // The second fetch asks for enough at once.
    for requests in [2, 1] {
        let response = client.call(&fetch("u", &[0, 1], 0, 50 << 20), 11).await;
        let partitions = response.responses[0].partitions.iter();
        assert!(partitions.flat_map(|one| &one.records).eq(&batches));
        assert_eq!(
            cluster.brokers[0].state.fetches.lock().drain(..).count(),
            requests
        );
    }
}

#[tokio::test]
async fn a_share_fetch_acquires_a_large_batch_only_with_its_memory() {
    let cluster = start().await;
    let stuck = cluster.overdraw().await;
    let mut client = cluster.client(0).await;
    let mut request = k::ShareFetchRequest::sample(1);
    (request.max_bytes, request.topics[0].topic_id) = (50 << 20, cluster.topic_id());
    let mut gets_batch = async |max_wait_ms| {
        request.max_wait_ms = max_wait_ms;
        client.send(&request, 1).await;
        request.share_session_epoch += 1;
        client.frame().await.unwrap().len() > BATCH_BYTES
    };
    assert!(!gets_batch(0).await);
    drop(stuck);
    assert!(gets_batch(60_000).await);
}

#[tokio::test]
async fn the_rest_port_reads_no_records_while_the_pool_is_overdrawn() {
    let cluster = start().await;
    cluster.brokers[1].set_records(11, batch_with_headers(&[]));
    let stuck = cluster.overdraw().await;
    let address = cluster.gateway.rest_address.unwrap();
    let download = tokio::spawn(
        http()
            .get(format!("http://{address}/v1/topics/t/records/1/0"))
            .send(),
    );
    assert!(!gets_batch(&mut cluster.client(0).await).await);
    assert!(cluster.brokers[1].state.fetches.lock().is_empty());
    drop(stuck);
    assert_eq!(download.await.unwrap().unwrap().text().await.unwrap(), "v");
}
