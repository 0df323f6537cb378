//! Stores the progress of share groups in each partition. The partition's leader delivers the records,
//! and stores its state here.
//!
//! Invariant: only the leader that last loaded a state may write it, and a late request never replaces a newer state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use chronik_proto::v1;
use chronik_types::id::TopicId;

use super::commits::{GroupItemResults, check_record_count};
use super::{GroupTable, changes_to_records};
use crate::consumer_group::GroupError;
use crate::consumer_group::assigned::member::TopicIdAndPartition;
use crate::consumer_group::assigned::records::GroupChange;
use crate::consumer_group::assigned::{AssignedGroup, GroupKind};
use crate::consumer_group::cluster_view::GroupClusterView;
use crate::consumer_group::recovery::{RecoveryPoint, current_share_state};
use crate::runtime::CoordinatorStep;
use crate::runtime::fields::STRING_MAX_BYTES;

const KIND: GroupKind = GroupKind::Share;

/// The state of a partition that was added later. It starts at 0, because all its records are newer than the group's
/// start.
static ADDED_PARTITION_STATE: LazyLock<v1::ShareState> = LazyLock::new(|| v1::ShareState {
    progress: Some(v1::ShareProgress {
        start_offset: Some(0),
        ranges: Vec::new(),
    }),
    ..v1::ShareState::default()
});

impl GroupTable {
    /// Makes a partition's leader the owner of the state, and returns it.
    pub fn claim_share_state(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        partition: TopicIdAndPartition,
        (owner, leader_epoch): (u64, i32),
    ) -> Result<v1::ShareProgress, GroupError> {
        let stored = self.share_state(id, partition)?;
        let state = current_share_state(&self.view.load(), partition, stored);
        if leader_epoch < state.leader_epoch {
            return Err(GroupError::FencedShareState);
        }
        let progress = state.progress;
        // The owner repeats a request that got no response. A late copy must not reset its sequence.
        if state.owner != owner {
            let state = v1::ShareState {
                owner,
                sequence: 0,
                leader_epoch,
                progress: progress.clone(),
            };
            self.write_changes(
                step,
                id,
                KIND,
                &[GroupChange::ShareState(partition, Some(state))],
            )?;
        }
        Ok(progress.unwrap_or_default())
    }

    pub fn store_share_state(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        partition: TopicIdAndPartition,
        state: v1::ShareState,
    ) -> Result<(), GroupError> {
        let stored = self
            .share_state(id, partition)
            .map_err(|_| GroupError::FencedShareState)?;
        if stored.owner != state.owner {
            return Err(GroupError::FencedShareState);
        }
        match stored.sequence < state.sequence {
            true => self.write_changes(
                step,
                id,
                KIND,
                &[GroupChange::ShareState(partition, Some(state))],
            ),
            false => Ok(()),
        }
    }

    /// Makes a group without members start again at these offsets. Creates the group if it does not exist.
    pub fn alter_share_offsets(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        offsets: &[(TopicIdAndPartition, i64)],
    ) -> Result<(), GroupError> {
        if id.is_empty() || id.len() > STRING_MAX_BYTES {
            return Err(GroupError::InvalidGroup);
        }
        check_record_count(id, offsets.len())?;
        self.ensure_assigned_group(step, id, KIND)?;
        let group = self.require_empty_share_group(id)?;
        let view = self.view.load_full();
        let restarted = offsets.iter().map(|(partition, start_offset)| {
            let last_owner = group.share_states.get(partition);
            // These offsets are newer than the partition's last recovery, so that must not rewind them.
            let after_recovery = RecoveryPoint::find(&view, partition.0, partition.1)
                .map_or(0, |point| point.leader_epoch.saturating_add(1));
            let state = v1::ShareState {
                leader_epoch: after_recovery.max(last_owner.map_or(0, |state| state.leader_epoch)),
                progress: Some(v1::ShareProgress {
                    start_offset: Some(*start_offset).filter(|offset| *offset >= 0),
                    ranges: Vec::new(),
                }),
                ..v1::ShareState::default()
            };
            GroupChange::ShareState(*partition, Some(state))
        });
        let changes: Vec<GroupChange> = restarted.collect();
        Ok(step.write_non_atomic(self, changes_to_records(id, KIND, &changes))?)
    }

    /// Deletes the progress in these topics from a group without members.
    pub fn delete_share_offsets(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        topics: &[TopicId],
    ) -> Result<GroupItemResults, GroupError> {
        let group = self.require_empty_share_group(id)?;
        let states_of = |topic: TopicId| {
            group
                .share_states
                .range((topic, i32::MIN)..=(topic, i32::MAX))
        };
        let outcome = |topic: &TopicId| {
            states_of(*topic)
                .next()
                .map(|_| ())
                .ok_or(GroupError::UnknownPartition)
        };
        let outcomes = topics.iter().map(outcome).collect();
        let topics: BTreeSet<&TopicId> = topics.iter().collect();
        let removed = group
            .share_states
            .keys()
            .filter(|(topic, _)| topics.contains(topic));
        let changes: Vec<GroupChange> = removed
            .map(|partition| GroupChange::ShareState(*partition, None))
            .collect();
        step.write_non_atomic(self, changes_to_records(id, KIND, &changes))?;
        Ok(outcomes)
    }

    /// The states of a group, as `states_with_added_partitions` gives them. Empty if there is no such share group.
    pub fn share_states(&self, id: &str) -> BTreeMap<TopicIdAndPartition, v1::ShareState> {
        let view = self.view.load();
        let states = |group| {
            states_with_added_partitions(group, &view)
                .map(|(key, state)| (key, current_share_state(&view, key, state)))
                .collect()
        };
        self.assigned_group(id, KIND)
            .map(states)
            .unwrap_or_default()
    }

    fn share_state(
        &self,
        id: &str,
        partition: TopicIdAndPartition,
    ) -> Result<&v1::ShareState, GroupError> {
        let shares = &self.assigned_group(id, KIND)?.share_states;
        shares.get(&partition).ok_or(GroupError::UnknownPartition)
    }

    fn require_empty_share_group(&self, id: &str) -> Result<&AssignedGroup, GroupError> {
        let group = self.assigned_group(id, KIND)?;
        group
            .members
            .is_empty()
            .then_some(group)
            .ok_or(GroupError::NonEmptyGroup)
    }
}

/// The group's states in their order, with those that its next member would give to partitions that were added
/// meanwhile.
pub(super) fn states_with_added_partitions<'a>(
    group: &'a AssignedGroup,
    view: &'a GroupClusterView,
) -> impl Iterator<Item = (TopicIdAndPartition, &'a v1::ShareState)> {
    group
        .share_states
        .iter()
        .flat_map(move |(&(topic, index), state)| {
            let is_last = group
                .share_states
                .range((topic, index)..=(topic, i32::MAX))
                .nth(1)
                .is_none();
            let end = if is_last {
                view.partition_count(topic)
            } else {
                0
            };
            let added = (index.saturating_add(1)..end)
                .map(move |index| ((topic, index), &*ADDED_PARTITION_STATE));
            std::iter::once(((topic, index), state)).chain(added)
        })
}

/// First states for the subscribed partitions that have none. In a topic that is new to the group, they have no start
/// offset yet.
pub(super) fn missing_share_states(
    group: &AssignedGroup,
    view: &GroupClusterView,
) -> Vec<GroupChange> {
    let topics: BTreeSet<TopicId> = group.subscriptions.topic_ids(view).collect();
    let mut changes = Vec::new();
    for topic in topics {
        let last_known = group
            .share_states
            .range((topic, 0)..=(topic, i32::MAX))
            .next_back();
        // Highest first in a new topic, so that the rest does not look added if a failover cuts the records off.
        let mut indexes: Vec<i32> = (0..view.partition_count(topic)).collect();
        if last_known.is_none() {
            indexes.reverse();
        }
        indexes.retain(|index| !group.share_states.contains_key(&(topic, *index)));
        for index in indexes {
            let is_added = last_known.is_some_and(|((_, last), _)| index > *last);
            let state = if is_added {
                ADDED_PARTITION_STATE.clone()
            } else {
                v1::ShareState::default()
            };
            changes.push(GroupChange::ShareState((topic, index), Some(state)));
        }
    }
    changes
}
