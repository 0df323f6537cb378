//! Tests of the producer state against the rules of KIP-98, case by case and with random sequences.

pub mod batches;
mod staging_test;
mod transaction_test;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, sequence_plus, stamp_offset_and_epoch};
use proptest::prelude::*;

use super::producer_state::*;
use batches::idempotent;

const P: ProducerId = ProducerId(7);
const APPEND: Result<SequenceDecision, ProducerError> = Ok(SequenceDecision::Append);
const STAGED: Result<StagingDecision, ProducerError> = Ok(StagingDecision::Append);
const LATER: Result<StagingDecision, ProducerError> = Ok(StagingDecision::Deferred);

fn sequence(epoch: i16, first: i32, count: i32) -> ProducerBatchSequence {
    let last = sequence_plus(first, count - 1);
    ProducerBatchSequence {
        producer_id: P,
        epoch: ProducerEpoch(epoch),
        first,
        last,
        is_transactional: false,
    }
}

/// Adds a batch that is committed at `offset`.
fn commit(table: &mut ProducerTable, mut batch: Vec<u8>, offset: i64, now_ms: i64) {
    stamp_offset_and_epoch(&mut batch, Offset(offset), Default::default());
    table.apply(&BatchHeader::parse(&batch).unwrap(), &batch, now_ms);
}

fn apply(table: &mut ProducerTable, epoch: i16, first: i32, count: i32, offset: i64) {
    commit(table, idempotent(P.0, epoch, first, count), offset, 0);
}

fn duplicate(offset: i64) -> Result<SequenceDecision, ProducerError> {
    Ok(SequenceDecision::Duplicate(Offset(offset)))
}

fn gap(sequence: i32, expected: i32) -> Result<SequenceDecision, ProducerError> {
    Err(ProducerError::OutOfOrderSequence {
        producer_id: P,
        sequence,
        expected,
    })
}

#[test]
fn the_next_sequence_is_appended_and_a_gap_is_out_of_order() {
    let mut table = ProducerTable::default();
    apply(&mut table, 0, 0, 3, 10);
    assert_eq!(table.check_batch(&sequence(0, 3, 2), None), APPEND);
    assert_eq!(table.check_batch(&sequence(0, 4, 1), None), gap(4, 3));
}

#[test]
fn the_last_five_batches_are_answered_with_their_offsets() {
    let mut table = ProducerTable::default();
    for n in 0..6 {
        apply(&mut table, 0, n, 1, 100 + i64::from(n));
    }
    assert_eq!(table.check_batch(&sequence(0, 1, 1), None), duplicate(101));
    assert_eq!(table.check_batch(&sequence(0, 5, 1), None), duplicate(105));
    // The sixth-last batch is forgotten.
    assert_eq!(table.check_batch(&sequence(0, 0, 1), None), gap(0, 6));
}

#[test]
fn an_older_epoch_is_fenced_and_a_newer_one_starts_at_zero() {
    let mut table = ProducerTable::default();
    apply(&mut table, 3, 0, 1, 0);
    assert!(matches!(
        table.check_batch(&sequence(2, 1, 1), None),
        Err(ProducerError::InvalidProducerEpoch {
            current: ProducerEpoch(3),
            ..
        })
    ));
    assert_eq!(table.check_batch(&sequence(4, 0, 1), None), APPEND);
    assert_eq!(table.check_batch(&sequence(4, 1, 1), None), gap(1, 0));
}

#[test]
fn an_unknown_producer_may_begin_anywhere() {
    let table = ProducerTable::default();
    assert_eq!(table.check_batch(&sequence(0, 42, 1), None), APPEND);
}

#[test]
fn sequences_wrap_after_the_largest() {
    let mut table = ProducerTable::default();
    apply(&mut table, 0, i32::MAX - 1, 3, 0);
    assert_eq!(table.check_batch(&sequence(0, 1, 1), None), APPEND);
}

#[test]
fn batches_of_one_entry_build_on_each_other() {
    let table = ProducerTable::default();
    let mut staging = StagedProducers::default();
    assert_eq!(
        staging.check_and_stage_batch(&table, &sequence(0, 0, 2), None),
        STAGED
    );
    assert_eq!(
        staging.check_and_stage_batch(&table, &sequence(0, 2, 1), None),
        STAGED
    );
    assert_eq!(
        staging.check_and_stage_batch(&table, &sequence(0, 0, 2), None),
        LATER
    );
}

#[test]
fn the_memory_does_not_leap_when_the_table_doubles() {
    let mut table = ProducerTable::default();
    for n in 0..4_000 {
        let before = table.memory_bytes();
        commit(&mut table, idempotent(n, 0, 0, 1), n, n);
        let after = table.memory_bytes();
        assert!(after < before + 1024, "{n}: from {before} to {after}");
    }
}

#[test]
fn the_table_is_bounded_and_forgets_idle_producers() {
    let mut table = ProducerTable::default();
    for n in 0..PRODUCERS_MAX as i64 + 1 {
        commit(&mut table, idempotent(n, 0, 0, 1), n, n);
    }
    assert!(table.len() <= PRODUCERS_MAX, "{}", table.len());
    // Only an unknown producer may start with any sequence number.
    let begin_anywhere = |table: &ProducerTable, id| {
        let sequence = ProducerBatchSequence {
            producer_id: ProducerId(id),
            ..sequence(0, 42, 1)
        };
        table.check_batch(&sequence, None) == APPEND
    };
    assert!(begin_anywhere(&table, 0));
    assert!(!begin_anywhere(&table, PRODUCERS_MAX as i64));
    assert!(table.memory_bytes() > 1 << 20);
    table.expire(PRODUCERS_MAX as i64 - 1);
    assert_eq!(table.len(), 1);
    assert!(table.memory_bytes() < 1 << 10, "{}", table.memory_bytes());
    assert_eq!(
        (table.expire(PRODUCERS_MAX as i64), table.memory_bytes()),
        (1, 0)
    );
}

#[test]
fn a_replica_that_remembered_a_producer_agrees_with_the_leader_that_forgot_it() {
    let mut follower = ProducerTable::default();
    for n in 0..3 {
        apply(&mut follower, 0, n, 1, i64::from(n));
    }
    let mut leader = follower.clone();
    assert_eq!(leader.expire(0), 1);
    // The producer starts its numbers again, which only the leader accepts.
    assert_eq!(leader.check_batch(&sequence(0, 0, 1), None), APPEND);
    for table in [&mut leader, &mut follower] {
        apply(table, 0, 0, 1, 3);
        assert_eq!(table.check_batch(&sequence(0, 1, 1), None), APPEND);
        assert_eq!(table.check_batch(&sequence(0, 0, 1), None), duplicate(3));
    }
    assert_eq!(leader, follower);
}

#[test]
fn tables_round_trip() {
    let mut table = ProducerTable::default();
    for n in 0..7 {
        apply(&mut table, 1, n, 1, i64::from(n));
    }
    assert_eq!(
        ProducerTable::decode(&table.encode(ClusterLevel::FLOOR)),
        Ok(table)
    );
}

proptest! {
    #[test]
    fn any_bytes_decode_or_fail(bytes in proptest::collection::vec(any::<u8>(), 0..128)) {
        let _ = ProducerTable::decode(&bytes);
        let _ = ProducerTable::decode(&[&[1], &bytes[..]].concat());
    }

    /// Whatever sequence numbers are sent, the appended ones have no gaps and no repetitions.
    #[test]
    fn appended_sequences_are_contiguous(firsts in proptest::collection::vec(0i32..12, 1..60)) {
        let mut table = ProducerTable::default();
        let mut log = Vec::new();
        for first in firsts {
            // The very first batch may have any sequence number.
            let unknown = table.is_empty();
            if table.check_batch(&sequence(0, first, 2), None) == APPEND {
                if let Some(last) = log.last() {
                    prop_assert_eq!(last + 2, first);
                } else {
                    prop_assert!(unknown);
                }
                apply(&mut table, 0, first, 2, log.len() as i64 * 2);
                log.push(first);
            }
        }
    }
}
