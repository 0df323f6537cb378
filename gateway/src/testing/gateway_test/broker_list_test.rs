//! Which brokers each client library gets, and under which addresses.

use chronik_types::id::BrokerId;
use chronik_types::topic_name::TRANSACTION_STATE;

use super::fetch_test::fetch;
use super::protocol_test::api_versions;
use super::*;
use crate::testing::hint;

impl Cluster {
    async fn librdkafka(&self, version: &str) -> KafkaClient {
        let (mut client, mut request) = (self.client(0).await, api_versions());
        request.client_software_name = "librdkafka".into();
        request.client_software_version = version.into();
        assert_eq!(client.call(&request, 3).await.error_code, 0);
        client
    }

    /// Fences broker 2, and waits until other clients no longer see it.
    async fn fence_second(&self) {
        self.controller.change_image(|image| {
            image.brokers.get_mut(&BrokerId(2)).unwrap().fenced = true;
        });
        let mut client = self.client(0).await;
        until("the broker is dropped", async || {
            hosts(&mut client).await.len() == 2
        })
        .await;
    }
}

async fn hosts(client: &mut KafkaClient) -> Vec<String> {
    let brokers = client.call(&all_topics(), 1).await.brokers;
    brokers.iter().map(|one| one.host.to_string()).collect()
}

fn labelled(broker_id: i32) -> String {
    format!("[127.0.0.1]broker-{broker_id}")
}

#[tokio::test]
async fn only_old_librdkafka_at_a_shared_endpoint_gets_labelled_hosts() {
    let plain = ["127.0.0.1"; 3];
    let apart = Cluster::start(3).await;
    assert_eq!(hosts(&mut apart.librdkafka("2.0.2").await).await, plain);
    let cluster = Cluster::start(1).await;
    assert_eq!(hosts(&mut cluster.client(0).await).await, plain);
    assert_eq!(hosts(&mut cluster.librdkafka("2.10.0").await).await, plain);
    let mut old = cluster.librdkafka("2.8.0").await;
    assert_eq!(hosts(&mut old).await, [1, 2, 3].map(labelled));

    // Another spelling in any other answer would make the client reconnect.
    let group = message!(k::FindCoordinatorRequest { key: "g".into() });
    let found = old.call(&group, 2).await;
    assert_eq!(&*found.host, labelled(found.node_id));
    cluster.brokers[0].set_not_leader(10, hint(2, 9));
    cluster.brokers[1].set_not_leader(10, hint(3, 10));
    cluster.brokers[2].set_not_leader(10, hint(1, 11));
    let refusal = ProduceMode::Refuse(PartitionError::NotLeader, Some(hint(2, 5)));
    cluster.brokers[0].set_mode(refusal);
    let moved = old
        .call(&produce("t", 0, -1, 1000), 10)
        .await
        .node_endpoints;
    assert_eq!(&*moved[0].host, labelled(moved[0].node_id));
    let mut request = fetch("", &[0], 0, 1 << 20);
    request.topics[0].topic_id = cluster.topic_id();
    let moved = old.call(&request, 16).await.node_endpoints;
    assert_eq!(&*moved[0].host, labelled(moved[0].node_id));
}

#[tokio::test]
async fn a_fenced_broker_stays_listed_for_librdkafka_if_transactions_are_used() {
    let cluster = Cluster::start(3).await;
    cluster.fence_second().await;
    let mut client = cluster.librdkafka("2.16.0").await;
    assert_eq!(hosts(&mut client).await.len(), 2);
    cluster
        .controller
        .add_topic(TRANSACTION_STATE, 90, &[Some(2)]);
    until("the broker is listed", async || {
        hosts(&mut client).await.len() == 3
    })
    .await;
    let metadata = client.call(&all_topics(), 5).await;
    let partition = &metadata.topics[0].partitions[0];
    assert_eq!(partition.leader_id, -1);
    assert_eq!(partition.offline_replicas, [2]);
    assert_eq!(hosts(&mut cluster.client(0).await).await.len(), 2);
}

#[tokio::test]
async fn a_fenced_broker_that_leads_is_shown_while_the_controllers_are_down() {
    let cluster = Cluster::start(1).await;
    cluster.fence_second().await;
    let mut client = cluster.client(0).await;
    drop(cluster.controller);
    cluster.brokers[0].set_not_leader(10, hint(2, 9));
    client.call(&fetch("t", &[0], 0, 1 << 20), 11).await;
    until("the new leader is shown", async || {
        let metadata = client.call(&all_topics(), 1).await;
        metadata.brokers.len() == 3 && metadata.topics[0].partitions[0].leader_id == 2
    })
    .await;
}
