//! Records which configs and voters change after a restore.
//!
//! Invariant: the recovery of a topic undoes no such change, although the brokers remember an older value.

use std::collections::BTreeSet;

use chronik_types::cluster_image::{ClusterImage, ImageChange, Partition};
use chronik_types::facts::{ChangedItem, ClusterFact};
use chronik_types::resource_configs::ConfigValues;

use crate::legacy;

/// Records each config that differs between `old` and `new`.
pub fn record_config_changes(
    image: &ClusterImage,
    [old, new]: [&ConfigValues; 2],
    item: impl Fn(String) -> ChangedItem,
    change: &mut ImageChange,
) {
    for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        if old.get(name) != new.get(name) {
            record_changed_item(image, item(name.clone()), change);
        }
    }
}

/// Records a leader's report that completes a move, or the move back to the backup's replicas. The latter has no
/// reassignment, but a new replica is in sync only once it votes.
pub fn record_voter_change(
    image: &ClusterImage,
    [old, new]: [&Partition; 2],
    change: &mut ImageChange,
) {
    let has_moved = old.reassignment.is_some() && new.reassignment.is_none();
    let has_moved_back = image.deletion_pause_revision().is_some()
        && new.isr.len() == new.replicas.len()
        && new
            .replicas
            .iter()
            .any(|one| one.incarnation > image.last_restore_revision());
    let item = ChangedItem::Voters(new.raft_group_id);
    if (has_moved || has_moved_back)
        && !image.item_changed_since(&item, image.last_restore_revision())
    {
        record_changed_item(image, item, change);
    }
}

/// Removes the records of the topics that `change` deletes.
pub fn remove_records_of_deleted_topics(image: &ClusterImage, change: &mut ImageChange) {
    if change.removed_topics.is_empty() {
        return;
    }
    let topic_ids = BTreeSet::from_iter(&change.removed_topics);
    let topics = topic_ids.iter().filter_map(|id| image.topic(**id));
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let groups = BTreeSet::from_iter(partitions.map(|one| one.raft_group_id));
    let deleted = image.facts.changed_at.keys().filter(|item| match item {
        ChangedItem::TopicConfig(id, _) => topic_ids.contains(id),
        ChangedItem::BrokerConfig(..) => false,
        ChangedItem::Voters(group) => groups.contains(group),
    });
    change
        .facts
        .extend(deleted.map(|item| ClusterFact::ChangedAt(item.clone(), None)));
}

fn record_changed_item(image: &ClusterImage, item: ChangedItem, change: &mut ImageChange) {
    if !image.restores.is_empty() && legacy::guards_restores(image) {
        change
            .facts
            .push(ClusterFact::ChangedAt(item, Some(change.revision)));
    }
}
