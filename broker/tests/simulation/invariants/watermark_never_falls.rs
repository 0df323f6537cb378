//! Invariant: the high watermark and the last stable offset of a running replica never fall, and no consumer gets
//! records at or above its isolation level's limit.

use std::collections::BTreeMap;

use chronik_broker_replication::replica::ReadLimits;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;

use super::Stored;

#[derive(Default)]
pub struct WatermarkNeverFalls {
    /// By group, broker and the number under which the replica was opened.
    highest: BTreeMap<(RaftGroupId, BrokerId, u64), ReadLimits>,
}

impl WatermarkNeverFalls {
    pub fn observe(
        &mut self,
        group: RaftGroupId,
        broker: BrokerId,
        opening: u64,
        ends: ReadLimits,
    ) -> Result<(), String> {
        let highest = self.highest.entry((group, broker, opening)).or_insert(ends);
        let falls = ends.high_watermark < highest.high_watermark
            || ends.last_stable_offset < highest.last_stable_offset;
        if falls || ends.last_stable_offset > ends.high_watermark {
            return Err(format!(
                "an end fell: group {group} on broker {broker}: from {highest:?} to {ends:?}"
            ));
        }
        *highest = ends;
        Ok(())
    }

    pub fn served(
        &self,
        group: RaftGroupId,
        batches: &[Stored],
        end: Offset,
    ) -> Result<(), String> {
        match batches.iter().find(|b| b.next_offset > end) {
            Some(batch) => Err(format!(
                "served above the end {end}: group {group}: {batch:?}"
            )),
            None => Ok(()),
        }
    }
}
