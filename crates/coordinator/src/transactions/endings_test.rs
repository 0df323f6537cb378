//! Tests of how transactions end: every partition gets its marker, whatever fails on the way.

mod overlap_test;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_proto::v1::{self, PartitionError};
use chronik_types::cluster_image::{Broker, ClusterImage, ControllerRestore, Partition, Topic};
use chronik_types::epoch::{BrokerEpoch, ProducerEpoch};
use chronik_types::id::{BrokerId, PartitionIndex, ProducerId, RaftGroupId, ReplicaId, TopicId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::add_partitions::AddPartitionsCommand;
use super::coordinators::TransactionCoordinator;
use super::end::EndTransactionCommand;
use super::endings::MarkersWritten;
use super::init_producer::InitProducerCommand;
use super::markers::MarkerTransport;
use super::transaction::{
    NO_PRODUCER, ProducerIdAndEpoch, TransactionPartitions, TransactionStatus,
};
use super::{TransactionConfig, TransactionCoordinators, TransactionError};
use crate::runtime::CoordinatorError;
use crate::testing::memory_log::MemoryLog;
use crate::testing::wait::{until, within};

const COORDINATOR: RaftGroupId = RaftGroupId(50);
const ID: &str = "a";
const FIRST: ProducerIdAndEpoch = ProducerIdAndEpoch {
    id: ProducerId(7),
    epoch: ProducerEpoch(0),
};
const MANY: usize = 1 << 20;
/// Offset of the producer's last marker in each partition.
const LAST_MARKER: i64 = 40;

/// The leaders of partitions, by Raft group. The image need not know them.
struct Leaders {
    leaders: Mutex<HashMap<u64, i32>>,
    written: Mutex<Vec<v1::PartitionMarker>>,
    /// Each marker needs a permit.
    permits: Semaphore,
}

impl Leaders {
    fn new(permits: usize) -> Arc<Leaders> {
        Arc::new(Leaders {
            leaders: Mutex::new(HashMap::from([(1, 1), (2, 2)])),
            written: Mutex::default(),
            permits: Semaphore::new(permits),
        })
    }

    fn marked(&self) -> BTreeSet<u64> {
        let written = self.written.lock();
        written.iter().map(|marker| marker.raft_group_id).collect()
    }
}

impl MarkerTransport for Leaders {
    fn write<'a>(
        &'a self,
        address: &'a str,
        markers: Vec<v1::PartitionMarker>,
    ) -> BoxFuture<'a, Option<Vec<v1::PartitionMarkerResult>>> {
        Box::pin(async move {
            let mut results = Vec::new();
            for marker in markers {
                let leader = self.leaders.lock()[&marker.raft_group_id];
                let mut result = v1::PartitionMarkerResult::default();
                let is_late = marker.last_marker.is_some_and(|last| last != LAST_MARKER);
                if leader.to_string() == address && is_late {
                    result.error = PartitionError::TransactionUnconfirmed.into();
                    result.last_marker = LAST_MARKER;
                } else if leader.to_string() == address {
                    self.permits.acquire().await.unwrap().forget();
                    self.written.lock().push(marker);
                } else {
                    result.error = PartitionError::NotLeader.into();
                }
                results.push(result);
            }
            Some(results)
        })
    }
}

/// Brokers 1 and 2, and the topic `t` with a partition on each.
fn image(revision: u64) -> ClusterImage {
    let replica = |id| ReplicaId {
        broker_id: BrokerId(id),
        incarnation: 1,
    };
    let partition = |index: i32| Partition {
        partition: PartitionIndex(index),
        raft_group_id: RaftGroupId(index as u64 + 1),
        replicas: vec![replica(1), replica(2)],
        leader: Some(BrokerId(index + 1)),
        ..Partition::default()
    };
    let broker = |id: i32| Broker {
        broker_id: BrokerId(id),
        incarnation_id: Uuid::nil(),
        broker_epoch: BrokerEpoch(1),
        rpc_address: id.to_string(),
        rack: None,
        fenced: false,
        drain: Default::default(),
        transaction_version: 2,
    };
    let mut image = ClusterImage {
        revision,
        ..ClusterImage::default()
    };
    image.brokers = BTreeMap::from([1, 2].map(|id| (BrokerId(id), broker(id))));
    image.put_topic(Arc::new(Topic {
        topic_id: TopicId(Uuid::from_u128(1)),
        name: "t".into(),
        configs: BTreeMap::new(),
        partitions: vec![partition(0), partition(1)].into(),
    }));
    image
}

/// A broker that coordinates transactions.
struct Node {
    transactions: TransactionCoordinators,
    image: Arc<ArcSwap<ClusterImage>>,
    log: MemoryLog,
}

impl Node {
    async fn leading(log: MemoryLog, epoch: i32, leaders: &Arc<Leaders>) -> Node {
        let image = Arc::new(ArcSwap::from_pointee(image(1)));
        let config = TransactionConfig::default();
        let stop = CancellationToken::new();
        let transactions = TransactionCoordinators::new(
            config,
            image.clone(),
            leaders.clone(),
            crate::testing::resources(),
            stop,
        );
        transactions.start(COORDINATOR, log.clone());
        log.lead(epoch);
        let node = Node {
            transactions,
            image,
            log,
        };
        until("it leads", || node.get().check_leading().is_ok()).await;
        node
    }

    fn get(&self) -> TransactionCoordinator {
        self.transactions.get(COORDINATOR).unwrap()
    }

    /// Begins a transaction in both partitions.
    async fn begin(&self) {
        let request = InitProducerCommand {
            transactional_id: ID.to_owned(),
            timeout_ms: 60_000,
            current: None,
            new_producer_id: FIRST.id,
        };
        let init = self.get();
        let init = init.decide(ID, move |table, now_ms| {
            table.init_producer(&request, now_ms)
        });
        assert_eq!(within(init).await, Ok(FIRST));
        assert_eq!(self.add(FIRST).await, Ok(TransactionPartitions::new()));
    }

    async fn add(
        &self,
        producer: ProducerIdAndEpoch,
    ) -> Result<TransactionPartitions, TransactionError> {
        self.add_by(2, producer).await
    }

    /// Adds both partitions with this version of the protocol.
    async fn add_by(
        &self,
        version: u32,
        producer: ProducerIdAndEpoch,
    ) -> Result<TransactionPartitions, TransactionError> {
        let request = AddPartitionsCommand {
            transactional_id: ID.to_owned(),
            producer,
            partitions: TransactionPartitions::from([("t".to_owned(), BTreeSet::from([0, 1]))]),
            verify_only: false,
            version,
            image_revision: 1,
        };
        within(self.get().add_or_verify_partitions(request, None)).await
    }

    /// Commits the first transaction, and waits for its markers as the next one would.
    async fn commit_and_wait(&self, leaders: &Leaders) -> MarkersWritten {
        assert_eq!(self.commit().await, Ok(second()));
        let coordinator = self.get();
        until("markers are due", || {
            coordinator.partitions_awaiting_markers(ID).is_some()
        })
        .await;
        let marked = coordinator.wait_for_markers_unbounded(ID).unwrap();
        leaders.permits.add_permits(MANY);
        within(marked).await.unwrap()
    }

    async fn commit(&self) -> Result<ProducerIdAndEpoch, TransactionError> {
        commit(self.get()).await
    }

    async fn status(&self) -> TransactionStatus {
        let described = within(self.get().describe(ID)).await.unwrap();
        described.transaction.status
    }

    async fn wait_until_complete(&self) {
        let wait = async {
            while self.status().await != TransactionStatus::CompleteCommit {
                tokio::task::yield_now().await;
            }
        };
        within(wait).await;
    }

    /// Moves the leadership to a new broker.
    async fn fail_over(&self, epoch: i32, leaders: &Arc<Leaders>) -> Node {
        self.log.follow();
        until("it follows", || self.get().check_leading().is_err()).await;
        Node::leading(self.log.replica(), epoch, leaders).await
    }
}

async fn commit(
    coordinator: TransactionCoordinator,
) -> Result<ProducerIdAndEpoch, TransactionError> {
    commit_by(2, coordinator).await
}

/// Commits with this version of the protocol.
async fn commit_by(
    version: u32,
    coordinator: TransactionCoordinator,
) -> Result<ProducerIdAndEpoch, TransactionError> {
    let request = EndTransactionCommand {
        transactional_id: ID.to_owned(),
        producer: FIRST,
        is_commit: true,
        version,
        new_producer_id: NO_PRODUCER,
        arrived_ms: i64::MAX,
    };
    within(coordinator.decide(ID, move |table, now_ms| table.end_txn(&request, now_ms))).await
}

fn second() -> ProducerIdAndEpoch {
    ProducerIdAndEpoch {
        epoch: ProducerEpoch(1),
        ..FIRST
    }
}

/// Checks that the transaction is committed as a whole, and that the producer can go on.
async fn check_committed(node: &Node, leaders: &Leaders) {
    node.wait_until_complete().await;
    assert_eq!(leaders.marked(), BTreeSet::from([1, 2]));
    for marker in leaders.written.lock().iter() {
        assert!(marker.commit, "{marker:?}");
        assert_eq!((marker.producer_id, marker.producer_epoch), (7, 1));
        assert_eq!(marker.transaction_version, 2);
    }
    assert_eq!(node.commit().await, Ok(second()));
    assert_eq!(node.add(second()).await, Ok(TransactionPartitions::new()));
}

#[tokio::test]
async fn a_transaction_is_complete_when_each_partition_has_its_marker() {
    let leaders = Leaders::new(1);
    let node = Node::leading(MemoryLog::new(), 4, &leaders).await;
    node.begin().await;
    assert_eq!(node.commit().await, Ok(second()));
    until("one marker is written", || leaders.marked().len() == 1).await;
    let concurrent = Err(TransactionError::Concurrent);
    // With the old protocol, transactions do not overlap.
    assert_eq!(node.add_by(0, second()).await, concurrent);
    until("the other one is missing", || {
        let left = node.get().partitions_awaiting_markers(ID).unwrap();
        left.values().map(BTreeSet::len).sum::<usize>() == 1
    })
    .await;
    leaders.permits.add_permits(MANY);
    check_committed(&node, &leaders).await;
    let written = leaders.written.lock();
    assert!(written.iter().all(|marker| marker.coordinator_epoch == 4));
}

#[tokio::test]
async fn the_next_transaction_completes_the_one_before_it() {
    let leaders = Leaders::new(0);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    let marked = node.commit_and_wait(&leaders).await;
    assert_eq!(leaders.marked(), BTreeSet::from([1, 2]));
    assert_eq!(node.status().await, TransactionStatus::PrepareCommit);
    let request = AddPartitionsCommand {
        transactional_id: ID.to_owned(),
        producer: second(),
        partitions: TransactionPartitions::from([("t".to_owned(), BTreeSet::from([1]))]),
        verify_only: false,
        version: 2,
        image_revision: 1,
    };
    let added = within(
        node.get()
            .add_or_verify_partitions(request.clone(), Some(marked)),
    )
    .await;
    assert_eq!(added, Ok(TransactionPartitions::new()));
    let next = node.fail_over(2, &leaders).await;
    let described = within(next.get().describe(ID)).await.unwrap();
    assert_eq!(described.transaction.status, TransactionStatus::Ongoing);
    assert_eq!(described.partitions, request.partitions);
}

#[tokio::test]
async fn a_transaction_completes_although_the_next_one_gives_up() {
    let leaders = Leaders::new(0);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    drop(node.commit_and_wait(&leaders).await);
    check_committed(&node, &leaders).await;
}

/// The producer's next transaction has the same epoch, so a copy of a marker that arrives late would end it.
#[tokio::test]
async fn markers_of_the_old_protocol_name_the_marker_before_them() {
    let leaders = Leaders::new(MANY);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    assert_eq!(commit_by(0, node.get()).await, Ok(FIRST));
    node.wait_until_complete().await;
    let written = leaders.written.lock();
    let last_markers: Vec<_> = written.iter().map(|marker| marker.last_marker).collect();
    assert_eq!(last_markers, [Some(LAST_MARKER); 2]);
}

#[tokio::test]
async fn a_failover_at_any_step_leaves_the_transaction_whole() {
    // 1. The decision is not in the log: the producer has to ask again.
    let leaders = Leaders::new(MANY);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    node.log.hold_appends();
    let ending = tokio::spawn(commit(node.get()));
    let is_deciding = || node.get().peek(ID).unwrap().status == TransactionStatus::PrepareCommit;
    until("the transaction is decided", is_deciding).await;
    let next = node.fail_over(2, &leaders).await;
    let unknown = Err(CoordinatorError::Unknown.into());
    assert_eq!(within(ending).await.unwrap(), unknown);
    assert_eq!(leaders.marked(), BTreeSet::new());
    assert_eq!(next.commit().await, Ok(second()));
    check_committed(&next, &leaders).await;

    // 2. No marker is written, 3. one is.
    for permits in [0, 1] {
        let leaders = Leaders::new(permits);
        let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
        node.begin().await;
        assert_eq!(node.commit().await, Ok(second()));
        until("markers are written", || leaders.marked().len() == permits).await;
        let next = node.fail_over(2, &leaders).await;
        leaders.permits.add_permits(MANY);
        check_committed(&next, &leaders).await;
    }

    // 4. All markers are written, and the log does not say so.
    let leaders = Leaders::new(0);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    assert_eq!(node.commit().await, Ok(second()));
    node.log.hold_appends();
    leaders.permits.add_permits(MANY);
    until("all markers are written", || leaders.marked().len() == 2).await;
    let next = node.fail_over(2, &leaders).await;
    check_committed(&next, &leaders).await;
}

#[tokio::test]
async fn markers_follow_a_leader_that_the_image_does_not_know() {
    let leaders = Leaders::new(MANY);
    leaders.leaders.lock().insert(1, 2);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    assert_eq!(node.commit().await, Ok(second()));
    check_committed(&node, &leaders).await;
}

#[tokio::test]
async fn deleted_partitions_are_left_out_and_unknown_ones_are_not() {
    let leaders = Leaders::new(0);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    // This broker's image is older than the gateway's was: the topic may be new.
    let mut older = image(1);
    older.remove_topic(TopicId(Uuid::from_u128(1)));
    older.revision = 0;
    node.image.store(Arc::new(older.clone()));
    assert_eq!(node.commit().await, Ok(second()));
    until("the transaction waits for its partitions", || {
        node.get()
            .partitions_awaiting_markers(ID)
            .is_some_and(|left| !left.is_empty())
    })
    .await;
    assert_eq!(node.status().await, TransactionStatus::PrepareCommit);
    let deleted = ClusterImage {
        revision: 2,
        ..older
    };
    node.image.store(Arc::new(deleted));
    node.wait_until_complete().await;
    assert_eq!(leaders.marked(), BTreeSet::new());
    within(node.transactions.shutdown()).await;
}

#[tokio::test]
async fn a_topic_that_restored_controllers_forgot_gets_its_markers_when_it_is_back() {
    let leaders = Leaders::new(MANY);
    let node = Node::leading(MemoryLog::new(), 1, &leaders).await;
    node.begin().await;
    let mut restored = image(9);
    restored.restores.push(ControllerRestore {
        backup_revision: 0,
        revision: 9,
    });
    restored.put_topic(Arc::new(Topic {
        topic_id: TopicId(Uuid::from_u128(2)),
        name: "u".into(),
        ..Topic::clone(restored.topic_by_name("t").unwrap())
    }));
    let with_topic = restored.clone();
    restored.remove_topic(TopicId(Uuid::from_u128(1)));
    node.image.store(Arc::new(restored));
    let after_restore = AddPartitionsCommand {
        transactional_id: ID.to_owned(),
        producer: FIRST,
        partitions: TransactionPartitions::from([("u".to_owned(), [0].into())]),
        verify_only: false,
        version: 2,
        image_revision: 9,
    };
    within(node.get().add_or_verify_partitions(after_restore, None))
        .await
        .unwrap();
    assert_eq!(node.commit().await, Ok(second()));
    let waits = || {
        node.get()
            .partitions_awaiting_markers(ID)
            .is_some_and(|left| !left.is_empty())
    };
    until("the transaction waits for its partitions", waits).await;
    node.image.store(Arc::new(with_topic));
    node.wait_until_complete().await;
    assert_eq!(leaders.marked(), BTreeSet::from([1, 2]));
}
