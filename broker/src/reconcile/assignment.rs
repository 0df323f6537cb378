//! Tracks what successive cluster images assign to this broker.
//!
//! Invariant: `wanted` is exactly what the last applied image assigns to this broker.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId, TopicId};
use chronik_types::resource_configs::{Configs, ResourceKind};

use crate::leadership::Assigned;
use crate::replica::PartitionState;

/// One replica that the image assigns to this broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    pub replica_id: ReplicaId,
    pub assigned: Assigned,
    pub state: PartitionState,
}

impl Wanted {
    /// Whether all replicas were assigned together and thus are the group's first voters. A replica that was assigned
    /// later waits for the leader to add it.
    pub fn is_founder(&self) -> bool {
        let mut replicas = self.assigned.replicas.iter();
        replicas.all(|replica| replica.incarnation == self.replica_id.incarnation)
    }
}

/// What the image assigns to this broker. An update compares only topics that changed since the previous image.
#[derive(Debug)]
pub struct Assignment {
    broker_id: BrokerId,
    topics: HashMap<TopicId, Arc<Topic>>,
    /// The configs that are set for brokers. Topics take their defaults from them.
    broker_configs: BTreeMap<String, Configs>,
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
            wanted: BTreeMap::new(),
            peers: BTreeSet::new(),
        }
    }

    pub fn wanted(&self) -> &BTreeMap<RaftGroupId, Wanted> {
        &self.wanted
    }

    /// Addresses of the brokers that share a partition with this one.
    pub fn peer_addresses(&self, image: &ClusterImage) -> BTreeMap<BrokerId, String> {
        let address = |peer: &BrokerId| Some((*peer, image.brokers.get(peer)?.rpc_address.clone()));
        self.peers.iter().filter_map(address).collect()
    }

    /// Applies an image. Skips topics that it shares with the previous one.
    pub fn apply(&mut self, image: &ClusterImage) -> AssignmentChange {
        let mut change = AssignmentChange::default();
        let broker_configs = image.resource_configs.of(ResourceKind::Broker);
        let same_defaults = self.broker_configs == *broker_configs;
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
            self.apply_topic(before.as_deref(), &with_defaults, same_configs, &mut change);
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
            let wanted = Wanted {
                replica_id,
                assigned: Assigned::new(topic.topic_id, partition),
                state: PartitionState::new(topic, partition),
            };
            match self.wanted.get_mut(&group) {
                Some(known) if *known == wanted => {}
                Some(known) => {
                    change.moved |= known.replica_id != replica_id;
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
        // Not expected: topics never lose partitions.
        for gone in old {
            change.moved |= self.wanted.remove(&gone.raft_group_id).is_some();
        }
    }
}
