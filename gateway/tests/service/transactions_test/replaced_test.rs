//! Requests of clients whose coordinator has been replaced.

use std::sync::Arc;

use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::BrokerId;
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use super::*;
use chronik_gateway_core::COORDINATOR_TIMEOUT;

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
    let timeouts = Instant::now() + COORDINATOR_TIMEOUT;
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
async fn a_silent_librdkafka_is_disconnected_only_between_its_offsets_and_its_commit() {
    let cluster = Cluster::with_coordinators().await;
    let mut offsets = k::AddOffsetsToTxnRequest::default();
    (offsets.transactional_id, offsets.group_id) = (ID.into(), "g".into());
    let mut other = cluster.client(0).await;
    other.call(&offsets, 0).await;
    let mut committed = cluster.library("librdkafka", "2.16.0").await;
    committed.call(&offsets, 0).await;
    committed.call(&end(true), 1).await;
    let mut stuck = cluster.library("librdkafka", "2.16.0").await;
    stuck.call(&offsets, 0).await;
    assert_eq!(stuck.frame().await, None);
    for mut client in [other, committed] {
        assert!(!client.call(&all_topics(), 1).await.brokers.is_empty());
    }
}
