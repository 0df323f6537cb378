//! The cluster as it will be once all requested and planned moves are done. The steps of a plan read and change it.
//!
//! Invariant: the sums always match the assignments, because only `assign` changes one. Brokers, topics and partitions
//! are named by their positions here.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use chronik_controller_metadata::command::PartitionAt;
use chronik_controller_metadata::placement_policy::{self, LeaderRacks};
use chronik_types::cluster_image::{Broker, ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, RaftGroupId};

use super::obstacles::Reason;
use super::{BalancerTask, Move, Plan, PlanConditions, Scope, has_live_majority};

/// Percentage points between the marks of a disk. With one mark, nearly full brokers would trade replicas.
const DISK_MARGIN: u64 = 5;

pub struct Layout<'a> {
    pub image: &'a ClusterImage,
    pub conditions: &'a PlanConditions,
    pub nodes: Vec<Node<'a>>,
    /// The brokers that are up and not drained.
    pub takers: Vec<usize>,
    pub topics: Vec<TopicSlots<'a>>,
    pub slots: Vec<Slot<'a>>,
    /// The traffic at which a broker sheds leaders.
    pub busy_traffic: u64,
    /// The partitions that cannot move, by the reason and the broker that it concerns.
    pub obstacles: BTreeMap<(Reason, Option<usize>), BTreeSet<usize>>,
    /// By `Counted`, for each `key` of a topic and a broker.
    counts: HashMap<usize, [u32; 2]>,
    /// Unfinished and planned moves, by `BalancerTask`, without those that lack a majority.
    spent: [usize; BalancerTask::ALL.len()],
    change_count: usize,
}

pub struct Node<'a> {
    pub broker: &'a Broker,
    pub rack: Option<&'a str>,
    pub is_taker: bool,
    pub is_receiving: bool,
    pub capacity: Option<u64>,
    pub bytes: u64,
    /// Of the partitions whose preferred leader it is.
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
pub struct Slot<'a> {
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
pub enum Counted {
    Replicas,
    Leaders,
}

/// How full a disk may get, in rising order.
#[derive(Clone, Copy)]
pub enum Mark {
    /// By a move for balance.
    Balance,
    /// By the relief of another disk. Its own relief ends here.
    Relieved,
    /// Its relief starts here.
    Full,
    /// By healing or a drain, if no other broker has more room.
    Heal,
}

impl<'a> Layout<'a> {
    pub fn of(image: &'a ClusterImage, conditions: &'a PlanConditions) -> Self {
        let nodes = Vec::from_iter(image.brokers.values().map(|broker| Node {
            broker,
            rack: broker.rack.as_deref(),
            is_taker: conditions.takes_replicas(image, broker.broker_id),
            is_receiving: false,
            capacity: conditions.capacities.get(&broker.broker_id).copied(),
            bytes: 0,
            traffic: 0,
            counts: [0; 2],
        }));
        let mut layout = Self {
            image,
            conditions,
            takers: (0..nodes.len())
                .filter(|node| nodes[*node].is_taker)
                .collect(),
            nodes,
            topics: Vec::new(),
            slots: Vec::new(),
            busy_traffic: 0,
            obstacles: BTreeMap::new(),
            counts: HashMap::new(),
            spent: Default::default(),
            change_count: 0,
        };
        let excluded = placement_policy::excluded(image);
        let mut topics = Vec::from_iter(image.topics.values());
        topics.sort_by_cached_key(|topic| (topic.is_internal(), topic.topic_id));
        for topic in topics {
            let first = layout.slots.len();
            let is_excluded =
                conditions.scope != Scope::Command && excluded.contains(&topic.topic_id);
            for partition in &topic.partitions {
                layout.add(partition, is_excluded);
            }
            layout.topics.push(TopicSlots {
                topic,
                slots: first..layout.slots.len(),
                leader_racks: LeaderRacks::of(image, &topic.configs),
                is_excluded,
            });
        }
        layout.busy_traffic =
            (2 * layout.average_traffic()).max(conditions.settings.busy_bytes_per_second);
        layout
    }

    fn add(&mut self, partition: &'a Partition, is_excluded: bool) {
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
        for node in Vec::from_iter(partition.adding().into_iter().filter_map(position)) {
            self.nodes[node].is_receiving = true;
        }
        if let Some(task) = BalancerTask::of(partition)
            && has_live_majority(self.image, partition)
        {
            self.spent[task as usize] += 1;
        }
        let is_sound = if self.conditions.scope == Scope::Command {
            partition.leader_epoch.0 > 0 && partition.brokers().all(|id| self.image.is_live(id))
        } else {
            partition.leader.is_some() && !partition.is_under_replicated()
        };
        let group = partition.raft_group_id;
        self.slots.push(Slot {
            partition,
            topic: self.topics.len(),
            nodes,
            bytes: self.conditions.sizes.get(&group).copied().unwrap_or(0),
            traffic: self.conditions.traffic.get(&group).copied().unwrap_or(0),
            is_movable: is_sound && !is_excluded && partition.reassignment.is_none(),
            task: None,
        });
        self.book(self.slots.len() - 1, true);
    }

    /// Adds a partition to the sums, or takes it out.
    fn book(&mut self, slot: usize, adds: bool) {
        let slot = &self.slots[slot];
        let sum = |sum: &mut u64, part| *sum = if adds { *sum + part } else { *sum - part };
        let count = |count: &mut u32| *count = if adds { *count + 1 } else { *count - 1 };
        for (place, &index) in slot.nodes.iter().enumerate() {
            let key = self.key(slot.topic, index);
            let node = &mut self.nodes[index];
            sum(&mut node.bytes, slot.bytes);
            if place == 0 {
                sum(&mut node.traffic, slot.traffic);
            }
            for [replicas, leaders] in [&mut node.counts, self.counts.entry(key).or_default()] {
                count(replicas);
                if place == 0 {
                    count(leaders);
                }
            }
        }
    }

    fn key(&self, topic: usize, node: usize) -> usize {
        topic * self.nodes.len() + node
    }

    /// In one topic, or in all.
    pub fn count(&self, counted: Counted, topic: Option<usize>, node: usize) -> u32 {
        let counts = match topic {
            Some(topic) => self.counts.get(&self.key(topic, node)),
            None => Some(&self.nodes[node].counts),
        };
        counts.map_or(0, |counts| counts[counted as usize])
    }

    /// How many more partitions the task may change.
    pub fn budget(&self, task: BalancerTask) -> usize {
        self.conditions
            .settings
            .moves_max
            .saturating_sub(self.spent[task as usize])
    }

    pub fn rank(&self, slot: usize, node: usize) -> usize {
        self.topics[self.slots[slot].topic]
            .leader_racks
            .rank(self.nodes[node].rack)
    }

    /// The partition's replicas in the rack of `node`, without the one on `leaving`.
    pub fn rack_mates(&self, slot: usize, leaving: usize, node: usize) -> usize {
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
    pub fn keeps_racks(&self, slot: usize, from: usize, to: usize) -> bool {
        (self.nodes[to].rack.is_some() || self.nodes[from].rack.is_none())
            && self.rack_mates(slot, from, to) <= self.rack_mates(slot, from, from)
            && self.keeps_rank(slot, from, to)
    }

    fn keeps_rank(&self, slot: usize, from: usize, to: usize) -> bool {
        let mut after = self.slots[slot]
            .nodes
            .iter()
            .chain([&to])
            .filter(|node| **node != from);
        after.any(|node| self.rank(slot, *node) <= self.rank(slot, from))
    }

    /// A disk of unknown size has room.
    pub fn has_room(&self, node: usize, bytes: u64, mark: Mark) -> bool {
        let full = self.conditions.settings.disk_percent_max;
        let percent = match mark {
            Mark::Balance => full - 2 * DISK_MARGIN,
            Mark::Relieved => full - DISK_MARGIN,
            Mark::Full => full,
            Mark::Heal => full.midpoint(100),
        };
        let node = &self.nodes[node];
        node.capacity.is_none_or(|capacity| {
            u128::from(node.bytes + bytes) * 100 < u128::from(capacity) * u128::from(percent)
        })
    }

    /// Whether the broker is sound, and has room for a replica of the partition.
    pub fn fits(&self, slot: usize, to: usize, mark: Mark) -> bool {
        let id = self.nodes[to].broker.broker_id;
        !self.conditions.faults.contains_key(&id) && self.has_room(to, self.slots[slot].bytes, mark)
    }

    /// Whether the broker may get a replica of the partition for the sake of balance.
    pub fn may_receive(&self, slot: usize, to: usize, mark: Mark) -> bool {
        !self.slots[slot].nodes.contains(&to)
            && self.fits(slot, to, mark)
            && !self.has_stood_still(slot, to)
            && !self
                .conditions
                .moved_off
                .contains_key(&self.replica(slot, to))
    }

    pub fn has_stood_still(&self, slot: usize, to: usize) -> bool {
        self.conditions
            .stood_still
            .contains(&self.replica(slot, to))
    }

    fn replica(&self, slot: usize, node: usize) -> (RaftGroupId, BrokerId) {
        (
            self.slots[slot].partition.raft_group_id,
            self.nodes[node].broker.broker_id,
        )
    }

    /// The best allowed broker for the replica on `from`: by earlier attempts, racks, room, and then counts.
    pub fn best_target(
        &self,
        slot: usize,
        from: usize,
        is_allowed: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let Slot {
            nodes,
            topic,
            bytes,
            ..
        } = &self.slots[slot];
        let allowed = self
            .takers
            .iter()
            .copied()
            .filter(|to| !nodes.contains(to) && is_allowed(*to));
        allowed.min_by_key(|&to| {
            (
                self.has_stood_still(slot, to),
                self.rack_mates(slot, from, to),
                !self.has_room(to, *bytes, Mark::Relieved),
                !self.keeps_rank(slot, from, to),
                self.count(Counted::Replicas, Some(*topic), to),
                self.count(Counted::Replicas, None, to),
            )
        })
    }

    pub fn replace(&mut self, slot: usize, from: usize, to: usize, task: BalancerTask) {
        let nodes = self.slots[slot]
            .nodes
            .iter()
            .map(|node| if *node == from { to } else { *node });
        self.assign(slot, nodes.collect(), task);
    }

    pub fn lead_from(&mut self, slot: usize, leader: usize, task: BalancerTask) {
        let mut nodes = self.slots[slot].nodes.clone();
        nodes.sort_by_key(|node| *node != leader);
        self.assign(slot, nodes, task);
    }

    /// Sets the assignment, in the order of `leader.racks`. The first task that changes a partition pays for it.
    pub fn assign(&mut self, slot: usize, mut nodes: Vec<usize>, task: BalancerTask) {
        nodes.sort_by_key(|node| self.rank(slot, *node));
        self.book(slot, false);
        self.slots[slot].nodes = nodes;
        self.book(slot, true);
        if self.slots[slot].task.is_none() {
            self.slots[slot].task = Some(task);
            self.spent[task as usize] += 1;
        }
        self.change_count += 1;
    }

    /// Repeats steps until they change nothing. Only the obstacles of that last round are kept.
    pub fn until_stable(&mut self, steps: impl Fn(&mut Self)) {
        loop {
            let (count, obstacles) = (self.change_count, self.obstacles.clone());
            steps(self);
            if self.change_count == count {
                return;
            }
            self.obstacles = obstacles;
        }
    }

    pub fn into_plan(self) -> Plan {
        let moves = self.slots.iter().filter_map(|slot| {
            Some(Move {
                task: slot.task?,
                at: PartitionAt::of(self.topics[slot.topic].topic.topic_id, slot.partition),
                group: slot.partition.raft_group_id,
                from: slot.partition.planned_brokers(),
                to: slot
                    .nodes
                    .iter()
                    .map(|node| self.nodes[*node].broker.broker_id)
                    .collect(),
            })
        });
        Plan {
            moves: moves.filter(|one| one.from != one.to).collect(),
            obstacles: self.describe_obstacles(),
        }
    }
}
