//! Removal of committed offsets and of whole groups: because they expired, with their topic, or on request.
//!
//! Invariant: a group's own tombstone is its last record, so an interrupted removal leaves a valid group.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_proto::v1;

use chronik_types::dead_letter::is_resend_group;

use super::commits::GroupItemResults;
use super::{CoordinatedGroup, GroupTable, changes_to_records, wrong_type_error};
use crate::consumer_group::GroupError;
use crate::consumer_group::assigned::GroupKind;
use crate::consumer_group::assigned::records::GroupChange;
use crate::consumer_group::classic::ClassicGroupState;
use crate::consumer_group::offsets::OffsetExpiry;
use crate::consumer_group::records::{group_record, offset_record};
use crate::runtime::batch::CoordinatorRecord;
use crate::runtime::{ClockReading, CoordinatorStep};

impl GroupTable {
    /// Deletes a group without members, and its offsets.
    pub fn delete_group(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
    ) -> Result<(), GroupError> {
        let entry = self.groups.get(id).ok_or(GroupError::UnknownGroup)?;
        let mut all = offset_tombstones(id, entry.offsets.partitions_matching(|_, _| true));
        match &entry.group {
            // Pending members are dropped with the group. Their next JoinGroup fails, and they get new ids.
            CoordinatedGroup::Classic(group) if group.state() == ClassicGroupState::Empty => {
                all.push(group_record(id, None))
            }
            CoordinatedGroup::Assigned(group) if group.members.is_empty() => {
                let shares = group
                    .share_states
                    .keys()
                    .map(|partition| GroupChange::ShareState(*partition, None));
                let changes: Vec<_> = shares
                    .chain([GroupChange::AssignmentEpoch(None), GroupChange::Epoch(None)])
                    .collect();
                all.extend(changes_to_records(id, group.kind, &changes));
            }
            _ => return Err(GroupError::NonEmptyGroup),
        }
        Ok(step.write_non_atomic(self, all)?)
    }

    /// Deletes offsets, except those of topics that members subscribe to. A partition without an offset counts as
    /// deleted, as in Apache Kafka.
    pub fn delete_offsets(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        topics: &[v1::TopicPartitions],
    ) -> Result<GroupItemResults, GroupError> {
        let entry = self.groups.get_mut(id).ok_or(GroupError::UnknownGroup)?;
        let in_use: Option<BTreeSet<String>> = match &mut entry.group {
            CoordinatedGroup::Classic(group) => group.topics_in_use()?,
            CoordinatedGroup::Assigned(group) if group.kind == GroupKind::Share => {
                return Err(wrong_type_error(GroupKind::Consumer));
            }
            CoordinatedGroup::Assigned(group) => {
                Some(group.subscriptions.resolve_topic_names(&self.view.load()))
            }
        };
        let (mut outcomes, mut found) = (Vec::new(), BTreeSet::new());
        for v1::TopicPartitions { topic, partitions } in topics {
            let is_in_use = in_use.as_ref().is_none_or(|topics| topics.contains(topic));
            for partition in partitions {
                outcomes.push(if is_in_use {
                    Err(GroupError::SubscribedToTopic)
                } else {
                    Ok(())
                });
                let has_offset = entry.offsets.get(topic, *partition).is_some()
                    || entry.offsets.has_pending_offset(topic, *partition);
                if !is_in_use && has_offset {
                    found.insert((topic.clone(), *partition));
                }
            }
        }
        step.write_non_atomic(self, offset_tombstones(id, found))?;
        Ok(outcomes)
    }

    /// The wall clock without its recent forward jumps.
    pub(super) fn advance_expiry_clock(&mut self, now: ClockReading) -> i64 {
        let retention = Duration::from_millis(self.config.offsets_retention_ms().unsigned_abs());
        self.clock_jumps.record_reading(now, retention)
    }

    /// Removes expired offsets, and groups without members that have no other offsets. Share groups do not expire.
    pub(super) fn remove_expired(&mut self, step: &mut CoordinatorStep<'_>) {
        let (view, retention_ms) = (self.view.load_full(), self.config.offsets_retention_ms());
        let now_ms = self.advance_expiry_clock(step.now);
        let (mut offsets, mut groups) = (Vec::new(), Vec::new());
        for (id, entry) in &mut self.groups {
            let (expiry, is_unused) = match &mut entry.group {
                CoordinatedGroup::Classic(group) => (group.offset_expiry(), group.has_no_members()),
                CoordinatedGroup::Assigned(group) if group.kind == GroupKind::Share => continue,
                CoordinatedGroup::Assigned(group) => {
                    let expiry = OffsetExpiry {
                        subscribed: group.subscriptions.resolve_topic_names(&view),
                        unused_since_ms: match group.members.is_empty() {
                            true => group.assignment_ms,
                            false => 0,
                        },
                    };
                    (Some(expiry), group.members.is_empty())
                }
            };
            let Some(mut expiry) = expiry else { continue };
            // Without this progress, the dead letters that still exist would be sent back again.
            if is_resend_group(id) {
                let topics = entry.offsets.iter().map(|(topic, ..)| topic.to_owned());
                expiry.subscribed.extend(topics);
            }
            let expired = entry
                .offsets
                .expired_partitions(now_ms, retention_ms, &expiry);
            match is_unused && entry.offsets.contains_only(&expired) {
                true => groups.push(id.clone()),
                false => offsets.extend(offset_tombstones(id, expired)),
            }
        }
        // The next check retries the writes that the log rejects.
        let _ = step.write_non_atomic(self, offsets);
        for id in groups {
            let _ = self.delete_group(step, &id);
        }
    }

    /// Removes the offsets and the share partitions of topics that were deleted.
    pub(super) fn remove_deleted_topic_offsets(&mut self, step: &mut CoordinatorStep<'_>) {
        let deleted = self.view.load().deleted.clone();
        if deleted.version == self.deletions_seen {
            return;
        }
        let mut all = Vec::new();
        for (id, entry) in &self.groups {
            all.extend(offset_tombstones(
                id,
                entry.offsets.partitions_matching(|name, value| {
                    deleted.contains_committed_topic(name, value)
                }),
            ));
            if let CoordinatedGroup::Assigned(group) = &entry.group {
                let removed = group
                    .share_states
                    .keys()
                    .filter(|(topic, _)| deleted.contains(*topic));
                all.extend(removed.map(|partition| {
                    GroupChange::ShareState(*partition, None).to_record(group.kind, id)
                }));
            }
        }
        if step.write_non_atomic(self, all).is_ok() {
            self.deletions_seen = deleted.version;
        }
    }
}

fn offset_tombstones(
    id: &str,
    partitions: impl IntoIterator<Item = (String, i32)>,
) -> Vec<CoordinatorRecord> {
    let partitions = partitions.into_iter();
    partitions
        .map(|(topic, partition)| offset_record(id, &topic, partition, None))
        .collect()
}
