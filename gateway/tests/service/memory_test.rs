//! Large requests wait in their sockets for memory. With the smallest budget, they share 20 MiB.

use futures::future::join_all;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::fetch_test::fetch;
use super::*;
use crate::testing::batch;

const POOL_BYTES: usize = 20 << 20;

async fn start() -> Cluster {
    Cluster::start_with(1, |config| config.memory_budget_bytes = Some(128 << 20)).await
}

async fn produce_bytes(mut client: KafkaClient, partition: i32, bytes: usize) -> i16 {
    let mut request = produce("t", partition, -1, 120_000);
    request.topic_data[0].partition_data[0].records = Some(batch(&vec![0; bytes]));
    partition_of(&client.call(&request, 7).await).error_code
}

#[tokio::test]
async fn a_request_above_the_pool_passes_and_holds_up_only_large_ones() {
    let cluster = start().await;
    let taken = |broker: usize| cluster.brokers[broker].state.produced.lock().len();
    cluster.brokers[0].set_mode(ProduceMode::Hold);
    let first = tokio::spawn(produce_bytes(cluster.client(0).await, 0, 21 << 20));
    until("the broker has the first", async || taken(0) == 1).await;
    let second = tokio::spawn(produce_bytes(cluster.client(0).await, 1, 100 << 10));
    for count in 1..=5 {
        assert_eq!(produce_bytes(cluster.client(0).await, 1, 10).await, 0);
        assert_eq!(taken(1), count);
    }
    cluster.brokers[0].state.released.cancel();
    assert_eq!((first.await.unwrap(), second.await.unwrap()), (0, 0));
}

#[tokio::test]
async fn sizes_without_their_bytes_take_no_memory_and_delay_no_request() {
    let cluster = start().await;
    let mut silent = join_all((0..40).map(|_| cluster.client(0))).await;
    for client in &mut silent {
        client.send_raw(&(100_i32 << 20).to_be_bytes()).await;
    }
    until("only the sizes count", async || {
        cluster.used_bytes("requests").await == 40 * 4
    })
    .await;
    assert_eq!(produce_bytes(cluster.client(0).await, 0, 200_000).await, 0);
}

#[tokio::test]
async fn half_read_requests_that_fill_the_pool_all_end_within_its_bound() {
    const REQUEST_BYTES: usize = 4 << 20;
    let cluster = start().await;
    let mut request = produce("t", 0, -1, 120_000);
    request.topic_data[0].partition_data[0].records = Some(batch(&vec![0; REQUEST_BYTES - 1000]));
    let is_full = CancellationToken::new();
    let send = async |_| {
        let mut client = cluster.client(0).await;
        let frame = client.encode(&request, 7);
        let (begun, rest) = frame.split_at(REQUEST_BYTES * 3 / 4);
        client.send_raw(begun).await;
        is_full.cancelled().await;
        client.send_raw(rest).await;
        partition_of(&client.receive::<k::ProduceRequest>(7).await.1).error_code
    };
    let watch = async {
        loop {
            let used = cluster.used_bytes("requests").await;
            assert!(used < POOL_BYTES + REQUEST_BYTES, "{used}");
            if used >= POOL_BYTES {
                is_full.cancel();
            }
        }
    };
    tokio::select! {
        codes = timeout(Duration::from_secs(120), join_all((0..16).map(send))) => assert_eq!(codes.unwrap(), [0; 16]),
        () = watch => {}
    }
}

#[tokio::test]
async fn a_large_request_behind_a_long_poll_stays_in_its_socket() {
    let cluster = start().await;
    *cluster.brokers[0].state.holds_fetches.lock() = true;
    let mut client = cluster.client(0).await;
    client.send(&fetch("t", &[0], 60_000, 1 << 20), 11).await;
    let mut request = produce("t", 1, -1, 120_000);
    request.topic_data[0].partition_data[0].records = Some(batch(&vec![0; 100_000]));
    client.send(&request, 7).await;
    assert_eq!(produce_bytes(cluster.client(0).await, 2, 200_000).await, 0);
    until("no request has memory", async || {
        cluster.used_bytes("requests").await + cluster.used_bytes("queued").await < 10_000
    })
    .await;
    cluster.brokers[0].set_records(10, batch(&[0]));
    cluster.brokers[0].state.released.cancel();
    client.frame().await.unwrap();
    assert_eq!(
        partition_of(&client.receive::<k::ProduceRequest>(7).await.1).error_code,
        0
    );
}
