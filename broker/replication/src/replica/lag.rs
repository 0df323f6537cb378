//! How many bytes a follower lacks, as its leader sees it.
//!
//! Invariant: the estimate comes from memory, so a shard can make it for thousands of partitions.

use chronik_broker_raft::Due;
use chronik_types::id::ReplicaId;

use super::Replica;
use super::raft::engine::Raft;

/// What a follower has to receive in order to reach the end of its leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerLag {
    pub bytes: u64,
    /// Raft cannot continue the follower's log, so it lacks the whole log.
    pub needs_copy: bool,
}

impl Replica {
    /// `None` if this replica does not lead, or has not found the end of the follower's log yet.
    pub fn follower_lag(&self, follower: ReplicaId) -> Option<FollowerLag> {
        let first_missing = |raft: &Raft| match raft.due(follower) {
            Some(Due::Snapshot(_)) => Some((0, true)),
            _ => {
                let known = raft.followers().find(|it| it.replica == follower)?;
                Some((known.matched? + 1, false))
            }
        };
        let (first, needs_copy) = self.engine.read(first_missing).ok()??;
        Some(FollowerLag {
            bytes: self.log.estimate_bytes_from(first),
            needs_copy,
        })
    }
}
