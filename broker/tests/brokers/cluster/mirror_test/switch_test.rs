//! A copy that becomes an ordinary topic, and an ordinary topic that becomes a copy.

use chronik_storage::producer_state::{CoordinatorConfirmation, MarkerWriteRequest, NO_MARKER};
use chronik_types::id::ProducerId;

use super::*;

/// Producer ids that only one cluster gives out.
const WRITER: i64 = ProducerId::LOWEST_UNIQUE.0;
const TRANSACTOR: i64 = WRITER + 1;

impl Test {
    async fn open_transaction(&self, producer_id: i64) -> i64 {
        let append = |replica: Arc<Replica>| async move {
            let epoch = replica.watch_leadership().borrow().leader_epoch;
            let confirmation = Some(CoordinatorConfirmation::SinceMarker(NO_MARKER));
            let batch = transactional(producer_id, 0, 0, 1);
            replica
                .append_transactional(epoch, batch.into(), confirmation)
                .await
        };
        self.on_leader(append).await.unwrap().0
    }

    /// Returns the high watermark afterwards.
    async fn commit_transaction(&self, producer_id: i64) -> i64 {
        let append = |replica: Arc<Replica>| async move {
            replica
                .append_marker(None, commit_of(producer_id))
                .await
                .unwrap();
            replica.high_watermark().0
        };
        self.on_leader(append).await
    }
}

fn commit_of(producer_id: i64) -> MarkerWriteRequest {
    MarkerWriteRequest {
        producer_id: ProducerId(producer_id),
        ..commit_marker(0, 1)
    }
}

/// Its coordinator has a higher epoch than the local one.
fn source_commit() -> Vec<u8> {
    let marker = MarkerWriteRequest {
        coordinator_epoch: 900,
        ..commit_of(TRANSACTOR)
    };
    marker.encode_batch(1_000)
}

/// Has copied the offsets 0 to 3. A transaction is open at the last one.
async fn with_open_transaction() -> Test {
    let test = Test::start(1, &[1]).await;
    test.log(0, |log| {
        log.append(0, idempotent(WRITER, 0, 0, 1));
        log.append(1, transactional(TRANSACTOR, 0, 0, 1));
        log.append(2, source_commit());
        log.append(3, transactional(TRANSACTOR, 0, 1, 1));
    });
    test.set_state(MirrorState::Copying);
    test.catches_up(0).await;
    test
}

#[tokio::test]
async fn a_stopped_copy_aborts_open_transactions_and_forgets_the_producers_of_its_source() {
    let mut test = with_open_transaction().await;
    assert_eq!(
        test.produce(idempotent(WRITER, 0, 0, 1)).await,
        PartitionError::ReadOnly
    );
    assert_eq!(
        test.commit_transaction(TRANSACTOR).await,
        4,
        "a local marker ends no copied transaction"
    );
    test.source.lock().is_down = true;
    test.set_state(MirrorState::Stopping);
    let state = test.reaches(0, MirrorPhase::Stopped).await;
    assert_eq!(
        (
            state.copied_end_offset,
            state.source_end_offset,
            state.open_transaction_count
        ),
        (4, Some(4), 1)
    );
    assert_eq!(
        test.read(0, 3, usize::MAX).await.aborted[0].first_offset,
        Offset(3)
    );

    test.cluster.kill(1);
    test.log(0, |log| log.append(4, source_commit()));
    test.source.lock().is_down = false;
    test.cluster.start_broker(1, None);
    assert_eq!(
        test.produce(idempotent(3, 0, 0, 1)).await,
        PartitionError::InvalidBatch
    );
    assert_eq!(
        test.produce(idempotent(WRITER, 0, 0, 1)).await,
        PartitionError::None
    );
    assert_eq!(
        test.open_transaction(TRANSACTOR).await,
        6,
        "the batch before was not taken for a duplicate"
    );
    assert_eq!(
        test.commit_transaction(TRANSACTOR).await,
        8,
        "the source's coordinator fences no marker"
    );
    test.cluster.end();
}

#[tokio::test]
async fn a_switched_partition_refuses_ids_that_two_producers_may_share() {
    let test = Test::start(1, &[1]).await;
    assert_eq!(
        test.produce(idempotent(3, 0, 0, 1)).await,
        PartitionError::None
    );
    assert_eq!(test.open_transaction(7).await, 1);
    test.set_state(MirrorState::Held);
    test.reaches(0, MirrorPhase::Sealed).await;
    test.set_state(MirrorState::Stopping);
    test.reaches(0, MirrorPhase::Stopped).await;

    // The first would count as a duplicate, and the last would join the open transaction.
    for batch in [
        idempotent(3, 0, 0, 1),
        idempotent(4, 0, 0, 1),
        transactional(7, 0, 1, 1),
    ] {
        assert_eq!(test.produce(batch).await, PartitionError::InvalidBatch);
    }
    assert_eq!(
        test.commit_transaction(7).await,
        3,
        "a transaction still ends"
    );
    for batch in [idempotent(WRITER, 0, 0, 1), value("no id")] {
        assert_eq!(test.produce(batch).await, PartitionError::None);
    }
    test.cluster.end();
}

#[tokio::test]
async fn the_next_leader_finishes_a_stop_whatever_its_image_says() {
    let mut test = with_open_transaction().await;
    test.source.lock().is_down = true;
    test.reports(0, "an outage", &|one| !one.reason.is_empty())
        .await;
    test.store_phase(LogPhase::Stopping).await;
    test.cluster.kill(1);
    test.log(0, |log| log.append(4, source_commit()));
    test.source.lock().is_down = false;
    test.cluster.start_broker(1, None);
    assert_eq!(
        test.reaches(0, MirrorPhase::Stopped).await.high_watermark,
        5
    );
    assert_eq!(test.read(0, 3, usize::MAX).await.aborted.len(), 1);
    test.cluster.end();
}

#[tokio::test]
async fn a_sealed_topic_lets_its_transactions_end_and_then_copies_from_its_end() {
    let test = Test::start(1, &[1]).await;
    test.open_transaction(7).await;
    test.set_state(MirrorState::Held);
    assert_eq!(
        test.reaches(0, MirrorPhase::Sealed)
            .await
            .open_transaction_count,
        1
    );
    assert_eq!(test.produce(value("late")).await, PartitionError::ReadOnly);
    // Taking the seal back aborts nothing.
    test.set_state(MirrorState::Stopping);
    assert_eq!(
        test.reaches(0, MirrorPhase::Stopped).await.high_watermark,
        1
    );
    assert_eq!(test.produce(value("own")).await, PartitionError::None);

    test.set_state(MirrorState::Held);
    assert_eq!(
        test.reaches(0, MirrorPhase::Sealed)
            .await
            .open_transaction_count,
        1
    );
    assert_eq!(
        [
            test.commit_transaction(7).await,
            test.commit_transaction(7).await
        ],
        [3, 3]
    );
    let own = test.contents(0, 0).await;
    test.log(0, |log| log.append(3, value("written there")));
    test.set_state(MirrorState::Copying);
    test.catches_up(0).await;
    assert_eq!(
        test.contents(0, 0).await,
        [own, test.source_contents(0)].concat()
    );
    assert_eq!(test.leader(0).await.active_producers().count(), 0);
    test.cluster.end();
}
