//! Records which leaders have contacted this process, so that a leader does not count as alive if it is known only from
//! disk or has since died.

use std::collections::HashMap;

use chronik_types::id::{BrokerId, RaftGroupId};
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use super::endpoint::RaftEndpoint;

/// A leader that contacted this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderContact {
    pub term: u64,
    pub broker: BrokerId,
    /// The leader's process.
    pub incarnation: Uuid,
}

/// The last leader of each group that made contact.
#[derive(Default)]
pub struct LeaderContacts {
    leaders: Mutex<HashMap<RaftGroupId, LeaderContact>>,
}

impl LeaderContacts {
    /// To be called after `endpoint` has accepted a leader's message from `broker`.
    pub(super) fn record(
        &self,
        group: RaftGroupId,
        endpoint: &dyn RaftEndpoint,
        broker: BrokerId,
        incarnation: Uuid,
    ) {
        let vote = endpoint.current_vote();
        if vote.committed && vote.leader_id.voted_for.broker_id == broker {
            let leader = LeaderContact {
                term: vote.leader_id.term,
                broker,
                incarnation,
            };
            self.lock().insert(group, leader);
        }
    }

    pub fn leader(&self, group: RaftGroupId) -> Option<LeaderContact> {
        self.lock().get(&group).copied()
    }

    pub fn forget(&self, group: RaftGroupId) {
        self.lock().remove(&group);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RaftGroupId, LeaderContact>> {
        self.leaders.lock()
    }
}
