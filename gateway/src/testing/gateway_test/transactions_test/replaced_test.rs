//! Requests of clients whose coordinator has been replaced.

use std::sync::Arc;

use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::BrokerId;
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use super::*;
use crate::handlers::coordinator::CALL_TIMEOUT;

impl Cluster {
    /// Broker 2 takes over all groups and transactions.
    async fn replace_coordinators(&self) {
        self.controller.change_image(|image| {
            for name in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
                let mut topic = (**image.topic_by_name(name).unwrap()).clone();
                for partition in topic.partitions.iter_mut() {
                    (partition.leader, partition.leader_epoch) =
                        (Some(BrokerId(2)), LeaderEpoch(2));
                }
                image.put_topic(Arc::new(topic));
            }
        });
        let (mut client, find) = (self.client(0).await, k::FindCoordinatorRequest::default());
        until("the gateway learns of it", async || {
            client.call(&find, 1).await.node_id == 2
        })
        .await;
    }
}

#[tokio::test]
async fn no_request_waits_for_a_frozen_coordinator_that_was_replaced() {
    let cluster = Cluster::with_coordinators().await;
    cluster.coordinator().unanswered = Some(0);
    let mut heartbeat = k::HeartbeatRequest::default();
    heartbeat.group_id = "g".into();
    let list = k::ListGroupsRequest::default();
    let timeouts = Instant::now() + CALL_TIMEOUT;
    let (ended, beaten, listed, ()) = tokio::join!(
        async { cluster.client(0).await.call(&end(true), 3).await.error_code },
        async { cluster.client(0).await.call(&heartbeat, 3).await.error_code },
        async { cluster.client(0).await.call(&list, 3).await.error_code },
        async {
            until("all wait", async || {
                cluster.coordinator().unanswered == Some(3)
            })
            .await;
            cluster.replace_coordinators().await;
        }
    );
    assert!(
        Instant::now() < timeouts,
        "the calls ran into their timeout"
    );
    assert_eq!(
        [ended, beaten, listed],
        [ErrorCode::CoordinatorNotAvailable.code(); 3]
    );
    // The outcome is unknown, so only the client may repeat the request.
    assert_eq!(cluster.brokers[1].state.coordinator.lock().ended, []);
}

#[tokio::test]
async fn librdkafka_is_sent_to_the_new_coordinator_once_although_the_endpoint_is_the_same() {
    let cluster = Cluster::with_coordinators().await;
    let mut topic = k::txn_offset_commit_request::TxnOffsetCommitRequestTopic::default();
    (topic.name, topic.partitions) = ("t".into(), vec![Default::default()]);
    let mut request = k::TxnOffsetCommitRequest::default();
    (request.transactional_id, request.group_id, request.topics) =
        (ID.into(), "g".into(), vec![topic]);
    let commit = async |client: &mut KafkaClient| {
        client.call(&request, 5).await.topics[0].partitions[0].error_code
    };
    let (mut librdkafka, mut other) = (cluster.client(0).await, cluster.client(0).await);
    let mut software = api_versions();
    software.client_software_name = "librdkafka".into();
    software.client_software_version = "2.16.0".into();
    librdkafka.call(&software, 3).await;
    assert_eq!(
        (commit(&mut librdkafka).await, commit(&mut other).await),
        (0, 0)
    );
    cluster.replace_coordinators().await;
    assert_eq!(
        commit(&mut librdkafka).await,
        ErrorCode::NotCoordinator.code()
    );
    assert_eq!(
        (commit(&mut librdkafka).await, commit(&mut other).await),
        (0, 0)
    );
}
