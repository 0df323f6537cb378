//! SyncGroup: writes the leader's assignments to the log, then returns them to the members.
//!
//! Invariant: no member gets an assignment before it is in the log.

use chronik_proto::v1;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    ClassicGroup, Effect, GroupError, GroupState, JoinRefused, Now, Out, Purpose, Reply,
    SyncRequest,
};

impl<W> ClassicGroup<W> {
    /// The answer is an effect of this call or of a later one.
    pub fn sync(&mut self, now: Now, request: SyncRequest, waiter: W, out: &mut Out<W>) {
        if let Err(error) = self.check_sync(&request) {
            return out.push(Effect::Reply(waiter, Reply::Sync(Err(error))));
        }
        let synced = v1::SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            ..Default::default()
        };
        let Some(member) = self.members.get_mut(&request.member_id) else {
            return;
        };
        member.sync_pending = false;
        if self.state == GroupState::Stable {
            let synced = v1::SyncGroupResponse {
                assignment: member.assignment.clone(),
                ..synced
            };
            out.push(Effect::Reply(waiter, Reply::Sync(Ok(synced))));
            return self.refresh(now, &request.member_id);
        }
        if let Some(earlier) = member.awaiting_sync.replace(waiter) {
            let error = GroupError::RebalanceInProgress;
            out.push(Effect::Reply(earlier, Reply::Sync(Err(error))));
        }
        if self.leader.as_ref() == Some(&request.member_id) {
            self.store_assignments(now, request, out);
        }
    }

    pub(super) fn check_sync(&self, request: &SyncRequest) -> Result<(), GroupError> {
        let instance = request.group_instance_id.as_deref();
        self.check_generation(request.generation, &request.member_id, instance)?;
        let differs =
            |asked: &Option<String>, own: &Option<String>| asked.is_some() && asked != own;
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol_name)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        match self.state {
            GroupState::Empty => Err(GroupError::UnknownMember),
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
        }
    }

    pub(super) fn store_assignments(&mut self, now: Now, request: SyncRequest, out: &mut Out<W>) {
        let size: usize = request
            .assignments
            .iter()
            .map(|(_, bytes)| bytes.len())
            .sum();
        if let Err(excess) = self.config.check_group_size(size) {
            return self.refuse_assignments(now, GroupError::TooLarge(excess), out);
        }
        // A member without an assignment from the leader gets an empty one. Assignments for unknown member ids are
        // ignored.
        let assignments: BTreeMap<String, Bytes> = request
            .assignments
            .into_iter()
            .filter(|(id, _)| self.members.contains_key(id))
            .collect();
        let mut value = self.to_value(|id, _| assignments.get(id).cloned().unwrap_or_default());
        value.current_state_timestamp_ms = now.wall_ms;
        out.push(Effect::Store(Purpose::Assignments(assignments), value));
    }

    /// Only the leader gets the error, which ends most clients. The others rebalance without it, and may then fit.
    fn refuse_assignments(&mut self, now: Now, error: GroupError, out: &mut Out<W>) {
        let leader = self.leader.clone().unwrap_or_default();
        let member = self.members.get_mut(&leader);
        if let Some(waiter) = member.and_then(|member| member.take_sync(now)) {
            out.push(Effect::Reply(waiter, Reply::Sync(Err(error))));
        }
    }

    /// Handles the outcome of an `Effect::Store`.
    pub fn stored(
        &mut self,
        now: Now,
        purpose: Purpose,
        outcome: Result<(), GroupError>,
        out: &mut Out<W>,
    ) {
        match purpose {
            Purpose::Empty => {}
            Purpose::Assignments(assignments) => match outcome {
                Ok(()) => self.become_stable(now, assignments, out),
                Err(error @ GroupError::TooLarge(_)) => self.refuse_assignments(now, error, out),
                Err(error) => {
                    self.answer_syncs(now, error, out);
                    self.prepare_rebalance(now, out);
                }
            },
            Purpose::StaticMember {
                member_id,
                skip_assignment,
                reported_leader,
            } => {
                let waiter = self
                    .members
                    .get_mut(&member_id)
                    .and_then(|member| member.take_join(now));
                let Some(waiter) = waiter else { return };
                let reply = match outcome {
                    Ok(()) => {
                        let skip = skip_assignment && reported_leader == member_id;
                        let joined = self.joined(&member_id, skip, skip);
                        Ok(v1::JoinGroupResponse {
                            leader: reported_leader,
                            ..joined
                        })
                    }
                    // The client never got the new id. It joins again and gets another one.
                    Err(error) => Err(JoinRefused::without_id(error)),
                };
                out.push(Effect::Reply(waiter, Reply::Join(reply)));
            }
        }
    }

    pub(super) fn become_stable(
        &mut self,
        now: Now,
        mut assignments: BTreeMap<String, Bytes>,
        out: &mut Out<W>,
    ) {
        self.enter(now, GroupState::Stable);
        for (id, member) in &mut self.members {
            member.assignment = assignments.remove(id).unwrap_or_default();
            if let Some(waiter) = member.take_sync(now) {
                let synced = v1::SyncGroupResponse {
                    protocol_type: self.protocol_type.clone(),
                    protocol_name: self.protocol_name.clone(),
                    assignment: member.assignment.clone(),
                    ..Default::default()
                };
                out.push(Effect::Reply(waiter, Reply::Sync(Ok(synced))));
            }
        }
    }

    pub(super) fn answer_syncs(&mut self, now: Now, error: GroupError, out: &mut Out<W>) {
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            if let Some(waiter) = member.take_sync(now) {
                out.push(Effect::Reply(waiter, Reply::Sync(Err(error))));
            }
        }
    }
}
