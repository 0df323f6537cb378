//! Large requests wait in their sockets for memory. With the smallest budget, they share 20 MiB.

use super::*;
use crate::testing::batch;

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
async fn a_size_without_its_bytes_does_not_keep_the_memory() {
    let cluster = start().await;
    let mut silent = cluster.client(0).await;
    silent.call(&all_topics(), 1).await;
    silent.send_raw(&(90_i32 << 20).to_be_bytes()).await;
    let mut client = cluster.client(0).await;
    client.call(&all_topics(), 1).await;
    assert_eq!(produce_bytes(client, 0, 100 << 10).await, 0);
}
