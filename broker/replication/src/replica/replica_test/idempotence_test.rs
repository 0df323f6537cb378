//! Tests of idempotent producers: a retry gets the same response as the first attempt, and only a confirmed leader
//! rejects a batch for good.

use chronik_records::edit;
use chronik_storage::producer_state::ProducerError;
use chronik_types::id::ProducerId;
use chronik_types::record_batch::{BatchHeader, CompressionType};

use super::*;
use crate::memory::producers::ProducerStateMemory;
use crate::replica::decode::reserve_decode_memory;
use crate::replica::write::duplicate::check_retry;
use crate::testing::batches::{Spec, batch, record_bytes};

#[tokio::test]
async fn a_retry_of_an_idempotent_batch_is_answered_with_its_first_offset() {
    let mut cluster = Cluster::start(3, 2).await;
    assert_eq!(cluster.ack(0, idempotent(9, 0, 0, 2)).await, 0);
    assert_eq!(cluster.ack(0, idempotent(9, 0, 2, 1)).await, 2);
    assert_eq!(cluster.ack(0, idempotent(9, 0, 0, 2)).await, 0);
    let gap = cluster.refusal(0, idempotent(9, 0, 7, 1)).await;
    assert!(
        matches!(
            gap,
            AppendError::Producer(ProducerError::OutOfOrderSequence { expected: 3, .. })
        ),
        "{gap:?}"
    );

    // The first attempt and its retry may be in the queue together.
    let deadline = Instant::now() + LIMIT;
    let enqueue = |records: Vec<u8>| {
        let item = item(records, RequiredAcks::All, deadline);
        cluster.replica(0).enqueue(item).unwrap()
    };
    let [first, retry] = [(); 2].map(|()| enqueue(idempotent(9, 0, 3, 1)));
    assert_eq!(
        first
            .await_with_deadline(deadline)
            .await
            .unwrap()
            .base_offset,
        Offset(3)
    );
    assert_eq!(
        retry
            .await_with_deadline(deadline)
            .await
            .unwrap()
            .base_offset,
        Offset(3)
    );
    assert_eq!(cluster.replica(0).high_watermark(), Offset(4));

    // The same holds on another leader, and after a restart of that leader.
    cluster.wait_for_watermark(1, 4).await;
    let to = cluster.nodes[1].id;
    let handed_over = (cluster.replica(0).engine()).with_raft_mut(|raft| raft.hand_over(to));
    assert_eq!(handed_over, Ok(Ok(())));
    cluster.wait_for_leadership(1, |l| l.ready).await;
    assert_eq!(cluster.ack(1, idempotent(9, 0, 2, 1)).await, 2);
    assert_eq!(cluster.ack(1, idempotent(9, 0, 4, 1)).await, 4);
    cluster.stop(1).await;
    cluster.open(1).await;
    cluster.elect(1).await;
    assert_eq!(cluster.ack(1, idempotent(9, 0, 4, 1)).await, 4);
    assert_eq!(cluster.ack(1, idempotent(9, 1, 0, 1)).await, 5);
    let fenced = idempotent(9, 0, 5, 1);
    let refused = cluster.produce(1, fenced, RequiredAcks::All, LIMIT).await;
    assert!(
        matches!(
            refused,
            Err(AppendError::Producer(
                ProducerError::InvalidProducerEpoch { .. }
            ))
        ),
        "{refused:?}"
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_leader_that_was_replaced_unnoticed_reports_no_sequence_gap() {
    let mut cluster = Cluster::start(3, 2).await;
    assert_eq!(cluster.ack(0, idempotent(9, 0, 0, 1)).await, 0);
    cluster.wait_for_followers(0).await;
    cluster.router.cut(cluster.nodes[0].id);
    cluster.elect(1).await;
    assert_eq!(cluster.ack(1, idempotent(9, 0, 1, 1)).await, 1);
    // The old leader has not noticed, so it also lacks the producer's last batch.
    let old = cluster.replica(0).watch_leadership();
    assert!(old.borrow().ready);
    let next = || idempotent(9, 0, 2, 1);
    let alone = cluster.produce(0, next(), RequiredAcks::All, LIMIT).await;
    assert_eq!(alone, Err(AppendError::NotLeader { leader: None }));
    assert!(old.borrow().ready);
    let asked = cluster.produce(0, next(), RequiredAcks::All, LIMIT);
    let (response, ()) = tokio::join!(asked, async { cluster.router.heal() });
    assert!(
        matches!(response, Err(AppendError::NotLeader { .. })),
        "{response:?}"
    );
    // The actual leader reports the gap.
    let gap = cluster.refusal(1, idempotent(9, 0, 7, 1)).await;
    assert!(
        matches!(
            gap,
            AppendError::Producer(ProducerError::OutOfOrderSequence { expected: 2, .. })
        ),
        "{gap:?}"
    );
    assert_eq!(cluster.ack(1, next()).await, 2);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_leader_without_memory_for_producers_refuses_only_new_ones_and_forgets_none() {
    let mut cluster = Cluster::start(3, 3).await;
    let (leader, follower) = (cluster.replica(0).clone(), cluster.replica(1).clone());
    let memory = &leader.state.producer_memory();
    assert_eq!(cluster.ack(0, idempotent(9, 0, 0, 1)).await, 0);
    assert!(memory.usage().used_bytes > 0);
    assert_eq!(memory.usage().used_bytes, leader.producer_state_bytes());

    // Other partitions of the topic take the rest.
    let topic = leader.log_config().topic_partition.topic_id;
    let fill = |memory: &ProducerStateMemory| {
        let mut others = memory.new_reservation(topic);
        others.resize(memory.usage().size_bytes);
        others
    };
    let (others, _of_follower) = (fill(memory), fill(&follower.state.producer_memory()));
    assert!(memory.usage().stalled_for.is_zero());
    let refused = cluster.refusal(0, idempotent(10, 0, 0, 1)).await;
    let full = AppendError::Producer(ProducerError::TooManyProducers);
    assert_eq!(refused, full);
    assert!(refused.is_retriable() && !memory.usage().stalled_for.is_zero());
    assert_eq!(cluster.ack(0, idempotent(9, 0, 0, 1)).await, 0);
    assert_eq!(cluster.ack(0, idempotent(9, 0, 1, 1)).await, 1);
    assert_eq!(cluster.ack(0, value("not idempotent")).await, 2);

    drop(others);
    assert!(memory.usage().stalled_for.is_zero());
    let overtaking = cluster.refusal(0, idempotent(10, 0, 1, 1)).await;
    assert!(
        matches!(
            overtaking,
            AppendError::Producer(ProducerError::OutOfOrderSequence { expected: 0, .. })
        ),
        "{overtaking:?}"
    );
    assert_eq!(cluster.ack(0, idempotent(10, 0, 0, 1)).await, 3);
    // A follower's full pool changes nothing.
    cluster.wait_for_watermark(1, 4).await;
    assert_eq!(follower.producer_count(), 2);

    leader.state.expire_producers(i64::MAX);
    assert_eq!(memory.usage().used_bytes, 0);
    drop((leader, follower));
    cluster.stop_all().await;
}

/// The producer's first batch, with one record.
fn first_batch(producer_id: i64, timestamp: i64, value: &str) -> Vec<u8> {
    let spec = Spec {
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
        ..Spec::default()
    };
    batch(spec, &record_bytes(&[(timestamp, value.as_bytes())]))
}

fn zipped(batch: Vec<u8>) -> Vec<u8> {
    let header = BatchHeader::parse(&batch).unwrap();
    let zipped = edit::rewrite_batch(&header, &Bytes::from(batch), CompressionType::Gzip, None);
    zipped.unwrap().to_vec()
}

#[tokio::test]
async fn only_the_stored_records_are_acknowledged_as_a_retry() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster
        .state
        .send_modify(|state| state.log_append_time = true);
    for (offset, id) in [(0, 9), (1, ProducerId::LOWEST_UNIQUE.0)] {
        let (ours, theirs) = (first_batch(id, 1_000, "a"), first_batch(id, 1_000, "b"));
        for sent in [ours.clone(), first_batch(id, 2_000, "a"), zipped(ours)] {
            assert_eq!(cluster.ack(0, sent).await, offset);
        }
        for sent in [theirs.clone(), zipped(theirs)] {
            let refused = cluster.refusal(0, sent).await;
            assert_eq!(refused, AppendError::ReusedSequence(ProducerId(id)));
        }
    }
    assert_eq!(cluster.replica(0).high_watermark(), Offset(2));
    cluster.stop_all().await;
}

#[tokio::test]
async fn without_the_stored_batch_only_a_unique_producer_id_proves_a_retry() {
    let mut cluster = Cluster::start(3, 2).await;
    let [old, unique] = [9, ProducerId::LOWEST_UNIQUE.0].map(|id| first_batch(id, 1_000, "a"));
    assert_eq!(cluster.ack(0, old.clone()).await, 0);
    assert_eq!(cluster.ack(0, unique.clone()).await, 1);
    let leader = cluster.replica(0).clone();
    let raised = leader.raise_log_start(None, Instant::now() + LIMIT).await;
    assert_eq!(raised, Ok(Offset(2)));
    assert_eq!(cluster.ack(0, unique).await, 1);
    assert_eq!(cluster.refusal(0, old).await, AppendError::TimedOut);
    assert_eq!(leader.high_watermark(), Offset(2));
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_retry_waits_for_memory_until_its_deadline_and_holds_up_no_other() {
    let mut cluster = Cluster::start(3, 2).await;
    let ours = first_batch(ProducerId::LOWEST_UNIQUE.0, 1_000, "a");
    assert_eq!(cluster.ack(0, ours.clone()).await, 0);
    let leader = cluster.replica(0).clone();
    let retry = |sent: Vec<u8>, limit: Duration| {
        check_retry(&leader, sent.into(), Offset(0), Instant::now() + limit)
    };
    let all_memory = reserve_decode_memory(leader.log(), 1 << 40).await;
    let late = retry(zipped(ours.clone()), Duration::ZERO).await;
    assert_eq!(late, Err(AppendError::TimedOut));

    let mut waiting = Box::pin(retry(zipped(ours.clone()), LIMIT));
    tokio::select! {
        biased;
        early = &mut waiting => panic!("answered without memory: {early:?}"),
        plain = retry(ours, LIMIT) => assert_eq!(plain, Ok(())),
    }
    drop(all_memory);
    assert_eq!(waiting.await, Ok(()));
    cluster.stop_all().await;
}

#[tokio::test]
async fn no_batch_overtakes_a_first_one_whose_sequence_numbers_come_again() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut damaged = idempotent(8, 0, 0, 250);
    *damaged.last_mut().unwrap() ^= 1;
    let too_large = Spec {
        record_count: 250,
        producer_id: 9,
        producer_epoch: 0,
        base_sequence: 0,
        ..Spec::default()
    };
    let single = Spec {
        record_count: 1,
        producer_id: 10,
        ..too_large
    };
    let [too_large, single] = [too_large, single].map(|spec| batch(spec, &vec![0; 3 << 20]));
    for (producer, first, offset) in [(8, damaged, 0), (9, too_large, 300)] {
        assert!(!cluster.refusal(0, first).await.is_retriable());
        let second = cluster.refusal(0, idempotent(producer, 0, 250, 50)).await;
        let is_held_back = matches!(
            second,
            AppendError::Producer(ProducerError::OutOfOrderSequence { expected: 0, .. })
        );
        assert!(is_held_back, "{second:?}");
        for (sequence, count) in [(0, 125), (125, 125), (250, 50)] {
            let stored = cluster
                .ack(0, idempotent(producer, 0, sequence, count))
                .await;
            assert_eq!(stored, offset + i64::from(sequence));
        }
    }
    // No client sends a single record again, and aiokafka goes on with the next sequence number.
    assert!(!cluster.refusal(0, single).await.is_retriable());
    assert_eq!(cluster.ack(0, idempotent(10, 0, 1, 1)).await, 600);
    cluster.stop_all().await;
}
