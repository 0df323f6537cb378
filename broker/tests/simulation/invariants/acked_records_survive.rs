//! Invariant: a batch that was acknowledged with acks=all stays in the log, at the offset that its producer got.
//! (`refused_stays_out` checks that it is there only once.)

use std::collections::BTreeMap;

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::replicas_agree::ReplicasAgree;
use super::{BatchKey, Stored};

#[derive(Default)]
pub struct AckedRecordsSurvive {
    acked: BTreeMap<(RaftGroupId, Offset), BatchKey>,
}

impl AckedRecordsSurvive {
    pub fn acked(
        &mut self,
        group: RaftGroupId,
        base_offset: Offset,
        key: BatchKey,
        committed: &ReplicasAgree,
    ) -> Result<(), String> {
        // The check at the end leaves out the topics that were deleted.
        if let [batch, ..] = committed.log_from(group, base_offset)
            && (batch.base_offset, batch.key) != (base_offset, key)
        {
            return Err(other_batch_error(group, base_offset, batch));
        }
        match self.acked.insert((group, base_offset), key) {
            Some(other) if other != key => Err(format!(
                "two batches were acknowledged at offset {base_offset} of group {group}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks a newly committed batch.
    pub fn committed(&self, group: RaftGroupId, batch: &Stored) -> Result<(), String> {
        match self.acked.get(&(group, batch.base_offset)) {
            Some(key) if *key != batch.key => {
                Err(other_batch_error(group, batch.base_offset, batch))
            }
            _ => Ok(()),
        }
    }

    /// Compares the acknowledged batches with the whole log at the end.
    pub fn finish(&self, committed: &ReplicasAgree) -> Result<(), String> {
        for ((group, offset), key) in &self.acked {
            let found = committed.log_from(*group, *offset).first();
            if found.is_none_or(|batch| batch.key != *key || batch.base_offset != *offset) {
                return Err(format!(
                    "an acknowledged batch is lost: group {group} offset {offset}: there is {found:?}"
                ));
            }
        }
        Ok(())
    }

    /// The offset of the group's last acknowledged batch.
    pub fn last(&self, group: RaftGroupId) -> Option<Offset> {
        let mut acked = self
            .acked
            .range((group, Offset::ZERO)..(group, Offset(i64::MAX)));
        acked.next_back().map(|((_, offset), _)| *offset)
    }

    pub fn forget(&mut self, group: RaftGroupId) {
        self.acked.retain(|(other, _), _| *other != group);
    }

    pub fn count(&self) -> usize {
        self.acked.len()
    }
}

fn other_batch_error(group: RaftGroupId, offset: Offset, batch: &Stored) -> String {
    format!(
        "acknowledged at {offset} of group {group}, but another batch was committed there: {batch:?}"
    )
}
