//! What restored controllers have forgotten of a topic or a group, found by comparison with a broker's image from
//! before the restore.
//!
//! Invariant: once an operator has decided about one, no image from before that decision counts for it. A config or
//! a set of voters that has changed since the restore is not forgotten either.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster_image::{ClusterImage, Partition, Topic};
use crate::facts::ChangedItem;
use crate::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use crate::legacy;
use crate::resource_configs::{ALL_BROKERS, ConfigValues, ResourceConfigs, ResourceKind};
use crate::topic_config::effective_value;

/// The changes of one topic between a backup and its restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForgottenChanges {
    /// Partitions that the controllers do not have; all of them if the topic is missing.
    pub missing: Vec<PartitionIndex>,
    /// Partitions that had other replicas, and cannot work with the present ones.
    pub moved: Vec<PartitionIndex>,
    /// The values that were in force, where others are in force now.
    pub configs: ConfigValues,
}

impl ClusterImage {
    /// The revision of the restore that has paused deletions, until an operator resumes them.
    pub fn deletion_pause_revision(&self) -> Option<u64> {
        self.facts.deletions_paused_at
    }

    /// The topics that the pause covers: all that no operator has decided about since.
    pub fn topics_with_paused_deletions(&self) -> BTreeSet<TopicId> {
        let Some(since) = self.deletion_pause_revision() else {
            return BTreeSet::new();
        };
        let is_undecided = |id: &TopicId| self.facts.decided_topics.get(id).copied() < Some(since);
        let all = self.topics.values().map(|topic| topic.topic_id);
        all.filter(is_undecided).collect()
    }

    /// Whether the last restore may still move to higher numbers, because no broker has registered since.
    pub fn can_raise_restore_revision(&self) -> bool {
        let mut brokers = self.brokers.values();
        !self.restores.is_empty()
            && legacy::allows_raising_restore_revision(self.level())
            && brokers.all(|broker| self.registration_predates_restore(broker))
    }

    /// Whether `now` cannot move back by itself from `then`, its state before a restore. A leader from before the
    /// restore reports itself even if the majority of its voters is no longer assigned. An only replica is in sync
    /// then, unless it was added after `revision`, at which `then` was current.
    pub fn is_partition_stranded(&self, then: &Partition, now: &Partition, revision: u64) -> bool {
        let staying = then
            .replicas
            .iter()
            .filter(|one| now.replicas.contains(one));
        let is_earlier = |one: &ReplicaId| one.incarnation <= revision;
        let is_alone = now.established_replica_count() == 1 && now.replicas.iter().any(is_earlier);
        now.leader.is_none()
            || (legacy::allows_stranded_leaders(self.level())
                && (now.is_under_replicated() || is_alone)
                && staying.count() <= then.replicas.len() / 2)
    }

    /// Whether a partition of `then`, a topic from before a restore, has not finished moving back. It may yet be
    /// stranded, if one of the brokers that it relies on registers with an empty folder.
    pub fn is_topic_moving_back(&self, then: &Topic) -> bool {
        let present = self.topic(then.topic_id).into_iter();
        let mut pairs = present.flat_map(|now| then.partitions.iter().zip(&now.partitions));
        pairs.any(|(then, now)| {
            group_and_brokers(then) != group_and_brokers(now) && now.is_under_replicated()
        })
    }

    /// The group's configs in the image `before`, if a restore has replaced them.
    pub fn forgotten_group_configs<'a>(
        &self,
        before: &'a ClusterImage,
        group: &str,
    ) -> Option<&'a ConfigValues> {
        if !self.is_revision_forgotten(before.revision) {
            return None;
        }
        let now = &self.resource_configs;
        let then = before.resource_configs.get(ResourceKind::Group, group);
        let decided_at = self.facts.decided_groups.get(group).copied();
        (decided_at <= Some(before.revision) && then != now.get(ResourceKind::Group, group))
            .then_some(then)
    }

    /// All groups that have `forgotten_group_configs`.
    pub fn all_forgotten_group_configs<'a>(
        &'a self,
        before: &'a ClusterImage,
    ) -> BTreeMap<&'a str, &'a ConfigValues> {
        let names = [self, before]
            .into_iter()
            .flat_map(|image| image.resource_configs.of_kind(ResourceKind::Group).keys());
        names
            .filter_map(|name| Some((name.as_str(), self.forgotten_group_configs(before, name)?)))
            .collect()
    }

    /// What this image lacks of `topic`, which is from the image `before`. With `broker`, that broker's defaults count.
    pub fn forgotten_changes(
        &self,
        before: &ClusterImage,
        topic: &Topic,
        broker: Option<BrokerId>,
    ) -> Option<ForgottenChanges> {
        let decided_at = self.facts.decided_topics.get(&topic.topic_id).copied();
        let is_deleted =
            |partition: &Partition| self.is_raft_group_deleted(partition.raft_group_id);
        if decided_at > Some(before.revision) || topic.partitions.iter().any(is_deleted) {
            return None;
        }
        let present = self.topic(topic.topic_id);
        let mut forgotten = ForgottenChanges::default();
        for partition in &topic.partitions {
            match present.and_then(|present| present.partition(partition.partition)) {
                None => forgotten.missing.push(partition.partition),
                Some(now) if self.has_forgotten_move(before.revision, partition, now) => {
                    forgotten.moved.push(partition.partition)
                }
                Some(_) => {}
            }
        }
        let then = self.newest_effective_configs(before, topic, broker);
        let now = self.configs_with_defaults(present.map_or(topic, |present| present), broker);
        forgotten.configs = differing_configs(&then, &now);
        // The logs of such a topic stay read-only, and follow no older state of its mirror.
        let was_reversed = before.write_blocking_mirror(topic.topic_id).is_some()
            && before.mirror_topic(topic.topic_id).is_some_and(|then| {
                let now = self.mirror_topic(topic.topic_id);
                self.is_revision_forgotten(then.epoch)
                    && now.is_none_or(|now| now.epoch < then.epoch)
            });
        (was_reversed || forgotten != ForgottenChanges::default()).then_some(forgotten)
    }

    /// The values from after the restore that a recovery of `topic` keeps, where others were in force in `before`.
    pub fn configs_changed_since_restore(
        &self,
        before: &ClusterImage,
        topic: &Topic,
        broker: BrokerId,
    ) -> ConfigValues {
        let newest = self.newest_effective_configs(before, topic, Some(broker));
        differing_configs(&newest, &before.configs_with_defaults(topic, Some(broker)))
    }

    /// Whether `item` was changed after a restore, and later than `revision`.
    pub fn item_changed_since(&self, item: &ChangedItem, revision: u64) -> bool {
        self.facts.changed_at.get(item) > Some(&revision)
    }

    /// The own configs of `topic`, which is from the image `before`, with the changes since the restore.
    pub fn newest_topic_overrides(&self, before: &ClusterImage, topic: &Topic) -> ConfigValues {
        let present = self.topic(topic.topic_id).map_or(topic, |present| present);
        let item = |name| ChangedItem::TopicConfig(topic.topic_id, name);
        self.merge_newer_configs(before, &topic.configs, &present.configs, item)
    }

    /// The same with the defaults of all brokers, and those of `broker`.
    fn newest_effective_configs(
        &self,
        before: &ClusterImage,
        topic: &Topic,
        broker: Option<BrokerId>,
    ) -> ConfigValues {
        let own = self.newest_topic_overrides(before, topic);
        if topic.is_internal() {
            return own;
        }
        let broker = broker.map(|id| id.to_string()).unwrap_or_default();
        let mut defaults = ResourceConfigs::default();
        for owner in [ALL_BROKERS, &broker] {
            let mut resource = before
                .resource_configs
                .cloned_resource(ResourceKind::Broker, owner.to_owned());
            let now = self.resource_configs.get(ResourceKind::Broker, owner);
            let item = |name| ChangedItem::BrokerConfig(owner.to_owned(), name);
            resource.configs = self.merge_newer_configs(before, &resource.configs, now, item);
            defaults.set(resource);
        }
        defaults.topic_configs_with_defaults(&own, &broker)
    }

    fn merge_newer_configs(
        &self,
        before: &ClusterImage,
        then: &ConfigValues,
        now: &ConfigValues,
        item: impl Fn(String) -> ChangedItem,
    ) -> ConfigValues {
        let is_newer =
            |name: &str| self.item_changed_since(&item(name.to_owned()), before.revision);
        let older = then.iter().filter(|(name, _)| !is_newer(name));
        let all = older.chain(now.iter().filter(|(name, _)| is_newer(name)));
        all.map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// `then` is from an image with this revision.
    fn has_forgotten_move(&self, revision: u64, then: &Partition, now: &Partition) -> bool {
        let was_recovered_since = self
            .last_recovery(now.raft_group_id)
            .is_some_and(|recovery| recovery.first_voter.incarnation > revision);
        let is_leaving = now.active_reassignment().is_some_and(|moving| {
            group_and_brokers(then)
                == (now.raft_group_id, moving.original.iter().copied().collect())
        });
        let has_left = self.item_changed_since(&ChangedItem::Voters(then.raft_group_id), revision);
        self.is_partition_stranded(then, now, revision)
            && group_and_brokers(then) != group_and_brokers(now)
            && !(was_recovered_since || is_leaving || has_left)
    }
}

/// The values that are in force with `configs`, where others are with `others`.
fn differing_configs(configs: &ConfigValues, others: &ConfigValues) -> ConfigValues {
    let names = configs.keys().chain(others.keys());
    names
        .filter(|name| effective_value(configs, name) != effective_value(others, name))
        .map(|name| (name.clone(), effective_value(configs, name).to_owned()))
        .collect()
}

fn group_and_brokers(partition: &Partition) -> (RaftGroupId, BTreeSet<BrokerId>) {
    (partition.raft_group_id, partition.brokers().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_image::{ControllerRestore, Reassignment, ReassignmentCause};
    use crate::cluster_level::ClusterLevel;
    use crate::facts::ClusterFact;

    /// Broker 1 leads it, and is alone in sync.
    fn on(brokers: &[i32]) -> Partition {
        let replicas = brokers.iter().map(|id| ReplicaId {
            broker_id: BrokerId(*id),
            incarnation: 1,
        });
        Partition {
            replicas: replicas.collect(),
            leader: Some(BrokerId(1)),
            isr: [BrokerId(1)].into_iter().collect(),
            ..Partition::default()
        }
    }

    #[test]
    fn a_leader_whose_majority_is_no_longer_assigned_is_stranded() {
        let mut image = ClusterImage::default();
        image.set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
        image.restores.push(ControllerRestore {
            backup_revision: 2,
            revision: 10,
        });
        let is_stranded = |then, now| image.is_partition_stranded(&on(then), &on(now), 5);
        assert!(is_stranded(&[1, 4, 5], &[1, 2, 3]));
        assert!(is_stranded(&[1, 4, 5], &[1]));
        assert!(!is_stranded(&[1, 2, 5], &[1, 2, 3]));
        assert!(!is_stranded(&[1], &[1]));

        let mut disk_lost = on(&[1, 2, 3]);
        disk_lost.replicas[1].incarnation = 11;
        assert!(image.is_partition_stranded(&on(&[1, 2, 5]), &disk_lost, 5));

        let mut moved_since = on(&[1]);
        moved_since.replicas[0].incarnation = 11;
        assert!(!image.is_partition_stranded(&on(&[2]), &moved_since, 5));
        assert!(image.is_partition_stranded(&on(&[2]), &moved_since, 15));

        let mut moving = on(&[1, 3]);
        moving.replicas[1].incarnation = 11;
        moving.reassignment = Some(Box::new(Reassignment {
            target: vec![BrokerId(3)],
            original: vec![BrokerId(1)],
            active: true,
            cause: ReassignmentCause::Request,
        }));
        assert!(image.is_partition_stranded(&on(&[1, 2, 3]), &moving, 5));
    }

    #[test]
    fn a_move_from_after_any_later_restore_is_not_forgotten() {
        let mut image = ClusterImage::default();
        image.set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
        for (backup_revision, revision) in [(2, 10), (12, 20)] {
            image.restores.push(ControllerRestore {
                backup_revision,
                revision,
            });
        }
        let (then, now) = (on(&[2]), on(&[1]));
        image.set_fact(ClusterFact::ChangedAt(
            ChangedItem::Voters(now.raft_group_id),
            Some(11),
        ));
        assert!(!image.has_forgotten_move(5, &then, &now));
        assert!(image.has_forgotten_move(15, &then, &now));

        let mut moving = Partition {
            leader: None,
            ..on(&[1, 2])
        };
        assert!(image.has_forgotten_move(15, &then, &moving));
        moving.reassignment = Some(Box::new(Reassignment {
            target: vec![BrokerId(1)],
            original: vec![BrokerId(2)],
            active: true,
            cause: ReassignmentCause::Request,
        }));
        assert!(!image.has_forgotten_move(15, &then, &moving));
    }
}
