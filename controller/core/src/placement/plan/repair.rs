//! The steps for replicas that are in the wrong place: on a lost or drained broker, or in the wrong rack.
//!
//! Invariant: a partition keeps its number of replicas. Only a drain may leave it on fewer racks. No step fills a disk
//! beyond `DiskThreshold::Heal`.

use std::collections::BTreeMap;

use chronik_types::cluster_image::{DrainMode, Partition, ReassignmentCause};
use chronik_types::id::BrokerId;

use super::layout::{CountKind, DiskThreshold, PlannedLayout};
use super::obstacles::BlockerReason;
use super::{BalanceScope, BalancerTask, has_live_majority};

impl PlannedLayout<'_> {
    /// Also covers excluded topics, and partitions that are being moved.
    pub fn replace_lost_replicas(&mut self) {
        let lost = &self.conditions.lost_brokers;
        for (slot, from) in
            self.replicas_on_brokers(|node| lost.contains(&self.nodes[node].broker.broker_id))
        {
            match self.find_replacement(slot, from) {
                Ok(to) if self.remaining_change_budget(BalancerTask::Heal) > 0 => {
                    self.move_replica(slot, from, to, BalancerTask::Heal)
                }
                Ok(_) => {}
                Err(reason) => self.record_blocker(reason, Some(from), Some(slot)),
            }
        }
    }

    fn find_replacement(&self, slot: usize, from: usize) -> Result<usize, BlockerReason> {
        let partition = self.slots[slot].partition;
        if self.conditions.scope == BalanceScope::Nothing {
            return Err(BlockerReason::NotHealing);
        }
        if partition.leader.is_none() || !has_live_majority(self.image, partition) {
            return Err(BlockerReason::NoMajority);
        }
        if has_move_cause(partition, ReassignmentCause::Request) {
            return Err(BlockerReason::RequestedMove);
        }
        let adds_rack = |node: usize| {
            self.nodes[node].rack.is_some() && self.same_rack_count(slot, from, node) == 0
        };
        let keeps_racks = |to| adds_rack(to) || !adds_rack(from);
        let fits = |to| keeps_racks(to) && self.replica_fits_broker(slot, to, DiskThreshold::Heal);
        if let Some(to) = self.best_target(slot, from, fits) {
            return Ok(to);
        }
        self.best_target(slot, from, |_| true)
            .ok_or(BlockerReason::NoBroker)?;
        self.best_target(slot, from, keeps_racks)
            .ok_or(BlockerReason::FewerRacks)?;
        Err(BlockerReason::NoRoom)
    }

    pub fn plan_drains(&mut self, max: usize) {
        let mut count = self
            .slots
            .iter()
            .filter(|slot| has_move_cause(slot.partition, ReassignmentCause::Drain))
            .count();
        let mut last = None;
        for (slot, from) in
            self.replicas_on_brokers(|node| self.nodes[node].broker.drain == DrainMode::Replicas)
        {
            let (partition, is_next) = (self.slots[slot].partition, last != Some(slot));
            if is_next && count >= max {
                return;
            }
            if partition.reassignment.is_some() || partition.leader.is_none() {
                continue;
            }
            match self.drain_target(slot, from) {
                Ok(to) => {
                    self.move_replica(slot, from, to, BalancerTask::Heal);
                    count += usize::from(is_next);
                    last = Some(slot);
                }
                Err(reason) => self.record_blocker(reason, Some(from), Some(slot)),
            }
        }
    }

    /// Plans all drains to their end, with a new one of this broker. Returns how many replicas find no room.
    pub fn simulate_drain(&mut self, id: BrokerId) -> usize {
        // The other drains lose nothing by a broker that takes no replicas anyway.
        let is_eligible = self.conditions.broker_accepts_replicas(self.image, id);
        self.eligible_nodes
            .retain(|node| self.nodes[*node].broker.broker_id != id);
        let mut count = 0;
        for (slot, from) in self.replicas_on_brokers(|node| {
            let broker = self.nodes[node].broker;
            broker.broker_id == id || broker.drain == DrainMode::Replicas
        }) {
            match self.drain_target(slot, from) {
                Ok(to) => self.move_replica(slot, from, to, BalancerTask::Heal),
                Err(BlockerReason::DrainWithoutRoom) => {
                    count += usize::from(is_eligible || self.nodes[from].broker.broker_id == id);
                }
                Err(_) => {}
            }
        }
        count
    }

    /// Unlike healing, a drain can wait for sizes that are unknown.
    fn drain_target(&self, slot: usize, from: usize) -> Result<usize, BlockerReason> {
        let group = self.slots[slot].partition.raft_group_id;
        let is_measured = |to: usize| {
            self.nodes[to].capacity.is_some() && self.conditions.sizes.contains_key(&group)
        };
        let fits = |to: usize| self.replica_fits_broker(slot, to, DiskThreshold::Heal);
        self.best_target(slot, from, |_| true)
            .ok_or(BlockerReason::DrainWithoutBroker)?;
        let best = self
            .best_target(slot, from, fits)
            .ok_or(BlockerReason::DrainWithoutRoom)?;
        // The best broker is waited for, or one late response could cost the partition a rack.
        is_measured(best)
            .then_some(best)
            .ok_or(BlockerReason::DrainWithoutSizes)
    }

    /// Reports the moves that have stalled, and that go to the same broker nevertheless.
    pub fn report_stalled_moves(&mut self) {
        if self.conditions.recently_stalled.is_empty() {
            return;
        }
        for (slot, to) in self.replicas_on_brokers(|node| self.nodes[node].is_receiving) {
            let id = self.nodes[to].broker.broker_id;
            if self.has_move_stalled(slot, to)
                && self.slots[slot].partition.adding_brokers().contains(&id)
            {
                self.record_blocker(BlockerReason::Stalled, Some(to), Some(slot));
            }
        }
    }

    /// The replicas on the selected brokers, each as its partition and its broker.
    pub fn replicas_on_brokers(&self, is_selected: impl Fn(usize) -> bool) -> Vec<(usize, usize)> {
        let selected = Vec::from_iter((0..self.nodes.len()).map(is_selected));
        let slots = self.slots.iter().enumerate();
        let replicas =
            slots.flat_map(|(index, slot)| slot.nodes.iter().map(move |node| (index, *node)));
        replicas.filter(|(_, node)| selected[*node]).collect()
    }

    /// Spreads partitions over more racks, and gives them a replica in the best rack of `leader.racks`.
    pub fn repair_racks(&mut self) {
        // One broker stands for its rack, so that a partition that is in order costs little.
        let racks = BTreeMap::from_iter(
            self.eligible_nodes
                .iter()
                .filter_map(|node| Some((self.nodes[*node].rack?, *node))),
        );
        for slot in 0..self.slots.len() {
            if self.remaining_change_budget(BalancerTask::Racks) == 0
                || !self.slots[slot].is_movable
            {
                continue;
            }
            let nodes = self.slots[slot].nodes.iter().copied();
            let mut misplaced = Vec::from_iter(nodes.filter(|from| {
                racks
                    .values()
                    .any(|to| self.improves_racks(slot, *from, *to))
            }));
            misplaced.sort_by_key(|from| {
                self.count_on_broker(CountKind::Replicas, Some(self.slots[slot].topic), *from)
            });
            let found = misplaced.iter().rev().find_map(|&from| {
                let fits = |to| {
                    self.improves_racks(slot, from, to)
                        && self.may_receive_replica(slot, to, DiskThreshold::Balance)
                };
                Some((from, self.best_target(slot, from, fits)?))
            });
            let has_broker = |&from: &usize| {
                self.best_target(slot, from, |to| self.improves_racks(slot, from, to))
                    .is_some()
            };
            if let Some((from, to)) = found {
                self.move_replica(slot, from, to, BalancerTask::Racks);
            } else if misplaced.iter().any(has_broker) {
                self.record_blocker(BlockerReason::RackWithoutRoom, None, Some(slot));
            }
        }
    }

    fn improves_racks(&self, slot: usize, from: usize, to: usize) -> bool {
        let spreads = self.same_rack_count(slot, from, to) < self.same_rack_count(slot, from, from);
        let is_preferred = self.slots[slot]
            .nodes
            .iter()
            .all(|node| self.leader_rack_rank(slot, to) < self.leader_rack_rank(slot, *node));
        (spreads || is_preferred) && self.move_keeps_rack_spread(slot, from, to)
    }

    /// Sorts assignments by `leader.racks`, also those of excluded topics. Survivors campaign in that order, too.
    pub fn order_by_racks(&mut self) {
        for slot in 0..self.slots.len() {
            let (partition, unlisted) = (
                self.slots[slot].partition,
                self.topics[self.slots[slot].topic].leader_racks.rank(None),
            );
            if unlisted == 0 || partition.reassignment.is_some() || partition.leader_epoch.0 == 0 {
                continue;
            }
            let nodes = self.slots[slot].nodes.clone();
            if nodes.iter().all(|node| {
                self.nodes[*node].broker.fenced || self.leader_rack_rank(slot, *node) == unlisted
            }) {
                self.record_blocker(BlockerReason::NoLeaderRack, None, Some(slot));
            }
            if self.remaining_change_budget(BalancerTask::Leaders) > 0
                && !nodes.is_sorted_by_key(|node| self.leader_rack_rank(slot, *node))
            {
                self.assign(slot, nodes, BalancerTask::Leaders);
            }
        }
    }
}

fn has_move_cause(partition: &Partition, cause: ReassignmentCause) -> bool {
    partition
        .reassignment
        .as_ref()
        .is_some_and(|moving| moving.cause == cause)
}
