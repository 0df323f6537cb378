//! Finds what restored controllers have forgotten, in the images that the brokers had before the restore.
//!
//! Invariant: for each topic, the newest image counts. A replica keeps its id only if its broker may have its log.

use std::collections::BTreeMap;

use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::facts::Fact;
use chronik_types::forgotten::Forgotten;
use chronik_types::mirror::{Mirror, MirrorTopic};
use chronik_types::topic_config::check_together;

use super::Holdings;
use crate::command::decision::{NEW_INCARNATION, TopicRecovery};

pub struct ForgottenTopic<'a> {
    before: &'a ClusterImage,
    /// As it was before the restore.
    pub topic: &'a Topic,
    pub forgotten: Forgotten,
}

/// Sorted by name.
pub fn find<'a>(image: &'a ClusterImage, holdings: &'a Holdings) -> Vec<ForgottenTopic<'a>> {
    let mut found = BTreeMap::new();
    for (broker_id, before) in &holdings.images {
        let mut all = holdings.images.iter().map(|(_, one)| one);
        let newest = all
            .find(|one| one.restores == before.restores)
            .unwrap_or(before);
        for topic in before.topics.values() {
            if !found.contains_key(&topic.topic_id)
                && image.forgotten(before, topic, Some(*broker_id)).is_some()
            {
                // A broker that was down remembers changes that may have been undone. A newer image then lacks the
                // topic, because it agrees with the controllers. The topic is still listed, so that it gets a decision.
                let newer = newest.topic(topic.topic_id).or(image.topic(topic.topic_id));
                let (before, topic) = match newer {
                    Some(newer) if before.revision < newest.revision => (newest, newer),
                    _ => (before, topic),
                };
                let forgotten = image
                    .forgotten(before, topic, Some(*broker_id))
                    .unwrap_or_default();
                found.insert(
                    topic.topic_id,
                    ForgottenTopic {
                        before,
                        topic,
                        forgotten,
                    },
                );
            }
        }
    }
    let mut found: Vec<_> = found.into_values().collect();
    found.sort_by(|one, other| one.topic.name.cmp(&other.topic.name));
    found
}

impl ForgottenTopic<'_> {
    /// The partitions that a recovery puts back, in order.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        let indexes = self.forgotten.moved.iter().chain(&self.forgotten.missing);
        indexes.filter_map(|index| self.topic.partition(*index))
    }

    /// Why the forgotten configs cannot be combined with those that were set after the restore.
    pub fn config_conflict(&self, image: &ClusterImage) -> Option<String> {
        let configs = image.newest_own_configs(self.before, self.topic);
        let error = check_together(&configs)
            .err()
            .filter(|_| configs != self.topic.configs)?;
        Some(format!(
            "a config that was set after the restore conflicts with a forgotten one: {error}"
        ))
    }

    /// The logs of a mirror topic stay read-only until its record says otherwise.
    fn mirror_records(&self, image: &ClusterImage) -> Vec<Fact> {
        let topic_id = self.topic.topic_id;
        let is_newer = |record: &MirrorTopic| {
            image
                .mirror_topic(topic_id)
                .is_none_or(|present| present.epoch < record.epoch)
        };
        let Some(record) = self.before.mirror_topic(topic_id).filter(is_newer) else {
            return Vec::new();
        };
        let mirror = self.before.mirror(record.mirror).filter(|_| {
            image
                .mirror(record.mirror)
                .is_none_or(|present| present.is_stopped)
        });
        mirror
            .iter()
            .map(Mirror::fact)
            .chain([record.fact(topic_id)])
            .collect()
    }

    /// `holdings` must have been asked for the logs of `partitions`. `is_partial`: a broker has not sent its images.
    pub fn recovery(
        &self,
        image: &ClusterImage,
        holdings: &Holdings,
        name: &str,
        is_partial: bool,
    ) -> TopicRecovery {
        let mut partitions: Vec<Partition> = self.partitions().cloned().collect();
        let mut facts = Vec::new();
        for partition in &mut partitions {
            let group = partition.raft_group_id;
            // If all replicas were new, they would found an empty group.
            let has_log = holdings
                .logs_of(group)
                .any(|(id, _)| partition.replica_on(id).is_some());
            for replica in &mut partition.replicas {
                let logs = holdings.logs.get(&replica.broker_id);
                if has_log && logs.is_some_and(|logs| !logs.contains_key(&group)) {
                    replica.incarnation = NEW_INCARNATION;
                }
            }
            facts.push(Fact::Partition(group, self.before.past_of(group)));
        }
        facts.extend(self.mirror_records(image));
        // A forgotten default becomes the topic's own value, because other topics may rely on the present default.
        let mut configs = image.newest_own_configs(self.before, self.topic);
        configs.extend(self.forgotten.configs.clone());
        TopicRecovery {
            topic_id: self.topic.topic_id,
            name: name.to_owned(),
            expected: image
                .topic(self.topic.topic_id)
                .map(|present| present.configs.clone()),
            configs,
            partitions,
            facts,
            newest_seen: (is_partial && image.deletions_paused_at().is_some())
                .then_some(self.before.revision),
        }
    }
}
