//! Produce requests at the endpoint of a former leader.
//!
//! Invariant: each broker has an endpoint of its own.

use super::produce_test::numbered;
use super::protocol_test::api_versions;
use super::*;

impl Cluster {
    /// A new connection to a broker's endpoint.
    async fn client_of(&self, broker_id: i32) -> KafkaClient {
        let metadata = self.client(0).await.call(&all_topics(), 1).await;
        let mut brokers = metadata.brokers.iter();
        let port = brokers.find(|one| one.node_id == broker_id).unwrap().port;
        let mut addresses = self.gateway.kafka_addresses.iter();
        let address = addresses.find(|one| i32::from(one.port()) == port);
        KafkaClient::connect(*address.unwrap()).await
    }

    /// Like `client_of`, for a client that names its software.
    async fn library_of(&self, broker_id: i32) -> KafkaClient {
        let mut client = self.client_of(broker_id).await;
        assert_eq!(client.call(&api_versions(), 3).await.error_code, 0);
        client
    }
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
    let mut client = cluster.library_of(1).await;
    until("the client is served", async || {
        produce_code(&mut client, "t", 0, 10_000).await == 0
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
