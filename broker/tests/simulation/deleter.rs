//! An administrator who deletes the first records of one partition from time to time, with DeleteRecords.
//!
//! Invariant: it names only committed offsets, also inside a batch or an open transaction.

use chronik_broker_replication::replica::{AppendError, LogStartError};
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use rand::RngExt;

use crate::invariants::replicas_agree::ReplicasAgree;
use crate::reached;
use crate::requests::Ask;
use crate::trace::event;
use crate::transit::Transit;
use crate::world::World;

const PAUSE_MAX_MS: u64 = 5_000;
/// How often all records are deleted. Otherwise most of them stay, so that copies and the bucket still matter.
const DELETES_ALL: f64 = 0.1;

pub struct Deleter {
    client: usize,
    pub group: RaftGroupId,
    /// The last request, and its offset.
    asked: Option<(u64, Offset)>,
    resume_at_ms: u64,
}

impl Deleter {
    pub fn new(client: usize, group: RaftGroupId) -> Deleter {
        Deleter {
            client,
            group,
            asked: None,
            resume_at_ms: 0,
        }
    }

    pub fn step(&mut self, world: &mut World, transit: &mut Transit, logs: &mut ReplicasAgree) {
        if world.now_ms < self.resume_at_ms {
            return;
        }
        self.resume_at_ms = world.now_ms + world.random.random_range(0..PAUSE_MAX_MS);
        let (group, start, end) = (self.group, logs.log_start(self.group), logs.end(self.group));
        // Records that only the disks have left are for the checks of last copies.
        let has_lost = (world.cluster.bucket.faults.lock().lost_at_ms).contains_key(&group);
        let Some(leader) = world.leader(group).filter(|_| start < end && !has_lost) else {
            return;
        };
        let offset = match world.random.random_bool(DELETES_ALL) {
            true => end,
            false => start.plus(world.random.random_range(0..=(end.0 - start.0) / 3)),
        };
        event!("the records of group {group} below {offset} are to be deleted");
        logs.allow_deletion(group, offset);
        let (broker, ask) = (leader.replica_id().broker_id, Ask::DeleteRecords(offset));
        let request = transit.send(self.client, broker, group, ask, &mut world.random);
        self.asked = Some((request, offset));
    }

    pub fn handle_response(
        &mut self,
        request: u64,
        result: &Result<Offset, LogStartError>,
        logs: &ReplicasAgree,
    ) -> Result<(), String> {
        let Some((_, offset)) = self.asked.take_if(|(asked, _)| *asked == request) else {
            return Ok(());
        };
        match result {
            Ok(start) if (offset..=logs.log_start(self.group)).contains(start) => {
                reached::note("records deleted");
                Ok(())
            }
            Err(LogStartError::NotProposed(
                AppendError::NotLeader { .. } | AppendError::TimedOut | AppendError::Storage,
            )) => Ok(()),
            other => Err(format!(
                "a deletion below {offset} in group {} got {other:?}",
                self.group
            )),
        }
    }
}
