//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup: passes them to a classic group, or to a consumer group that has
//! classic members.
//!
//! Invariant: a waiting call is answered only after everything that was written before is committed.

use std::collections::VecDeque;

use chronik_proto::v1;

use super::commits::{CallerMembership, Outcomes};
use super::{Group, GroupTable, PendingResponse};
use crate::consumer_group::GroupError;
use crate::consumer_group::assigned::GroupKind;
use crate::consumer_group::assigned::records::Change;
use crate::consumer_group::classic::{Effect, JoinRefused, JoinRequest, Reply, SyncRequest};
use crate::consumer_group::records::group_record;
use crate::runtime::CoordinatorStep;

impl GroupTable {
    pub fn join(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        request: JoinRequest,
        waiter: PendingResponse,
    ) {
        if let Ok(group) = self.assigned(id, GroupKind::Consumer)
            && !group.members.is_empty()
        {
            let joined = self.classic_member_joins(step, id, request);
            return reply(step, waiter, Reply::Join(joined));
        }
        if let Err(error) = self.make_classic(step, id, &request) {
            let member_id = request.member_id;
            return reply(
                step,
                waiter,
                Reply::Join(Err(JoinRefused { error, member_id })),
            );
        }
        let is_new = self.get(id).is_none();
        let mut effects = Vec::new();
        if let Group::Classic(group) = &mut self.entry(id.to_owned()).group {
            group.join(
                step.now,
                request,
                step.batch_max_bytes(),
                waiter,
                &mut effects,
            );
            if is_new && group.is_unused() {
                self.groups.remove(id);
            }
        }
        self.carry_out(step, id, effects);
    }

    /// Clears the way for a classic group: an empty consumer group gives way, and leaves its offsets.
    fn make_classic(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        request: &JoinRequest,
    ) -> Result<(), GroupError> {
        match self.get(id) {
            Some(Group::Classic(_)) => Ok(()),
            Some(Group::Assigned(group)) if group.kind == GroupKind::Share => {
                Err(GroupError::InconsistentProtocol)
            }
            _ if !request.member_id.is_empty() => Err(GroupError::UnknownMember),
            Some(_) => self.write(
                step,
                id,
                GroupKind::Consumer,
                &[Change::Assignment(None), Change::Epoch(None)],
            ),
            None => Ok(()),
        }
    }

    pub fn sync(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        request: SyncRequest,
        waiter: PendingResponse,
    ) {
        let synced = match self.get_mut(id) {
            Some(Group::Classic(group)) => {
                let mut effects = Vec::new();
                group.sync(step.now, request, waiter, &mut effects);
                self.carry_out(step, id, effects);
                return;
            }
            Some(Group::Assigned(group)) if group.kind == GroupKind::Consumer => {
                self.classic_member_syncs(step, id, request)
            }
            _ => Err(GroupError::UnknownMember),
        };
        reply(step, waiter, Reply::Sync(synced));
    }

    pub fn heartbeat(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        who: &CallerMembership,
    ) -> Result<(), GroupError> {
        match self.get_mut(id) {
            Some(Group::Classic(group)) => group.heartbeat(
                step.now,
                who.generation,
                &who.member_id,
                who.group_instance_id.as_deref(),
            ),
            Some(Group::Assigned(group)) if group.kind == GroupKind::Consumer => {
                self.classic_member_heartbeat(step, id, who)
            }
            _ => Err(GroupError::UnknownMember),
        }
    }

    /// Members are named by member id and group instance id.
    pub fn leave(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        members: &[v1::LeavingMember],
    ) -> Result<Outcomes, GroupError> {
        match self.get_mut(id) {
            Some(Group::Classic(group)) => {
                let mut effects = Vec::new();
                let leave = |one: &v1::LeavingMember| {
                    let instance = one.group_instance_id.as_deref();
                    group.leave(step.now, &one.member_id, instance, &mut effects)
                };
                let outcomes = members.iter().map(leave).collect();
                self.carry_out(step, id, effects).map_or(Ok(outcomes), Err)
            }
            Some(Group::Assigned(group)) if group.kind == GroupKind::Consumer => {
                self.classic_members_leave(step, id, members)
            }
            _ => Err(GroupError::UnknownMember),
        }
    }

    /// Carries out the effects of a classic group's step, and sets its timer. Returns the error of a write that failed.
    pub(super) fn carry_out(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        effects: Vec<Effect<PendingResponse>>,
    ) -> Option<GroupError> {
        let (mut effects, mut failure) = (VecDeque::from(effects), None);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Reply(waiter, answer) => reply(step, waiter, answer),
                Effect::Store(purpose, value) => {
                    let stored = step
                        .store(group_record(id, Some(&value)))
                        .map_err(GroupError::from);
                    failure = failure.or(stored.err());
                    let mut more = Vec::new();
                    if let Some(Group::Classic(group)) = self.get_mut(id) {
                        group.stored(step.now, purpose, stored, &mut more);
                    }
                    effects.extend(more);
                }
            }
        }
        if let Some(Group::Classic(group)) = self.get(id) {
            group.assert_invariants(id);
            self.arm(id, group.next_deadline());
        }
        failure
    }
}

fn reply(step: &mut CoordinatorStep<'_>, waiter: PendingResponse, answer: Reply) {
    step.when_committed(move |written| {
        let answer = match (written.map_err(GroupError::from), answer) {
            (Ok(()), answer) => answer,
            (Err(error), Reply::Sync(_)) => Reply::Sync(Err(error)),
            (Err(error), Reply::Join(_)) => Reply::Join(Err(JoinRefused::without_id(error))),
        };
        // Sending fails if the client has stopped waiting.
        let _ = waiter.send(answer);
    });
}
