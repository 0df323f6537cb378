//! The voters and learners of a replica's Raft group, whether its Raft instance is open or not.

use std::collections::BTreeSet;

use chronik_types::id::{BrokerId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;

use super::config::{Membership, Raft};
use crate::replica::Replica;

/// The members of a group, as one of its replicas knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMembers {
    /// One set, or two during a joint change.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The voters after the last change that is complete: committed, and no longer joint.
    established: BTreeSet<ReplicaId>,
    /// Voters and learners.
    pub nodes: BTreeSet<ReplicaId>,
    /// This membership is committed, and applied here.
    pub is_applied: bool,
}

impl RaftMembers {
    /// Returns `None` if only Raft knows the membership and the replica's instance is closed.
    pub fn of(replica: &Replica) -> Option<RaftMembers> {
        let open = replica.raft().map(|raft| RaftMembers::in_raft(&raft));
        open.or_else(|| RaftMembers::at_rest(replica))
    }

    /// Like `of`, for callers that poll: it does not keep the replica from resting.
    pub fn observe(replica: &Replica) -> Option<RaftMembers> {
        let open = replica.engine().peek(RaftMembers::in_raft);
        open.or_else(|| RaftMembers::at_rest(replica))
    }

    /// An applied membership without learners.
    #[cfg(test)]
    pub fn with_voters(voters: Vec<BTreeSet<ReplicaId>>) -> RaftMembers {
        let membership = Membership::new_with_defaults(voters, []);
        RaftMembers::new(&membership, Some(&membership), true)
    }

    fn at_rest(replica: &Replica) -> Option<RaftMembers> {
        let (membership, is_applied) = replica.engine().membership_at_rest()?;
        let committed = is_applied.then_some(&membership);
        Some(RaftMembers::new(&membership, committed, is_applied))
    }

    fn in_raft(raft: &Raft) -> RaftMembers {
        let applied = {
            let metrics = raft.data_metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_applied.as_ref().map(|log_id| log_id.index)
        };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let index = stored.log_id().as_ref().map(|log_id| log_id.index);
        let is_applied = index.is_some() && index <= applied;
        let committed = metrics.committed_membership_config.membership();
        RaftMembers::new(stored.membership(), Some(committed), is_applied)
    }

    fn new(
        membership: &Membership,
        committed: Option<&Membership>,
        is_applied: bool,
    ) -> RaftMembers {
        // The first set of a joint membership is the old one.
        let established = committed.and_then(|committed| committed.get_joint_config().first());
        RaftMembers {
            established: established.cloned().unwrap_or_default(),
            voters: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, ())| *id).collect(),
            is_applied,
        }
    }

    /// Whether the committed membership has exactly these replicas as voters, and no learners.
    pub fn are(&self, wanted: &BTreeSet<ReplicaId>) -> bool {
        self.is_applied && self.have_voters(wanted) && self.nodes == *wanted
    }

    /// All current voters, from both sets during a joint change.
    pub fn all_voters(&self) -> BTreeSet<ReplicaId> {
        self.voters.iter().flatten().copied().collect()
    }

    /// The replicas that may be in the ISR. Until the change that adds a voter is complete, the group needs a majority
    /// of the old ones, so that voter does not count. One that is in `isr` already stays: a new leader may not know yet
    /// that its change is complete.
    pub fn eligible_for(&self, isr: &[BrokerId]) -> BTreeSet<ReplicaId> {
        let voters = self.voters.iter().flatten();
        let staying = voters.filter(|voter| isr.contains(&voter.broker_id));
        staying.chain(&self.established).copied().collect()
    }

    /// Whether exactly these replicas vote, outside a joint change.
    pub fn have_voters(&self, wanted: &BTreeSet<ReplicaId>) -> bool {
        self.voters.len() == 1 && self.voters[0] == *wanted
    }
}
