//! Commits and reads the offsets of classic and consumer groups.
//!
//! Invariant: commits from a stale generation or former owner are refused. An offset counts only for the topic id
//! under which it was committed.

use chronik_proto::v1;
use chronik_types::id::TopicId;
use uuid::Uuid;

use super::{CoordinatedGroup, GroupTable, wrong_type_error};
use crate::consumer_group::GroupError;
use crate::consumer_group::assigned::{AssignedGroup, GroupKind};
use crate::consumer_group::offsets::GroupOffsetStore;
use crate::consumer_group::records::{OffsetCommitValue, offset_record};
use crate::consumer_group::recovery::{RecoveryPoint, current_offset};
use crate::runtime::batch::CoordinatorRecord;
use crate::runtime::fields::STRING_MAX_BYTES;
use crate::runtime::{ClockReading, CoordinatorDecision, CoordinatorStep};

/// Maximum length of a topic name (Kafka's rule).
const TOPIC_NAME_MAX_BYTES: usize = 249;
/// Each record repeats the id of its group. One request may write this many bytes of copies.
const ID_COPIES_MAX_BYTES: usize = 16 << 20;

/// One result for each item of a request, in order.
pub type GroupItemResults = Vec<Result<(), GroupError>>;

/// One partition's offset in a commit.
#[derive(Debug, Clone)]
pub struct OffsetCommit {
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
}

/// The membership under which a request is made.
#[derive(Debug, Clone, Default)]
pub struct CallerMembership {
    /// The generation or the member epoch. -1 with an empty member id means that the request comes from outside the
    /// group.
    pub generation: i32,
    pub member_id: String,
    pub group_instance_id: Option<String>,
    /// The request's version has the errors of KIP-848.
    pub supports_member_epochs: bool,
}

/// A group's committed offset for one partition, if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffset {
    pub topic: String,
    pub partition: i32,
    pub value: Option<OffsetCommitValue>,
    /// An open transaction may replace it.
    pub is_unstable: bool,
}

impl CallerMembership {
    pub fn non_member() -> CallerMembership {
        CallerMembership {
            generation: -1,
            ..CallerMembership::default()
        }
    }

    fn is_non_member(&self) -> bool {
        self.generation < 0 && self.member_id.is_empty() && self.group_instance_id.is_none()
    }
}

impl GroupTable {
    /// `retention_ms`: None means the retention of the cluster. An error applies to all offsets.
    pub fn commit(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        membership: &CallerMembership,
        offsets: Vec<OffsetCommit>,
        retention_ms: Option<i64>,
    ) -> Result<GroupItemResults, GroupError> {
        match self.get_mut(id) {
            Some(CoordinatedGroup::Classic(group)) => {
                group.admit_offset_commit(
                    step.now,
                    membership.generation,
                    &membership.member_id,
                    membership.group_instance_id.as_deref(),
                )?;
            }
            Some(CoordinatedGroup::Assigned(group)) => {
                let member = group.members.get(&membership.member_id);
                if !membership.supports_member_epochs
                    && group.kind == GroupKind::Consumer
                    && member.is_some_and(|one| !one.is_classic())
                {
                    return Err(GroupError::UnsupportedVersion);
                }
                check_assigned_group_commit(group, membership, &offsets)?;
            }
            None if membership.generation < 0 => {}
            None if membership.supports_member_epochs => return Err(GroupError::UnknownGroup),
            None => return Err(GroupError::IllegalGeneration),
        }
        self.check_offsets(id, &offsets)?;
        let (records, outcomes) = self.offset_records(step.now, id, offsets, retention_ms);
        step.write_non_atomic(self, records)?;
        Ok(outcomes)
    }

    /// Like `commit`, for offsets that take effect with a producer's transaction. Producers need not name a member.
    pub fn decide_transactional_commit(
        &self,
        now: ClockReading,
        id: &str,
        membership: &CallerMembership,
        offsets: Vec<OffsetCommit>,
    ) -> CoordinatorDecision<Result<GroupItemResults, GroupError>> {
        let checked = match self.get(id) {
            Some(CoordinatedGroup::Classic(group)) => group.check_transactional_commit(
                membership.generation,
                &membership.member_id,
                membership.group_instance_id.as_deref(),
            ),
            Some(CoordinatedGroup::Assigned(group))
                if group.kind == GroupKind::Consumer && membership.is_non_member() =>
            {
                Ok(())
            }
            Some(CoordinatedGroup::Assigned(group)) => {
                check_assigned_group_commit(group, membership, &offsets)
            }
            None if membership.generation < 0 => Ok(()),
            None => Err(GroupError::UnknownGroup),
        };
        match checked.and_then(|()| self.check_offsets(id, &offsets)) {
            Ok(()) => {
                let (records, outcomes) = self.offset_records(now, id, offsets, None);
                CoordinatorDecision {
                    records,
                    response: Ok(outcomes),
                }
            }
            Err(error) => CoordinatorDecision::without_records(Err(error)),
        }
    }

    fn check_offsets(&self, id: &str, offsets: &[OffsetCommit]) -> Result<(), GroupError> {
        check_record_count(id, offsets.len())?;
        // The gateway or this broker has not seen yet that a topic was created again. The client repeats its request.
        let view = self.view.load();
        if offsets
            .iter()
            .any(|one| view.has_topic_id_mismatch(&one.topic, one.topic_id))
        {
            return Err(GroupError::Loading);
        }
        Ok(())
    }

    fn offset_records(
        &self,
        now: ClockReading,
        id: &str,
        offsets: Vec<OffsetCommit>,
        retention_ms: Option<i64>,
    ) -> (Vec<CoordinatorRecord>, GroupItemResults) {
        let metadata_max_bytes = self.config.offset_metadata_max_bytes.min(STRING_MAX_BYTES);
        let mut records = Vec::with_capacity(offsets.len());
        let view = self.view.load();
        let write = |commit: OffsetCommit| {
            if commit.metadata.len() > metadata_max_bytes
                || commit.topic.len() > TOPIC_NAME_MAX_BYTES
            {
                return Err(GroupError::MetadataTooLarge);
            }
            let recovery = RecoveryPoint::find_by_name(&view, &commit.topic, commit.partition);
            let value = OffsetCommitValue {
                offset: commit.offset,
                leader_epoch: commit.leader_epoch,
                metadata: commit.metadata,
                commit_timestamp_ms: now.wall_ms,
                expire_timestamp_ms: retention_ms.map(|ms| now.wall_ms.saturating_add(ms)),
                topic_id: commit.topic_id,
                recovery_epoch: recovery.map(|point| point.leader_epoch),
            };
            records.push(offset_record(
                id,
                &commit.topic,
                commit.partition,
                Some(&value),
            ));
            Ok(())
        };
        let outcomes = offsets.into_iter().map(write).collect();
        (records, outcomes)
    }

    /// The requested offsets, or all of them (`None`). A group that does not exist has none.
    pub fn fetch_offsets(
        &self,
        id: &str,
        membership: &CallerMembership,
        topics: Option<&[v1::TopicPartitions]>,
    ) -> Result<Vec<FetchedOffset>, GroupError> {
        if let Ok(group) = self.assigned_group(id, GroupKind::Consumer)
            && !membership.is_non_member()
        {
            let member = group.member(&membership.member_id, None)?;
            if member.current.epoch != membership.generation {
                return Err(stale_epoch_error(member.is_classic()));
            }
        }
        let view = self.view.load();
        let none = GroupOffsetStore::default();
        let offsets = self.groups.get(id).map_or(&none, |entry| &entry.offsets);
        let fetched = |topic: &str, partition| FetchedOffset {
            topic: topic.to_owned(),
            partition,
            value: offsets
                .get(topic, partition)
                .filter(|value| !view.has_topic_id_mismatch(topic, value.topic_id))
                .map(|value| current_offset(&view, topic, partition, value)),
            is_unstable: offsets.has_pending_offset(topic, partition),
        };
        Ok(match topics {
            None => offsets
                .iter()
                .map(|(topic, partition, _)| fetched(topic, partition))
                .filter(|one| one.value.is_some())
                .collect(),
            Some(topics) => topics
                .iter()
                .flat_map(|v1::TopicPartitions { topic, partitions }| {
                    partitions
                        .iter()
                        .map(|partition| fetched(topic, *partition))
                })
                .collect(),
        })
    }
}

pub(super) fn check_record_count(id: &str, count: usize) -> Result<(), GroupError> {
    if id.len().saturating_mul(count) > ID_COPIES_MAX_BYTES {
        return Err(GroupError::MetadataTooLarge);
    }
    Ok(())
}

fn check_assigned_group_commit(
    group: &AssignedGroup,
    membership: &CallerMembership,
    offsets: &[OffsetCommit],
) -> Result<(), GroupError> {
    if group.kind == GroupKind::Share {
        return Err(wrong_type_error(GroupKind::Consumer));
    }
    if membership.generation < 0 && group.members.is_empty() {
        return Ok(());
    }
    let member = group.member(&membership.member_id, None)?;
    let is_own = |commit: &OffsetCommit| {
        let partition = (TopicId(commit.topic_id), commit.partition);
        membership.generation >= 0
            && member
                .current
                .has_held_since_epoch(membership.generation, &partition)
    };
    match offsets.iter().all(is_own) {
        true => Ok(()),
        false => Err(stale_epoch_error(member.is_classic())),
    }
}

fn stale_epoch_error(is_classic: bool) -> GroupError {
    match is_classic {
        true => GroupError::IllegalGeneration,
        false => GroupError::StaleMemberEpoch,
    }
}
