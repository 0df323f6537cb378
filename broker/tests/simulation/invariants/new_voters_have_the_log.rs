//! Invariant: a leader makes a replica a voter only after that has got all entries that were committed before it became
//! a learner. So no step of a move weakens the group.

use std::collections::{BTreeMap, BTreeSet};

use chronik_broker_replication::replica::RaftMembers;
use chronik_types::id::{RaftGroupId, ReplicaId};

use crate::world::World;

/// Time between two looks at the members.
const CHECK_INTERVAL_MS: u64 = 10;

#[derive(Default)]
pub struct NewVotersHaveTheLog {
    groups: BTreeMap<RaftGroupId, GroupMembers>,
}

/// A group at the last look.
#[derive(Default)]
struct GroupMembers {
    term: u64,
    committed_index: Option<u64>,
    voters: BTreeSet<ReplicaId>,
    /// What was committed before each learner became one.
    learners: BTreeMap<ReplicaId, Option<u64>>,
    /// The highest index that each replica has ever had.
    reached: BTreeMap<ReplicaId, Option<u64>>,
}

impl NewVotersHaveTheLog {
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        for group in world.cluster.plan.groups.iter().map(|group| group.id) {
            let known = self.groups.entry(group).or_default();
            for replica in world.replicas(group) {
                let reached = known.reached.entry(replica.replica_id()).or_default();
                *reached = (*reached).max(replica.log().last_entry_id().map(|(index, _)| index));
            }
            if world.now_ms.is_multiple_of(CHECK_INTERVAL_MS)
                && let Some(leader) = world.leader(group)
                && let Some(members) = RaftMembers::from_replica(&leader)
                && leader.vote().term >= known.term
            {
                let (term, voters) = (leader.vote().term, members.all_voters());
                let needed = |id| *known.learners.get(id).unwrap_or(&known.committed_index);
                for id in voters
                    .difference(&known.voters)
                    .filter(|_| term == known.term)
                {
                    let (has, needed) = (known.reached.get(id).copied().flatten(), needed(id));
                    if has < needed {
                        return Err(format!(
                            "a new replica votes without the log: {id} of group {group} has {has:?} of {needed:?}"
                        ));
                    }
                }
                known.learners = (members.nodes.difference(&voters))
                    .map(|id| (*id, needed(id)))
                    .collect();
                (known.term, known.voters) = (term, voters);
                known.committed_index = leader.log().committed_index();
            }
        }
        Ok(())
    }
}
