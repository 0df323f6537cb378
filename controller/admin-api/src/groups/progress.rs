//! Compares a group's offsets with the logs of its partitions.
//!
//! Invariant: a lag is never negative, and an unknown lag is never shown as 0.

use std::collections::BTreeMap;

use chronik_controller_core::broker_calls::{HIGH_WATERMARK, LOG_START, offsets_for_timestamp};
use chronik_controller_core::controller::ControllerHandle;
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
    let mut details = group.details;
    let mut lags = Vec::new();
    for (key, (partition, member_ids)) in rows {
        let position = group.positions.get(&key).copied().unwrap_or_default();
        let start_offset = start_offsets.get(&partition.raft_group_id).copied();
        let end_offset = end_offsets.get(&partition.raft_group_id).copied();
        // A share group chooses its start at its first fetch, so its lag is unknown before that.
        let has_begun =
            position.offset.is_some() || (details.group_type != SHARE && !member_ids.is_empty());
        let mut lag = lag(position, start_offset, end_offset).filter(|_| has_begun);
        // A share group passes over deleted records by itself.
        if details.group_type == SHARE {
            lag = lag.min(self::lag(
                GroupPosition::default(),
                start_offset,
                end_offset,
            ));
        }
        lags.extend(has_begun.then_some(lag));
        // The offsets were read before the end offsets, so an offset that a consumer has reached is never above them.
        let beyond_end = end_offset.is_some() && position.offset > end_offset;
        details.lag_incomplete |= beyond_end || lag.is_none();
        details.partitions.push(GroupPartition {
            topic_id: image.topic_by_name(&key.0).map(|topic| topic.topic_id.0),
            topic: key.0,
            partition: key.1,
            offset: position.offset,
            start_offset,
            end_offset,
            lag,
            beyond_end,
            member_ids,
        });
    }
    details.lag = lags
        .into_iter()
        .reduce(|sum, lag| sum?.checked_add(lag?))
        .flatten();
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

/// Without an offset, the whole log is left to read.
fn lag(position: GroupPosition, start: Option<i64>, end: Option<i64>) -> Option<u64> {
    // A client can commit an offset past the end.
    let ahead = u64::try_from(end? - position.offset.or(start)?).unwrap_or(0);
    Some(ahead.saturating_sub(position.finished_count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_what_is_left_to_read() {
        let lag = |offset, finished_count, end| {
            lag(
                GroupPosition {
                    offset,
                    finished_count,
                },
                Some(5),
                end,
            )
        };
        assert_eq!(lag(Some(12), 0, Some(20)), Some(8));
        assert_eq!(lag(Some(12), 3, Some(20)), Some(5));
        assert_eq!(lag(Some(i64::MAX), 1, Some(20)), Some(0));
        assert_eq!(lag(None, 0, Some(20)), Some(15));
        assert_eq!(lag(Some(12), 0, None), None);
    }
}
