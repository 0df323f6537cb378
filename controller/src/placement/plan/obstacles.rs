//! Why something that should move cannot, in words that say what an operator can do.

use chronik_rest_types::BalancerObstacle;

use super::Task;
use super::layout::Layout;

/// Most partitions that an obstacle names.
const EXAMPLES_MAX: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    NotHealing,
    NoMajority,
    RequestedMove,
    NoBroker,
    FewerRacks,
    NoRoom,
    DiskStaysFull,
    RackWithoutRoom,
    NoLeaderRack,
    TooFullForShare,
    WithoutRack,
    StaysBusy,
}

impl Reason {
    fn describe(self) -> (Task, &'static str) {
        match self {
            Self::NotHealing => (Task::Heal, "the balancer is off or paused"),
            Self::NoMajority => (
                Task::Heal,
                "there is no leader with a majority: start the broker, or see `chronik partition recover`",
            ),
            Self::RequestedMove => (
                Task::Heal,
                "a requested move waits for this broker: see `chronik partition cancel`",
            ),
            Self::NoBroker => (
                Task::Heal,
                "every broker that is up and not drained has a replica already: add a broker",
            ),
            Self::FewerRacks => (
                Task::Heal,
                "the replicas would be on fewer racks: add a broker in this rack, or decommission this one",
            ),
            Self::NoRoom => (
                Task::Heal,
                "no suitable broker has room: add a broker or disk space",
            ),
            Self::DiskStaysFull => (
                Task::Disk,
                "its replicas fit no other broker, or may not move: add a broker or disk space",
            ),
            Self::RackWithoutRoom => (
                Task::Racks,
                "the brokers of the better racks are too full, or have just given these replicas up",
            ),
            Self::NoLeaderRack => (
                Task::Leaders,
                "no live replica is in a rack that leader.racks names",
            ),
            Self::TooFullForShare => (
                Task::Spread,
                "its disk is too full for its share of the replicas",
            ),
            Self::WithoutRack => (
                Task::Spread,
                "it has no rack, so it gets no replicas from brokers that have one",
            ),
            Self::StaysBusy => (
                Task::Traffic,
                "it has twice the average traffic, and no allowed leader change would help",
            ),
        }
    }
}

impl Layout<'_> {
    pub fn report(&mut self, reason: Reason, node: Option<usize>, slot: Option<usize>) {
        self.obstacles
            .entry((reason, node))
            .or_default()
            .extend(slot);
    }

    pub fn describe_obstacles(&self) -> Vec<BalancerObstacle> {
        let name = |slot: &usize| {
            let slot = &self.slots[*slot];
            format!(
                "{}-{}",
                self.topics[slot.topic].topic.name, slot.partition.partition
            )
        };
        let described = self.obstacles.iter().map(|((reason, node), slots)| {
            let (task, detail) = reason.describe();
            BalancerObstacle {
                task: task.name().to_owned(),
                broker_id: node.map(|node| self.nodes[node].broker.broker_id.0),
                partition_count: slots.len(),
                examples: slots.iter().take(EXAMPLES_MAX).map(name).collect(),
                detail: detail.to_owned(),
            }
        });
        described.collect()
    }
}
