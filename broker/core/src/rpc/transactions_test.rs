//! Tests of the service `Transactions`, as gateways call it.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_broker_testing::wait::{until, within};
use chronik_coordinator::consumer_group::{GroupConfig, GroupCoordinators};
use chronik_coordinator::testing::memory_log::MemoryLog;
use chronik_coordinator::testing::resources;
use chronik_coordinator::transactions::markers::MarkerTransport;
use chronik_coordinator::transactions::{TransactionConfig, TransactionCoordinators};
use chronik_proto::v1::transactions_server::Transactions as _;
use chronik_proto::v1::{self, TransactionError as E};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::RaftGroupId;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::transactions::TransactionsService;

const TRANSACTIONS: u64 = 1;
const GROUPS: u64 = 2;
/// A partition that this broker does not lead.
const FOLLOWED: u64 = 3;

/// No broker can be reached.
struct Nowhere;

impl MarkerTransport for Nowhere {
    fn write<'a>(
        &'a self,
        _: &'a str,
        _: Vec<v1::PartitionMarker>,
    ) -> BoxFuture<'a, Option<Vec<v1::PartitionMarkerResult>>> {
        Box::pin(async { None })
    }
}

async fn service() -> TransactionsService {
    let stop = CancellationToken::new();
    // The coordinator waits for a newer image, and so for its partitions.
    let image = Arc::new(ArcSwap::from_pointee(ClusterImage::default()));
    let config = TransactionConfig::default();
    let transactions =
        TransactionCoordinators::new(config, image, Arc::new(Nowhere), resources(), stop.clone());
    let groups = Arc::new(GroupCoordinators::new(
        GroupConfig::default(),
        resources(),
        stop,
    ));
    let logs = HashMap::from([TRANSACTIONS, GROUPS, FOLLOWED].map(|id| (id, MemoryLog::new())));
    transactions.start(RaftGroupId(TRANSACTIONS), logs[&TRANSACTIONS].clone());
    transactions.start(RaftGroupId(FOLLOWED), logs[&FOLLOWED].clone());
    groups.start(RaftGroupId(GROUPS), logs[&GROUPS].clone());
    logs[&TRANSACTIONS].lead(1);
    logs[&GROUPS].lead(1);
    let coordinator = transactions.get(RaftGroupId(TRANSACTIONS)).unwrap();
    until("it leads", || coordinator.check_leading().is_ok()).await;
    let group = groups.get(RaftGroupId(GROUPS)).unwrap();
    until("it leads", || group.peek(|_| ()).is_ok()).await;
    TransactionsService::new(Arc::new(transactions), groups)
}

async fn response_of<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> T {
    within(call).await.unwrap().into_inner()
}

fn init(raft_group_id: u64, arrived_ms: i64) -> Request<v1::InitProducerRequest> {
    Request::new(v1::InitProducerRequest {
        raft_group_id,
        arrived_ms,
        transactional_id: "a".to_owned(),
        timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        new_producer_id: 7,
    })
}

fn add(verify_only: bool, partitions: Vec<i32>) -> Request<v1::AddPartitionsRequest> {
    Request::new(v1::AddPartitionsRequest {
        raft_group_id: TRANSACTIONS,
        arrived_ms: now_ms(),
        transactional_id: "a".to_owned(),
        producer_id: 7,
        producer_epoch: 0,
        topics: vec![v1::TopicPartitions {
            topic: "t".to_owned(),
            partitions,
        }],
        verify_only,
        transaction_version: 2,
        image_revision: 9,
    })
}

#[tokio::test]
async fn a_transaction_goes_through_the_service() {
    let began_ms = now_ms();
    let service = service().await;
    let producer = response_of(service.init_producer(init(TRANSACTIONS, now_ms()))).await;
    assert_eq!((producer.producer_id, producer.producer_epoch), (7, 0));
    assert!(producer.error() == E::None && producer.clock_ms >= began_ms);
    let added = response_of(service.add_partitions(add(false, vec![0, 1]))).await;
    assert_eq!((added.error(), added.missing.len()), (E::None, 0));
    let checked = response_of(service.add_partitions(add(true, vec![1, 2]))).await;
    assert_eq!(checked.missing[0].partitions, vec![2]);

    let end = v1::EndTransactionRequest {
        raft_group_id: TRANSACTIONS,
        arrived_ms: now_ms(),
        transactional_id: "a".to_owned(),
        producer_id: 7,
        producer_epoch: 0,
        commit: true,
        transaction_version: 2,
        new_producer_id: -1,
    };
    let ended = response_of(service.end_transaction(Request::new(end))).await;
    assert_eq!((ended.error(), ended.producer_epoch), (E::None, 1));

    let describe = v1::DescribeTransactionsRequest {
        raft_group_id: TRANSACTIONS,
        transactional_ids: vec!["a".to_owned(), "b".to_owned(), String::new()],
    };
    let described = response_of(service.describe_transactions(Request::new(describe))).await;
    let [known, unknown, invalid] = &described.transactions[..] else {
        panic!("{described:?}");
    };
    assert_eq!((known.error(), &*known.state), (E::None, "PrepareCommit"));
    assert_eq!(known.topics[0].partitions, vec![0, 1]);
    assert_eq!(
        (unknown.error(), invalid.error()),
        (E::UnknownId, E::InvalidRequest)
    );
    let list = service.list_transactions(Request::new(v1::ListTransactionsRequest {}));
    let listed = response_of(list).await;
    assert_eq!((listed.error(), listed.transactions.len()), (E::None, 1));
    assert_eq!(listed.transactions[0].transactional_id, "a");
}

#[tokio::test]
async fn late_requests_and_those_for_other_brokers_do_nothing() {
    let service = service().await;
    for (partition, arrived_ms, expected) in [
        (TRANSACTIONS, 0, E::Late),
        (TRANSACTIONS, now_ms() - 60_000, E::Late),
        (TRANSACTIONS, now_ms() + 60_000, E::Late),
        (FOLLOWED, now_ms(), E::NotCoordinator),
        (99, now_ms(), E::NotCoordinator),
    ] {
        let refused = response_of(service.init_producer(init(partition, arrived_ms))).await;
        assert_eq!((refused.error(), refused.producer_id), (expected, -1));
        assert!(refused.clock_ms > 0);
    }
    let list = service.list_transactions(Request::new(v1::ListTransactionsRequest {}));
    assert_eq!(response_of(list).await.transactions, vec![]);
}

#[tokio::test]
async fn offsets_of_a_transaction_need_its_confirmation() {
    let service = service().await;
    let mut request = v1::CommitTransactionOffsetsRequest {
        raft_group_id: GROUPS,
        arrived_ms: now_ms(),
        consumer_group: "g".to_owned(),
        generation: -1,
        offsets: vec![v1::OffsetToCommit {
            topic: "t".to_owned(),
            offset: 5,
            ..Default::default()
        }],
        producer_id: 7,
        producer_epoch: 0,
        ..Default::default()
    };
    let unconfirmed = response_of(service.commit_offsets(Request::new(request.clone()))).await;
    let error = |response: &v1::CommitTransactionOffsetsResponse| response.results[0].error();
    assert_eq!(error(&unconfirmed), v1::GroupError::TransactionUnconfirmed);
    request.confirmation = Some(v1::TransactionConfirmation {
        last_marker: Some(unconfirmed.last_marker),
    });
    let committed = response_of(service.commit_offsets(Request::new(request.clone()))).await;
    assert_eq!(error(&committed), v1::GroupError::None);
    request.producer_epoch = -1;
    let invalid = response_of(service.commit_offsets(Request::new(request.clone()))).await;
    assert_eq!(error(&invalid), v1::GroupError::InvalidProducerEpoch);
    request.arrived_ms = 0;
    let late = response_of(service.commit_offsets(Request::new(request))).await;
    assert_eq!((late.error(), late.results.len()), (E::Late, 0));
}
