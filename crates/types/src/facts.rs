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
use crate::mirror::{Mirror, MirrorTopic, OwnedMirrorTopic};
use crate::recovery::{PartitionPast, Recovery};
use crate::resource_configs::Resource;

/// Part of the cluster image. Its versions share what has not changed, so they are quick to compare.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// `None` below level 2; see `ClusterImage::level`.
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
    /// The same for the configs of groups.
    pub decided_groups: Map<String, u64>,
    /// When each item was changed after a restore. It is then newer than what the brokers remember.
    pub changed_at: Map<Changed, u64>,
    /// The names of deleted topics whose objects the controllers still have to delete from the bucket.
    pub deleted_topics: Map<TopicId, String>,
    /// The start and the exclusive end of each range of deleted Raft groups.
    pub deleted_groups: Map<u64, u64>,
    /// None of them is empty.
    pub partitions: Map<RaftGroupId, PartitionPast>,
    /// The partitions of `__consumer_offsets` whose groups wait for their offsets from the bucket, each with the
    /// revision of its recovery.
    pub restoring_offsets: Map<PartitionIndex, u64>,
    pub mirrors: Map<String, Arc<Mirror>>,
    pub mirror_topics: Map<TopicId, OwnedMirrorTopic>,
}

/// The new value of one item of `Facts`. `None`, `false` or an empty value removes the item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Resource", into = "Resource")]
pub enum Fact {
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
    ChangedAt(Changed, Option<u64>),
    DeletedTopic(TopicId, Option<String>),
    DeletedGroups(u64, Option<u64>),
    Partition(RaftGroupId, PartitionPast),
    RestoringOffsets(PartitionIndex, Option<u64>),
    Mirror(String, Option<Arc<Mirror>>),
    MirrorTopic(TopicId, Option<OwnedMirrorTopic>),
}

/// An item that the recovery of a topic could put back.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changed {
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

impl Facts {
    pub fn set(&mut self, fact: Fact) {
        match fact {
            Fact::Level(level) => self.level = Some(level),
            Fact::Founding(id) => self.founding_id = Some(id),
            Fact::Leadership(revision, id) => put(&mut self.leaderships, revision, id),
            Fact::SecurityRevision(revision) => self.security_revision = Some(revision),
            Fact::ChangedControllers(ids) => self.changed_controllers = ids,
            Fact::AnnouncedIp(member, ip) => put(&mut self.announced_ips, member, ip),
            Fact::BalancerMode(mode) => self.balancer_mode = Some(mode),
            Fact::ExcludedTopic(id, true) => self.excluded_topics.insert_mut(id),
            Fact::ExcludedTopic(id, false) => {
                self.excluded_topics.remove_mut(&id);
            }
            Fact::DeletionsPausedAt(revision) => self.deletions_paused_at = revision,
            Fact::DecidedTopic(id, revision) => self.decided_topics.insert_mut(id, revision),
            Fact::DecidedGroup(name, revision) => self.decided_groups.insert_mut(name, revision),
            Fact::ChangedAt(item, revision) => put(&mut self.changed_at, item, revision),
            Fact::DeletedTopic(id, name) => put(&mut self.deleted_topics, id, name),
            Fact::DeletedGroups(start, end) => put(&mut self.deleted_groups, start, end),
            Fact::Partition(group, past) => {
                let past = (past != PartitionPast::default()).then_some(past);
                put(&mut self.partitions, group, past);
            }
            Fact::RestoringOffsets(index, at) => put(&mut self.restoring_offsets, index, at),
            Fact::Mirror(name, mirror) => put(&mut self.mirrors, name, mirror),
            Fact::MirrorTopic(id, topic) => put(&mut self.mirror_topics, id, topic),
        }
    }

    /// Whether `fact` would change nothing.
    pub fn has(&self, fact: &Fact) -> bool {
        let mut next = self.clone();
        next.set(fact.clone());
        next == *self
    }

    /// Setting these gives equal facts.
    pub fn all(&self) -> Vec<Fact> {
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
            partitions,
            restoring_offsets,
            mirrors,
            mirror_topics,
        } = self;
        let mut all = Vec::new();
        all.extend(level.map(Fact::Level));
        all.extend(founding_id.map(Fact::Founding));
        all.extend(items(leaderships).map(|(at, id)| Fact::Leadership(at, Some(id))));
        all.extend(security_revision.map(Fact::SecurityRevision));
        if !changed_controllers.is_empty() {
            all.push(Fact::ChangedControllers(changed_controllers.clone()));
        }
        all.extend(items(announced_ips).map(|(id, ip)| Fact::AnnouncedIp(id, Some(ip))));
        all.extend(balancer_mode.map(Fact::BalancerMode));
        all.extend(
            excluded_topics
                .iter()
                .map(|id| Fact::ExcludedTopic(*id, true)),
        );
        all.extend(deletions_paused_at.map(|at| Fact::DeletionsPausedAt(Some(at))));
        all.extend(items(decided_topics).map(|(id, at)| Fact::DecidedTopic(id, at)));
        all.extend(items(decided_groups).map(|(name, at)| Fact::DecidedGroup(name, at)));
        all.extend(items(changed_at).map(|(item, at)| Fact::ChangedAt(item, Some(at))));
        all.extend(items(deleted_topics).map(|(id, name)| Fact::DeletedTopic(id, Some(name))));
        all.extend(items(deleted_groups).map(|(start, end)| Fact::DeletedGroups(start, Some(end))));
        all.extend(items(partitions).map(|(group, past)| Fact::Partition(group, past)));
        all.extend(
            items(restoring_offsets).map(|(index, at)| Fact::RestoringOffsets(index, Some(at))),
        );
        all.extend(items(mirrors).map(|(name, one)| Fact::Mirror(name, Some(one))));
        all.extend(items(mirror_topics).map(|(id, one)| Fact::MirrorTopic(id, Some(one))));
        all
    }
}

fn put<K: Ord, V>(map: &mut Map<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key, value),
        None => {
            map.remove_mut(&key);
        }
    }
}

fn items<K: Ord + Clone, V: Clone>(map: &Map<K, V>) -> impl Iterator<Item = (K, V)> {
    map.iter().map(|(key, value)| (key.clone(), value.clone()))
}

impl Mirror {
    pub fn fact(&self) -> Fact {
        Fact::Mirror(self.name.clone(), Some(Arc::new(self.clone())))
    }
}

impl MirrorTopic<'_> {
    pub fn fact(&self, topic_id: TopicId) -> Fact {
        let owned = OwnedMirrorTopic {
            mirror: self.mirror.to_owned(),
            source_topic_id: self.source_topic_id,
            state: self.state,
            epoch: self.epoch,
        };
        Fact::MirrorTopic(topic_id, Some(owned))
    }
}

impl Recovery {
    /// Replaces all that the image has recorded for the group.
    pub fn fact(&self, group: RaftGroupId) -> Fact {
        let past = PartitionPast {
            recovery: Some(*self),
            former_folders: BTreeMap::new(),
        };
        Fact::Partition(group, past)
    }
}
