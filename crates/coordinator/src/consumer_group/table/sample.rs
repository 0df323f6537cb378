//! All groups with their positions, for the leading controller's sample.
//!
//! Invariant: offsets of open transactions, and of an earlier topic with the same name, are left out.

use std::collections::{BTreeMap, BTreeSet};

use chronik_proto::{uuid_bytes, v1};
use chronik_types::id::TopicId;

use super::{CoordinatedGroup, GroupTable, GroupTableEntry};
use crate::consumer_group::assigned::{AssignedGroup, GroupKind};
use crate::consumer_group::cluster_view::GroupClusterView;
use crate::consumer_group::consumer_protocol::{CONSUMER_PROTOCOL_TYPE, ConsumerAssignment};
use crate::consumer_group::offsets::GroupOffsetStore;
use crate::consumer_group::recovery::{RecoveryPoint, current_share_state};

impl GroupTable {
    pub fn sample(&self) -> Vec<v1::SampledGroup> {
        let view = self.view.load();
        self.groups
            .iter()
            .map(|(id, entry)| sample_group(id, entry, &view))
            .collect()
    }
}

fn sample_group(id: &str, entry: &GroupTableEntry, view: &GroupClusterView) -> v1::SampledGroup {
    let offsets = || committed_positions(&entry.offsets, view);
    let (group_type, state, member_count, topics) = match &entry.group {
        CoordinatedGroup::Classic(group) => (
            "classic",
            group.state().name(),
            group.members().len(),
            offsets(),
        ),
        CoordinatedGroup::Assigned(group) => match group.kind {
            GroupKind::Consumer => ("consumer", group.state(), group.members.len(), offsets()),
            GroupKind::Share => (
                "share",
                group.state(),
                group.members.len(),
                share_positions_for_lag(group, view),
            ),
        },
    };
    v1::SampledGroup {
        group_id: id.to_owned(),
        group_type: group_type.to_owned(),
        state: state.to_owned(),
        member_count: member_count as u64,
        topics: with_uncommitted_partitions(topics, owned_partitions(&entry.group, view)),
        reports_uncommitted: true,
    }
}

/// The partitions of the members, by topic. A classic group has none unless its members are consumers.
fn owned_partitions(
    group: &CoordinatedGroup,
    view: &GroupClusterView,
) -> BTreeMap<TopicId, Vec<i32>> {
    let mut owned = BTreeMap::<TopicId, Vec<i32>>::new();
    match group {
        CoordinatedGroup::Classic(group)
            if group.protocol_type() == Some(CONSUMER_PROTOCOL_TYPE) =>
        {
            let members = group.members().values();
            let assignments = members.filter_map(|one| ConsumerAssignment::parse(&one.assignment));
            for (name, partitions) in assignments.flat_map(|one| one.partitions) {
                if let Some(topic) = view.topic_id(&name) {
                    owned.entry(topic).or_default().extend(partitions);
                }
            }
        }
        CoordinatedGroup::Classic(_) => {}
        CoordinatedGroup::Assigned(group) => {
            let members = group.members.values();
            for (topic, partition) in members.flat_map(|one| one.current.assigned.keys()) {
                owned.entry(*topic).or_default().push(*partition);
            }
        }
    }
    owned
}

fn with_uncommitted_partitions(
    mut topics: Vec<v1::GroupPositions>,
    owned: BTreeMap<TopicId, Vec<i32>>,
) -> Vec<v1::GroupPositions> {
    let indexes: BTreeMap<Vec<u8>, usize> = topics
        .iter()
        .map(|one| one.topic_id.to_vec())
        .zip(0..)
        .collect();
    for (topic, partitions) in owned {
        let topic_id = uuid_bytes(topic.0);
        let mut uncommitted = BTreeSet::from_iter(partitions);
        if let Some(index) = indexes.get(&topic_id[..]) {
            let known = &mut topics[*index];
            for partition in &known.partitions {
                uncommitted.remove(partition);
            }
            known.uncommitted = Vec::from_iter(uncommitted);
        } else {
            topics.push(v1::GroupPositions {
                topic_id,
                uncommitted: Vec::from_iter(uncommitted),
                ..Default::default()
            });
        }
    }
    topics
}

fn committed_positions(
    offsets: &GroupOffsetStore,
    view: &GroupClusterView,
) -> Vec<v1::GroupPositions> {
    let mut last = ("", None);
    positions_by_topic(offsets.iter().filter_map(|(name, partition, committed)| {
        if name != last.0 {
            last = (name, view.topic_id(name));
        }
        let (topic, value) = (last.1?, &committed.value);
        let is_of_topic = value.topic_id.is_nil() || value.topic_id == topic.0;
        let offset = RecoveryPoint::find(view, topic, partition)
            .and_then(|point| point.rewound_offset(value))
            .unwrap_or(value.offset);
        (is_of_topic && offset >= 0).then_some((topic, partition, offset))
    }))
}

fn share_positions_for_lag(
    group: &AssignedGroup,
    view: &GroupClusterView,
) -> Vec<v1::GroupPositions> {
    positions_by_topic(
        super::shares::states_with_added_partitions(group, view).filter_map(
            |((topic, partition), state)| {
                let progress = current_share_state(view, (topic, partition), state).progress?;
                let finished = progress.ranges.iter().filter(|range| range.is_finished);
                let position = finished
                    .map(|range| range.offset_count)
                    .fold(progress.start_offset?, i64::saturating_add_unsigned);
                Some((topic, partition, position))
            },
        ),
    )
}

/// The positions of one topic must be adjacent.
fn positions_by_topic(
    positions: impl Iterator<Item = (TopicId, i32, i64)>,
) -> Vec<v1::GroupPositions> {
    let positions: Vec<_> = positions.collect();
    let topics = positions.chunk_by(|a, b| a.0 == b.0);
    topics
        .map(|of_topic| v1::GroupPositions {
            topic_id: uuid_bytes(of_topic[0].0.0),
            partitions: of_topic
                .iter()
                .map(|(_, partition, _)| *partition)
                .collect(),
            positions: of_topic.iter().map(|(_, _, position)| *position).collect(),
            uncommitted: Vec::new(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_group_has_passed_what_it_finished_out_of_order() {
        let mut group = AssignedGroup::new(GroupKind::Share);
        for (partition, start_offset) in [(0, None), (1, Some(10))] {
            let mut progress = v1::ShareProgress {
                start_offset,
                ranges: vec![Default::default(); 2],
            };
            progress.ranges[0].offset_count = 2;
            progress.ranges[1].offset_count = 5;
            progress.ranges[1].is_finished = true;
            let state = v1::ShareState {
                progress: Some(progress),
                ..Default::default()
            };
            group
                .share_states
                .insert((TopicId::default(), partition), state);
        }
        let topics = share_positions_for_lag(&group, &GroupClusterView::default());
        assert_eq!(topics[0].partitions, [1]);
        assert_eq!(topics[0].positions, [15]);
    }

    #[test]
    fn a_partition_with_an_offset_is_not_reported_as_uncommitted() {
        let topic = TopicId::default();
        let committed = positions_by_topic([(topic, 1, 7)].into_iter());
        let topics = with_uncommitted_partitions(committed, [(topic, vec![2, 1, 0, 2])].into());
        assert_eq!(topics.len(), 1);
        assert_eq!(topics[0].partitions, [1]);
        assert_eq!(topics[0].uncommitted, [0, 2]);
    }
}
