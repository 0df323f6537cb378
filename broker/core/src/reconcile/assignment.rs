//! Tracks what successive cluster images assign to this broker.
//!
//! Invariant: `wanted` is exactly what the last applied image assigns to this broker.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_broker_replication::leadership::ReplicaAssignment;
use chronik_broker_replication::replica::PartitionState;
use chronik_types::cluster_image::partition_list::PartitionList;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::group_index::GroupIndex;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId, TopicId};
use chronik_types::recovery::{Recovery, RecoverySource};
use chronik_types::resource_configs::ResourceKind;
use chronik_types::topic_config::tier::Mount;

/// One replica that the image assigns to this broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    pub replica_id: ReplicaId,
    pub assigned: ReplicaAssignment,
    pub state: PartitionState,
    pub topic: Arc<str>,
    pub recovery: Option<Recovery>,
    /// The partition has had a leader; after a recovery, since then.
    pub was_led: bool,
}

impl Wanted {
    fn new(
        image: &ClusterImage,
        topic: &Topic,
        partition: &Partition,
        replica_id: ReplicaId,
    ) -> Self {
        let recovery = image.recovery(partition.raft_group_id);
        let mut state = PartitionState::new(topic, partition);
        state.log.mirror = image.mirror_topic(topic.topic_id).map(Into::into);
        if recovery.is_some_and(|recovery| recovery.source == RecoverySource::Bucket) {
            state.log.tier.mount.get_or_insert(Mount::TakenOver);
        }
        Self {
            replica_id,
            assigned: ReplicaAssignment::new(topic.topic_id, partition),
            state,
            topic: topic.name.clone(),
            recovery,
            was_led: partition.leader_epoch.0
                > recovery.map_or(0, |recovery| recovery.leader_epoch.0),
        }
    }

    /// Topic and partition, as in "orders-3".
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.state.log.place.partition)
    }

    /// Whether a start from `saved` would open this replica's log under another id. That replica would then vote, and
    /// confirm entries, without what it has stored. So this one opens only after a newer image is saved.
    pub fn has_other_id_in(&self, saved: &ClusterImage) -> bool {
        let partition = self.assigned.place.find(saved, self.assigned.group);
        let saved_id = partition.and_then(|it| it.replica_on(self.replica_id.broker_id));
        saved_id.is_some_and(|id| id != self.replica_id)
    }

    /// The recovery that waits for this replica to lead.
    pub fn starts_recovery(&self) -> Option<Recovery> {
        self.recovery
            .filter(|recovery| !self.was_led && recovery.first_voter == self.replica_id)
    }

    /// The other replicas leave their logs untouched until a recovery has succeeded.
    pub fn waits_for_first_voter(&self) -> bool {
        self.recovery
            .is_some_and(|recovery| !self.was_led && recovery.first_voter != self.replica_id)
    }

    /// The configs are from an outdated backup, so they are no reason to delete anything.
    fn pause_deletions(&mut self) {
        let log = &mut self.state.log;
        (log.retention_ms, log.retention_bytes) = (-1, -1);
        log.min_compaction_lag_ms = i64::MAX;
        log.tier.deletes_on_disable = false;
    }

    /// The replicas with which the partition was created, if this is one of them. A later one waits for the leader to
    /// add it. A partition cannot move before it was led, but a new disk gives a replica a new id. The first voters
    /// still have the old one, because others may have begun with that.
    pub fn first_voters(&self) -> Option<BTreeSet<ReplicaId>> {
        let (replicas, incarnation) = (self.assigned.replicas.iter(), self.replica_id.incarnation);
        let is_first = |id: &ReplicaId| {
            id.incarnation == incarnation || (!self.was_led && id.incarnation > incarnation)
        };
        let first = replicas.clone().map(|id| ReplicaId { incarnation, ..*id });
        (self.recovery.is_none() && replicas.clone().all(is_first)).then(|| first.collect())
    }
}

/// What the image assigns to this broker. An update compares only topics that changed since the previous image.
#[derive(Debug)]
pub struct Assignment {
    broker_id: BrokerId,
    /// The last applied image.
    groups: GroupIndex,
    /// Topics whose configs are from an outdated backup.
    outdated: BTreeSet<TopicId>,
    pub(super) wanted: BTreeMap<RaftGroupId, Wanted>,
    /// Brokers that share a partition with this one.
    pub(super) peers: BTreeSet<BrokerId>,
}

/// What a new image changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AssignmentChange {
    /// This broker gained, lost or replaced a replica.
    pub moved: bool,
    /// A group that stays on this broker has other replicas now.
    pub placed: bool,
    /// Groups that stay on this broker and whose partition changed.
    pub updated: Vec<RaftGroupId>,
}

impl Assignment {
    pub fn new(broker_id: BrokerId) -> Self {
        Self {
            broker_id,
            groups: GroupIndex::default(),
            outdated: BTreeSet::new(),
            wanted: BTreeMap::new(),
            peers: BTreeSet::new(),
        }
    }

    pub fn wanted(&self) -> &BTreeMap<RaftGroupId, Wanted> {
        &self.wanted
    }

    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.groups.image().topics.values()
    }

    pub fn groups(&self) -> &GroupIndex {
        &self.groups
    }

    pub fn has_leader(&self, group: RaftGroupId) -> bool {
        self.wanted.contains_key(&group)
            && self
                .groups
                .partition(group)
                .is_some_and(|one| one.leader.is_some())
    }

    /// Addresses of the brokers that share a partition with this one.
    pub fn peer_addresses(&self, image: &ClusterImage) -> BTreeMap<BrokerId, String> {
        let address = |peer: &BrokerId| Some((*peer, image.brokers.get(peer)?.rpc_address.clone()));
        self.peers.iter().filter_map(address).collect()
    }

    /// A topic's state in a mirror changes without the topic.
    fn follow_mirrors(&mut self, image: &ClusterImage, change: &mut AssignmentChange) {
        for (group, wanted) in &mut self.wanted {
            let log = &mut wanted.state.log;
            let goal = image.mirror_topic(log.place.topic_id).map(Into::into);
            if std::mem::replace(&mut log.mirror, goal) != goal {
                change.updated.push(*group);
            }
        }
    }

    /// Applies an image. Skips topics that it shares with the previous one.
    pub fn apply(&mut self, image: &ClusterImage, outdated: BTreeSet<TopicId>) -> AssignmentChange {
        let mut change = AssignmentChange::default();
        let before = self.groups.image().clone();
        self.groups.follow(image);
        let same_defaults = self.outdated == outdated
            && image
                .resource_configs
                .has_same(ResourceKind::Broker, &before.resource_configs);
        self.outdated = outdated;
        for (old, now) in image.changed_topics(&before) {
            let [old_list, list] = [old, now].map(|topic| topic.map(|topic| &topic.partitions));
            let changes = || PartitionList::changes(old_list, list);
            for (old, now) in changes() {
                let stays = |group| {
                    now.is_some_and(|now| {
                        now.raft_group_id == group && now.replica_on(self.broker_id).is_some()
                    })
                };
                if let Some(old) = old.filter(|old| !stays(old.raft_group_id)) {
                    change.moved |= self.wanted.remove(&old.raft_group_id).is_some();
                }
            }
            let Some(topic) = now else { continue };
            if old.is_some_and(|old| old.configs == topic.configs) {
                self.update(topic, changes().filter_map(|(_, now)| now), &mut change);
            } else {
                self.update(topic, topic.partitions.iter(), &mut change);
            }
        }
        if !same_defaults {
            let own: BTreeSet<TopicId> = self
                .wanted
                .values()
                .map(|wanted| wanted.state.log.place.topic_id)
                .collect();
            for topic in own.into_iter().filter_map(|id| image.topic(id)) {
                self.update(topic, topic.partitions.iter(), &mut change);
            }
        }
        if image.facts.mirror_topics != before.facts.mirror_topics {
            self.follow_mirrors(image, &mut change);
        }
        if change.moved || change.placed {
            let mut peers = BTreeSet::new();
            for wanted in self.wanted.values() {
                peers.extend(wanted.assigned.replicas.iter().map(|id| id.broker_id));
            }
            peers.remove(&self.broker_id);
            self.peers = peers;
        }
        change
    }

    /// Updates those of the topic's `partitions` that have a replica on this broker.
    fn update<'a>(
        &mut self,
        topic: &Topic,
        partitions: impl Iterator<Item = &'a Partition>,
        change: &mut AssignmentChange,
    ) {
        let mut with_defaults = None;
        for partition in partitions {
            let Some(replica_id) = partition.replica_on(self.broker_id) else {
                continue;
            };
            let topic = with_defaults.get_or_insert_with(|| {
                match self.groups.image().configs_of(topic, Some(self.broker_id)) {
                    Cow::Borrowed(_) => Cow::Borrowed(topic),
                    Cow::Owned(configs) => Cow::Owned(Topic {
                        configs,
                        ..topic.clone()
                    }),
                }
            });
            let group = partition.raft_group_id;
            let mut wanted = Wanted::new(self.groups.image(), topic, partition, replica_id);
            if self.outdated.contains(&topic.topic_id) {
                wanted.pause_deletions();
            }
            match self.wanted.get_mut(&group) {
                Some(known) if *known == wanted => {}
                Some(known) => {
                    change.moved |= known.replica_id != replica_id || known.waits_for_first_voter();
                    change.placed |= known.assigned.replicas != wanted.assigned.replicas;
                    change.updated.push(group);
                    *known = wanted;
                }
                None => {
                    change.moved = true;
                    self.wanted.insert(group, wanted);
                }
            }
        }
    }
}
