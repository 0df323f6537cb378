//! The cluster image for group coordinators, with a topic version and recent deletions.
//!
//! Invariant: a topic counts as deleted only if a user deleted it. An image may lack it for other reasons: it may be
//! older than a gateway's, or come from restored controllers.

use std::collections::HashMap;
use std::sync::Arc;

use chronik_security::access::AclAuthorizer;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::resource_configs::ResourceKind;
use uuid::Uuid;

use super::records::OffsetCommitValue;

/// How long a broker remembers a deleted topic, for the case that it becomes the coordinator: longer than a change of
/// leadership and loading take.
const DELETED_TOPICS_KEPT_MS: i64 = 600_000;

#[derive(Debug, Clone, Default)]
pub struct GroupClusterView {
    pub image: Arc<ClusterImage>,
    /// Rises when topics are created, deleted or get more partitions, and when ACLs or roles change.
    pub topics_version: u64,
    pub deleted: Arc<RecentlyDeletedTopics>,
    pub access: AclAuthorizer,
}

/// Topics that were deleted lately.
#[derive(Debug, Clone, Default)]
pub struct RecentlyDeletedTopics {
    /// Rises with each deletion.
    pub version: u64,
    /// Each topic with the time of its deletion.
    by_id: HashMap<TopicId, i64>,
    by_name: HashMap<Arc<str>, i64>,
}

impl GroupClusterView {
    /// The view after the image has changed.
    pub fn with_image(&self, image: Arc<ClusterImage>, now_ms: i64) -> GroupClusterView {
        let mut deleted = self.deleted.clone();
        let mut has_changed = false;
        for (before, now) in image.changed_topics(&self.image) {
            has_changed |= before.map(|topic| topic.partitions.len())
                != now.map(|topic| topic.partitions.len());
            // A topic that is mounted from the bucket again has its old id.
            if let Some(now) = now.filter(|now| deleted.by_id.contains_key(&now.topic_id)) {
                Arc::make_mut(&mut deleted).by_id.remove(&now.topic_id);
            }
            if let (Some(before), None) = (before, now)
                && self.was_topic_deleted(before, &image)
            {
                let deleted = Arc::make_mut(&mut deleted);
                deleted.version += 1;
                deleted.by_id.insert(before.topic_id, now_ms);
                deleted.by_name.insert(before.name.clone(), now_ms);
            }
        }
        if deleted.version != self.deleted.version {
            let deleted = Arc::make_mut(&mut deleted);
            let kept_since_ms = now_ms - DELETED_TOPICS_KEPT_MS;
            deleted.by_id.retain(|_, at_ms| *at_ms > kept_since_ms);
            deleted.by_name.retain(|_, at_ms| *at_ms > kept_since_ms);
        }
        let resources = &image.resource_configs;
        for kind in [
            ResourceKind::Acl,
            ResourceKind::Role,
            ResourceKind::GroupRole,
        ] {
            has_changed |= !resources.has_same_resources(kind, &self.image.resource_configs);
        }
        GroupClusterView {
            access: self.access.with_resources(resources),
            image,
            topics_version: self.topics_version + u64::from(has_changed),
            deleted,
        }
    }

    /// Whether a user has deleted a topic that this view has and the next image lacks.
    fn was_topic_deleted(&self, topic: &Topic, next: &ClusterImage) -> bool {
        let first = topic.partitions.first();
        next.founding_id() == self.image.founding_id()
            && first.is_some_and(|first| next.is_raft_group_deleted(first.raft_group_id))
    }

    /// Whether the name belongs to another topic than the one with this id. Offsets in old records have no id.
    pub fn has_topic_id_mismatch(&self, name: &str, topic_id: Uuid) -> bool {
        !topic_id.is_nil()
            && self
                .topic_id(name)
                .is_some_and(|present| present.0 != topic_id)
    }

    /// 0 if the topic does not exist.
    pub fn partition_count(&self, topic_id: TopicId) -> i32 {
        let count = self.image.topic(topic_id).map_or(0, |t| t.partitions.len());
        i32::try_from(count).unwrap_or(i32::MAX)
    }

    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.image.topic_ids.get(name).copied()
    }

    pub fn topic_name(&self, topic_id: TopicId) -> Option<&str> {
        Some(&self.image.topic(topic_id)?.name)
    }
}

impl RecentlyDeletedTopics {
    pub fn contains(&self, topic_id: TopicId) -> bool {
        self.by_id.contains_key(&topic_id)
    }

    /// Whether the offset was committed for one of these topics. Offsets in old records have no topic id.
    pub fn contains_committed_topic(&self, name: &str, committed: &OffsetCommitValue) -> bool {
        match committed.topic_id.is_nil() {
            true => (self.by_name.get(name))
                .is_some_and(|at_ms| committed.commit_timestamp_ms <= *at_ms),
            false => self.contains(TopicId(committed.topic_id)),
        }
    }
}

/// An image with these topics: name, id and number of partitions.
#[cfg(test)]
pub fn image_with_topics(topics: &[(&str, u128, i32)]) -> ClusterImage {
    use chronik_types::cluster_image::Partition;
    use chronik_types::id::RaftGroupId;
    let mut image = ClusterImage::default();
    for (name, id, partition_count) in topics {
        let partition = |index: i32| Partition {
            partition: index.into(),
            raft_group_id: RaftGroupId(((*id as u64) << 32) + index as u64),
            ..Partition::default()
        };
        image.put_topic(Arc::new(Topic {
            topic_id: TopicId(Uuid::from_u128(*id)),
            name: (*name).into(),
            configs: Default::default(),
            partitions: (0..*partition_count).map(partition).collect(),
        }));
    }
    image
}

/// Like `image_with_topics`, after a user has deleted the other topics of `before`.
#[cfg(test)]
pub fn image_after(before: &ClusterImage, topics: &[(&str, u128, i32)]) -> ClusterImage {
    let mut image = image_with_topics(topics);
    let deleted = (before.topics.values()).filter(|topic| image.topic(topic.topic_id).is_none());
    let partitions = deleted.flat_map(|topic| &topic.partitions);
    let facts = image.raft_group_deletion_facts(partitions.map(|one| one.raft_group_id));
    facts.into_iter().for_each(|fact| image.set_fact(fact));
    image
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recreated_topic_counts_as_deleted_under_its_old_id() {
        let next = |view: &GroupClusterView, topics| {
            view.with_image(Arc::new(image_after(&view.image, topics)), 0)
        };
        let first = next(
            &GroupClusterView::default(),
            &[("orders", 1, 1), ("kept", 2, 1)],
        );
        let same = next(&first, &[("orders", 1, 1), ("kept", 2, 1)]);
        let grown = next(&same, &[("orders", 1, 2), ("kept", 2, 1)]);
        let recreated = next(&grown, &[("orders", 3, 2), ("kept", 2, 1)]);
        let versions = [&first, &same, &grown, &recreated].map(|view| view.topics_version);
        assert_eq!(versions, [1, 1, 2, 3]);
        let is_deleted = |id| recreated.deleted.contains(TopicId(Uuid::from_u128(id)));
        assert_eq!([1, 2, 3].map(is_deleted), [true, false, false]);
    }
}
