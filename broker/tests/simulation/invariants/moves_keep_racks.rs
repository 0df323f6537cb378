//! Invariant: halfway through a move, a group survives the loss of each rack that all its assignments survive.

use std::collections::{BTreeMap, BTreeSet};

use chronik_broker_replication::replica::RaftMembers;
use chronik_types::id::{BrokerId, RaftGroupId};

use crate::plan::Plan;
use crate::reached;
use crate::world::World;

/// Time between two looks at the voters.
const CHECK_INTERVAL_MS: u64 = 5;

#[derive(Default)]
pub struct MovesKeepRacks {
    groups: BTreeMap<RaftGroupId, AssignmentHistory>,
    image_revision: Option<u64>,
}

/// A leader may act on any earlier assignment, so none is forgotten.
#[derive(Default)]
struct AssignmentHistory {
    /// Oldest first.
    assignments: Vec<BTreeSet<BrokerId>>,
    /// The racks without which the group has rightly had no majority.
    needed_racks: BTreeSet<&'static str>,
}

impl MovesKeepRacks {
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        let (plan, image) = (&world.cluster.plan, world.image());
        if self.image_revision.replace(image.revision) != Some(image.revision) {
            for partition in image.partitions() {
                let history = self.groups.entry(partition.raft_group_id).or_default();
                let brokers = BTreeSet::from_iter(partition.planned_brokers());
                history
                    .needed_racks
                    .extend(racks_of_majority(plan, &brokers));
                if history.assignments.last() != Some(&brokers) {
                    history.assignments.push(brokers);
                }
            }
        }
        if plan.rack_count == 0 || !world.now_ms.is_multiple_of(CHECK_INTERVAL_MS) {
            return Ok(());
        }
        for (group, history) in &mut self.groups {
            let members = (world.leader(*group)).and_then(|it| RaftMembers::from_replica(&it));
            for voters in members.iter().flat_map(|members| &members.voters) {
                let brokers = BTreeSet::from_iter(voters.iter().map(|id| id.broker_id));
                history
                    .check(plan, &brokers)
                    .map_err(|why| format!("{why} in group {group}"))?;
            }
        }
        Ok(())
    }
}

impl AssignmentHistory {
    fn check(&mut self, plan: &Plan, voters: &BTreeSet<BrokerId>) -> Result<(), String> {
        let mut needed = racks_of_majority(plan, voters);
        // At the end of a move, a leader that leaves votes beside the new replicas until it has handed over.
        let is_end_of_move = |(at, brokers): (usize, &BTreeSet<BrokerId>)| {
            let was_assigned = |id| self.assignments[..at].iter().any(|it| it.contains(id));
            brokers.is_subset(voters) && voters.difference(brokers).all(was_assigned)
        };
        if self.assignments.iter().enumerate().any(is_end_of_move) {
            self.needed_racks.extend(needed);
            return Ok(());
        }
        if self.needed_racks.is_empty() {
            reached::note("voter replaced across racks");
        }
        match needed.find(|rack| !self.needed_racks.contains(rack)) {
            Some(rack) => Err(format!(
                "a move makes a majority depend on rack {rack}: the voters are {voters:?}"
            )),
            None => Ok(()),
        }
    }
}

/// The racks whose loss leaves these voters without a majority.
fn racks_of_majority(
    plan: &Plan,
    voters: &BTreeSet<BrokerId>,
) -> impl Iterator<Item = &'static str> {
    let racks = voters.iter().filter_map(|id| plan.rack_of(*id));
    racks.filter(|rack| {
        let elsewhere = voters.iter().filter(|id| plan.rack_of(**id) != Some(*rack));
        elsewhere.count() <= voters.len() / 2
    })
}
