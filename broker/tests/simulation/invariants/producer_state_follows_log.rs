//! Invariant: a replica's producer state, last stable offset and leader epochs are what the committed log gives at its
//! high watermark. So they are equal on all replicas, also after a restart, a copy or a repair.

use std::collections::BTreeMap;

use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replica::raft::applied::AppliedState;
use chronik_storage::producer_state::{
    NO_MARKER, ProducerBatchSequence, ProducerDescription, ProducerError, ProducerTable,
    SequenceDecision,
};
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::Stored;
use super::committed_log::CommittedLog;
use super::durable_entries_stay::term_of_offset;
use crate::producer::IN_FLIGHT_MAX;
use crate::reached;

/// A producer, as the log shows it.
#[derive(Debug)]
struct Expected<'a> {
    id: ProducerId,
    epoch: ProducerEpoch,
    /// The batches of its epoch that it may send again, from the newest on.
    batches: Vec<&'a Stored>,
    last_marker: Option<&'a Stored>,
    transaction_start: Option<Offset>,
}

pub fn check_stable_offset(replica: &Replica, log: &CommittedLog) -> Result<(), String> {
    let limits = replica.read_limits();
    let end = limits.high_watermark;
    // A transaction stays open if retention deletes its first records.
    let start = replica.log().log_start_offset();
    let expected = log.stable_end_at(end).max(start).min(end);
    match limits.last_stable_offset == expected {
        true => Ok(()),
        false => Err(format!(
            "the last stable offset is wrong: {limits:?}, expected {expected}"
        )),
    }
}

/// Checks the producers that the replica has in memory.
pub fn check_producers(replica: &Replica, log: &CommittedLog) -> Result<(), String> {
    let end = replica.high_watermark();
    check_last_offsets(replica.active_producers(), log, end)
}

/// Checks the state with which the replica would start, and which its copies get.
pub fn check_saved(state: &[u8], log: &CommittedLog) -> Result<(), String> {
    let state = AppliedState::decode(state).map_err(|error| error.to_string())?;
    let (table, end) = (&state.producers, state.high_watermark);
    if end > log.end() {
        return Ok(());
    }
    check_last_offsets(table.last_offsets(), log, end)?;
    let first_open = table.first_open_transaction_offset();
    if first_open.unwrap_or(end) != log.stable_end_at(end) {
        return Err(format!(
            "the saved producer state is wrong at {end}: its first open transaction is {first_open:?}"
        ));
    }
    for found in table.describe() {
        let expected = Expected::from_log(log, found.producer_id, end).unwrap();
        if !expected.is_described_by(&found) || !expected.is_recognized_by(table) {
            return Err(format!(
                "the saved producer state is wrong at {end}: expected {expected:?} in {table:?}"
            ));
        }
        reached::note("saved producers compared");
    }
    Ok(())
}

/// Checks the replica's history of leader epochs against batches that were read from it.
pub fn check_epochs(replica: &Replica, batches: &[Stored]) -> Result<(), String> {
    let starts = replica.log().term_starts();
    for same_epoch in batches.chunk_by(|one, next| one.leader_epoch == next.leader_epoch) {
        let (first, last) = (&same_epoch[0], &same_epoch[same_epoch.len() - 1]);
        let term = Some(first.leader_epoch.0 as u64);
        let offsets = [first.header.last_offset(), last.header.last_offset()];
        if offsets.map(|offset| term_of_offset(&starts, offset)) != [term; 2] {
            return Err(format!(
                "the history of leader epochs is wrong: {offsets:?} are of {term:?}, not as in {starts:?}"
            ));
        }
    }
    Ok(())
}

fn check_last_offsets(
    found: impl Iterator<Item = (ProducerId, Offset)>,
    log: &CommittedLog,
    end: Offset,
) -> Result<(), String> {
    let last_offset = |id| Some((id, Expected::from_log(log, id, end)?.last_offset()));
    let expected = BTreeMap::from_iter(log.producers().filter_map(last_offset));
    let found = BTreeMap::from_iter(found);
    match found == expected {
        true => Ok(()),
        false => Err(format!(
            "the producer state is wrong at {end}: its last offsets are {found:?}, not {expected:?}"
        )),
    }
}

impl<'a> Expected<'a> {
    /// `None` if the producer has written nothing below `end`.
    fn from_log(log: &'a CommittedLog, id: ProducerId, end: Offset) -> Option<Expected<'a>> {
        let newest = || log.newest_of(id, end);
        let is_marker = |batch: &&Stored| batch.commits.is_some();
        let last = newest().next()?;
        let epoch = last.header.producer_epoch;
        let of_epoch = newest().take_while(|batch| batch.header.producer_epoch == epoch);
        let batches = of_epoch.filter(|batch| !is_marker(batch));
        let transactional = || newest().take_while(|batch| batch.header.is_transactional());
        let first_open = transactional().take_while(|batch| !is_marker(batch)).last();
        Some(Expected {
            id,
            epoch,
            batches: batches.take(IN_FLIGHT_MAX).collect(),
            last_marker: transactional().find(is_marker),
            transaction_start: first_open.map(|batch| batch.base_offset),
        })
    }

    fn last_offset(&self) -> Offset {
        let last = self.batches.first().copied().or(self.last_marker);
        last.unwrap().header.last_offset()
    }

    fn is_described_by(&self, found: &ProducerDescription) -> bool {
        let last_sequence = self.batches.first().map(|last| last.header.last_sequence());
        (found.epoch, found.last_sequence) == (self.epoch, last_sequence)
            && found.transaction_start == self.transaction_start
            && (found.coordinator_epoch >= 0) == self.last_marker.is_some()
    }

    /// Whether the table finds each retry, and refuses a late batch by the right marker.
    fn is_recognized_by(&self, table: &ProducerTable) -> bool {
        let finds_retry = |batch: &&Stored| {
            let sequence = ProducerBatchSequence::from_header(&batch.header).unwrap();
            table.check_batch(&sequence, None) == Ok(SequenceDecision::Duplicate(batch.base_offset))
        };
        let unconfirmed = ProducerBatchSequence {
            producer_id: self.id,
            epoch: ProducerEpoch(self.epoch.0 + 1),
            first: 0,
            last: 0,
            is_transactional: true,
        };
        let last_marker = self.last_marker.map_or(NO_MARKER, |last| last.base_offset);
        let refusal = Err(ProducerError::TransactionUnconfirmed { last_marker });
        self.batches.iter().all(finds_retry)
            && (self.transaction_start.is_some()
                || table.check_batch(&unconfirmed, None) == refusal)
    }
}
