//! Invariant: a leader that is ready shows no lower high watermark, last stable offset or log start than any leader
//! before it. So a consumer that asks for the end misses nothing, and deleted records stay deleted.

use std::collections::BTreeMap;

use chronik_broker_replication::replica::Replica;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

#[derive(Default)]
pub struct LeadersNeverGoBack {
    latest: BTreeMap<RaftGroupId, (LeaderEpoch, [Offset; 3])>,
}

impl LeadersNeverGoBack {
    pub fn observe(&mut self, leader: &Replica, epoch: LeaderEpoch) -> Result<(), String> {
        let (limits, start) = (leader.read_limits(), leader.log_start_offset());
        let now = [start, limits.last_stable_offset, limits.high_watermark];
        let latest = self.latest.entry(leader.group_id()).or_insert((epoch, now));
        if epoch < latest.0 {
            return Ok(());
        }
        let (_, before) = std::mem::replace(latest, (epoch, now));
        match now[0] >= before[0] && now[1] >= before[1] && now[2] >= before[2] {
            true => Ok(()),
            false => Err(format!(
                "a leader goes back: log start, last stable offset and high watermark were {before:?}, and are {now:?}"
            )),
        }
    }
}
