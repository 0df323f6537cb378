//! Invariant: what a consumer has read is committed, in order, and never taken back. It skips only what compaction may
//! remove.

use std::ops::Range;

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::Stored;
use super::replicas_agree::ReplicasAgree;

#[derive(Default)]
pub struct ReadsAreFinal {
    /// Reads that have not been compared with the committed log yet, each with the offsets that it has covered.
    unconfirmed: Vec<(RaftGroupId, Range<Offset>, Vec<Stored>)>,
}

impl ReadsAreFinal {
    /// A read without batches has covered all of `readable`.
    pub fn read(&mut self, group: RaftGroupId, readable: Range<Offset>, batches: Vec<Stored>) {
        let covered = readable.start..batches.last().map_or(readable.end, |last| last.next_offset);
        if !covered.is_empty() {
            self.unconfirmed.push((group, covered, batches));
        }
    }

    /// Compares the batches that were read with what is committed by now.
    pub fn confirm(&mut self, committed: &ReplicasAgree) -> Result<(), String> {
        let is_committed =
            |(group, offsets, _): &mut (_, Range<Offset>, _)| offsets.end <= committed.end(*group);
        for (group, offsets, batches) in self.unconfirmed.extract_if(.., is_committed) {
            let from = offsets.start;
            let compared = committed.compare(group, offsets, &batches);
            compared.map_err(|why| {
                format!("what was read from {from} is not what is committed: {why}")
            })?;
        }
        Ok(())
    }

    pub fn forget(&mut self, group: RaftGroupId) {
        self.unconfirmed.retain(|(other, ..)| *other != group);
    }

    /// Checks at the end that everything that was read is committed.
    pub fn finish(&self) -> Result<(), String> {
        match self.unconfirmed.first() {
            Some((group, _, read)) => Err(format!(
                "read, but never committed: group {group}: {read:?}"
            )),
            None => Ok(()),
        }
    }
}
