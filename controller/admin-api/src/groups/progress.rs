//! Compares a group's offsets with the logs of its partitions.
//!
//! Invariant: a lag is never negative, and an unknown lag is never shown as 0.

use std::collections::BTreeMap;

use chronik_controller_core::broker_calls::{
    HIGH_WATERMARK, LOG_START, last_stable_offsets, offsets_for_timestamp,
};
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::sample::UnreadOffsets;
use chronik_rest_types::{GroupDetails, GroupPartition};
use chronik_types::cluster_image::{ClusterImage, Partition};

use super::{FetchedGroup, GroupPosition, NamedPartitionKey, SHARE};

pub async fn describe_group_progress(
    controller: &ControllerHandle,
    group: FetchedGroup,
) -> GroupDetails {
    let image = controller.image();
    let rows = partitions_with_members(&image, &group);
    let partitions = Vec::from_iter(rows.values().map(|(partition, _)| *partition));
    let (start_offsets, end_offsets) = tokio::join!(
        offsets_for_timestamp(controller, &image, &partitions, LOG_START),
        offsets_for_timestamp(controller, &image, &partitions, HIGH_WATERMARK)
    );
    // These are read after the ends, so new records alone cannot leave a stable offset below its end.
    let mut responding = partitions;
    responding.retain(|one| end_offsets.contains_key(&one.raft_group_id));
    let stable_offsets = last_stable_offsets(controller, &image, &responding).await;
    let mut details = group.details;
    let mut counted = Vec::new();
    for (key, (partition, member_ids)) in rows {
        let position = group.positions.get(&key).copied().unwrap_or_default();
        let start_offset = start_offsets.get(&partition.raft_group_id).copied();
        let end_offset = end_offsets.get(&partition.raft_group_id).copied();
        // A share group chooses its start at its first fetch, so its lag is unknown before that.
        let has_begun =
            position.offset.is_some() || (details.group_type != SHARE && !member_ids.is_empty());
        let unread = unread_offsets(position, start_offset, end_offset).filter(|_| has_begun);
        counted.extend(has_begun.then_some(unread));
        let stable_offset = stable_offsets.get(&partition.raft_group_id).copied();
        // The offsets were read before the end offsets, so an offset that a consumer has reached is never above them.
        let beyond_end = end_offset.is_some() && position.offset > end_offset;
        details.lag_incomplete |= beyond_end || unread.is_none();
        details.partitions.push(GroupPartition {
            topic_id: image.topic_by_name(&key.0).map(|topic| topic.topic_id.0),
            topic: key.0,
            partition: key.1,
            offset: position.offset,
            start_offset,
            end_offset,
            lag: unread.map(|unread| unread.lag),
            skipped_offsets: unread.map(|unread| unread.skipped),
            open_transaction_offset: stable_offset
                .filter(|stable| position.offset <= Some(*stable) && Some(*stable) < end_offset),
            beyond_end,
            member_ids,
        });
    }
    let sum = |of: fn(UnreadOffsets) -> u64| {
        (counted.iter().map(|unread| unread.map(of)))
            .reduce(|sum, part| sum?.checked_add(part?))
            .flatten()
    };
    details.lag = sum(|unread| unread.lag);
    details.skipped_offsets = sum(|unread| unread.skipped);
    details
}

/// The existing partitions that have an offset or a member, with the ids of their members.
fn partitions_with_members<'a>(
    image: &'a ClusterImage,
    group: &FetchedGroup,
) -> BTreeMap<NamedPartitionKey, (&'a Partition, Vec<String>)> {
    let mut rows = BTreeMap::new();
    let mut add = |topic: &str, index: i32, member_id: Option<&String>| {
        if let Some(partition) = image
            .topic_by_name(topic)
            .and_then(|topic| topic.partition(index.into()))
        {
            let (_, members) = rows
                .entry((topic.to_owned(), index))
                .or_insert((partition, Vec::new()));
            members.extend(member_id.cloned());
        }
    };
    for (topic, index) in group.positions.keys() {
        add(topic, *index, None);
    }
    for member in &group.details.members {
        for assigned in member.assignment.iter().flatten() {
            for index in &assigned.partitions {
                add(&assigned.topic, *index, Some(&member.member_id));
            }
        }
    }
    rows
}

fn unread_offsets(
    position: GroupPosition,
    start: Option<i64>,
    end: Option<i64>,
) -> Option<UnreadOffsets> {
    let passed =
        (position.offset).map(|offset| offset.saturating_add_unsigned(position.finished_count));
    Some(UnreadOffsets::new(passed, start?, end?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_share_group_has_finished_is_no_lag() {
        let lag = |offset, finished_count, end| {
            let position = GroupPosition {
                offset,
                finished_count,
            };
            unread_offsets(position, Some(5), end).map(|unread| unread.lag)
        };
        assert_eq!(lag(Some(12), 3, Some(20)), Some(5));
        assert_eq!(lag(Some(i64::MAX), 1, Some(20)), Some(0));
        assert_eq!(lag(Some(12), 0, None), None);
    }
}
