//! Faults that stay while the cluster has to show that it works with them.
//!
//! Invariant: they strike one broker, its links and the controllers. All other brokers run, and reach each other.

use chronik_types::id::{BrokerId, RaftGroupId};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::sequences::leads;
use super::{Faults, random_broker};
use crate::controller::CONTROLLER;
use crate::fault_kinds::{ControllerFault, Focus};
use crate::plan::pick;
use crate::trace::event;
use crate::world::World;

/// Only `Faults::heal` ends such a fault.
const FOR_EVER: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
enum BrokerCondition {
    Down,
    /// It goes down just as partitions are handed over to it.
    DownAsSuccessor,
    Full,
    /// As a follower, it confirms entries late.
    SlowWithBadLinks,
    /// As a follower, it gets entries late, so that its log is too short to win an election.
    DistantWithBadLinks,
    BadLinks,
    /// It leads a damaged log, and its repairs never get their turn.
    Damaged,
}

const CONDITIONS: [BrokerCondition; 7] = [
    BrokerCondition::Down,
    BrokerCondition::DownAsSuccessor,
    BrokerCondition::Full,
    BrokerCondition::SlowWithBadLinks,
    BrokerCondition::DistantWithBadLinks,
    BrokerCondition::BadLinks,
    BrokerCondition::Damaged,
];

#[derive(Debug, Clone, Copy)]
pub struct LastingFaults {
    pub faulty_broker: BrokerId,
    /// It runs, and all its links work.
    pub is_connected: bool,
    pub is_slow: bool,
    /// It cannot repair its logs, and has no other fault.
    pub is_damaged: bool,
}

impl Faults {
    /// Ends all faults, but an outage of the controllers may go on, so that outdated images stay so.
    pub fn heal_except_controllers(&mut self, world: &mut World) -> Result<(), String> {
        let was_down = !world.cluster.controller.lock().is_up();
        self.heal(world)?;
        if world.random.random_bool(if was_down { 0.8 } else { 0.3 }) {
            self.strike_controller(ControllerFault::Outage, FOR_EVER, world);
        }
        Ok(())
    }

    pub fn begin_lasting(&mut self, world: &mut World) -> LastingFaults {
        let cluster = world.cluster.clone();
        let group = cluster.plan.groups.choose(&mut world.random).unwrap().id;
        let leader = world.leader(group).filter(|_| world.random.random());
        let condition = match cluster.plan.focus {
            Focus::Repairs => BrokerCondition::Damaged,
            Focus::Leaders => BrokerCondition::DownAsSuccessor,
            _ => pick(&CONDITIONS, &mut world.random),
        };
        let weak = (cluster.plan.weak_broker).filter(|_| condition == BrokerCondition::Damaged);
        let follower =
            find_successor(world).filter(|_| condition == BrokerCondition::DownAsSuccessor);
        let id = weak.or(follower.map(|(id, _)| id));
        let id = id.or(leader.map(|leader| leader.replica_id().broker_id));
        let id = id.unwrap_or_else(|| random_broker(world));
        event!("the faults of broker {id} last");
        match condition {
            BrokerCondition::Down => self.crash(id, FOR_EVER, world),
            BrokerCondition::DownAsSuccessor => {
                let group = follower.map_or(group, |(_, group)| group);
                self.crash_successor(id, group, FOR_EVER, world);
            }
            BrokerCondition::Full => self.fill_disk(id, FOR_EVER, world),
            BrokerCondition::SlowWithBadLinks => self.slow_disk(id, FOR_EVER, world),
            BrokerCondition::DistantWithBadLinks => {
                let extra_ms = world.random.random_range(50..200);
                for &other in cluster.plan.brokers.iter().filter(|other| **other != id) {
                    self.delay(other, id, extra_ms, FOR_EVER, world);
                }
            }
            BrokerCondition::Damaged if weak.is_some() => self.damage_leader(id, FOR_EVER, world),
            BrokerCondition::BadLinks | BrokerCondition::Damaged => {}
        }
        let has_link_faults = !matches!(
            condition,
            BrokerCondition::Down
                | BrokerCondition::DownAsSuccessor
                | BrokerCondition::Full
                | BrokerCondition::Damaged
        );
        for &other in cluster.plan.brokers.iter().chain(&[CONTROLLER]) {
            for (from, to) in [(id, other), (other, id)] {
                match world.random.random_range(0..6) {
                    _ if from == to || !has_link_faults => {}
                    0 => self.cut(from, to, FOR_EVER, world),
                    1 | 2 => self.refuse(from, to, FOR_EVER, world),
                    _ => {}
                }
            }
        }
        LastingFaults {
            faulty_broker: id,
            is_connected: condition == BrokerCondition::Full,
            is_damaged: weak.is_some(),
            is_slow: matches!(
                condition,
                BrokerCondition::SlowWithBadLinks | BrokerCondition::DistantWithBadLinks
            ),
        }
    }
}

/// A broker that can take a partition over, and without which that keeps its majority and its preferred leader.
fn find_successor(world: &World) -> Option<(BrokerId, RaftGroupId)> {
    let image = world.image();
    image.partitions().find_map(|partition| {
        let (group, brokers) = (partition.raft_group_id, partition.planned_brokers());
        let follows = |id: &&BrokerId| {
            world.replica(**id, group).is_some()
                && !image.brokers[*id].fenced
                && !leads(world, **id, group)
        };
        let successor = brokers[1..]
            .iter()
            .find(follows)
            .filter(|_| brokers.len() >= 3);
        successor.map(|id| (*id, group))
    })
}
