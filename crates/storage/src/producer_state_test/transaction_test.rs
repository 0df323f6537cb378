//! Tests of transactions in the producer state: which batches may open or continue one, and which markers end it.

use super::batches::{commit_marker, transactional};
use super::*;

const NEVER: Option<CoordinatorConfirmation> =
    Some(CoordinatorConfirmation::SinceMarker(NO_MARKER));
const NEW_EPOCH: Option<CoordinatorConfirmation> = Some(CoordinatorConfirmation::Epoch);

fn since(offset: i64) -> Option<CoordinatorConfirmation> {
    Some(CoordinatorConfirmation::SinceMarker(Offset(offset)))
}

fn in_transaction(epoch: i16, first: i32, count: i32) -> ProducerBatchSequence {
    ProducerBatchSequence {
        is_transactional: true,
        ..sequence(epoch, first, count)
    }
}

fn write(table: &mut ProducerTable, epoch: i16, first: i32, count: i32, offset: i64) {
    commit(table, transactional(P.0, epoch, first, count), offset, 0);
}

fn end(table: &mut ProducerTable, marker: MarkerWriteRequest, offset: i64) {
    commit(table, marker.encode_batch(0), offset, 0);
}

fn unconfirmed<T>(last_marker: i64) -> Result<T, ProducerError> {
    Err(ProducerError::TransactionUnconfirmed {
        last_marker: Offset(last_marker),
    })
}

#[test]
fn a_transaction_opens_only_with_a_confirmation_from_after_the_last_marker() {
    let mut table = ProducerTable::default();
    assert_eq!(
        table.check_batch(&in_transaction(0, 0, 2), None),
        unconfirmed(-1)
    );
    assert_eq!(table.check_batch(&in_transaction(0, 0, 2), NEVER), APPEND);
    write(&mut table, 0, 0, 2, 10);
    // It is open now.
    assert_eq!(table.check_batch(&in_transaction(0, 2, 1), None), APPEND);
    assert_eq!(table.first_open_transaction_offset(), Some(Offset(10)));
    write(&mut table, 0, 2, 1, 12);
    assert_eq!(table.first_open_transaction_offset(), Some(Offset(10)));
    end(&mut table, commit_marker(0, 1), 13);
    assert_eq!(table.first_open_transaction_offset(), None);
    // A late batch of the transaction that has ended, and the first one of the next.
    let next = in_transaction(0, 3, 1);
    for late in [None, NEVER] {
        assert_eq!(table.check_batch(&next, late), unconfirmed(13));
    }
    assert_eq!(table.check_batch(&next, since(13)), APPEND);
    // A retry gets a response even if nothing was confirmed.
    assert_eq!(
        table.check_batch(&in_transaction(0, 2, 1), None),
        duplicate(12)
    );
}

#[test]
fn sequences_run_on_across_transactions_unless_each_has_its_own_epoch() {
    let mut table = ProducerTable::default();
    write(&mut table, 0, 0, 2, 0);
    end(&mut table, commit_marker(0, 1), 2);
    assert_eq!(
        table.check_batch(&in_transaction(0, 0, 1), since(2)),
        gap(0, 2)
    );
    write(&mut table, 0, 2, 1, 3);
    end(&mut table, commit_marker(1, 2), 4);
    assert_eq!(
        table.check_batch(&in_transaction(1, 3, 1), NEW_EPOCH),
        gap(3, 0)
    );
    assert_eq!(
        table.check_batch(&in_transaction(1, 0, 1), NEW_EPOCH),
        APPEND
    );
    // A late batch has the epoch of the transaction that has ended.
    assert!(matches!(
        table.check_batch(&in_transaction(0, 3, 1), NEW_EPOCH),
        Err(ProducerError::InvalidProducerEpoch {
            current: ProducerEpoch(1),
            ..
        })
    ));
    // The same holds if the partition does not know the producer.
    let empty = ProducerTable::default();
    assert_eq!(
        empty.check_batch(&in_transaction(1, 3, 1), NEW_EPOCH),
        gap(3, 0)
    );
    assert_eq!(empty.check_batch(&in_transaction(1, 3, 1), NEVER), APPEND);
}

#[test]
fn an_open_transaction_takes_only_batches_of_its_own() {
    let mut table = ProducerTable::default();
    write(&mut table, 3, 0, 1, 0);
    let invalid = Err(ProducerError::InvalidTransactionState { producer_id: P });
    assert_eq!(table.check_batch(&sequence(3, 1, 1), None), invalid);
    // The transaction of the older epoch has to end first.
    assert_eq!(
        table.check_batch(&in_transaction(4, 0, 1), NEW_EPOCH),
        invalid
    );
    end(&mut table, commit_marker(4, 2), 1);
    assert_eq!(table.check_batch(&sequence(4, 0, 1), None), APPEND);
}

#[test]
fn markers_may_be_repeated_but_not_by_an_old_coordinator() {
    let mut table = ProducerTable::default();
    // The partition may have forgotten the producer, or never known it.
    assert_eq!(table.check_marker(&commit_marker(0, 1)), Ok(()));
    write(&mut table, 5, 0, 1, 0);
    for (version, epoch) in [(1, 5), (2, 6)] {
        let ends = MarkerWriteRequest {
            coordinator_epoch: 8,
            ..commit_marker(epoch, version)
        };
        assert_eq!(table.check_marker(&ends), Ok(()));
        end(&mut table, ends, 1);
        assert_eq!(table.check_marker(&ends), Ok(()));
        let old = MarkerWriteRequest {
            coordinator_epoch: 7,
            ..ends
        };
        let fenced = Err(ProducerError::CoordinatorFenced {
            epoch: 7,
            current: 8,
        });
        assert_eq!(table.check_marker(&old), fenced);
    }
    // The repeated marker must not end the next transaction.
    write(&mut table, 6, 0, 1, 2);
    let repeated = MarkerWriteRequest {
        coordinator_epoch: 8,
        ..commit_marker(6, 2)
    };
    assert!(matches!(
        table.check_marker(&repeated),
        Err(ProducerError::InvalidProducerEpoch { .. })
    ));
}

/// With the old protocol, the next transaction has the same producer epoch.
#[test]
fn a_marker_that_comes_late_does_not_end_the_next_transaction() {
    let mut table = ProducerTable::default();
    let ends = |last_marker| MarkerWriteRequest {
        expected_last_marker: Some(Offset(last_marker)),
        ..commit_marker(0, 1)
    };
    write(&mut table, 0, 0, 1, 0);
    assert_eq!(table.check_marker(&ends(-1)), Ok(()));
    end(&mut table, ends(-1), 1);
    write(&mut table, 0, 1, 1, 2);
    assert_eq!(table.check_marker(&ends(-1)), unconfirmed(1));
    assert_eq!(table.check_marker(&ends(1)), Ok(()));
    end(&mut table, ends(1), 3);
    // The same holds if the partition has forgotten the producer.
    table.expire(i64::MAX);
    assert!(table.is_empty());
    assert_eq!(table.check_marker(&ends(1)), unconfirmed(3));
}

#[test]
fn an_open_transaction_keeps_its_producer_known() {
    let mut table = ProducerTable::default();
    write(&mut table, 0, 0, 1, 0);
    for n in 1..PRODUCERS_MAX as i64 + 10 {
        commit(&mut table, idempotent(1_000 + n, 0, 0, 1), n, 0);
    }
    assert!(table.len() <= PRODUCERS_MAX);
    table.expire(i64::MAX);
    assert_eq!(
        (table.len(), table.first_open_transaction_offset()),
        (1, Some(Offset(0)))
    );
    end(&mut table, commit_marker(0, 1), 50_000);
    table.expire(i64::MAX);
    assert!(table.is_empty());
    // A late batch is not mistaken for the first one of a new producer.
    let late = in_transaction(0, 1, 1);
    assert_eq!(table.check_batch(&late, NEVER), unconfirmed(50_000));
}

#[test]
fn the_number_of_open_transactions_is_limited() {
    let mut table = ProducerTable::default();
    for n in 0..TRANSACTIONS_MAX as i64 {
        commit(&mut table, transactional(1_000 + n, 0, 0, 1), n, 0);
    }
    let next = in_transaction(0, 0, 1);
    let full = Err(ProducerError::TooManyTransactions);
    assert_eq!(table.check_batch(&next, NEVER), full);
    // Those that are open can go on and end.
    let known = ProducerBatchSequence {
        producer_id: ProducerId(1_000),
        ..in_transaction(0, 1, 1)
    };
    assert_eq!(table.check_batch(&known, None), APPEND);
    let ends = MarkerWriteRequest {
        producer_id: ProducerId(1_000),
        ..commit_marker(0, 1)
    };
    assert_eq!(table.check_marker(&ends), Ok(()));
    end(&mut table, ends, 1_000_000);
    assert_eq!(table.check_batch(&next, NEVER), APPEND);
}

#[test]
fn a_marker_and_later_batches_of_its_producer_are_not_decided_in_one_entry() {
    let mut table = ProducerTable::default();
    write(&mut table, 0, 0, 1, 0);
    let mut staging = StagedProducers::default();
    assert_eq!(
        staging.check_and_stage_batch(&table, &in_transaction(0, 1, 1), None),
        STAGED
    );
    assert_eq!(
        staging.check_and_stage_marker(&table, &commit_marker(0, 1)),
        LATER
    );
    let mut staging = StagedProducers::default();
    assert_eq!(
        staging.check_and_stage_marker(&table, &commit_marker(0, 1)),
        STAGED
    );
    assert_eq!(
        staging.check_and_stage_batch(&table, &in_transaction(0, 1, 1), None),
        LATER
    );
    assert_eq!(
        staging.check_and_stage_marker(&table, &commit_marker(0, 1)),
        LATER
    );
    // The first batches of a transaction share an entry.
    let table = ProducerTable::default();
    let mut staging = StagedProducers::default();
    for first in 0..3 {
        let batch = in_transaction(0, first, 1);
        assert_eq!(staging.check_and_stage_batch(&table, &batch, NEVER), STAGED);
    }
}

#[test]
fn a_table_with_transactions_round_trips_and_one_without_has_the_short_format() {
    let mut table = ProducerTable::default();
    apply(&mut table, 1, 0, 1, 0);
    assert_eq!(table.encode(ClusterLevel::FLOOR)[0], 1);
    write(&mut table, 1, 1, 1, 1);
    commit(&mut table, transactional(8, 0, 0, 1), 2, 5);
    end(&mut table, commit_marker(2, 2), 3);
    for _ in 0..2 {
        let bytes = table.encode(ClusterLevel::FLOOR);
        assert_eq!(bytes[0], 2);
        assert_eq!(ProducerTable::decode(&bytes), Ok(table.clone()));
        for size in 0..bytes.len() {
            assert!(ProducerTable::decode(&bytes[..size]).is_err(), "{size}");
        }
        // Producer 7 is forgotten, the offset of its marker is not.
        table.expire(0);
    }
    assert_eq!(
        (table.len(), table.first_open_transaction_offset()),
        (1, Some(Offset(2)))
    );
}

#[test]
fn producers_are_described_with_their_transactions() {
    let mut table = ProducerTable::default();
    write(&mut table, 3, 0, 2, 10);
    let open = ProducerDescription {
        producer_id: P,
        epoch: ProducerEpoch(3),
        last_sequence: Some(1),
        last_seen_ms: 0,
        coordinator_epoch: -1,
        transaction_start: Some(Offset(10)),
    };
    assert_eq!(table.describe().collect::<Vec<_>>(), [open]);
    end(&mut table, commit_marker(4, 2), 12);
    let ended = ProducerDescription {
        epoch: ProducerEpoch(4),
        last_sequence: None,
        coordinator_epoch: 1,
        transaction_start: None,
        ..open
    };
    assert_eq!(table.describe().collect::<Vec<_>>(), [ended]);
}

#[derive(Debug, Clone)]
enum Step {
    /// The producer's next batch arrives, as the gateway sends it.
    Batch,
    /// A batch whose sender gave up arrives after all.
    Late(usize),
    End,
    /// The partition forgets idle producers.
    Forget,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::Batch),
        3 => any::<usize>().prop_map(Step::Late),
        2 => Just(Step::End),
        1 => Just(Step::Forget),
    ]
}

proptest! {
    /// A batch that was confirmed before its transaction ended never opens another one. Both protocols.
    #[test]
    fn late_batches_open_nothing(steps in proptest::collection::vec(step(), 1..80), version in 1u32..3) {
        let mut table = ProducerTable::default();
        let (mut epoch, mut next, mut offset) = (0, 0, 0);
        let mut is_open = false;
        // What was sent in transactions that have ended.
        let mut late: Vec<(ProducerBatchSequence, Option<CoordinatorConfirmation>)> = Vec::new();
        let mut current = Vec::new();
        for step in steps {
            match step {
                Step::Batch => {
                    let batch = in_transaction(epoch, next, 1);
                    let confirmation = match (version, table.check_batch(&batch, None)) {
                        (1, Err(ProducerError::TransactionUnconfirmed { last_marker })) => {
                            Some(CoordinatorConfirmation::SinceMarker(last_marker))
                        }
                        (1, _) => None,
                        _ => NEW_EPOCH,
                    };
                    prop_assert_eq!(table.check_batch(&batch, confirmation), APPEND);
                    write(&mut table, epoch, next, 1, offset);
                    // Another batch that was sent with the same confirmation is lost on its way.
                    current.push((in_transaction(epoch, next + 1, 1), confirmation));
                    is_open = true;
                    (next, offset) = (next + 1, offset + 1);
                }
                Step::Late(number) if !late.is_empty() && !is_open => {
                    let (batch, confirmation) = &late[number % late.len()];
                    let verdict = table.check_batch(batch, *confirmation);
                    // With a new epoch and an unknown producer, only the sequence number tells.
                    prop_assert_ne!(verdict, APPEND);
                }
                Step::End if is_open => {
                    let ends = commit_marker(epoch + i16::from(version == 2), version);
                    prop_assert_eq!(table.check_marker(&ends), Ok(()));
                    end(&mut table, ends, offset);
                    offset += 1;
                    is_open = false;
                    late.append(&mut current);
                    if version == 2 {
                        (epoch, next) = (epoch + 1, 0);
                    }
                }
                Step::Forget => _ = table.expire(i64::MAX),
                Step::Late(_) | Step::End => {}
            }
            prop_assert_eq!(table.first_open_transaction_offset().is_some(), is_open);
        }
    }
}
