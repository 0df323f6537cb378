//! Transactions: every request in every version, and how transactional batches get their coordinator's confirmation.
//!
//! Broker 1 leads partition 0 of "t" and all partitions with coordinators. Its clock is not the gateway's.

mod produce_test;
mod replaced_test;

use std::sync::atomic::Ordering;

use chronik_proto::v1::TransactionError;
use chronik_types::id::ProducerId;
use parking_lot::MutexGuard;

use super::protocol_test::api_versions;
use super::*;
use crate::testing::fakes::broker::transactions::{CLOCK_MS, Coordinator};

const ID: &str = "payments-1";

impl Cluster {
    /// Starts a cluster in which both kinds of coordinators exist.
    pub(super) async fn with_coordinators() -> Cluster {
        Cluster::start(1).await.add_coordinators().await
    }

    async fn add_coordinators(self) -> Cluster {
        let mut client = self.client(0).await;
        for key_type in [0, 1] {
            let mut find = k::FindCoordinatorRequest::default();
            find.key = ID.into();
            find.key_type = key_type;
            let found = client.call(&find, 1).await;
            assert_eq!((found.error_code, found.node_id), (0, 1), "{key_type}");
        }
        self
    }

    pub(super) fn coordinator(&self) -> MutexGuard<'_, Coordinator> {
        self.brokers[0].state.coordinator.lock()
    }

    /// Sets the errors that the coordinator returns next.
    fn refuse(&self, errors: impl IntoIterator<Item = TransactionError>) {
        self.coordinator().errors.extend(errors);
    }
}

fn init(transactional_id: Option<&str>) -> k::InitProducerIdRequest {
    let mut request = k::InitProducerIdRequest::default();
    request.transactional_id = transactional_id.map(Into::into);
    request.transaction_timeout_ms = 60_000;
    (request.producer_id, request.producer_epoch) = (-1, -1);
    request
}

pub fn end(commit: bool) -> k::EndTxnRequest {
    let mut request = k::EndTxnRequest::default();
    request.transactional_id = ID.into();
    (request.producer_id, request.producer_epoch) = (7, 3);
    request.committed = commit;
    request
}

#[tokio::test]
async fn a_transactional_id_gets_a_producer_in_every_version() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    for version in 0..=5 {
        let new = client.call(&init(Some(ID)), version).await;
        assert_eq!((new.error_code, new.producer_epoch), (0, 0), "{version}");
        assert!(new.producer_id >= 0, "{version}");
        if version >= 3 {
            let mut again = init(Some(ID));
            (again.producer_id, again.producer_epoch) = (7, 3);
            let again = client.call(&again, version).await;
            assert_eq!((again.producer_id, again.producer_epoch), (7, 4));
            let mut half = init(Some(ID));
            half.producer_id = 7;
            let code = client.call(&half, version).await.error_code;
            assert_eq!(code, ErrorCode::InvalidRequest.code());
        }
        cluster.refuse([TransactionError::Fenced]);
        let fenced = match version {
            0..4 => ErrorCode::InvalidProducerEpoch,
            _ => ErrorCode::ProducerFenced,
        };
        let refused = client.call(&init(Some(ID)), version).await;
        let seen = (
            refused.error_code,
            refused.producer_id,
            refused.producer_epoch,
        );
        assert_eq!(seen, (fenced.code(), -1, -1), "{version}");
    }
}

#[tokio::test]
async fn a_new_producer_does_not_inherit_a_stored_id_that_other_clusters_use_too() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let stored = [(ID.to_owned(), 5000)];
    cluster.coordinator().producer_ids.extend(stored);
    let renewed = client.call(&init(Some(ID)), 5).await.producer_id;
    assert!(ProducerId(renewed).is_unique_across_clusters(), "{renewed}");
}

#[tokio::test]
async fn partitions_and_offsets_are_added_in_every_version() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let topic = |name: &str, partitions: &[i32]| {
        let mut topic = k::add_partitions_to_txn_request::AddPartitionsToTxnTopic::default();
        topic.name = name.into();
        topic.partitions = partitions.to_vec();
        topic
    };
    let codes = |topics: &[k::add_partitions_to_txn_response::AddPartitionsToTxnTopicResult]| {
        let partitions = topics.iter().flat_map(|topic| &topic.results_by_partition);
        let codes = partitions.map(|p| (p.partition_index, p.partition_error_code));
        codes.collect::<Vec<_>>()
    };
    let (unknown, untried) = (
        ErrorCode::UnknownTopicOrPartition.code(),
        ErrorCode::OperationNotAttempted.code(),
    );
    for version in 0..=3 {
        let mut request = k::AddPartitionsToTxnRequest::default();
        request.v3_and_below_transactional_id = ID.into();
        request.v3_and_below_producer_id = 7;
        request.v3_and_below_topics = vec![topic("t", &[0, 1])];
        // The previous transaction is not complete yet, and the gateway asks again.
        cluster.refuse([TransactionError::Concurrent]);
        let added = client.call(&request, version).await;
        let all = codes(&added.results_by_topic_v3_and_below);
        assert_eq!(all, [(0, 0), (1, 0)], "{version}");
        request.v3_and_below_topics = vec![topic("t", &[0, 77])];
        let refused = client.call(&request, version).await;
        let all = codes(&refused.results_by_topic_v3_and_below);
        assert_eq!(all, [(0, untried), (77, unknown)], "{version}");
        request.v3_and_below_topics = vec![topic("__consumer_offsets", &[0])];
        let refused = client.call(&request, version).await;
        let all = codes(&refused.results_by_topic_v3_and_below);
        assert_eq!(all, [(0, ErrorCode::TopicAuthorizationFailed.code())]);
    }
    for version in 4..=5 {
        let transaction = |verify_only, partitions| {
            let mut one =
                k::add_partitions_to_txn_request::AddPartitionsToTxnTransaction::default();
            one.transactional_id = ID.into();
            one.verify_only = verify_only;
            one.topics = vec![topic("t", partitions)];
            one
        };
        let mut request = k::AddPartitionsToTxnRequest::default();
        request.transactions = vec![
            transaction(false, &[2]),
            transaction(true, &[2]),
            transaction(true, &[1]),
        ];
        let response = client.call(&request, version).await;
        let results = response.results_by_transaction.iter();
        let results: Vec<_> = results.map(|one| codes(&one.topic_results)).collect();
        let absent = ErrorCode::TransactionAbortable.code();
        assert_eq!(results, [[(2, 0)], [(2, 0)], [(1, absent)]], "{version}");
    }
    for version in 0..=4 {
        let mut request = k::AddOffsetsToTxnRequest::default();
        request.transactional_id = ID.into();
        request.group_id = "g".into();
        cluster.refuse([TransactionError::Concurrent]);
        assert_eq!(client.call(&request, version).await.error_code, 0);
        // More than the gateway repeats its question.
        cluster.refuse([TransactionError::Concurrent; 100]);
        let code = client.call(&request, version).await.error_code;
        assert_eq!(code, ErrorCode::ConcurrentTransactions.code(), "{version}");
        cluster.coordinator().errors.clear();
    }
    let coordinator = cluster.coordinator();
    let of_offsets = |(topic, _): &&(v1::TopicPartitions, u32)| topic.topic == "__consumer_offsets";
    assert_eq!(coordinator.added.iter().filter(of_offsets).count(), 5);
}

#[tokio::test]
async fn transactions_end_in_every_version() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    for version in 0..=5 {
        let ended = client.call(&end(version % 2 == 0), version).await;
        assert_eq!(ended.error_code, 0, "{version}");
        if version >= 5 {
            assert_eq!((ended.producer_id, ended.producer_epoch), (7, 4));
        }
        // An unknown outcome: the client has to ask again.
        cluster.refuse([TransactionError::TimedOut, TransactionError::Fenced]);
        let unknown = client.call(&end(true), version).await.error_code;
        assert_eq!(unknown, ErrorCode::CoordinatorNotAvailable.code());
        let fenced = match version {
            0..2 => ErrorCode::InvalidProducerEpoch,
            _ => ErrorCode::ProducerFenced,
        };
        let code = client.call(&end(true), version).await.error_code;
        assert_eq!(code, fenced.code(), "{version}");
    }
    let mut last = end(true);
    last.producer_epoch = 32_766;
    client.call(&last, 5).await;
    let coordinator = cluster.coordinator();
    let ended = coordinator.ended.iter();
    let seen: Vec<_> = ended.map(|e| (e.commit, e.transaction_version)).collect();
    let expected = [(true, 0), (false, 0), (true, 0), (false, 0), (true, 0)];
    assert_eq!(seen[..5], expected);
    assert_eq!(seen[5..], [(false, 2), (true, 2)]);
    // Only the last epoch needs a new producer id.
    let new_ids = coordinator.ended.iter().map(|e| e.new_producer_id >= 0);
    assert_eq!(new_ids.filter(|is_new| *is_new).count(), 1);
    let arrived = coordinator.ended.iter().map(|e| e.arrived_ms);
    for arrived_ms in arrived {
        assert!((CLOCK_MS - 30_000..CLOCK_MS + 30_000).contains(&arrived_ms));
    }
}

#[tokio::test]
async fn a_request_whose_client_has_given_up_ends_no_transaction() {
    let cluster = Cluster::with_coordinators().await;
    for _ in 0..10 {
        let mut client = cluster.client(0).await;
        // The gateway now waits for the next request.
        client.call(&all_topics(), 1).await;
        client.send_and_disconnect(&end(false), 4);
        let mut next = cluster.client(0).await;
        assert_eq!(next.call(&end(true), 4).await.error_code, 0);
    }
    let coordinator = cluster.coordinator();
    assert!(coordinator.ended.iter().all(|ended| ended.commit));
}

#[tokio::test]
async fn the_closing_alert_of_tls_shows_that_a_client_has_given_up() {
    let certificates = listeners_test::tls_test::Certificates::new();
    let cluster = Cluster::with_outside(certificates.listener(), |_| {}).await;
    let cluster = cluster.add_coordinators().await;
    for _ in 0..10 {
        let mut client = certificates.client(&cluster.gateway, None).await;
        // Looking ahead loses no pipelined request.
        for _ in 0..3 {
            client.send(&end(true), 4).await;
        }
        for _ in 0..3 {
            assert_eq!(client.receive::<k::EndTxnRequest>(4).await.1.error_code, 0);
        }
        client.send_and_disconnect(&end(false), 4);
    }
    assert!(cluster.coordinator().ended.iter().all(|ended| ended.commit));
}

#[tokio::test]
async fn offsets_are_committed_with_a_transaction_in_every_version() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let partition = |index| {
        let mut partition =
            k::txn_offset_commit_request::TxnOffsetCommitRequestPartition::default();
        partition.partition_index = index;
        partition.committed_offset = 42;
        partition
    };
    let mut topic = k::txn_offset_commit_request::TxnOffsetCommitRequestTopic::default();
    (topic.name, topic.topic_id) = ("t".into(), cluster.topic_id());
    topic.partitions = [0, 77].map(partition).to_vec();
    let mut request = k::TxnOffsetCommitRequest::default();
    request.transactional_id = ID.into();
    request.group_id = "g".into();
    (request.producer_id, request.producer_epoch) = (7, 3);
    request.topics = vec![topic];
    let mut commit = async |version| {
        let response = client.call(&request, version).await;
        let partitions = response.topics[0].partitions.iter();
        let codes: Vec<i16> = partitions.map(|p| p.error_code).collect();
        assert_eq!(codes[1], ErrorCode::UnknownTopicOrPartition.code());
        codes[0]
    };
    // Nothing has added the group's partition yet.
    assert_eq!(commit(3).await, ErrorCode::InvalidTxnState.code());
    assert_eq!(commit(4).await, ErrorCode::TransactionAbortable.code());
    assert_eq!((commit(5).await, commit(6).await), (0, 0));
    for version in 0..=4 {
        assert_eq!(commit(version).await, 0, "{version}");
    }
    cluster.refuse([TransactionError::Loading; 2]);
    let (loading, absent) = (
        ErrorCode::CoordinatorLoadInProgress.code(),
        ErrorCode::CoordinatorNotAvailable.code(),
    );
    assert_eq!((commit(1).await, commit(2).await), (absent, loading));
    let other_id = kafka_wire_core::Uuid::from_bytes([9; 16]);
    request.topics[0].topic_id = other_id;
    let unknown = client.call(&request, 6).await.topics.remove(0);
    assert_eq!(
        (unknown.topic_id, unknown.partitions[0].error_code),
        (other_id, ErrorCode::UnknownTopicId.code())
    );
    let coordinator = cluster.coordinator();
    let committed = coordinator.committed.iter();
    let markers: Vec<_> = committed.filter_map(|c| c.confirmation).collect();
    let markers: Vec<_> = markers.iter().map(|c| c.last_marker).collect();
    let verified = Some(17);
    assert_eq!(
        markers,
        [None, None, verified, verified, verified, verified, verified]
    );
}

#[tokio::test]
async fn pending_offsets_are_unstable_for_clients_that_ask() {
    let cluster = Cluster::with_coordinators().await;
    let state = &cluster.brokers[0].state;
    state.has_unstable_offsets.store(true, Ordering::Relaxed);
    let mut client = cluster.client(0).await;
    for version in 7..=9 {
        for (require_stable, code) in [(false, 0), (true, ErrorCode::UnstableOffsetCommit.code())] {
            let mut request = k::OffsetFetchRequest::default();
            request.require_stable = require_stable;
            let seen = if version < 8 {
                request.group_id = "g".into();
                request.topics = None;
                let response = client.call(&request, version).await;
                let partition = &response.topics[0].partitions[0];
                (response.error_code, partition.error_code)
            } else {
                let mut group = k::offset_fetch_request::OffsetFetchRequestGroup::default();
                group.group_id = "g".into();
                group.topics = None;
                request.groups = vec![group];
                let response = client.call(&request, version).await;
                let group = &response.groups[0];
                (group.error_code, group.topics[0].partitions[0].error_code)
            };
            assert_eq!(seen, (0, code), "{version}");
        }
    }
}

#[tokio::test]
async fn transactions_and_producers_are_described() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let mut request = k::DescribeTransactionsRequest::default();
    request.transactional_ids = [ID, "missing", ""].map(Into::into).to_vec();
    let states = client.call(&request, 0).await.transaction_states;
    let codes: Vec<i16> = states.iter().map(|state| state.error_code).collect();
    let (missing, empty) = (
        ErrorCode::TransactionalIdNotFound,
        ErrorCode::InvalidRequest,
    );
    assert_eq!(codes, [0, missing.code(), empty.code()]);
    assert_eq!(&*states[0].transaction_state, "Ongoing");
    assert_eq!(states[0].topics[0].partitions, [0, 2]);

    let mut topic = k::describe_producers_request::TopicRequest::default();
    topic.name = "t".into();
    topic.partition_indexes = vec![0, 1, 77];
    let mut request = k::DescribeProducersRequest::default();
    request.topics = vec![topic];
    let topics = client.call(&request, 0).await.topics;
    let partitions = topics[0].partitions.iter();
    let seen: Vec<_> = partitions
        .map(|p| (p.error_code, p.active_producers.len()))
        .collect();
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(seen, [(0, 1), (0, 1), (unknown, 0)]);
    let producer = &topics[0].partitions[0].active_producers[0];
    assert_eq!(
        (producer.producer_id, producer.current_txn_start_offset),
        (7, 5)
    );
}

#[tokio::test]
async fn transactions_are_listed_with_every_filter() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    for version in 0..=2 {
        let mut list = async |change: fn(&mut k::ListTransactionsRequest)| {
            let mut request = k::ListTransactionsRequest::default();
            change(&mut request);
            let response = client.call(&request, version).await;
            let unknown = response.unknown_state_filters.len();
            (
                response.error_code,
                response.transaction_states.len(),
                unknown,
            )
        };
        // The one endpoint represents all three brokers.
        assert_eq!(list(|_| {}).await, (0, 3, 0), "{version}");
        let states = list(|r| r.state_filters = vec!["Ongoing".into(), "x".into()]);
        assert_eq!(states.await, (0, 3, 1));
        assert_eq!(list(|r| r.producer_id_filters = vec![8]).await, (0, 0, 0));
        if version >= 1 {
            assert_eq!(list(|r| r.duration_filter = 4999).await, (0, 3, 0));
            assert_eq!(list(|r| r.duration_filter = 5000).await, (0, 0, 0));
        }
        if version >= 2 {
            let some = list(|r| r.transactional_id_pattern = Some("id-of-[12]".into()));
            assert_eq!(some.await, (0, 2, 0));
            let invalid = list(|r| r.transactional_id_pattern = Some("[".into()));
            assert_eq!(invalid.await.0, ErrorCode::InvalidRegularExpression.code());
        }
    }
}

#[tokio::test]
async fn markers_reach_the_leaders_of_their_partitions() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in 1..=2 {
        let mut topic = k::write_txn_markers_request::WritableTxnMarkerTopic::default();
        topic.name = "t".into();
        topic.partition_indexes = vec![0, 1, 77];
        let mut marker = k::write_txn_markers_request::WritableTxnMarker::default();
        (marker.producer_id, marker.producer_epoch) = (7, 3);
        marker.topics = vec![topic];
        if version >= 2 {
            marker.transaction_version = 2;
        }
        let mut request = k::WriteTxnMarkersRequest::default();
        request.markers = vec![marker];
        let response = client.call(&request, version).await;
        let partitions = response.markers[0].topics[0].partitions.iter();
        let codes: Vec<i16> = partitions.map(|p| p.error_code).collect();
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(codes, [0, 0, unknown], "{version}");
    }
    for broker in &cluster.brokers[..2] {
        let markers = broker.state.markers.lock();
        let seen: Vec<_> = markers.iter().map(|m| m.transaction_version).collect();
        assert_eq!(seen, [0, 2]);
        assert!(markers.iter().all(|marker| !marker.commit));
    }
}

#[tokio::test]
async fn features_have_their_highest_levels_and_cannot_be_changed() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let request = api_versions();
    for version in 3..=5 {
        let response = client.call(&request, version).await;
        let levels = response.finalized_features.iter();
        let levels: Vec<_> = levels.map(|f| (&*f.name, f.max_version_level)).collect();
        let expected = [
            ("group.version", 1),
            ("metadata.version", 25),
            ("share.version", 2),
            ("transaction.version", 2),
        ];
        assert_eq!(levels, expected, "{version}");
        let supported = response.supported_features.len();
        assert_eq!(supported, 1 + 3 * usize::from(version >= 4), "{version}");
    }
    // Changes of the image reach the gateway a moment later.
    until(
        "the epoch of the features is the current revision",
        async || {
            let response = client.call(&request, 5).await;
            let revision = cluster.controller.image.borrow().revision;
            response.finalized_features_epoch == revision as i64
        },
    )
    .await;
    for version in 0..=2 {
        for (feature, level, refused) in [
            ("transaction.version", 2, false),
            ("transaction.version", 1, true),
            ("group.version", 1, false),
            ("other.version", 1, true),
        ] {
            let mut update = k::update_features_request::FeatureUpdateKey::default();
            update.feature = feature.into();
            update.max_version_level = level;
            let mut request = k::UpdateFeaturesRequest::default();
            request.feature_updates = vec![update];
            let response = client.call(&request, version).await;
            let code = match refused {
                true => ErrorCode::InvalidUpdateVersion.code(),
                false => 0,
            };
            assert_eq!(response.error_code, code, "{feature} {level}");
            let has_result = !refused && version < 2;
            assert_eq!(response.results.len(), usize::from(has_result));
        }
    }
}
