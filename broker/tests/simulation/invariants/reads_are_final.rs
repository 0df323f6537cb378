//! Invariant: what a consumer has read is committed, in order, and never taken back. It skips only what compaction may
//! remove.

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::Stored;
use super::replicas_agree::ReplicasAgree;

#[derive(Default)]
pub struct ReadsAreFinal {
    /// Reads that have not been compared with the committed log yet, each with the offset that it asked for.
    unconfirmed: Vec<(RaftGroupId, Offset, Vec<Stored>)>,
}

impl ReadsAreFinal {
    pub fn read(&mut self, group: RaftGroupId, from: Offset, batches: &[Stored]) {
        if !batches.is_empty() {
            self.unconfirmed.push((group, from, batches.to_vec()));
        }
    }

    /// Compares the batches that were read with what is committed by now.
    pub fn confirm(&mut self, committed: &ReplicasAgree) -> Result<(), String> {
        let is_committed = |(group, _, batches): &mut (_, _, Vec<Stored>)| {
            batches
                .iter()
                .all(|batch| batch.next_offset <= committed.end(*group))
        };
        for (group, from, batches) in self.unconfirmed.extract_if(.., is_committed) {
            let compared = committed.compare(group, from, &batches);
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
