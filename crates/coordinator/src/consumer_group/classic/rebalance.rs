//! Rebalances and timeouts of a consumer group.
//!
//! Invariant: every rebalance ends, either when all members have joined or at its deadline.

use std::time::Duration;

use bytes::Bytes;

use super::member::{ClassicMember, select_protocol};
use super::{
    ClassicEffect, ClassicEffects, ClassicGroup, ClassicGroupState, ClassicResponse, ClockReading,
    GroupError, InitialRebalance, MonotonicTime, POSTPONED_REBALANCE_MIN, StoreReason,
};

impl<W> ClassicGroup<W> {
    /// When `handle_deadlines` has to be called next.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        let members = self.members.values().filter_map(|member| member.deadline);
        let pending = self.pending_members.values().copied();
        let own = self.join_deadline.into_iter().chain(self.sync_deadline);
        members.chain(pending).chain(own).min()
    }

    /// Handles all deadlines that have passed at `now`.
    pub fn handle_deadlines(&mut self, now: ClockReading, effects: &mut ClassicEffects<W>) {
        let due = |deadline: &MonotonicTime| *deadline <= now.monotonic;
        let pending = self.pending_members.len();
        self.pending_members.retain(|_, deadline| !due(deadline));
        if self.pending_members.len() != pending {
            self.complete_if_all_joined(now, effects);
        }
        let mut expired = Vec::new();
        for (id, member) in self
            .members
            .iter_mut()
            .filter(|(_, m)| m.deadline.as_ref().is_some_and(due))
        {
            if member.is_awaiting_response() && !member.is_new {
                // The member waits for the coordinator. Its session timeout starts again with the response.
                member.deadline = None;
            } else {
                expired.push(id.clone());
            }
        }
        for id in expired {
            self.remove_and_rebalance(now, &id, effects);
        }
        if self.join_deadline.as_ref().is_some_and(due) {
            self.on_join_deadline(now, effects);
        }
        if self.sync_deadline.as_ref().is_some_and(due) {
            self.on_sync_deadline(now, effects);
        }
    }

    pub(super) fn on_join_deadline(&mut self, now: ClockReading, effects: &mut ClassicEffects<W>) {
        let delay = self.config.initial_rebalance_delay();
        match &mut self.initial_rebalance {
            Some(initial) if initial.new_member_added && !initial.remaining.is_zero() => {
                let wait = delay.min(initial.remaining);
                initial.new_member_added = false;
                initial.remaining -= wait;
                self.join_deadline = Some(now.monotonic + wait);
            }
            _ => self.complete_join(now, effects),
        }
    }

    pub(super) fn on_sync_deadline(&mut self, now: ClockReading, effects: &mut ClassicEffects<W>) {
        self.sync_deadline = None;
        let missing: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.sync_pending)
            .map(|(id, _)| id.clone())
            .collect();
        // All members have called, but the group is not stable if the leader's assignments were refused.
        if missing.is_empty() && self.state == ClassicGroupState::Stable {
            return;
        }
        for id in missing {
            self.remove_member(now, &id, effects);
        }
        self.prepare_rebalance(now, effects);
    }

    pub(super) fn transition_to(&mut self, now: ClockReading, state: ClassicGroupState) {
        let before = self.state;
        assert!(
            before.can_transition_to(state),
            "generation {} goes from {before:?} to {state:?}",
            self.generation
        );
        self.state = state;
        self.state_changed_wall_ms = now.wall_ms;
    }

    /// Restarts the member's session timeout.
    pub(super) fn restart_session(&mut self, now: ClockReading, id: &str) {
        if let Some(member) = self.members.get_mut(id) {
            member.restart_session(now);
        }
    }

    pub(super) fn rebalance_timeout(&self) -> Duration {
        self.members
            .values()
            .map(|member| member.rebalance_timeout)
            .max()
            .unwrap_or_default()
    }

    pub(super) fn have_all_joined(&self) -> bool {
        self.pending_members.is_empty()
            && self
                .members
                .values()
                .all(|member| member.awaiting_join.is_some())
    }

    pub(super) fn prepare_or_complete_rebalance(
        &mut self,
        now: ClockReading,
        effects: &mut ClassicEffects<W>,
    ) {
        if self.state == ClassicGroupState::PreparingRebalance {
            self.complete_if_all_joined(now, effects);
        } else {
            self.prepare_rebalance(now, effects);
        }
    }

    pub(super) fn complete_if_all_joined(
        &mut self,
        now: ClockReading,
        effects: &mut ClassicEffects<W>,
    ) {
        // The first rebalance of an empty group always waits for its full delay.
        if self.state == ClassicGroupState::PreparingRebalance
            && self.initial_rebalance.is_none()
            && self.have_all_joined()
        {
            self.complete_join(now, effects);
        }
    }

    pub(super) fn prepare_rebalance(&mut self, now: ClockReading, effects: &mut ClassicEffects<W>) {
        if self.state == ClassicGroupState::CompletingRebalance {
            self.fail_syncs(now, GroupError::RebalanceInProgress, effects);
        }
        for member in self.members.values_mut() {
            member.sync_pending = false;
        }
        self.sync_deadline = None;
        let was_empty = self.state == ClassicGroupState::Empty;
        self.transition_to(now, ClassicGroupState::PreparingRebalance);
        let timeout = self.rebalance_timeout();
        if was_empty {
            let delay = self.config.initial_rebalance_delay();
            let remaining = timeout.saturating_sub(delay);
            self.initial_rebalance = Some(InitialRebalance {
                remaining,
                new_member_added: false,
            });
            self.join_deadline = Some(now.monotonic + delay);
        } else {
            self.join_deadline = Some(now.monotonic + timeout);
            self.complete_if_all_joined(now, effects);
        }
    }

    /// Ends the join phase. Members that have not joined again are removed, except static ones, which stay until their
    /// session times out.
    pub(super) fn complete_join(&mut self, now: ClockReading, effects: &mut ClassicEffects<W>) {
        let missing: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.awaiting_join.is_none() && !member.is_static())
            .map(|(id, _)| id.clone())
            .collect();
        for id in missing {
            self.remove_member(now, &id, effects);
        }
        if !self.elect_joined_leader() && !self.members.is_empty() {
            let wait = self.rebalance_timeout().max(POSTPONED_REBALANCE_MIN);
            self.join_deadline = Some(now.monotonic + wait);
            return;
        }
        self.join_deadline = None;
        self.initial_rebalance = None;
        // Starts again at 0 on overflow: -1 means "outside the group".
        self.generation = self.generation.checked_add(1).unwrap_or(0);
        if self.members.is_empty() {
            self.protocol_name = None;
            self.leader = None;
            self.transition_to(now, ClassicGroupState::Empty);
            let value = self.to_value(|_, _| Bytes::new());
            return effects.push(ClassicEffect::Store(StoreReason::Empty, value));
        }
        self.protocol_name = select_protocol(&self.members, self.leader.as_deref());
        self.transition_to(now, ClassicGroupState::CompletingRebalance);
        self.sync_deadline = Some(now.monotonic + self.rebalance_timeout());
        self.respond_to_joins(now, effects);
    }

    /// Keeps the leader if it has joined, otherwise takes the first member that has. Returns false if no member has
    /// joined.
    pub(super) fn elect_joined_leader(&mut self) -> bool {
        let joined = |member: &ClassicMember<W>| member.awaiting_join.is_some();
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        if leader.is_some_and(joined) {
            return true;
        }
        let first = self.members.iter().find(|(_, member)| joined(member));
        match first.map(|(id, _)| id.clone()) {
            Some(id) => {
                self.leader = Some(id);
                true
            }
            None => false,
        }
    }

    pub(super) fn respond_to_joins(&mut self, now: ClockReading, effects: &mut ClassicEffects<W>) {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            let is_leader = self.leader.as_ref() == Some(&id);
            let response = self.join_response(&id, is_leader, false);
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            member.is_new = false;
            // A static member that has missed the rebalance must not cause one after another.
            member.may_have_other_protocols = false;
            member.restart_session(now);
            member.sync_pending = true;
            if let Some(waiter) = member.awaiting_join.take() {
                effects.push(ClassicEffect::Respond(
                    waiter,
                    ClassicResponse::Join(Ok(response)),
                ));
            }
        }
    }

    pub(super) fn remove_and_rebalance(
        &mut self,
        now: ClockReading,
        id: &str,
        effects: &mut ClassicEffects<W>,
    ) {
        if !self.remove_member(now, id, effects) {
            return;
        }
        match self.state {
            ClassicGroupState::Empty => {}
            ClassicGroupState::PreparingRebalance => self.complete_if_all_joined(now, effects),
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.prepare_rebalance(now, effects);
            }
        }
    }

    /// Removes a member and responds to its waiting calls, so that a live client joins again.
    pub(super) fn remove_member(
        &mut self,
        now: ClockReading,
        id: &str,
        effects: &mut ClassicEffects<W>,
    ) -> bool {
        let Some(mut member) = self.members.remove(id) else {
            return false;
        };
        member.refuse_waiters(now, id, GroupError::UnknownMember, effects);
        if let Some(instance) = &member.group_instance_id {
            self.static_members.remove(instance);
        }
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
        true
    }
}
