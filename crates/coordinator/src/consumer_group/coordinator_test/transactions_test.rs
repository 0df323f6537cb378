//! Tests of offsets that are committed with a transaction: they take effect with the transaction's marker, and a new
//! leader sees the same offsets.

use std::collections::HashSet;

use chronik_types::offset::Offset;
use futures::FutureExt;
use futures::future::join_all;
use proptest::prelude::*;
use proptest::sample::Index;

use super::*;
use crate::runtime::{ProducerTransaction, TransactionRefusal};
use crate::testing::memory_log::Fault;

/// Ends the transaction of that epoch, as its coordinator does.
fn end(log: &MemoryLog, producer_id: i64, epoch: i16, is_commit: bool) {
    log.push_marker(marker(producer_id, epoch, is_commit), 1);
}

async fn commit_with(
    coordinator: &GroupCoordinator,
    transaction: ProducerTransaction,
    who: &CallerMembership,
    offset: i64,
) -> Result<(), GroupError> {
    let commits = vec![commit("t", 0, offset)];
    let commit = coordinator.commit_with_transaction("g", who, commits, transaction);
    within(commit).await?[0]
}

/// Like `commit_with`, from outside the group. It has to succeed.
async fn commit_pending(
    coordinator: &GroupCoordinator,
    transaction: ProducerTransaction,
    offset: i64,
) {
    let outcome = commit_with(coordinator, transaction, &outside(), offset).await;
    assert_eq!(outcome, Ok(()), "offset {offset}");
}

/// The committed offset of the partition, and whether a transaction may replace it.
fn shown(coordinator: &GroupCoordinator) -> (Option<i64>, bool) {
    let asked = [("t".to_owned(), vec![0])];
    let fetched = coordinator.offsets("g", Some(&asked)).unwrap();
    let offset = fetched[0].value.as_ref().map(|value| value.offset);
    (offset, fetched[0].is_unstable)
}

async fn until_stable(coordinator: &GroupCoordinator, offset: i64) {
    let what = format!("a marker leaves offset {offset}");
    until(&what, || shown(coordinator) == (Some(offset), false)).await;
}

#[tokio::test]
async fn offsets_take_effect_with_the_commit_marker() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    commit_one(&coordinator, 1).await.unwrap();
    commit_pending(&coordinator, transaction(7, 0), 5).await;
    assert_eq!(shown(&coordinator), (Some(1), true));
    // The last value of a transaction counts.
    commit_pending(&coordinator, transaction(7, 0), 6).await;
    end(&broker.log, 7, 0, true);
    until_stable(&coordinator, 6).await;
    commit_pending(&coordinator, transaction(7, 1), 9).await;
    end(&broker.log, 7, 1, false);
    until_stable(&coordinator, 6).await;
    let next = broker.fail_over(2).await;
    assert_eq!(shown(&next.get()), (Some(6), false));
}

#[tokio::test]
async fn open_transactions_survive_a_failover() {
    let broker = Broker::leading(config()).await;
    // The group consists of nothing else.
    commit_pending(&broker.get(), transaction(7, 0), 5).await;
    let next = broker.fail_over(2).await;
    assert_eq!(shown(&next.get()), (None, true));
    end(&next.log, 7, 0, true);
    until_stable(&next.get(), 5).await;
}

#[tokio::test]
async fn the_partition_decides_whether_a_transaction_may_write() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let unconfirmed = ProducerTransaction {
        confirmation: None,
        ..transaction(7, 0)
    };
    let refused = commit_with(&coordinator, unconfirmed, &outside(), 5).await;
    let last_marker = Offset(-1);
    assert_eq!(
        refused,
        Err(TransactionRefusal::Unconfirmed { last_marker }.into())
    );
    assert_eq!(shown(&coordinator), (None, false));
    assert_eq!(coordinator.list(), Ok(vec![]));
    commit_pending(&coordinator, transaction(7, 0), 5).await;
    // The transaction is open, so it needs no confirmation.
    commit_pending(&coordinator, unconfirmed, 6).await;
    end(&broker.log, 7, 0, true);
    let late = commit_with(&coordinator, transaction(7, 0), &outside(), 7).await;
    assert_eq!(late, Err(TransactionRefusal::InvalidProducerEpoch.into()));
    until_stable(&coordinator, 6).await;
}

#[tokio::test]
async fn a_producer_need_not_name_a_member_and_a_rebalance_does_not_stop_it() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let joined = within(coordinator.join("g", join("", "a"))).await.unwrap();
    let member = |generation, member_id: &str| CallerMembership {
        generation,
        member_id: member_id.to_owned(),
        ..outside()
    };
    let (id, generation) = (&joined.member_id, joined.generation);
    let check = async |who: CallerMembership, expected| {
        let outcome = commit_with(&coordinator, transaction(7, 0), &who, 5).await;
        assert_eq!(outcome, expected, "{who:?}");
    };
    // The group waits for the leader's assignments.
    assert_eq!(
        coordinator.describe("g").unwrap().state,
        "CompletingRebalance"
    );
    check(outside(), Ok(())).await;
    check(member(generation, id), Ok(())).await;
    check(
        member(generation + 1, id),
        Err(GroupError::IllegalGeneration),
    )
    .await;
    check(member(generation, "b"), Err(GroupError::UnknownMember)).await;
    let stranger = member(1, "a");
    let other = coordinator.commit_with_transaction(
        "missing",
        &stranger,
        vec![commit("t", 0, 1)],
        transaction(7, 0),
    );
    assert_eq!(within(other).await, Err(GroupError::UnknownGroup));
    end(&broker.log, 7, 0, true);
    until_stable(&coordinator, 5).await;
}

#[tokio::test]
async fn a_deleted_group_takes_its_pending_offsets_along() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    commit_pending(&coordinator, transaction(7, 0), 5).await;
    within(coordinator.delete_group("g")).await.unwrap();
    end(&broker.log, 7, 0, true);
    // Written after the marker, so the marker is applied.
    let other = vec![commit("t", 0, 1)];
    commit_all(&coordinator, "other", &outside(), other).await;
    assert_eq!(shown(&coordinator), (None, false));
    let next = broker.fail_over(2).await;
    assert_eq!(shown(&next.get()), (None, false));
    assert_eq!(next.get().describe("g"), Err(GroupError::UnknownGroup));
}

#[tokio::test]
async fn pending_offsets_keep_a_group_from_expiring() {
    let broker = Broker::leading(short_retention()).await;
    let coordinator = broker.get();
    commit_pending(&coordinator, transaction(7, 0), 5).await;
    let other = vec![commit("t", 0, 1)];
    commit_all(&coordinator, "other", &outside(), other).await;
    until_expired(&coordinator, "other").await;
    assert_eq!(shown(&coordinator), (None, true));
}

#[tokio::test]
async fn offsets_with_an_unknown_outcome_belong_to_the_transaction_if_the_log_has_them() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    broker.log.fail_next(Fault::UnknownAppended);
    let unknown = commit_with(&coordinator, transaction(7, 0), &outside(), 5).await;
    assert_eq!(unknown, Err(GroupError::TimedOut));
    broker.lead_again(2).await;
    assert_eq!(shown(&coordinator), (None, true));
    end(&broker.log, 7, 0, true);
    until_stable(&coordinator, 5).await;
}

#[tokio::test]
async fn a_coordinator_that_was_replaced_unnoticed_returns_no_offsets() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    commit_one(&coordinator, 1).await.unwrap();
    let fetch = async || within(coordinator.fetch_offsets("g", &outside(), None, true)).await;
    assert_eq!(fetch().await.unwrap().len(), 1);
    broker.log.set_confirmed(false);
    let refused = fetch().await;
    assert_eq!(refused, Err(GroupError::NotCoordinator));
}

#[tokio::test]
async fn commits_of_many_producers_and_of_other_groups_share_their_round_trips() {
    let broker = Broker::leading(config()).await;
    let (coordinator, who) = (&broker.get(), &outside());
    let both = |id: i64| async move {
        let mut transaction = transaction(id, 0);
        let is_confirmed = id % 10 != 0;
        transaction.confirmation.take_if(|_| !is_confirmed);
        let (pending, plain) = tokio::join!(
            commit_with(coordinator, transaction, who, id),
            commit_all(coordinator, "other", who, vec![commit("t", 0, id)])
        );
        assert_eq!((pending.is_ok(), plain), (is_confirmed, vec![Ok(())]));
    };
    broker.log.hold_appends();
    tokio::join!(join_all((1..=500).map(both)), async {
        let last = [("t".to_owned(), 0, 500)];
        until("all are decided", || {
            committed(coordinator, "other") == last
        })
        .await;
        broker.log.release_appends();
    });
    assert!(
        broker.log.round_count() <= 2,
        "{}",
        broker.log.round_count()
    );
    (1..=500).for_each(|id| end(&broker.log, id, 0, true));
    until_stable(coordinator, 499).await;
    assert_eq!(shown(&broker.fail_over(2).await.get()), (Some(499), false));
}

#[tokio::test]
async fn a_batch_that_the_log_refuses_fails_alone() {
    let broker = Broker::leading(config()).await;
    let (coordinator, who) = (broker.get(), outside());
    broker.log.fail_next(Fault::Refused);
    let outcomes = tokio::join!(
        commit_with(&coordinator, transaction(7, 0), &who, 5),
        commit_one(&coordinator, 1)
    );
    assert_eq!(outcomes, (Err(GroupError::TimedOut), Ok(())));
    assert_eq!(shown(&coordinator), (Some(1), false));
}

/// Something that happens to the offset of one partition.
#[derive(Debug, Clone)]
enum Event {
    Commit,
    WithTransaction {
        producer_id: i64,
    },
    End {
        producer_id: i64,
        is_commit: bool,
    },
    Delete,
    DeleteGroup,
    /// The log takes what was decided since the last one.
    Append,
}

fn event() -> impl Strategy<Value = Event> {
    let producer_id = 1i64..4;
    prop_oneof![
        2 => Just(Event::Commit),
        4 => producer_id.clone().prop_map(|producer_id| Event::WithTransaction { producer_id }),
        3 => (producer_id, any::<bool>())
            .prop_map(|(producer_id, is_commit)| Event::End { producer_id, is_commit }),
        1 => Just(Event::Delete),
        1 => Just(Event::DeleteGroup),
        3 => Just(Event::Append),
    ]
}

/// Removes plain records that have a successor with the same key, below a random point. Kafka's compaction stops at the
/// first open transaction; records of ended ones are kept here with their markers.
fn compacted(batches: Vec<Bytes>, upto: Index) -> Vec<Bytes> {
    let decode = |batch: &Bytes| crate::runtime::batch::decode(batch).unwrap();
    let first_open = batches
        .iter()
        .position(|batch| decode(batch).0.is_transactional())
        .unwrap_or(batches.len());
    let clean_until = upto.index(first_open + 1);
    let mut later = HashSet::new();
    let mut kept: Vec<Bytes> = Vec::new();
    for (at, batch) in batches.iter().enumerate().take(first_open).rev() {
        let keys: Vec<Bytes> = decode(batch).1.into_iter().map(|(_, r)| r.key).collect();
        let is_last = keys
            .into_iter()
            .filter(|key| later.insert(key.clone()))
            .count()
            > 0;
        if is_last || at >= clean_until {
            kept.push(batch.clone());
        }
    }
    kept.reverse();
    kept.extend(batches.into_iter().skip(first_open));
    kept
}

async fn memory_and_replay_agree(events: Vec<Event>, upto: Index) {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let mut epochs = [0i16; 4];
    for (offset, event) in (0..).zip(events) {
        // The first poll queues a request. A marker may overtake it, and then the log refuses it.
        match event {
            Event::Commit => _ = commit_one(&coordinator, offset).now_or_never(),
            Event::DeleteGroup => _ = coordinator.delete_group("g").now_or_never(),
            Event::Append => {
                within(coordinator.run_step("g", crate::runtime::StepCost::Light, |_, _, _| Ok(())))
                    .await
                    .unwrap()
            }
            Event::WithTransaction { producer_id } => {
                let epoch = epochs[producer_id as usize];
                let transaction = transaction(producer_id, epoch);
                commit_with(&coordinator, transaction, &outside(), offset).now_or_never();
            }
            Event::End {
                producer_id,
                is_commit,
            } => {
                let epoch = &mut epochs[producer_id as usize];
                end(&broker.log, producer_id, *epoch, is_commit);
                *epoch += 1;
            }
            Event::Delete => {
                let topics = [topic_partitions("t", &[0])];
                // There may be no such group.
                let _ = coordinator.delete_offsets("g", &topics).now_or_never();
            }
        }
    }
    // Written last, so everything before it is applied.
    let last = vec![commit("last", 0, 1)];
    commit_all(&coordinator, "g", &outside(), last).await;
    let log = MemoryLog::new();
    for batch in compacted(broker.log.batches(), upto) {
        log.push(batch, 1);
    }
    let next = Broker::start(log, config());
    next.lead(2).await;
    assert_eq!(shown(&coordinator), shown(&next.get()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn a_new_leader_sees_the_offsets_that_the_old_one_saw(
        events in proptest::collection::vec(event(), 1..25),
        upto in any::<Index>(),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(memory_and_replay_agree(events, upto));
    }
}
