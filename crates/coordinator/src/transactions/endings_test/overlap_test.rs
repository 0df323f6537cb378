//! Tests of a running coordinator whose producer begins a transaction while the previous one ends.

use futures::future::join;

use super::*;

const CONCURRENT: Result<(), TransactionError> = Err(TransactionError::Concurrent);

impl Node {
    /// A coordinator that has decided to commit the first transaction.
    async fn committing(leaders: &Arc<Leaders>) -> Node {
        let node = Node::leading(MemoryLog::new(), 1, leaders).await;
        node.begin().await;
        assert_eq!(node.commit().await, Ok(second()));
        node
    }

    /// Adds a partition to the second transaction, as the broker's service does.
    async fn add_next(&self, partition: i32) -> Result<(), TransactionError> {
        let request = AddPartitionsCommand {
            transactional_id: ID.to_owned(),
            producer: second(),
            partitions: partitions([partition]),
            verify_only: false,
            version: 2,
            image_revision: 1,
        };
        let coordinator = self.get();
        let marked = coordinator.wait_for_markers(&request).await;
        let added = within(coordinator.add_or_verify_partitions(request, marked)).await;
        added.map(|missing| assert_eq!(missing, TransactionPartitions::new()))
    }

    /// Asks again while markers are missing, as gateways and clients do.
    async fn keep_adding(&self, partition: i32) {
        let add = async {
            while let Err(error) = self.add_next(partition).await {
                assert_eq!(error, TransactionError::Concurrent);
                tokio::task::yield_now().await;
            }
        };
        within(add).await;
    }

    async fn end_next(&self, is_commit: bool) {
        let request = EndTransactionCommand {
            transactional_id: ID.to_owned(),
            producer: second(),
            is_commit,
            version: 2,
            new_producer_id: NO_PRODUCER,
            arrived_ms: i64::MAX,
        };
        let coordinator = self.get();
        let end = coordinator.decide(ID, move |table, now_ms| table.end_txn(&request, now_ms));
        assert_eq!(within(end).await.unwrap().epoch, ProducerEpoch(2));
    }

    async fn described(&self) -> (TransactionStatus, TransactionPartitions) {
        let described = within(self.get().describe(ID)).await.unwrap();
        (described.transaction.status, described.partitions)
    }
}

impl Leaders {
    /// The markers of a partition in order, as producer epoch and whether it commits. Repetitions are left out.
    fn markers_of(&self, partition: u64) -> Vec<(i32, bool)> {
        let mut markers = Vec::new();
        for marker in self.written.lock().iter() {
            let content = (marker.producer_epoch, marker.commit);
            if marker.raft_group_id == partition + 1 && !markers.contains(&content) {
                markers.push(content);
            }
        }
        markers
    }

    /// No broker leads the partition, or its usual one does.
    fn set_reachable(&self, partition: u64, is_reachable: bool) {
        let leader = if is_reachable {
            partition as i32 + 1
        } else {
            0
        };
        self.leaders.lock().insert(partition + 1, leader);
    }
}

fn partitions<const N: usize>(indexes: [i32; N]) -> TransactionPartitions {
    TransactionPartitions::from([("t".to_owned(), indexes.into())])
}

/// The replicated writes between a commit and the next transaction's first batch. The markers count as one. Returns
/// how many the coordinator makes beside the markers, and how many writes follow each other.
async fn writes_between_transactions() -> (usize, usize) {
    let leaders = Leaders::new(0);
    let node = Node::committing(&leaders).await;
    let decided = node.log.round_count();
    // Clients send a request to each leader, so the partitions come one by one.
    assert_eq!(node.add_next(0).await, CONCURRENT);
    assert_eq!(node.add_next(1).await, CONCURRENT);
    let before_markers = node.log.round_count();
    let release = async { leaders.permits.add_permits(MANY) };
    join(join(node.keep_adding(0), node.keep_adding(1)), release).await;
    assert_eq!(leaders.marked(), BTreeSet::from([1, 2]));
    // This waits for all that is being written.
    assert_eq!(
        node.described().await,
        (TransactionStatus::Ongoing, partitions([0, 1]))
    );
    let after_markers = node.log.round_count() - before_markers;
    (before_markers - decided, 1 + after_markers)
}

#[tokio::test]
async fn one_replicated_write_lies_between_two_transactions() {
    assert_eq!(writes_between_transactions().await, (1, 1));
}

#[tokio::test]
async fn the_markers_alone_confirm_no_partition() {
    let leaders = Leaders::new(0);
    let node = Node::committing(&leaders).await;
    node.log.hold_appends();
    let fail_over = async {
        let stored = || node.get().peek(ID).unwrap();
        until("it has begun", || stored().previous.is_some()).await;
        leaders.permits.add_permits(MANY);
        until("it has its markers", || stored().previous.is_none()).await;
        node.fail_over(2, &leaders).await
    };
    let (added, next) = join(node.add_next(0), fail_over).await;
    assert_eq!(added, Err(CoordinatorError::Unknown.into()));
    check_committed(&next, &leaders).await;
}

#[tokio::test]
async fn a_covered_partition_waits_for_no_confirmation_of_the_leader_but_a_refusal_does() {
    let leaders = Leaders::new(0);
    let node = Node::committing(&leaders).await;
    assert_eq!(node.add_next(0).await, CONCURRENT);
    node.log.set_confirmed(false);
    assert_eq!(node.add_next(1).await, CONCURRENT);
    let unconfirmed = Err(CoordinatorError::NotCoordinator.into());
    assert_eq!(node.add(FIRST).await, unconfirmed);
}

#[tokio::test]
async fn a_failover_at_any_step_leaves_both_transactions_whole() {
    for permits in 0..=2 {
        let leaders = Leaders::new(0);
        let node = Node::committing(&leaders).await;
        assert_eq!(node.add_next(0).await, CONCURRENT);
        leaders.permits.add_permits(permits);
        until("markers are written", || leaders.marked().len() == permits).await;
        let next = node.fail_over(2, &leaders).await;
        assert_eq!(next.add_next(0).await, CONCURRENT);
        leaders.permits.add_permits(MANY);
        next.keep_adding(0).await;
        let covered = (TransactionStatus::Ongoing, partitions([0, 1]));
        assert_eq!(next.described().await, covered);
        next.end_next(true).await;
        next.wait_until_complete().await;
        assert_eq!(leaders.markers_of(0), [(1, true), (2, true)]);
        assert_eq!(leaders.markers_of(1), [(1, true), (2, true)]);
    }
}

#[tokio::test]
async fn an_unreachable_partition_gets_its_markers_in_order_and_delays_no_other() {
    let leaders = Leaders::new(MANY);
    leaders.set_reachable(1, false);
    let node = Node::committing(&leaders).await;
    assert_eq!(node.add_next(0).await, CONCURRENT);
    // The first transaction is open there, and must not be taken for a hanging one.
    let both = (TransactionStatus::Ongoing, partitions([0, 1]));
    assert_eq!(node.described().await, both);
    assert_eq!(node.add_next(1).await, CONCURRENT);
    node.end_next(false).await;
    let next = node.fail_over(2, &leaders).await;
    let left = || next.get().partitions_awaiting_markers(ID);
    until("one is left", || left() == Some(partitions([1]))).await;
    let stuck = (TransactionStatus::PrepareAbort, partitions([1]));
    assert_eq!(next.described().await, stuck);
    assert_eq!(leaders.markers_of(0), [(1, true), (2, false)]);
    leaders.set_reachable(1, true);
    until("none is left", || left().is_none()).await;
    assert_eq!(leaders.markers_of(1), [(1, true), (2, false)]);
    assert_eq!(next.status().await, TransactionStatus::CompleteAbort);
}

/// The work on the first ending is still under way when the second one replaces it.
#[tokio::test]
async fn the_markers_of_the_first_transaction_do_not_complete_the_second() {
    let leaders = Leaders::new(0);
    let node = Node::committing(&leaders).await;
    assert_eq!(node.add_next(0).await, CONCURRENT);
    until("markers are due", || {
        node.get().partitions_awaiting_markers(ID).is_some()
    })
    .await;
    node.end_next(true).await;
    // Those of the first ending have waited longest.
    leaders.permits.add_permits(2);
    until("they are written", || leaders.marked().len() == 2).await;
    let (status, unmarked) = node.described().await;
    assert!(status == TransactionStatus::PrepareCommit && unmarked["t"].contains(&0));
    leaders.permits.add_permits(MANY);
    node.wait_until_complete().await;
    assert_eq!(leaders.markers_of(0), [(1, true), (2, true)]);
}

#[tokio::test]
async fn the_previous_transaction_waits_for_a_topic_that_restored_controllers_forgot() {
    let leaders = Leaders::new(MANY);
    leaders.set_reachable(0, false);
    let node = Node::committing(&leaders).await;
    assert_eq!(node.add_next(1).await, CONCURRENT);
    let next = node.fail_over(2, &leaders).await;
    let mut restored = image(9);
    restored.restores.push(ControllerRestore {
        backup_revision: 0,
        revision: 9,
    });
    let with_topic = restored.clone();
    restored.remove_topic(TopicId(Uuid::from_u128(1)));
    next.image.store(Arc::new(restored));
    assert_eq!(next.add_next(1).await, CONCURRENT);
    leaders.set_reachable(0, true);
    next.image.store(Arc::new(with_topic));
    next.keep_adding(1).await;
    assert_eq!(leaders.markers_of(0), [(1, true)]);
}
