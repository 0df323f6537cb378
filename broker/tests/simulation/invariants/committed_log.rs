//! The log of one partition as it was first committed. The checks compare replicas and responses with it.
//!
//! Invariant: it only grows, without gaps, and leader epochs never decrease. It uses none of the broker's code.

use std::collections::BTreeMap;

use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::Stored;

#[derive(Default)]
pub struct CommittedLog {
    batches: Vec<Stored>,
    /// The last stable offset after each batch.
    stable_ends: Vec<Offset>,
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The positions of each producer's batches and markers.
    positions: BTreeMap<ProducerId, Vec<usize>>,
}

impl CommittedLog {
    pub fn push(&mut self, batch: Stored) -> Result<(), String> {
        let (due, last) = (self.end(), self.batches.last());
        if batch.base_offset != due {
            return Err(format!("a gap in the log: {due} is due, found {batch:?}"));
        }
        if last.is_some_and(|last| last.leader_epoch > batch.leader_epoch) {
            return Err(format!(
                "the leader epoch goes down: {batch:?} after {last:?}"
            ));
        }
        let producer = batch.header.producer_id;
        if batch.commits.is_some() {
            self.open.remove(&producer);
        } else if batch.header.is_transactional() {
            self.open.entry(producer).or_insert(batch.base_offset);
        }
        if batch.header.is_idempotent() {
            let positions = self.positions.entry(producer).or_default();
            positions.push(self.batches.len());
        }
        let first_open = self.open.values().min().copied();
        self.stable_ends
            .push(first_open.unwrap_or(batch.next_offset));
        self.batches.push(batch);
        Ok(())
    }

    pub fn end(&self) -> Offset {
        let last = self.batches.last();
        last.map_or(Offset::ZERO, |last| last.next_offset)
    }

    /// From the batch with this offset on.
    pub fn batches_from(&self, offset: Offset) -> &[Stored] {
        &self.batches[self.count_below(offset)..]
    }

    /// The last stable offset at this high watermark.
    pub fn stable_end_at(&self, high_watermark: Offset) -> Offset {
        let ends = &self.stable_ends[..self.count_below(high_watermark)];
        ends.last().copied().unwrap_or(Offset::ZERO)
    }

    pub fn producers(&self) -> impl Iterator<Item = ProducerId> {
        self.positions.keys().copied()
    }

    /// The producer's batches and markers below `end`, from the newest on.
    pub fn newest_of(&self, producer: ProducerId, end: Offset) -> impl Iterator<Item = &Stored> {
        let (below, _) = self.split_positions(producer, end);
        below.iter().rev().map(|at| &self.batches[*at])
    }

    /// The marker that has ended this batch's transaction.
    pub fn marker_of(&self, batch: &Stored) -> Option<&Stored> {
        if !batch.header.is_transactional() {
            return None;
        }
        let (_, later) = self.split_positions(batch.header.producer_id, batch.next_offset);
        let mut later = later.iter().map(|at| &self.batches[*at]);
        later.find(|later| later.commits.is_some())
    }

    fn split_positions(&self, producer: ProducerId, offset: Offset) -> (&[usize], &[usize]) {
        let positions = self.positions.get(&producer).map_or(&[][..], Vec::as_slice);
        positions.split_at(positions.partition_point(|at| self.batches[*at].next_offset <= offset))
    }

    fn count_below(&self, offset: Offset) -> usize {
        self.batches
            .partition_point(|batch| batch.next_offset <= offset)
    }
}
