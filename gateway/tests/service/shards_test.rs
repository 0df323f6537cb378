//! Shards, and the streams to a broker that has shards: what goes where, and that the order holds.

use bytes::Bytes;
use chronik_service::shards::shard_for_raft_group;

use super::fetch_test::fetch;
use super::listeners_test::tls_test::Certificates;
use super::*;
use crate::testing::batch;
use crate::testing::fakes::broker::BrokerState;

const TIMEOUT_MS: i32 = 60_000;
const BULK: usize = 200_000;

impl Cluster {
    async fn with_shards(of_gateway: usize, of_brokers: usize) -> Self {
        let brokers = (1..=3).map(|id| {
            let broker = FakeBroker::start(id);
            *broker.state.shards.lock() = Some(of_brokers);
            broker
        });
        let cluster = Self::start_on(brokers.collect(), 1, |config| {
            config.worker_threads = of_gateway
        })
        .await;
        cluster.until_further_streams(0).await;
        cluster
    }

    async fn until_further_streams(&self, count: u32) {
        self.gateway
            .until_metric("broker_streams", |up| up == f64::from(6 + count))
            .await;
    }

    /// With one shard each, and the stream for bulk open.
    async fn after_bulk() -> Self {
        let cluster = Self::with_shards(1, 1).await;
        cluster.client(0).await.call(&sized(BULK), 7).await;
        cluster.until_further_streams(1).await;
        cluster
    }
}

fn sized(size: usize) -> k::ProduceRequest {
    let mut request = produce("t", 0, -1, TIMEOUT_MS);
    request.topic_data[0].partition_data[0].records = Some(batch(&vec![0; size]));
    request
}

async fn code(client: &mut KafkaClient) -> i16 {
    partition_of(&client.receive::<k::ProduceRequest>(7).await.1).error_code
}

/// For each produce request, whether it came on another stream than the first.
fn came_on_further(broker: &BrokerState) -> Vec<bool> {
    broker
        .produced_on
        .lock()
        .iter()
        .map(Option::is_some)
        .collect()
}

#[tokio::test]
async fn busy_connections_are_spread_whatever_lies_between_them() {
    let certificates = Certificates::new();
    let cluster =
        Cluster::with_outside(certificates.listener(), |config| config.worker_threads = 4).await;
    cluster.until_further_streams(0).await;
    let mut clients = Vec::new();
    for number in 0..32 {
        let mut client = if number < 16 {
            cluster.client(0).await
        } else {
            certificates.client(&cluster.gateway, None).await
        };
        client.call(&all_topics(), 1).await;
        if number % 4 == 0 {
            client.send(&sized(1), 7).await;
            client.send(&sized(BULK), 7).await;
            assert_eq!([code(&mut client).await, code(&mut client).await], [0, 0]);
        }
        clients.push(client);
    }
    for expected in [2.0, 0.0] {
        for shard in 0..4 {
            let name = format!("shard_clients{{shard=\"{shard}\",role=\"producer\"}}");
            cluster
                .gateway
                .until_metric(&name, |count| count == expected)
                .await;
        }
        clients.clear();
    }
}

#[tokio::test]
async fn each_partition_of_a_request_goes_to_the_shard_of_its_replica() {
    let cluster = Cluster::with_shards(1, 4).await;
    cluster.controller.add_topic("wide", 20, &[Some(1); 8]);
    let mut client = cluster.client(0).await;
    until("the gateway gets the topic", async || {
        client.call(&all_topics(), 1).await.topics.len() == 2
    })
    .await;
    let mut request = produce("wide", 0, -1, TIMEOUT_MS);
    request
        .topic_data
        .extend((1..8).flat_map(|index| produce("wide", index, -1, TIMEOUT_MS).topic_data));
    client.call(&request, 7).await;
    cluster.until_further_streams(3).await;
    let response = client.call(&request, 7).await;
    assert!(
        response
            .responses
            .iter()
            .all(|topic| topic.partition_responses[0].error_code == 0)
    );

    let broker = &cluster.brokers[0].state;
    let (requests, shards) = (
        broker.produced.lock().split_off(1),
        broker.produced_on.lock().split_off(1),
    );
    assert_eq!(requests.len(), 4);
    for (request, shard) in requests.iter().zip(shards) {
        assert!(
            request
                .partitions
                .iter()
                .all(|one| shard_for_raft_group(one.raft_group_id, 4) == shard.unwrap_or(0))
        );
    }
}

#[tokio::test]
async fn pipelined_requests_keep_their_order_while_streams_open() {
    let cluster = Cluster::with_shards(3, 4).await;
    let mut client = cluster.client(0).await;
    for size in (0..60).chain(BULK..BULK + 30) {
        client.send(&sized(size), 7).await;
    }
    for _ in 0..90 {
        assert_eq!(code(&mut client).await, 0);
    }
    let produced = cluster.brokers[0].state.produced.lock();
    assert!(produced.is_sorted_by_key(|request| request.partitions[0].records.len()));
}

#[tokio::test]
async fn bulk_changes_the_stream_only_when_earlier_requests_are_answered() {
    let cluster = Cluster::after_bulk().await;
    let (broker, mut client) = (&cluster.brokers[0], cluster.client(0).await);
    broker.set_mode(ProduceMode::Reverse(2));
    for sizes in [[1, BULK], [BULK, 1]] {
        for size in sizes {
            client.send(&sized(size), 7).await;
        }
        assert_eq!([code(&mut client).await, code(&mut client).await], [0, 0]);
    }
    assert_eq!(
        came_on_further(&broker.state)[1..],
        [false, false, true, true]
    );
}

#[tokio::test]
async fn a_request_that_waits_for_another_stream_fails_with_the_one_before_it() {
    let cluster = Cluster::after_bulk().await;
    let (broker, mut client) = (&cluster.brokers[0], cluster.client(0).await);
    broker.set_mode(ProduceMode::Hold);
    client.send(&sized(1), 7).await;
    client.send(&sized(BULK), 7).await;
    broker.state.wait_for_produced(2).await;
    cluster
        .gateway
        .until_metric("received_bytes_total", |bytes| bytes > 2.0 * BULK as f64)
        .await;
    broker.set_mode(ProduceMode::Refuse(PartitionError::NotLeader, None));
    broker.state.released.cancel();
    assert_eq!(
        code(&mut client).await,
        ErrorCode::NotLeaderOrFollower.code()
    );
    assert_eq!(
        code(&mut client).await,
        ErrorCode::NotLeaderOrFollower.code()
    );
    assert!(client.frame().await.is_none() && !came_on_further(&broker.state).contains(&true));
}

#[tokio::test]
async fn a_further_stream_breaks_alone_but_ends_with_the_first() {
    let cluster = Cluster::after_bulk().await;
    let (broker, mut client) = (&cluster.brokers[0], cluster.client(0).await);
    broker.set_mode(ProduceMode::Break);
    client.send(&sized(BULK), 7).await;
    assert_eq!(code(&mut client).await, ErrorCode::RequestTimedOut.code());

    broker.set_mode(ProduceMode::Respond);
    let mut client = cluster.client(0).await;
    client.call(&sized(BULK), 7).await;
    until("the stream is open again", async || {
        assert_eq!(produce_code(&mut client, "t", 0, TIMEOUT_MS).await, 0);
        broker.state.produced_on.lock().last() == Some(&Some(0))
    })
    .await;

    broker.set_mode(ProduceMode::Silent);
    broker.state.produced.lock().clear();
    client.send(&sized(BULK), 7).await;
    broker.state.wait_for_produced(1).await;
    broker.set_mode(ProduceMode::Break);
    produce_code(&mut cluster.client(0).await, "t", 0, TIMEOUT_MS).await;
    assert_eq!(code(&mut client).await, ErrorCode::RequestTimedOut.code());
}

#[tokio::test]
async fn a_consumer_that_catches_up_gets_pieces_on_another_stream_than_one_that_keeps_up() {
    let cluster = Cluster::with_shards(1, 1).await;
    let (mut client, request) = (cluster.client(0).await, fetch("t", &[0], 10_000, 8 << 20));
    let mut read = async |records: Bytes| {
        cluster.brokers[0].set_records(10, records.clone());
        assert!(
            client.call(&request, 11).await.responses[0].partitions[0].records == Some(records)
        );
    };
    let large = batch(&b"0123456".repeat(150_000));
    read(large.clone()).await;
    read(large.clone()).await;
    cluster.until_further_streams(1).await;
    for records in [large, batch(b"a"), batch(b"b")] {
        read(records).await;
    }
    for (name, expected) in [
        ("broker_links_up", 6.0),
        ("fetch_pieces_total", 12.0),
        ("broker_requests_total{stream=\"fetch\",size=\"bulk\"}", 2.0),
        // The first fetch takes two: it has no memory for its batch yet.
        (
            "broker_requests_total{stream=\"fetch\",size=\"small\"}",
            4.0,
        ),
    ] {
        cluster
            .gateway
            .until_metric(name, |count| count == expected)
            .await;
    }
}
