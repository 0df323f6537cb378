//! Invariant: a leader that is ready shows no lower high watermark than any leader before it, and no lower log start
//! than one of them has committed. So the end of a log never moves back, and deleted records stay deleted.

use std::collections::BTreeMap;

use chronik_broker_replication::replica::Replica;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

#[derive(Default)]
pub struct LeadersNeverGoBack {
    latest: BTreeMap<RaftGroupId, LeaderOffsets>,
}

#[derive(Debug, Clone, Copy)]
struct LeaderOffsets {
    epoch: LeaderEpoch,
    high_watermark: Offset,
    log_start: Offset,
    committed_log_start: Offset,
}

impl LeadersNeverGoBack {
    pub fn observe(&mut self, leader: &Replica, epoch: LeaderEpoch) -> Result<(), String> {
        let mut now = LeaderOffsets {
            epoch,
            high_watermark: leader.high_watermark(),
            log_start: leader.log_start_offset(),
            committed_log_start: Offset::ZERO,
        };
        let before = self.latest.entry(leader.group_id()).or_insert(now);
        if epoch < before.epoch {
            return Ok(());
        }
        if now.high_watermark < before.high_watermark || now.log_start < before.committed_log_start
        {
            return Err(format!("a leader goes back: from {before:?} to {now:?}"));
        }
        // The start with which a leader begins may be one that it has taken ahead of the commit, as a full follower.
        let has_risen = epoch == before.epoch && now.log_start > before.log_start;
        now.committed_log_start = match has_risen {
            true => now.log_start,
            false => before.committed_log_start,
        };
        *before = now;
        Ok(())
    }
}
