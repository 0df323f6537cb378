//! The cluster as it will be once all requested and planned moves are done. The steps of a plan read and change it.
//!
//! Invariant: the sums always match the assignments, because only `assign` changes one. Brokers, topics and partitions
//! are named by their positions here.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use chronik_controller_metadata::command::PartitionAtEpoch;
use chronik_controller_metadata::placement_policy::{self, LeaderRacks};
use chronik_types::cluster_image::{Broker, ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, RaftGroupId};

use super::obstacles::BlockerReason;
use super::{
    BalancePlan, BalanceScope, BalancerTask, PlanConditions, PlannedMove, has_live_majority,
};

/// Percentage points between the thresholds of a disk. With one threshold, nearly full brokers would trade replicas.
const DISK_MARGIN: u64 = 5;

pub struct PlannedLayout<'a> {
    pub image: &'a ClusterImage,
    pub conditions: &'a PlanConditions,
    pub nodes: Vec<BrokerLoad<'a>>,
    /// The brokers that are up and not drained.
    pub eligible_nodes: Vec<usize>,
    pub topics: Vec<TopicSlots<'a>>,
    pub slots: Vec<PartitionSlot<'a>>,
    /// The traffic at which a broker sheds leaders.
    pub busy_traffic: u64,
    /// The partitions that cannot move, by the reason and the broker that it concerns.
    pub obstacles: BTreeMap<(BlockerReason, Option<usize>), BTreeSet<usize>>,
    /// The counts by `CountKind`, for each `topic_broker_index` of a topic and a broker.
    counts: HashMap<usize, [u32; 2]>,
    /// Unfinished and planned moves, by `BalancerTask`, without those that lack a majority.
    move_counts: [usize; BalancerTask::ALL.len()],
    change_count: usize,
}

pub struct BrokerLoad<'a> {
    pub broker: &'a Broker,
    pub rack: Option<&'a str>,
    pub is_eligible: bool,
    pub is_receiving: bool,
    pub capacity: Option<u64>,
    pub bytes: u64,
    /// The traffic of the partitions whose preferred leader it is.
    pub traffic: u64,
    counts: [u32; 2],
}

pub struct TopicSlots<'a> {
    pub topic: &'a Topic,
    pub slots: Range<usize>,
    pub leader_racks: LeaderRacks<'a>,
    pub is_excluded: bool,
}

/// One partition.
pub struct PartitionSlot<'a> {
    pub partition: &'a Partition,
    pub topic: usize,
    /// Preferred leader first. Never empty.
    pub nodes: Vec<usize>,
    pub bytes: u64,
    pub traffic: u64,
    /// Whether it may be changed for the sake of balance.
    pub is_movable: bool,
    task: Option<BalancerTask>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CountKind {
    Replicas,
    Leaders,
}

/// How full a disk may get, in rising order.
#[derive(Clone, Copy)]
pub enum DiskThreshold {
    /// The limit for a move that is made for balance.
    Balance,
    /// The limit for a move that relieves another disk. The relief of this disk ends here.
    Relieved,
    /// The relief of this disk starts here.
    Full,
    /// The limit for healing or a drain, if no other broker has more free space.
    Heal,
}

impl<'a> PlannedLayout<'a> {
    pub fn new(image: &'a ClusterImage, conditions: &'a PlanConditions) -> Self {
        let nodes = Vec::from_iter(image.brokers.values().map(|broker| BrokerLoad {
            broker,
            rack: broker.rack.as_deref(),
            is_eligible: conditions.broker_accepts_replicas(image, broker.broker_id),
            is_receiving: false,
            capacity: conditions.capacities.get(&broker.broker_id).copied(),
            bytes: 0,
            traffic: 0,
            counts: [0; 2],
        }));
        let mut layout = Self {
            image,
            conditions,
            eligible_nodes: (0..nodes.len())
                .filter(|node| nodes[*node].is_eligible)
                .collect(),
            nodes,
            topics: Vec::new(),
            slots: Vec::new(),
            busy_traffic: 0,
            obstacles: BTreeMap::new(),
            counts: HashMap::new(),
            move_counts: Default::default(),
            change_count: 0,
        };
        let excluded = placement_policy::excluded_topics(image);
        let mut topics = Vec::from_iter(image.topics.values());
        topics.sort_by_cached_key(|topic| (topic.is_internal(), topic.topic_id));
        for topic in topics {
            let first = layout.slots.len();
            let is_excluded = (conditions.scope != BalanceScope::OperatorRebalance
                || conditions.spares_excluded_topics)
                && excluded.contains(&topic.topic_id);
            for partition in &topic.partitions {
                layout.add_partition(partition, is_excluded);
            }
            layout.topics.push(TopicSlots {
                topic,
                slots: first..layout.slots.len(),
                leader_racks: LeaderRacks::for_topic(image, &topic.configs),
                is_excluded,
            });
        }
        layout.busy_traffic =
            (2 * layout.average_traffic()).max(conditions.settings.busy_bytes_per_second);
        layout
    }

    fn add_partition(&mut self, partition: &'a Partition, is_excluded: bool) {
        let position = |id| {
            self.nodes
                .binary_search_by_key(&id, |node| node.broker.broker_id)
                .ok()
        };
        let nodes: Option<Vec<_>> = partition
            .planned_brokers()
            .into_iter()
            .map(position)
            .collect();
        let Some(nodes) = nodes.filter(|nodes| !nodes.is_empty()) else {
            return;
        };
        for node in Vec::from_iter(partition.adding_brokers().into_iter().filter_map(position)) {
            self.nodes[node].is_receiving = true;
        }
        if let Some(task) = BalancerTask::from_current_move(partition)
            && has_live_majority(self.image, partition)
        {
            self.move_counts[task as usize] += 1;
        }
        let is_healthy = if self.conditions.scope == BalanceScope::OperatorRebalance {
            partition.leader_epoch.0 > 0
                && partition.brokers().all(|id| self.image.is_broker_live(id))
        } else {
            partition.leader.is_some() && !partition.is_under_replicated()
        };
        let group = partition.raft_group_id;
        self.slots.push(PartitionSlot {
            partition,
            topic: self.topics.len(),
            nodes,
            bytes: self.conditions.sizes.get(&group).copied().unwrap_or(0),
            traffic: self.conditions.traffic.get(&group).copied().unwrap_or(0),
            is_movable: is_healthy && !is_excluded && partition.reassignment.is_none(),
            task: None,
        });
        self.update_sums(self.slots.len() - 1, true);
    }

    /// Adds a partition to the sums, or takes it out.
    fn update_sums(&mut self, slot: usize, adds: bool) {
        let slot = &self.slots[slot];
        let sum = |sum: &mut u64, part| *sum = if adds { *sum + part } else { *sum - part };
        let count = |count: &mut u32| *count = if adds { *count + 1 } else { *count - 1 };
        for (position, &index) in slot.nodes.iter().enumerate() {
            let key = self.topic_broker_index(slot.topic, index);
            let node = &mut self.nodes[index];
            sum(&mut node.bytes, slot.bytes);
            if position == 0 {
                sum(&mut node.traffic, slot.traffic);
            }
            for [replicas, leaders] in [&mut node.counts, self.counts.entry(key).or_default()] {
                count(replicas);
                if position == 0 {
                    count(leaders);
                }
            }
        }
    }

    fn topic_broker_index(&self, topic: usize, node: usize) -> usize {
        topic * self.nodes.len() + node
    }

    /// The broker's count in one topic, or in all.
    pub fn count_on_broker(&self, kind: CountKind, topic: Option<usize>, node: usize) -> u32 {
        let counts = match topic {
            Some(topic) => self.counts.get(&self.topic_broker_index(topic, node)),
            None => Some(&self.nodes[node].counts),
        };
        counts.map_or(0, |counts| counts[kind as usize])
    }

    /// How many more partitions the task may change.
    pub fn remaining_change_budget(&self, task: BalancerTask) -> usize {
        self.conditions
            .settings
            .moves_max
            .saturating_sub(self.move_counts[task as usize])
    }

    pub fn leader_rack_rank(&self, slot: usize, node: usize) -> usize {
        self.topics[self.slots[slot].topic]
            .leader_racks
            .rank(self.nodes[node].rack)
    }

    /// The partition's replicas in the rack of `node`, without the one on `leaving`.
    pub fn same_rack_count(&self, slot: usize, leaving: usize, node: usize) -> usize {
        let rack = self.nodes[node].rack;
        let staying = self.slots[slot]
            .nodes
            .iter()
            .filter(|other| **other != leaving);
        staying
            .filter(|other| rack.is_some() && self.nodes[**other].rack == rack)
            .count()
    }

    /// Whether a move leaves the partition as well spread over racks, and with as good a rack for its leader.
    pub fn move_keeps_rack_spread(&self, slot: usize, from: usize, to: usize) -> bool {
        (self.nodes[to].rack.is_some() || self.nodes[from].rack.is_none())
            && self.same_rack_count(slot, from, to) <= self.same_rack_count(slot, from, from)
            && self.move_keeps_leader_rack(slot, from, to)
    }

    fn move_keeps_leader_rack(&self, slot: usize, from: usize, to: usize) -> bool {
        let mut after = self.slots[slot]
            .nodes
            .iter()
            .chain([&to])
            .filter(|node| **node != from);
        after.any(|node| self.leader_rack_rank(slot, *node) <= self.leader_rack_rank(slot, from))
    }

    /// A disk of unknown size counts as having free space.
    pub fn has_free_space(&self, node: usize, bytes: u64, threshold: DiskThreshold) -> bool {
        let full = self.conditions.settings.disk_percent_max;
        let percent = match threshold {
            DiskThreshold::Balance => full - 2 * DISK_MARGIN,
            DiskThreshold::Relieved => full - DISK_MARGIN,
            DiskThreshold::Full => full,
            DiskThreshold::Heal => full.midpoint(100),
        };
        let node = &self.nodes[node];
        node.capacity.is_none_or(|capacity| {
            u128::from(node.bytes + bytes) * 100 < u128::from(capacity) * u128::from(percent)
        })
    }

    /// Whether the broker has no fault, and has free space for a replica of the partition.
    pub fn replica_fits_broker(&self, slot: usize, to: usize, threshold: DiskThreshold) -> bool {
        let id = self.nodes[to].broker.broker_id;
        !self.conditions.faults.contains_key(&id)
            && self.has_free_space(to, self.slots[slot].bytes, threshold)
    }

    /// Whether the broker may get a replica of the partition for the sake of balance.
    pub fn may_receive_replica(&self, slot: usize, to: usize, threshold: DiskThreshold) -> bool {
        !self.slots[slot].nodes.contains(&to)
            && self.replica_fits_broker(slot, to, threshold)
            && !self.has_move_stalled(slot, to)
            && !self
                .conditions
                .moved_off
                .contains_key(&self.replica_key(slot, to))
    }

    pub fn has_move_stalled(&self, slot: usize, to: usize) -> bool {
        self.conditions
            .recently_stalled
            .contains(&self.replica_key(slot, to))
    }

    fn replica_key(&self, slot: usize, node: usize) -> (RaftGroupId, BrokerId) {
        (
            self.slots[slot].partition.raft_group_id,
            self.nodes[node].broker.broker_id,
        )
    }

    /// The best allowed broker for the replica on `from`: by earlier attempts, racks, free space, and then counts.
    pub fn best_target(
        &self,
        slot: usize,
        from: usize,
        is_allowed: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let PartitionSlot {
            nodes,
            topic,
            bytes,
            ..
        } = &self.slots[slot];
        let allowed = self
            .eligible_nodes
            .iter()
            .copied()
            .filter(|to| !nodes.contains(to) && is_allowed(*to));
        allowed.min_by_key(|&to| {
            (
                self.has_move_stalled(slot, to),
                self.same_rack_count(slot, from, to),
                !self.has_free_space(to, *bytes, DiskThreshold::Relieved),
                !self.move_keeps_leader_rack(slot, from, to),
                self.count_on_broker(CountKind::Replicas, Some(*topic), to),
                self.count_on_broker(CountKind::Replicas, None, to),
            )
        })
    }

    pub fn move_replica(&mut self, slot: usize, from: usize, to: usize, task: BalancerTask) {
        let nodes = self.slots[slot]
            .nodes
            .iter()
            .map(|node| if *node == from { to } else { *node });
        self.assign(slot, nodes.collect(), task);
    }

    pub fn set_preferred_leader(&mut self, slot: usize, leader: usize, task: BalancerTask) {
        let mut nodes = self.slots[slot].nodes.clone();
        nodes.sort_by_key(|node| *node != leader);
        self.assign(slot, nodes, task);
    }

    /// Sets the assignment, in the order of `leader.racks`. The change counts against the budget of the first task that
    /// changes the partition.
    pub fn assign(&mut self, slot: usize, mut nodes: Vec<usize>, task: BalancerTask) {
        nodes.sort_by_key(|node| self.leader_rack_rank(slot, *node));
        self.update_sums(slot, false);
        self.slots[slot].nodes = nodes;
        self.update_sums(slot, true);
        if self.slots[slot].task.is_none() {
            self.slots[slot].task = Some(task);
            self.move_counts[task as usize] += 1;
        }
        self.change_count += 1;
    }

    /// Repeats steps until they change nothing. Only the obstacles of that last repetition are kept.
    pub fn repeat_until_stable(&mut self, steps: impl Fn(&mut Self)) {
        loop {
            let (count, obstacles) = (self.change_count, self.obstacles.clone());
            steps(self);
            if self.change_count == count {
                return;
            }
            self.obstacles = obstacles;
        }
    }

    pub fn into_plan(self) -> BalancePlan {
        let moves = self.slots.iter().filter_map(|slot| {
            Some(PlannedMove {
                task: slot.task?,
                at: PartitionAtEpoch::from_partition(
                    self.topics[slot.topic].topic.topic_id,
                    slot.partition,
                ),
                group: slot.partition.raft_group_id,
                from: slot.partition.planned_brokers(),
                to: slot
                    .nodes
                    .iter()
                    .map(|node| self.nodes[*node].broker.broker_id)
                    .collect(),
            })
        });
        BalancePlan {
            moves: moves.filter(|one| one.from != one.to).collect(),
            obstacles: self.describe_blockers(),
        }
    }
}
