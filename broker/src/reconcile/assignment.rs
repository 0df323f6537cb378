//! Tracks what successive cluster images assign to this broker.
//!
//! Invariant: `wanted` is exactly what the last applied image assigns to this broker.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId, TopicId};
use chronik_types::recovery::{Recovery, RecoverySource};
use chronik_types::resource_configs::{Configs, ResourceKind};
use chronik_types::topic_config::tier::Mount;

use crate::leadership::Assigned;
use crate::replica::PartitionState;

/// One replica that the image assigns to this broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    pub replica_id: ReplicaId,
    pub assigned: Assigned,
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
        if recovery.is_some_and(|recovery| recovery.source == RecoverySource::Bucket) {
            state.log.tier.mount.get_or_insert(Mount::TakenOver);
        }
        Self {
            replica_id,
            assigned: Assigned::new(topic.topic_id, partition),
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

    /// Whether all replicas were assigned together and thus are the group's first voters. A replica that was assigned
    /// later waits for the leader to add it.
    pub fn is_founder(&self) -> bool {
        let mut replicas = self.assigned.replicas.iter();
        self.recovery.is_none()
            && replicas.all(|replica| replica.incarnation == self.replica_id.incarnation)
    }
}

/// What the image assigns to this broker. An update compares only topics that changed since the previous image.
#[derive(Debug)]
pub struct Assignment {
    broker_id: BrokerId,
    topics: HashMap<TopicId, Arc<Topic>>,
    /// The configs that are set for brokers. Topics take their defaults from them.
    broker_configs: BTreeMap<String, Configs>,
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
            topics: HashMap::new(),
            broker_configs: BTreeMap::new(),
            outdated: BTreeSet::new(),
            wanted: BTreeMap::new(),
            peers: BTreeSet::new(),
        }
    }

    pub fn wanted(&self) -> &BTreeMap<RaftGroupId, Wanted> {
        &self.wanted
    }

    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.values()
    }

    pub fn has_leader(&self, group: RaftGroupId) -> bool {
        let leader = |wanted: &Wanted| {
            let place = wanted.state.log.place;
            self.topics
                .get(&place.topic_id)?
                .partition(place.partition)?
                .leader
        };
        self.wanted.get(&group).and_then(leader).is_some()
    }

    /// Addresses of the brokers that share a partition with this one.
    pub fn peer_addresses(&self, image: &ClusterImage) -> BTreeMap<BrokerId, String> {
        let address = |peer: &BrokerId| Some((*peer, image.brokers.get(peer)?.rpc_address.clone()));
        self.peers.iter().filter_map(address).collect()
    }

    /// Applies an image. Skips topics that it shares with the previous one.
    pub fn apply(&mut self, image: &ClusterImage, outdated: BTreeSet<TopicId>) -> AssignmentChange {
        let mut change = AssignmentChange::default();
        let broker_configs = image.resource_configs.of(ResourceKind::Broker);
        let same_defaults = self.broker_configs == *broker_configs && self.outdated == outdated;
        self.outdated = outdated;
        if !same_defaults {
            self.broker_configs.clone_from(broker_configs);
        }
        for (topic_id, topic) in &image.topics {
            let before = self.topics.get(topic_id).cloned();
            let unchanged = before.as_ref().filter(|_| same_defaults);
            if unchanged.is_some_and(|before| Arc::ptr_eq(before, topic)) {
                continue;
            }
            let same_configs = unchanged.is_some_and(|before| before.configs == topic.configs);
            let with_defaults = match image.configs_of(topic, Some(self.broker_id)) {
                Cow::Borrowed(_) => topic.clone(),
                Cow::Owned(configs) => Arc::new(Topic {
                    configs,
                    ..Topic::clone(topic)
                }),
            };
            self.apply_topic(
                image,
                before.as_deref(),
                &with_defaults,
                same_configs,
                &mut change,
            );
            self.topics.insert(*topic_id, topic.clone());
        }
        if self.topics.len() > image.topics.len() {
            let wanted = &mut self.wanted;
            self.topics.retain(|topic_id, topic| {
                let stays = image.topics.contains_key(topic_id);
                if !stays {
                    for partition in &topic.partitions {
                        change.moved |= wanted.remove(&partition.raft_group_id).is_some();
                    }
                }
                stays
            });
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

    fn apply_topic(
        &mut self,
        image: &ClusterImage,
        before: Option<&Topic>,
        topic: &Topic,
        same_configs: bool,
        change: &mut AssignmentChange,
    ) {
        let mut old = before
            .map(|before| before.partitions.as_slice())
            .unwrap_or_default()
            .iter();
        for partition in &topic.partitions {
            let old = old.next();
            if same_configs && old == Some(partition) {
                continue;
            }
            if let Some(old) = old
                && old.raft_group_id != partition.raft_group_id
            {
                change.moved |= self.wanted.remove(&old.raft_group_id).is_some();
            }
            let group = partition.raft_group_id;
            let Some(replica_id) = partition.replica_on(self.broker_id) else {
                change.moved |= self.wanted.remove(&group).is_some();
                continue;
            };
            let mut wanted = Wanted::new(image, topic, partition, replica_id);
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
        // A restored backup may have fewer partitions.
        for gone in old {
            change.moved |= self.wanted.remove(&gone.raft_group_id).is_some();
        }
    }
}
