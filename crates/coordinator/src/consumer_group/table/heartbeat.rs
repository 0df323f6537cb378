//! The heartbeat with which members of consumer and share groups join, get their partitions, and leave.
//!
//! Invariant: each write leaves a valid group, and the next heartbeat does whatever is still missing: it raises the
//! epoch, computes the target, and moves its member one step towards it.

use std::collections::BTreeSet;

use chronik_proto::v1;

use super::timers::revocation_deadline;
use super::{GroupTable, changes_to_records};
use crate::consumer_group::GroupError;
use crate::consumer_group::assigned::assignor::PartitionAssignor;
use crate::consumer_group::assigned::member::{
    AssignedGroupMember, AssignedPartitions, CurrentAssignment, JOIN_EPOCH, LEAVE_EPOCH,
    MemberMetadata, PartitionsWithEpochs, ReconciliationState, STATIC_LEAVE_EPOCH,
};
use crate::consumer_group::assigned::records::GroupChange;
use crate::consumer_group::assigned::subscriptions::compile_topic_regex;
use crate::consumer_group::assigned::{FIRST_EPOCH, GroupKind};
use crate::consumer_group::cluster_view::GroupClusterView;
use crate::runtime::fields::STRING_MAX_BYTES;
use crate::runtime::{CoordinatorStep, LIGHT_ITEMS_MAX};

/// How soon the first member of a share group requests its partitions again.
const FIRST_SHARE_INTERVAL_MS: u32 = 500;

/// ConsumerGroupHeartbeat or ShareGroupHeartbeat. `None` means unchanged.
#[derive(Debug, Clone, Default)]
pub struct GroupHeartbeatRequest {
    pub member_id: String,
    pub member_epoch: i32,
    pub instance_id: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<BTreeSet<String>>,
    pub regex: Option<String>,
    pub assignor: Option<String>,
    pub owned: Option<AssignedPartitions>,
    /// Sent each time, so here `None` means that no ACLs apply.
    pub caller: Option<v1::MemberCaller>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupHeartbeatResponse {
    pub member_epoch: i32,
    /// 0 for a member that leaves.
    pub interval_ms: u32,
    /// `None` if the assignment is unchanged.
    pub assignment: Option<AssignedPartitions>,
}

impl GroupTable {
    pub fn assigned_group_heartbeat(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
        request: &GroupHeartbeatRequest,
    ) -> Result<GroupHeartbeatResponse, GroupError> {
        request.validate(id, kind)?;
        if request.member_epoch < JOIN_EPOCH {
            return self.handle_leave_heartbeat(step, id, kind, request);
        }
        if let Some(regex) = request.regex.as_deref().filter(|regex| !regex.is_empty()) {
            let is_known = (self.assigned_group(id, kind))
                .is_ok_and(|group| group.subscriptions.has_regex(regex));
            if !is_known && compile_topic_regex(regex).is_none() {
                return Err(GroupError::InvalidRegularExpression);
            }
        }
        let member_id = request.member_id.as_str();
        let replaced = match request.member_epoch {
            JOIN_EPOCH => self.admit_member(step, id, kind, request)?,
            _ => self.check_member_epoch(id, kind, request).map(|()| None)?,
        };
        let before = self
            .assigned_group(id, kind)?
            .members
            .get(replaced.as_deref().unwrap_or(member_id));
        let metadata = request.updated_metadata(before.map(|member| &member.metadata));
        let has_new_metadata = self.put_member(step, (id, kind), member_id, replaced, metadata)?;
        // Restart the session before anything else can fail.
        self.restart_session(step.now, (id, kind), member_id, revocation_deadline)?;
        let has_changed = self.reconcile_member(
            step,
            (id, kind),
            member_id,
            request.owned.as_ref(),
            has_new_metadata,
        )?;
        self.restart_session(step.now, (id, kind), member_id, revocation_deadline)?;
        let group = self.assigned_group(id, kind)?;
        let current = &group.member(member_id, None)?.current;
        let mut interval_ms = self.timing(id, kind).heartbeat_interval_ms;
        if kind == GroupKind::Share && group.assignment_ms == 0 {
            interval_ms = interval_ms.min(FIRST_SHARE_INTERVAL_MS);
        }
        // An old epoch or a full request means that the client has missed a response.
        let is_sent =
            has_changed || request.member_epoch != current.epoch || request.has_all_fields(kind);
        Ok(GroupHeartbeatResponse {
            member_epoch: current.epoch,
            interval_ms,
            assignment: is_sent.then(|| current.assigned.keys().copied().collect()),
        })
    }

    /// Whether the heartbeat will only renew the session of a small member. Any other may look up topics, or assign.
    pub fn is_session_renewal_only(
        &self,
        id: &str,
        kind: GroupKind,
        request: &GroupHeartbeatRequest,
    ) -> bool {
        let Ok(group) = self.assigned_group(id, kind) else {
            return false;
        };
        let is_up_to_date = group.epoch == group.assignment_epoch
            && group.subscriptions.cached_hash(&self.view.load()) == Some(group.subscriptions_hash);
        let is_unchanged = |member: &AssignedGroupMember| {
            member.metadata.topics.len() + member.target.len() <= LIGHT_ITEMS_MAX
                && group.is_reconciled(member)
                && request.updated_metadata(Some(&member.metadata)) == member.metadata
        };
        is_up_to_date
            && request.member_epoch > JOIN_EPOCH
            && group
                .members
                .get(&request.member_id)
                .is_some_and(is_unchanged)
    }

    /// Prepares the group for a member that joins. Returns the static member that it replaces.
    fn admit_member(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
        request: &GroupHeartbeatRequest,
    ) -> Result<Option<String>, GroupError> {
        self.ensure_assigned_group(step, id, kind)?;
        let group = self.assigned_group(id, kind)?;
        let owner = request
            .instance_id
            .as_ref()
            .and_then(|instance| group.static_member_id(instance));
        let Some(owner) = owner else {
            return self
                .check_capacity(id, kind, &request.member_id)
                .map(|()| None);
        };
        let member = group.member(owner, None)?;
        let has_left = member.current.epoch == STATIC_LEAVE_EPOCH;
        match has_left || member.is_classic() || *owner == request.member_id {
            true => Ok(Some(owner.clone())),
            false => Err(GroupError::UnreleasedInstance),
        }
    }

    pub(super) fn check_capacity(
        &self,
        id: &str,
        kind: GroupKind,
        member_id: &str,
    ) -> Result<(), GroupError> {
        let members = &self.assigned_group(id, kind)?.members;
        if members.contains_key(member_id) {
            return Ok(());
        }
        let checked = self.config.check_member_count(kind, members.len() + 1);
        checked.map_err(GroupError::GroupFull)
    }

    fn check_member_epoch(
        &self,
        id: &str,
        kind: GroupKind,
        request: &GroupHeartbeatRequest,
    ) -> Result<(), GroupError> {
        let member = (self.assigned_group(id, kind)?)
            .member(&request.member_id, request.instance_id.as_deref())?;
        let nothing = AssignedPartitions::new();
        let owned = if kind == GroupKind::Share {
            Some(&nothing)
        } else {
            request.owned.as_ref()
        };
        match member.current.accepts_epoch(request.member_epoch, owned) {
            true => Ok(()),
            false => Err(GroupError::FencedMemberEpoch),
        }
    }

    /// Adds or updates a member, which may take over the partitions of a `replaced` one. Returns whether anything was
    /// written.
    pub(super) fn put_member(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        (id, kind): (&str, GroupKind),
        member_id: &str,
        replaced: Option<String>,
        metadata: MemberMetadata,
    ) -> Result<bool, GroupError> {
        let group = self.assigned_group(id, kind)?;
        let known = group.members.get(member_id);
        if replaced.is_none() && known.is_some_and(|member| member.metadata == metadata) {
            return Ok(false);
        }
        let own = || member_id.to_owned();
        let metadata = GroupChange::MemberMetadata(own(), Some(metadata));
        let size_bytes = metadata.to_record(kind, id).size_bytes_max();
        self.config
            .check_group_size(size_bytes)
            .map_err(GroupError::TooLarge)?;
        let mut changes = Vec::new();
        if let Some(old_id) = replaced {
            let old = group.member(&old_id, None)?;
            let current = CurrentAssignment {
                epoch: JOIN_EPOCH,
                previous_epoch: JOIN_EPOCH,
                ..old.current.clone()
            };
            let taken_over = [
                GroupChange::TargetAssignment(own(), Some(old.target.clone())),
                GroupChange::CurrentAssignment(own(), Some(current)),
            ];
            changes.extend(member_tombstones(&old_id).into_iter().chain(taken_over));
        }
        changes.push(metadata);
        self.write_changes(step, id, kind, &changes).map(|()| true)
    }

    /// Brings the group's epoch and target up to date, and moves the member towards it. Returns whether the member's
    /// partitions have changed.
    pub(super) fn reconcile_member(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        (id, kind): (&str, GroupKind),
        member_id: &str,
        owned: Option<&AssignedPartitions>,
        has_new_metadata: bool,
    ) -> Result<bool, GroupError> {
        let view = self.view.load_full();
        self.update_target_assignment(step, id, kind, &view)?;
        let group = self.assigned_group(id, kind)?;
        let member = group.member(member_id, None)?;
        if group.is_reconciled(member) && !has_new_metadata {
            return Ok(false);
        }
        let next = group.next_assignment(member, owned, &view);
        let has_changed = !next.assigned.keys().eq(member.current.assigned.keys());
        if next != member.current {
            let is_new_epoch = next.epoch != member.current.epoch;
            let has_revoked = next
                .revoking
                .keys()
                .all(|one| !member.current.revoking.contains_key(one));
            self.write_changes(
                step,
                id,
                kind,
                &[GroupChange::CurrentAssignment(
                    member_id.to_owned(),
                    Some(next),
                )],
            )?;
            if is_new_epoch || has_revoked {
                self.restart_session(step.now, (id, kind), member_id, |_, _| None)?;
            }
        }
        Ok(has_changed)
    }

    /// Raises the group's epoch if its members or their topics have changed.
    fn update_group_epoch(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
        view: &GroupClusterView,
    ) -> Result<(), GroupError> {
        let group = self.assigned_group_mut(id, kind)?;
        let hash = group.subscriptions.refresh_hash(view);
        if hash == group.subscriptions_hash {
            return Ok(());
        }
        let epoch = group.epoch.checked_add(1).unwrap_or(FIRST_EPOCH);
        self.write_changes(step, id, kind, &[GroupChange::Epoch(Some((epoch, hash)))])
    }

    /// Computes the target for a new epoch, unless the last one has just ended: more members may be about to join.
    pub(super) fn update_target_assignment(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
        view: &GroupClusterView,
    ) -> Result<(), GroupError> {
        self.update_group_epoch(step, id, kind, view)?;
        let group = self.assigned_group(id, kind)?;
        let age_ms = step.now.wall_ms.abs_diff(group.assignment_ms);
        if group.epoch == group.assignment_epoch
            || age_ms < self.timing(id, kind).assignment_interval_ms.into()
        {
            return Ok(());
        }
        let mut changes = match kind {
            GroupKind::Share => super::shares::missing_share_states(group, view),
            GroupKind::Consumer => Vec::new(),
        };
        // As in Kafka, a new share group has no target before its second heartbeat. If several members start together,
        // the first one does not take all the records that are waiting.
        if group.assignment_ms == 0 && !changes.is_empty() {
            return Ok(step.write_non_atomic(self, changes_to_records(id, kind, &changes))?);
        }
        let targets = group.compute_changed_targets(view).into_iter();
        changes.extend(
            targets
                .map(|(member_id, target)| GroupChange::TargetAssignment(member_id, Some(target))),
        );
        let epoch = group.epoch;
        step.write_non_atomic(self, changes_to_records(id, kind, &changes))?;
        // This is written last, so that a target that a failover has cut off is computed again. The interval counts
        // from here, or each heartbeat would repeat an assignment that takes longer.
        let ended = GroupChange::AssignmentEpoch(Some((epoch, step.current_time().wall_ms)));
        self.write_changes(step, id, kind, &[ended])
    }

    fn handle_leave_heartbeat(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
        request: &GroupHeartbeatRequest,
    ) -> Result<GroupHeartbeatResponse, GroupError> {
        let member_id = &request.member_id;
        let member = self
            .assigned_group(id, kind)?
            .member(member_id, request.instance_id.as_deref())?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            let current = CurrentAssignment {
                epoch: STATIC_LEAVE_EPOCH,
                previous_epoch: STATIC_LEAVE_EPOCH,
                state: ReconciliationState::Stable,
                // Its successor starts at epoch 0.
                assigned: member
                    .current
                    .assigned
                    .keys()
                    .map(|one| (*one, JOIN_EPOCH))
                    .collect(),
                revoking: PartitionsWithEpochs::new(),
            };
            self.write_changes(
                step,
                id,
                kind,
                &[GroupChange::CurrentAssignment(
                    member_id.clone(),
                    Some(current),
                )],
            )?;
            self.restart_session(step.now, (id, kind), member_id, |_, _| None)?;
        } else {
            self.remove_members(step, id, kind, std::slice::from_ref(member_id))?;
        }
        Ok(GroupHeartbeatResponse {
            member_epoch: request.member_epoch,
            interval_ms: 0,
            assignment: None,
        })
    }

    pub(super) fn remove_members(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
        member_ids: &[String],
    ) -> Result<(), GroupError> {
        let view = self.view.load_full();
        let group = self.assigned_group(id, kind)?;
        if kind == GroupKind::Consumer
            && !member_ids.is_empty()
            && member_ids.len() == group.members.len()
        {
            // The offsets of the empty group expire from this time on. It lies one interval back, so that it does not
            // delay the assignment of the next member.
            let interval_ms = i64::from(self.timing(id, kind).assignment_interval_ms);
            let used_ms = group.assignment_ms.max(step.now.wall_ms - interval_ms);
            let used = GroupChange::AssignmentEpoch(Some((group.assignment_epoch, used_ms)));
            self.write_changes(step, id, kind, &[used])?;
        }
        for member_id in member_ids {
            self.write_changes(step, id, kind, &member_tombstones(member_id))?;
        }
        self.update_group_epoch(step, id, kind, &view)?;
        self.downgrade_if_all_classic(step, id, None);
        Ok(())
    }
}

/// The records that remove a member, in Kafka's order.
pub(super) fn member_tombstones(member_id: &str) -> [GroupChange; 3] {
    let id = || member_id.to_owned();
    [
        GroupChange::CurrentAssignment(id(), None),
        GroupChange::TargetAssignment(id(), None),
        GroupChange::MemberMetadata(id(), None),
    ]
}

impl GroupHeartbeatRequest {
    /// Checks Kafka's rules, and returns Kafka's messages.
    fn validate(&self, group: &str, kind: GroupKind) -> Result<(), GroupError> {
        let is_blank = |text: &str| text.trim().is_empty();
        let (joins, consumes) = (self.member_epoch == JOIN_EPOCH, kind == GroupKind::Consumer);
        let least_epoch = if consumes {
            STATIC_LEAVE_EPOCH
        } else {
            LEAVE_EPOCH
        };
        let rules = [
            (is_blank(&self.member_id), "MemberId can't be empty."),
            (is_blank(group), "GroupId can't be empty."),
            (
                group.len().max(self.member_id.len()) > STRING_MAX_BYTES,
                "GroupId or MemberId is too long.",
            ),
            (
                self.instance_id.as_deref().is_some_and(is_blank),
                "InstanceId can't be empty.",
            ),
            (
                self.rack.as_deref().is_some_and(is_blank),
                "RackId can't be empty.",
            ),
            (self.member_epoch < least_epoch, "MemberEpoch is invalid."),
            (
                self.member_epoch == STATIC_LEAVE_EPOCH && self.instance_id.is_none(),
                "InstanceId can't be null.",
            ),
            (
                joins && consumes && self.rebalance_timeout_ms.is_none(),
                "RebalanceTimeoutMs must be provided in first request.",
            ),
            (
                joins && consumes && self.owned.as_ref().is_none_or(|owned| !owned.is_empty()),
                "TopicPartitions must be empty when (re-)joining.",
            ),
            (
                joins && consumes && self.topics.is_none() && self.regex.is_none(),
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            ),
            (
                joins && !consumes && self.topics.as_ref().is_none_or(BTreeSet::is_empty),
                "SubscribedTopicNames must be set in first request.",
            ),
        ];
        if let Some((_, why)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
            return Err(GroupError::InvalidRequest(why));
        }
        match self
            .assignor
            .as_deref()
            .map(PartitionAssignor::from_consumer_name)
        {
            Some(None) => Err(GroupError::UnsupportedAssignor),
            _ => Ok(()),
        }
    }

    /// Clients send all fields after an error or a timeout.
    fn has_all_fields(&self, kind: GroupKind) -> bool {
        let has_subscription = self.topics.is_some() || self.regex.is_some();
        has_subscription
            && (kind == GroupKind::Share
                || self.rebalance_timeout_ms.is_some() && self.owned.is_some())
    }

    fn updated_metadata(&self, before: Option<&MemberMetadata>) -> MemberMetadata {
        let before = before.cloned().unwrap_or_default();
        let regex = self.regex.clone().or(before.regex);
        let regex = regex.filter(|regex| !regex.is_empty());
        MemberMetadata {
            instance_id: self.instance_id.clone().or(before.instance_id),
            rack: self.rack.clone().or(before.rack),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.clone().unwrap_or(before.topics),
            caller: regex.as_ref().and(self.caller.clone()).map(Box::new),
            regex,
            rebalance_timeout_ms: self
                .rebalance_timeout_ms
                .unwrap_or(before.rebalance_timeout_ms),
            assignor: self.assignor.clone().or(before.assignor),
            classic: None,
        }
    }
}
