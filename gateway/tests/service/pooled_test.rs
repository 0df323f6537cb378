//! Listeners without `broker-addresses`: brokers that share an endpoint, and produce requests at that of a former
//! leader.

use super::addresses_test::{assert_one_node, nodes};
use super::produce_test::numbered;
use super::protocol_test::api_versions;
use super::*;

impl Cluster {
    async fn on_one_endpoint() -> Self {
        Self::start_with(1, |config| config.broker_addresses.clear()).await
    }

    /// Like `client_of`, for a client that names its software.
    async fn library_of(&self, broker_id: i32) -> KafkaClient {
        let mut client = self.client_of(broker_id).await;
        assert_eq!(client.call(&api_versions(), 3).await.error_code, 0);
        client
    }
}

#[tokio::test]
async fn only_java_sees_several_nodes_at_one_endpoint() {
    let cluster = Cluster::on_one_endpoint().await;
    let mut java = cluster.library("apache-kafka-java", "4.3.1").await;
    let address = cluster.gateway.kafka_addresses[0];
    assert_eq!(nodes(&mut java).await, [1, 2, 3].map(|id| (id, address)));
    assert_one_node(&cluster, &mut cluster.client(0).await).await;
}

#[tokio::test]
async fn two_endpoints_are_two_nodes() {
    let cluster = Cluster::start(2).await;
    let nodes = nodes(&mut cluster.client(0).await).await;
    assert_eq!(nodes.len(), 2);
    assert_ne!(nodes[0].1, nodes[1].1);
}

#[tokio::test]
async fn a_produce_request_without_topics_is_not_acknowledged() {
    let cluster = Cluster::on_one_endpoint().await;
    let (mut client, mut request) = (cluster.client(0).await, produce("t", 0, -1, 1000));
    request.topic_data.clear();
    client.send(&request, 7).await;
    assert_eq!(client.frame().await, None);
}

#[tokio::test]
async fn a_new_connection_to_a_former_leader_is_refused() {
    let cluster = Cluster::start(3).await;
    cluster.replace_leader().await;
    for _reconnect in 0..2 {
        let code = produce_code(&mut cluster.library_of(1).await, "t", 0, 10_000).await;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    }
    let mut moved = cluster.library_of(2).await;
    assert_eq!(produce_code(&mut moved, "t", 0, 10_000).await, 0);
}

#[tokio::test]
async fn a_client_that_stays_with_a_former_leader_is_served_in_the_end() {
    let cluster = Cluster::start(3).await;
    cluster.replace_leader().await;
    until("the client is served", async || {
        produce_code(&mut cluster.library_of(1).await, "t", 0, 10_000).await == 0
    })
    .await;
}

#[tokio::test]
async fn any_endpoint_takes_batches_that_a_move_cannot_swap() {
    let cluster = Cluster::start(3).await;
    let before_any_change = produce_code(&mut cluster.library_of(3).await, "t", 0, 10_000).await;
    assert_eq!(before_any_change, 0);
    cluster.replace_leader().await;
    let idempotent = cluster.library_of(1).await.call(&numbered(0), 7).await;
    assert_eq!(partition_of(&idempotent).error_code, 0);
    let unnamed = produce_code(&mut cluster.client_of(1).await, "t", 0, 10_000).await;
    assert_eq!(unnamed, 0);
}
