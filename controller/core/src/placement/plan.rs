//! Plans from an image which replicas to move and which leaders to change. Pure: `scheduler` proposes the plans,
//! and a dry run shows them.
//!
//! Invariant: plans are level-triggered. They contain only what the image does not show yet, so planning again
//! requests nothing twice. No plan removes a partition's last in-sync replica or puts two replicas on one broker.

mod layout;
mod leaders;
mod obstacles;
mod queue;
mod relief;
mod repair;
mod spread;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use chronik_controller_metadata::command::{PartitionAtEpoch, ReassignmentChange};
use chronik_controller_metadata::config::BalancerSettings;
use chronik_controller_metadata::placement_policy::BalancerTask;
use chronik_rest_types::BalancerObstacle;
use chronik_types::cluster_image::{ClusterImage, Partition, ReassignmentCause};
use chronik_types::id::{BrokerId, RaftGroupId, TopicId};

use crate::sample::broker_health::BrokerFaults;
use layout::PlannedLayout;

pub use leaders::plan_leader_changes;
pub use obstacles::DRAIN_TASK;
pub use queue::{moves_to_activate, moves_to_cancel};

/// What a plan may do. Each includes the ones before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalanceScope {
    #[default]
    Nothing,
    /// Replace lost brokers, and order replicas by `leader.racks`.
    Heal,
    Disks,
    Everything,
    /// An operator's rebalance, which can cover excluded topics, and tolerates no imbalance.
    OperatorRebalance,
}

/// What a plan depends on besides the image.
#[derive(Debug, Clone, Default)]
pub struct PlanConditions {
    pub settings: BalancerSettings,
    pub scope: BalanceScope,
    /// Whether an operator's rebalance leaves excluded topics alone, as the smaller scopes always do.
    pub spares_excluded_topics: bool,
    /// Brokers that have been down for so long that their replicas are due for replacement.
    pub lost_brokers: BTreeSet<BrokerId>,
    pub faults: BrokerFaults,
    /// New replicas whose move has stalled recently. Other brokers are preferred for these partitions.
    pub recently_stalled: HashSet<(RaftGroupId, BrokerId)>,
    /// The bytes that the logs of each broker can have, where that is known.
    pub capacities: BTreeMap<BrokerId, u64>,
    pub sizes: Arc<HashMap<RaftGroupId, u64>>,
    /// Bytes per second that clients write and read.
    pub traffic: HashMap<RaftGroupId, u64>,
    /// Replicas that have recently left a broker, and when. They return only to heal.
    pub moved_off: HashMap<(RaftGroupId, BrokerId), Instant>,
    /// Likewise, leaderships that a busy broker has shed.
    pub shed_leaderships: HashMap<(RaftGroupId, BrokerId), Instant>,
}

#[derive(Debug, Default)]
pub struct BalancePlan {
    pub moves: Vec<PlannedMove>,
    pub obstacles: Vec<BalancerObstacle>,
}

/// A new assignment. If only its order is new, nothing is copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedMove {
    pub at: PartitionAtEpoch,
    pub group: RaftGroupId,
    pub task: BalancerTask,
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
}

impl PlanConditions {
    /// Whether the broker sends heartbeats, and has no fault that counts as a failure.
    fn is_broker_up(&self, image: &ClusterImage, id: BrokerId) -> bool {
        image.is_broker_live(id) && self.faults.get(&id).is_none_or(|fault| !fault.is_failure())
    }

    /// Whether new replicas may be placed on the broker, if it has room.
    fn broker_accepts_replicas(&self, image: &ClusterImage, id: BrokerId) -> bool {
        self.is_broker_up(image, id) && !image.is_broker_drained(id)
    }
}

impl PlannedMove {
    pub fn to_reassignment(&self, cause: ReassignmentCause) -> ReassignmentChange {
        ReassignmentChange {
            topic_id: self.at.topic_id,
            partition: self.at.partition,
            target: Some(self.to.clone()),
            cause,
            planned_from: Some(self.from.clone()),
            keeps_replica_count: false,
        }
    }
}

/// Heals and balances. Each step improves one measure and worsens none of an earlier step, so plans come to an end.
pub fn plan_balance(image: &ClusterImage, conditions: &PlanConditions) -> BalancePlan {
    let (mut layout, scope) = (PlannedLayout::new(image, conditions), conditions.scope);
    layout.report_stalled_moves();
    layout.replace_lost_replicas();
    if scope >= BalanceScope::Disks {
        layout.repeat_until_stable(|layout| {
            if scope >= BalanceScope::Everything {
                layout.repair_racks();
            }
            layout.move_off_full_disks();
            if scope >= BalanceScope::Everything {
                layout.spread_replicas();
            }
        });
    }
    if scope >= BalanceScope::Heal {
        layout.order_by_racks();
    }
    if scope == BalanceScope::OperatorRebalance
        || (scope == BalanceScope::Everything && image.settings.leader_balance_enable)
    {
        layout.repeat_until_stable(|layout| {
            layout.offload_busy_leaders();
            layout.spread_leaders();
        });
    }
    layout.into_plan()
}

/// Moves replicas off brokers that are being emptied, until `max` such moves are unfinished. Also returns what
/// cannot move.
pub(crate) fn plan_drain_moves(
    image: &ClusterImage,
    conditions: &PlanConditions,
    max: usize,
) -> (Vec<ReassignmentChange>, Vec<BalancerObstacle>) {
    let mut layout = PlannedLayout::new(image, conditions);
    layout.plan_drains(max);
    let BalancePlan { moves, obstacles } = layout.into_plan();
    let changes = moves
        .iter()
        .map(|one| one.to_reassignment(ReassignmentCause::Drain));
    (changes.collect(), obstacles)
}

/// How many replicas would find no room if this broker were emptied, along with those that are being emptied already.
pub(crate) fn count_unplaceable_replicas(
    image: &ClusterImage,
    conditions: &PlanConditions,
    id: BrokerId,
) -> usize {
    PlannedLayout::new(image, conditions).simulate_drain(id)
}

/// All partitions with their topic's id, always in the same order.
pub fn sorted_partitions(image: &ClusterImage) -> Vec<(TopicId, &Partition)> {
    let mut topics: Vec<_> = image.topics.values().collect();
    topics.sort_unstable_by_key(|topic| topic.topic_id);
    topics
        .into_iter()
        .flat_map(|topic| topic.partitions.iter().map(move |p| (topic.topic_id, p)))
        .collect()
}

/// Whether a majority of the replicas is on live brokers. Those that are being added count only in a majority
/// that is in sync: each of them then votes in the place of an old one.
pub(crate) fn has_live_majority(image: &ClusterImage, partition: &Partition) -> bool {
    let moving = partition.reassignment.as_deref();
    let voters = || {
        partition
            .brokers()
            .filter(|id| moving.is_none_or(|moving| moving.original.contains(id)))
    };
    let live = voters().filter(|id| image.is_broker_live(*id)).count();
    let in_sync = partition.isr.iter().filter(|id| image.is_broker_live(**id));
    let in_sync = moving.map_or(0, |_| in_sync.count());
    live.max(in_sync) > voters().count() / 2
}

#[cfg(test)]
mod balance_test;
#[cfg(test)]
mod convergence_test;
#[cfg(test)]
pub(crate) mod tests;
