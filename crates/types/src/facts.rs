//! What the controllers record for the cluster beside its members, topics and configs: the level, mirrors, recoveries,
//! deletions, and the decisions of operators.
//!
//! Invariant: an image holds these only as typed values. `stored` alone reads and writes their form in files and
//! messages.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster_level::ClusterLevel;
use crate::id::{ControllerId, PartitionIndex, RaftGroupId, TopicId};
use crate::members::MemberId;
use crate::mirror::{MirrorDefinition, MirrorTopic, OwnedMirrorTopic};
use crate::recovery::{RecordedRecovery, ReplicaHistory};
use crate::resource_configs::ResourceEntry;

/// Part of the cluster image. Its versions share what has not changed, so they are quick to compare.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    /// `None` in the data of release 0.1; see `ClusterImage::level`.
    pub level: Option<ClusterLevel>,
    pub founding_id: Option<Uuid>,
    /// The id of each recent leadership of the controllers, by its first revision; see `lineage`.
    pub leaderships: Map<u64, Uuid>,
    /// The revision of the last change of a user, an ACL or a quota.
    pub security_revision: Option<u64>,
    /// The controllers that an operator has added or removed.
    pub changed_controllers: BTreeSet<ControllerId>,
    pub announced_ips: Map<MemberId, IpAddr>,
    /// `None` until an operator chooses one.
    pub balancer_mode: Option<BalancerMode>,
    /// The topics that the balancer leaves alone.
    pub excluded_topics: Set<TopicId>,
    pub deletions_paused_at: Option<u64>,
    /// The revision of an operator's last decision about each topic, after a restore.
    pub decided_topics: Map<TopicId, u64>,
    /// The revision of an operator's last decision about each group's configs, after a restore.
    pub decided_groups: Map<String, u64>,
    /// When each item was changed after a restore. It is then newer than what the brokers remember.
    pub changed_at: Map<ChangedItem, u64>,
    /// The names of deleted topics whose objects the controllers still have to delete from the bucket.
    pub deleted_topics: Map<TopicId, String>,
    /// The start and the exclusive end of each range of deleted Raft groups.
    pub deleted_groups: Map<u64, u64>,
    /// Whether a deleted topic may have been `_schemas`. `None` until the first deletion at level 6.
    pub deleted_schemas_topic: Option<bool>,
    /// No history in this map is empty.
    pub partitions: Map<RaftGroupId, ReplicaHistory>,
    /// The partitions of `__consumer_offsets` whose groups wait for their offsets from the bucket, each with the
    /// revision of its recovery.
    pub restoring_offsets: Map<PartitionIndex, u64>,
    pub mirrors: Map<String, Arc<MirrorDefinition>>,
    pub mirror_topics: Map<TopicId, OwnedMirrorTopic>,
}

/// The new value of one item of `ClusterFacts`. `None`, `false` or an empty value removes the item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "ResourceEntry", into = "ResourceEntry")]
pub enum ClusterFact {
    Level(ClusterLevel),
    Founding(Uuid),
    Leadership(u64, Option<Uuid>),
    SecurityRevision(u64),
    ChangedControllers(BTreeSet<ControllerId>),
    AnnouncedIp(MemberId, Option<IpAddr>),
    BalancerMode(BalancerMode),
    ExcludedTopic(TopicId, bool),
    /// Pauses retention and compaction from this revision on.
    DeletionsPausedAt(Option<u64>),
    DecidedTopic(TopicId, u64),
    DecidedGroup(String, u64),
    ChangedAt(ChangedItem, Option<u64>),
    DeletedTopic(TopicId, Option<String>),
    DeletedGroups(u64, Option<u64>),
    DeletedSchemasTopic(bool),
    Partition(RaftGroupId, ReplicaHistory),
    RestoringOffsets(PartitionIndex, Option<u64>),
    Mirror(String, Option<Arc<MirrorDefinition>>),
    MirrorTopic(TopicId, Option<OwnedMirrorTopic>),
}

/// An item that the recovery of a topic could restore.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangedItem {
    TopicConfig(TopicId, String),
    /// The name of the brokers' resource, and that of the config.
    BrokerConfig(String, String),
    Voters(RaftGroupId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BalancerMode {
    Off,
    Heal,
    Full,
}

impl BalancerMode {
    pub const ALL: [Self; 3] = [Self::Off, Self::Heal, Self::Full];

    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Heal => "heal",
            Self::Full => "full",
        }
    }
}

impl ClusterFacts {
    pub fn set(&mut self, fact: ClusterFact) {
        match fact {
            ClusterFact::Level(level) => self.level = Some(level),
            ClusterFact::Founding(id) => self.founding_id = Some(id),
            ClusterFact::Leadership(revision, id) => {
                set_or_remove(&mut self.leaderships, revision, id)
            }
            ClusterFact::SecurityRevision(revision) => self.security_revision = Some(revision),
            ClusterFact::ChangedControllers(ids) => self.changed_controllers = ids,
            ClusterFact::AnnouncedIp(member, ip) => {
                set_or_remove(&mut self.announced_ips, member, ip)
            }
            ClusterFact::BalancerMode(mode) => self.balancer_mode = Some(mode),
            ClusterFact::ExcludedTopic(id, true) => self.excluded_topics.insert_mut(id),
            ClusterFact::ExcludedTopic(id, false) => {
                self.excluded_topics.remove_mut(&id);
            }
            ClusterFact::DeletionsPausedAt(revision) => self.deletions_paused_at = revision,
            ClusterFact::DecidedTopic(id, revision) => self.decided_topics.insert_mut(id, revision),
            ClusterFact::DecidedGroup(name, revision) => {
                self.decided_groups.insert_mut(name, revision)
            }
            ClusterFact::ChangedAt(item, revision) => {
                set_or_remove(&mut self.changed_at, item, revision)
            }
            ClusterFact::DeletedTopic(id, name) => {
                set_or_remove(&mut self.deleted_topics, id, name)
            }
            ClusterFact::DeletedGroups(start, end) => {
                set_or_remove(&mut self.deleted_groups, start, end)
            }
            ClusterFact::DeletedSchemasTopic(value) => self.deleted_schemas_topic = Some(value),
            ClusterFact::Partition(group, history) => {
                let history = (history != ReplicaHistory::default()).then_some(history);
                set_or_remove(&mut self.partitions, group, history);
            }
            ClusterFact::RestoringOffsets(index, at) => {
                set_or_remove(&mut self.restoring_offsets, index, at)
            }
            ClusterFact::Mirror(name, mirror) => set_or_remove(&mut self.mirrors, name, mirror),
            ClusterFact::MirrorTopic(id, topic) => {
                set_or_remove(&mut self.mirror_topics, id, topic)
            }
        }
    }

    /// Whether `fact` would change nothing.
    pub fn contains(&self, fact: &ClusterFact) -> bool {
        let mut next = self.clone();
        next.set(fact.clone());
        next == *self
    }

    /// All facts as a list. Setting each of them gives an equal `ClusterFacts`.
    pub fn to_list(&self) -> Vec<ClusterFact> {
        // Names every field, so that a new one does not compile until it is listed.
        let Self {
            level,
            founding_id,
            leaderships,
            security_revision,
            changed_controllers,
            announced_ips,
            balancer_mode,
            excluded_topics,
            deletions_paused_at,
            decided_topics,
            decided_groups,
            changed_at,
            deleted_topics,
            deleted_groups,
            deleted_schemas_topic,
            partitions,
            restoring_offsets,
            mirrors,
            mirror_topics,
        } = self;
        let mut all = Vec::new();
        all.extend(level.map(ClusterFact::Level));
        all.extend(founding_id.map(ClusterFact::Founding));
        all.extend(
            cloned_entries(leaderships).map(|(at, id)| ClusterFact::Leadership(at, Some(id))),
        );
        all.extend(security_revision.map(ClusterFact::SecurityRevision));
        if !changed_controllers.is_empty() {
            all.push(ClusterFact::ChangedControllers(changed_controllers.clone()));
        }
        all.extend(
            cloned_entries(announced_ips).map(|(id, ip)| ClusterFact::AnnouncedIp(id, Some(ip))),
        );
        all.extend(balancer_mode.map(ClusterFact::BalancerMode));
        all.extend(
            excluded_topics
                .iter()
                .map(|id| ClusterFact::ExcludedTopic(*id, true)),
        );
        all.extend(deletions_paused_at.map(|at| ClusterFact::DeletionsPausedAt(Some(at))));
        all.extend(
            cloned_entries(decided_topics).map(|(id, at)| ClusterFact::DecidedTopic(id, at)),
        );
        all.extend(
            cloned_entries(decided_groups).map(|(name, at)| ClusterFact::DecidedGroup(name, at)),
        );
        all.extend(
            cloned_entries(changed_at).map(|(item, at)| ClusterFact::ChangedAt(item, Some(at))),
        );
        all.extend(
            cloned_entries(deleted_topics)
                .map(|(id, name)| ClusterFact::DeletedTopic(id, Some(name))),
        );
        all.extend(
            cloned_entries(deleted_groups)
                .map(|(start, end)| ClusterFact::DeletedGroups(start, Some(end))),
        );
        all.extend(deleted_schemas_topic.map(ClusterFact::DeletedSchemasTopic));
        all.extend(
            cloned_entries(partitions)
                .map(|(group, history)| ClusterFact::Partition(group, history)),
        );
        all.extend(
            cloned_entries(restoring_offsets)
                .map(|(index, at)| ClusterFact::RestoringOffsets(index, Some(at))),
        );
        all.extend(cloned_entries(mirrors).map(|(name, one)| ClusterFact::Mirror(name, Some(one))));
        all.extend(
            cloned_entries(mirror_topics).map(|(id, one)| ClusterFact::MirrorTopic(id, Some(one))),
        );
        all
    }
}

fn set_or_remove<K: Ord, V>(map: &mut Map<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key, value),
        None => {
            map.remove_mut(&key);
        }
    }
}

fn cloned_entries<K: Ord + Clone, V: Clone>(map: &Map<K, V>) -> impl Iterator<Item = (K, V)> {
    map.iter().map(|(key, value)| (key.clone(), value.clone()))
}

impl MirrorDefinition {
    pub fn to_fact(&self) -> ClusterFact {
        ClusterFact::Mirror(self.name.clone(), Some(Arc::new(self.clone())))
    }
}

impl MirrorTopic<'_> {
    pub fn to_fact(&self, topic_id: TopicId) -> ClusterFact {
        let owned = OwnedMirrorTopic {
            mirror: self.mirror.to_owned(),
            source_topic_id: self.source_topic_id,
            state: self.state,
            epoch: self.epoch,
        };
        ClusterFact::MirrorTopic(topic_id, Some(owned))
    }
}

impl RecordedRecovery {
    /// Replaces all that the image has recorded for the group.
    pub fn to_fact(&self, group: RaftGroupId) -> ClusterFact {
        let history = ReplicaHistory {
            recovery: Some(*self),
            former_folders: BTreeMap::new(),
        };
        ClusterFact::Partition(group, history)
    }
}
