//! Works out which partitions a reset changes, and their new offsets. No I/O.
//!
//! Invariant: the new offsets are those that `kafka-consumer-groups.sh --reset-offsets` gives. Unlike there, a reset
//! of all topics also covers their partitions that have no offset yet, and "no offset" is a value that can be saved and
//! set again.

use std::collections::{BTreeMap, BTreeSet};

use chronik_controller_core::broker_calls::conflict_error;
use chronik_rest::error::ApiError;
use chronik_rest_types::{NewGroupOffset, NewOffsetReset, ResetPartition, TopicSelection};
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::TopicId;

use super::{GroupPosition, NamedPartitionKey};
use crate::parameters::{self, changed_error, check_same_topic, parse_choice};

pub type ResetSelection<'a> = BTreeMap<NamedPartitionKey, SelectedPartition<'a>>;

pub struct SelectedPartition<'a> {
    pub topic_id: TopicId,
    pub partition: &'a Partition,
}

#[derive(Debug)]
pub enum OffsetResetTarget {
    Earliest,
    Latest,
    /// The group's offsets, or the end where it has none.
    Current,
    /// The group's offsets, and no offset where it has none.
    Unchanged,
    Offset(i64),
    Time(i64),
    Shift(i64),
    PerPartition(BTreeMap<NamedPartitionKey, i64>),
    /// The offsets of another group.
    Copied(BTreeMap<NamedPartitionKey, i64>),
}

#[derive(Clone, Copy)]
pub struct ResetLogOffsets {
    pub start: i64,
    pub end: i64,
    /// The first record at or after `OffsetResetTarget::Time`.
    pub at_time: Option<i64>,
}

impl OffsetResetTarget {
    /// `source` has the positions of `from_group`.
    pub fn from_request(
        body: &NewOffsetReset,
        source: Option<BTreeMap<NamedPartitionKey, GroupPosition>>,
    ) -> Result<Self, ApiError> {
        let named = parse_choice("to", body.to.as_deref(), &["earliest", "latest", "current"])?
            .map(|name| match name {
                "earliest" => Self::Earliest,
                "latest" => Self::Latest,
                _ if body.topics.is_none() => Self::Unchanged,
                _ => Self::Current,
            });
        let offsets = body.offsets.iter().flatten().map(|one| one.offset);
        // In ListOffsets, -1 means the log end, but here it would be clamped to the log start.
        if offsets
            .filter(|offset| *offset != NewGroupOffset::NO_OFFSET)
            .chain(body.to_offset)
            .chain(body.to_time_ms)
            .any(i64::is_negative)
        {
            return Err(ApiError::invalid_request(
                "offsets and times must be 0 or more",
            ));
        }
        if body.offsets.is_some() && body.topics.is_some() {
            return Err(ApiError::invalid_request(
                "offsets names the partitions: leave out topics",
            ));
        }
        let given = [
            named,
            body.to_offset.map(Self::Offset),
            body.to_time_ms.map(Self::Time),
            body.shift_by.map(Self::Shift),
            body.offsets
                .as_deref()
                .map(Self::per_partition)
                .transpose()?,
            source.map(Self::copied_from),
        ];
        let mut given = given.into_iter().flatten();
        given
            .next()
            .filter(|_| given.next().is_none())
            .ok_or_else(|| {
                ApiError::invalid_request(
                    "give exactly one of to, to_offset, to_time_ms, shift_by, offsets and from_group",
                )
            })
    }

    fn copied_from(source: BTreeMap<NamedPartitionKey, GroupPosition>) -> Self {
        let offsets = source
            .into_iter()
            .filter_map(|(key, one)| Some((key, one.offset?)));
        Self::Copied(offsets.collect())
    }

    fn per_partition(offsets: &[NewGroupOffset]) -> Result<Self, ApiError> {
        let mut each = BTreeMap::new();
        for NewGroupOffset {
            topic,
            partition,
            offset,
            ..
        } in offsets
        {
            if each.insert((topic.clone(), *partition), *offset).is_some() {
                return Err(ApiError::invalid_request(format!(
                    "partition {topic}-{partition} has two offsets"
                )));
            }
        }
        Ok(Self::PerPartition(each))
    }

    pub fn select_partitions<'a>(
        &self,
        image: &'a ClusterImage,
        topics: Option<&[TopicSelection]>,
        positions: &BTreeMap<NamedPartitionKey, GroupPosition>,
    ) -> Result<ResetSelection<'a>, ApiError> {
        let find = |(topic, index): &NamedPartitionKey| find_partition(image, topic, *index);
        match (self, topics) {
            (Self::PerPartition(offsets), _) => {
                require_non_empty(offsets.keys().map(find).collect::<Result<_, _>>()?)
            }
            (Self::Copied(offsets), _) => {
                let mut selection: ResetSelection<'a> = match topics {
                    Some(topics) => select_topics(image, topics)?,
                    None => offsets.keys().flat_map(find).collect(),
                };
                selection.retain(|key, _| offsets.contains_key(key));
                require_non_empty(selection).map_err(|_| {
                    conflict_error("the other group has no offsets in these partitions")
                })
            }
            (_, Some(topics)) => select_topics(image, topics),
            (_, None) => {
                let mut selection: ResetSelection<'a> = positions.keys().flat_map(find).collect();
                // A shift starts from the group's offset, so it means nothing for a partition without one.
                if !matches!(self, Self::Shift(_)) {
                    let names = BTreeSet::from_iter(positions.keys().map(|(topic, _)| topic));
                    for topic in names
                        .into_iter()
                        .filter_map(|name| image.topic_by_name(name))
                    {
                        let all = topic.partitions.iter();
                        selection.extend(
                            all.flat_map(|one| find_partition(image, &topic.name, one.partition.0)),
                        );
                    }
                }
                require_non_empty(selection)
                    .map_err(|_| conflict_error("the group has no offsets: name the topics"))
            }
        }
    }

    pub fn compute_reset(
        &self,
        key: &NamedPartitionKey,
        old_offset: Option<i64>,
        log: ResetLogOffsets,
    ) -> Result<ResetPartition, ApiError> {
        let (topic, partition) = key.clone();
        let desired = match self {
            Self::Earliest => log.start,
            Self::Latest => log.end,
            Self::Current => old_offset.unwrap_or(log.end),
            Self::Unchanged => old_offset.unwrap_or(NewGroupOffset::NO_OFFSET),
            Self::Time(_) => log.at_time.unwrap_or(log.end),
            Self::Offset(offset) => *offset,
            Self::PerPartition(offsets) | Self::Copied(offsets) => offsets[key],
            Self::Shift(by) => old_offset
                .ok_or_else(|| {
                    conflict_error(format!(
                        "the group has no offset in {topic}-{partition} to shift"
                    ))
                })?
                .saturating_add(*by),
        };
        let is_checked = match self {
            Self::PerPartition(_) => desired != NewGroupOffset::NO_OFFSET,
            _ => matches!(self, Self::Offset(_) | Self::Copied(_) | Self::Shift(_)),
        };
        let new_offset = if is_checked {
            desired.min(log.end).max(log.start)
        } else {
            desired
        };
        Ok(ResetPartition {
            topic,
            topic_id: None,
            partition,
            old_offset,
            new_offset,
            start_offset: log.start,
            end_offset: log.end,
            clamped: new_offset != desired,
        })
    }
}

/// Refuses offsets from a preview if their topic has been replaced since, or the group has moved. A group that is at
/// the new offset already passes, so that a request with an unknown outcome can be repeated.
pub fn check_unchanged_since_preview(
    offsets: &[NewGroupOffset],
    plan: &[(TopicId, ResetPartition)],
) -> Result<(), ApiError> {
    let requested =
        BTreeMap::from_iter(offsets.iter().map(|one| ((&one.topic, one.partition), one)));
    for (topic_id, now) in plan {
        let Some(previewed) = requested.get(&(&now.topic, now.partition)) else {
            continue;
        };
        check_same_topic(&now.topic, *topic_id, previewed.topic_id.map(TopicId))?;
        let present = now.old_offset.unwrap_or(NewGroupOffset::NO_OFFSET);
        if previewed.old_offset.is_some_and(|old| old != present) && present != now.new_offset {
            return Err(changed_error(format!(
                "the group's offset in {}-{} has changed since the preview",
                now.topic, now.partition
            )));
        }
    }
    Ok(())
}

pub fn select_topics<'a>(
    image: &'a ClusterImage,
    topics: &[TopicSelection],
) -> Result<ResetSelection<'a>, ApiError> {
    let (mut selection, mut whole) = (ResetSelection::new(), BTreeSet::new());
    for TopicSelection {
        topic,
        topic_id,
        partitions,
    } in topics
    {
        let present = parameters::require_topic(image, topic)?;
        check_same_topic(topic, present.topic_id, topic_id.map(TopicId))?;
        let all = present.partitions.iter();
        let indexes = match partitions {
            Some(indexes) => indexes.clone(),
            None if whole.insert(topic) => all.map(|one| one.partition.0).collect(),
            None => continue,
        };
        for index in indexes {
            selection.extend([find_partition(image, topic, index)?]);
        }
    }
    require_non_empty(selection)
}

fn find_partition<'a>(
    image: &'a ClusterImage,
    name: &str,
    index: i32,
) -> Result<(NamedPartitionKey, SelectedPartition<'a>), ApiError> {
    let topic = parameters::require_topic(image, name)?;
    let selected = SelectedPartition {
        topic_id: topic.topic_id,
        partition: parameters::require_partition(topic, index)?,
    };
    Ok(((name.to_owned(), index), selected))
}

fn require_non_empty(selection: ResetSelection<'_>) -> Result<ResetSelection<'_>, ApiError> {
    if selection.is_empty() {
        return Err(ApiError::invalid_request(
            "the request selects no partition",
        ));
    }
    Ok(selection)
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::image;
    use chronik_rest_types::RequestBody as _;

    use super::*;

    /// The group is at 15 in the first of two partitions, which have the offsets from 10 to 20.
    fn plan(fields: &str) -> Result<Vec<(i64, bool)>, ApiError> {
        let body = NewOffsetReset::from_json(&format!("{{{fields}}}")).unwrap();
        let image = image(1, &[&[1], &[1]]);
        let positions = [(("t".to_owned(), 0), GroupPosition::default())].into();
        let log = ResetLogOffsets {
            start: 10,
            end: 20,
            at_time: None,
        };
        // The other group is at 12 in the second partition.
        let other = GroupPosition {
            offset: Some(12),
            finished_count: 0,
        };
        let source = body
            .from_group
            .as_ref()
            .map(|_| BTreeMap::from([(("t".to_owned(), 1), other)]));
        let target = OffsetResetTarget::from_request(&body, source)?;
        let selection = target.select_partitions(&image, body.topics.as_deref(), &positions)?;
        let planned = selection
            .keys()
            .map(|key| target.compute_reset(key, (key.1 == 0).then_some(15), log));
        planned
            .map(|one| one.map(|one| (one.new_offset, one.clamped)))
            .collect()
    }

    #[test]
    fn new_offsets_stay_in_the_log() {
        for (fields, expected) in [
            (r#""shift_by":-16"#, (10, true)),
            (r#""shift_by":-2"#, (13, false)),
            (r#""shift_by":9223372036854775807"#, (20, true)),
            (r#""shift_by":-9223372036854775808"#, (10, true)),
            (r#""from_group":"g""#, (12, false)),
            (r#""from_group":"g","topics":[{"topic":"t"}]"#, (12, false)),
        ] {
            assert_eq!(plan(fields).unwrap(), [expected], "{fields}");
        }
    }

    #[test]
    fn a_reset_of_all_topics_covers_partitions_without_an_offset() {
        for (fields, expected) in [
            (r#""to":"earliest""#, (10, false)),
            (r#""to":"latest""#, (20, false)),
            (r#""to_offset":3"#, (10, true)),
            (r#""to_time_ms":0"#, (20, false)),
        ] {
            assert_eq!(plan(fields).unwrap(), [expected; 2], "{fields}");
        }
    }

    #[test]
    fn a_missing_offset_is_saved_and_set_again() {
        let saved = plan(r#""to":"current""#).unwrap();
        assert_eq!(saved, [(15, false), (-1, false)]);
        let named = plan(r#""to":"current","topics":[{"topic":"t"}]"#).unwrap();
        assert_eq!(named, [(15, false), (20, false)]);
        let undone = plan(r#""offsets":[{"topic":"t","partition":0,"offset":-1}]"#).unwrap();
        assert_eq!(undone, [(-1, false)]);
        assert!(plan(r#""offsets":[{"topic":"t","partition":0,"offset":-2}]"#).is_err());
    }

    #[test]
    fn offsets_of_a_preview_need_its_topic_and_its_old_offsets() {
        let topic_id = image(1, &[&[1]]).topic_by_name("t").unwrap().topic_id;
        let is_accepted = |present, fields: &str| {
            let body =
                format!(r#"{{"offsets":[{{"topic":"t","partition":0,"offset":12{fields}}}]}}"#);
            let body = NewOffsetReset::from_json(&body).unwrap();
            let log = ResetLogOffsets {
                start: 10,
                end: 20,
                at_time: None,
            };
            let target = OffsetResetTarget::from_request(&body, None).unwrap();
            let now = target
                .compute_reset(&("t".to_owned(), 0), present, log)
                .unwrap();
            check_unchanged_since_preview(&body.offsets.unwrap(), &[(topic_id, now)]).is_ok()
        };
        let same_topic = format!(r#","topic_id":"{}""#, topic_id.0);
        for (present, fields, expected) in [
            (Some(15), "", true),
            (Some(15), same_topic.as_str(), true),
            (
                Some(15),
                r#","topic_id":"ffffffff-0000-0000-0000-000000000000""#,
                false,
            ),
            (Some(15), r#","old_offset":15"#, true),
            (Some(16), r#","old_offset":15"#, false),
            (Some(12), r#","old_offset":15"#, true),
            (None, r#","old_offset":-1"#, true),
            (Some(15), r#","old_offset":-1"#, false),
        ] {
            assert_eq!(
                is_accepted(present, fields),
                expected,
                "{present:?} {fields}"
            );
        }
    }

    #[test]
    fn an_unclear_request_is_refused_as_a_whole() {
        let offset = r#"{"topic":"t","partition":0,"offset":1}"#;
        for (fields, cause) in [
            ("", "exactly one"),
            (r#""to":"latest","shift_by":1"#, "exactly one"),
            (r#""to":"latest","from_group":"g""#, "exactly one"),
            (
                r#""from_group":"g","topics":[{"topic":"t","partitions":[0]}]"#,
                "has no offsets",
            ),
            (r#""to":"start""#, "earliest, latest, current"),
            (r#""to_offset":-1"#, "0 or more"),
            (r#""to_time_ms":-2"#, "0 or more"),
            (r#""to":"latest","topics":[]"#, "no partition"),
            (r#""to":"latest","topics":[{"topic":"u"}]"#, "no topic 'u'"),
            (
                r#""to":"latest","topics":[{"topic":"t","partitions":[0,2]}]"#,
                "no partition 2",
            ),
            (
                r#""shift_by":1,"topics":[{"topic":"t"}]"#,
                "no offset in t-1",
            ),
            (
                r#""to":"latest","topics":[{"topic":"t","topic_id":"ffffffff-0000-0000-0000-000000000000"}]"#,
                "created again",
            ),
            (r#""offsets":[],"topics":[]"#, "leave out topics"),
            (&format!(r#""offsets":[{offset},{offset}]"#), "t-0 has two"),
        ] {
            let detail = plan(fields).unwrap_err().0.detail;
            assert!(detail.contains(cause), "{fields}: {detail}");
        }
    }
}
