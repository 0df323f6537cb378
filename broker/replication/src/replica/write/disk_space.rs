//! Keeps records away from full disks: a leader rejects those for which no majority has space. A follower holds back
//! the appends of its leader (`raft/engine/inbound.rs`).

use std::collections::BTreeSet;
use std::fmt::Debug;

use chronik_types::id::{BrokerId, ReplicaId};

use crate::replica::{AppendError, Replica};

/// What the other brokers report about their disks.
pub trait PeerDisks: Debug + Send + Sync {
    /// Whether full disks leave no majority of `voters` that can take the records of `leader`.
    fn full_disks_prevent_majority(&self, leader: BrokerId, voters: &BTreeSet<ReplicaId>) -> bool;
}

impl Replica {
    /// Whether this leader may commit nothing until a follower's disk has room, or a broker is back.
    pub fn full_disks_prevent_majority(&self) -> bool {
        self.peer_disks.as_ref().is_some_and(|disks| {
            self.state.with_membership(|membership| {
                let mut voters = membership.voter_sets().iter();
                voters.any(|voters| {
                    disks.full_disks_prevent_majority(self.replica_id.broker_id, voters)
                })
            })
        })
    }

    /// An entry that no majority can store would stay in memory until an operator has freed disk space.
    pub(in crate::replica) fn check_majority_has_disk_space(&self) -> Result<(), AppendError> {
        match self.full_disks_prevent_majority() {
            true => Err(AppendError::NoProgress),
            false => Ok(()),
        }
    }
}
