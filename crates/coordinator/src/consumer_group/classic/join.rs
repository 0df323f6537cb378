//! JoinGroup: new members, returning members, and static members that take over from a former process.
//!
//! Invariant: JoinGroup returns a generation only to its members.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_proto::v1;

use super::member::{ClassicMember, select_protocol};
use super::{
    ClassicEffect, ClassicEffects, ClassicGroup, ClassicGroupState, ClassicJoinRequest,
    ClassicResponse, ClockReading, GroupError, NEW_MEMBER_JOIN_TIMEOUT, StoreReason,
};
use crate::consumer_group::assigned::GroupKind;
use crate::consumer_group::consumer_protocol::CONSUMER_PROTOCOL_TYPE;
use crate::consumer_group::{GroupLimit, GroupLimitExceeded};

impl<W> ClassicGroup<W> {
    /// The response is an effect of this call or of a later one. The group's record has to fit into `batch_max_bytes`.
    pub fn join(
        &mut self,
        now: ClockReading,
        request: ClassicJoinRequest,
        batch_max_bytes: usize,
        waiter: W,
        effects: &mut ClassicEffects<W>,
    ) {
        let refuse =
            |waiter: W, error| ClassicEffect::refuse_join(waiter, error, &request.member_id);
        if let Err(excess) = self.check_size(request.size_bytes(), batch_max_bytes) {
            return effects.push(refuse(waiter, GroupError::TooLarge(excess)));
        }
        if let Err(excess) = self.check_capacity(&request, batch_max_bytes) {
            self.remove_and_rebalance(now, &request.member_id.clone(), effects);
            return effects.push(refuse(waiter, GroupError::GroupFull(excess)));
        }
        if let Err(error) = self.check_protocols(&request) {
            // The members list their protocols again in a rebalance. Clients retry this error with a backoff.
            if error == GroupError::Loading && self.state == ClassicGroupState::Stable {
                self.prepare_rebalance(now, effects);
            }
            return effects.push(refuse(waiter, error));
        }
        if request.member_id.is_empty() {
            return self.join_new_member(now, request, waiter, effects);
        }
        if self.pending_members.contains_key(&request.member_id) {
            if request.group_instance_id.is_some() {
                return effects.push(refuse(waiter, GroupError::UnknownMember));
            }
            let id = request.member_id.clone();
            return self.add_member(now, id, request, waiter, effects);
        }
        match self.check_member(&request.member_id, request.group_instance_id.as_deref()) {
            Err(error) => effects.push(refuse(waiter, error)),
            Ok(()) => self.rejoin(now, request, waiter, effects),
        }
    }

    /// Checks that the next generation can have this member too.
    fn check_capacity(
        &self,
        request: &ClassicJoinRequest,
        batch_max_bytes: usize,
    ) -> Result<(), GroupLimitExceeded> {
        let is_rebalancing = self.state == ClassicGroupState::PreparingRebalance;
        // Members that have not rejoined may be dead and replaced by the others, so they do not count.
        let counts = |member: &ClassicMember<W>| !is_rebalancing || member.awaiting_join.is_some();
        if !self.members.get(&request.member_id).is_some_and(counts) {
            let count = self
                .members
                .values()
                .filter(|member| counts(member))
                .count();
            self.config
                .check_member_count(GroupKind::Consumer, count + 1)?;
        }
        // Ids that were given out may belong to dead clients, so they only limit further ids.
        let gets_id = request.require_known_member_id && request.group_instance_id.is_none();
        if gets_id && request.member_id.is_empty() {
            let count = self.pending_members.len();
            self.config.check_member_count(GroupKind::Consumer, count)?;
        }
        let instance = request.group_instance_id.as_ref();
        let replaced = instance.and_then(|instance| self.static_members.get(instance));
        let others = self.members.iter().filter(|(id, member)| {
            // A static member is stored even if it misses the rebalance.
            **id != request.member_id
                && Some(*id) != replaced
                && (counts(member) || member.is_static())
        });
        let sizes = others.map(|(id, member)| id.len() + member.size_bytes());
        self.check_size(request.size_bytes() + sizes.sum::<usize>(), batch_max_bytes)
    }

    fn check_size(
        &self,
        size_bytes: usize,
        batch_max_bytes: usize,
    ) -> Result<(), GroupLimitExceeded> {
        GroupLimit::BatchBytes.check(size_bytes, batch_max_bytes)?;
        self.config.check_group_size(size_bytes)
    }

    /// Checks that the member has a protocol that all members support. The error is `Loading` if that depends on
    /// protocols that the group's record lacks.
    fn check_protocols(&self, request: &ClassicJoinRequest) -> Result<(), GroupError> {
        let has_same_type = match self.members.is_empty() {
            true => !request.protocol_type.is_empty(),
            false => self.protocol_type.as_ref() == Some(&request.protocol_type),
        };
        let own_id = match &request.group_instance_id {
            Some(instance) => self.static_members.get(instance),
            None => Some(&request.member_id),
        };
        let has_common_protocol = |unknown_counts_as_supported: bool| {
            request.protocols.iter().any(|(name, _)| {
                self.members.iter().all(|(id, member)| {
                    // The request itself has the protocols of the member that sends it.
                    member.supports_protocol(name)
                        || member.may_have_other_protocols
                            && (unknown_counts_as_supported || Some(id) == own_id)
                })
            })
        };
        if !has_same_type || !has_common_protocol(true) {
            return Err(GroupError::InconsistentProtocol);
        }
        match has_common_protocol(false) {
            true => Ok(()),
            false => Err(GroupError::Loading),
        }
    }

    pub(super) fn check_member(
        &self,
        member_id: &str,
        instance: Option<&str>,
    ) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            match self.static_members.get(instance) {
                None => return Err(GroupError::UnknownMember),
                Some(current) if current != member_id => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) {
            Ok(())
        } else {
            Err(GroupError::UnknownMember)
        }
    }

    pub(super) fn join_new_member(
        &mut self,
        now: ClockReading,
        request: ClassicJoinRequest,
        waiter: W,
        effects: &mut ClassicEffects<W>,
    ) {
        let id = request.new_member_id.clone();
        if let Some(instance) = &request.group_instance_id {
            return match self.static_members.get(instance).cloned() {
                Some(old_id) => self.replace_static_member(now, old_id, request, waiter, effects),
                None => self.add_member(now, id, request, waiter, effects),
            };
        }
        if request.require_known_member_id {
            self.pending_members
                .insert(id.clone(), now.monotonic + request.session_timeout);
            let error = GroupError::MemberIdRequired;
            return effects.push(ClassicEffect::refuse_join(waiter, error, &id));
        }
        self.add_member(now, id, request, waiter, effects);
    }

    pub(super) fn add_member(
        &mut self,
        now: ClockReading,
        id: String,
        request: ClassicJoinRequest,
        waiter: W,
        effects: &mut ClassicEffects<W>,
    ) {
        if let Some(initial) = &mut self.initial_rebalance {
            initial.new_member_added = true;
        }
        self.pending_members.remove(&id);
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        if let Some(instance) = &request.group_instance_id {
            self.static_members.insert(instance.clone(), id.clone());
        }
        let member = ClassicMember {
            group_instance_id: request.group_instance_id,
            client_id: request.client_id,
            client_host: request.client_host,
            session_timeout: request.session_timeout,
            rebalance_timeout: request.rebalance_timeout,
            protocols: request.protocols,
            may_have_other_protocols: false,
            assignment: Bytes::new(),
            deadline: Some(now.monotonic + NEW_MEMBER_JOIN_TIMEOUT),
            is_new: true,
            sync_pending: false,
            awaiting_join: Some(waiter),
            awaiting_sync: None,
        };
        self.leader.get_or_insert_with(|| id.clone());
        self.members.insert(id, member);
        self.prepare_or_complete_rebalance(now, effects);
    }

    pub(super) fn rejoin(
        &mut self,
        now: ClockReading,
        request: ClassicJoinRequest,
        waiter: W,
        effects: &mut ClassicEffects<W>,
    ) {
        let id = request.member_id.clone();
        let is_leader = self.leader.as_ref() == Some(&id);
        let unchanged = self
            .members
            .get(&id)
            .is_some_and(|member| member.protocols == request.protocols);
        match self.state {
            // A retry by a member that missed the response: the generation stays the same.
            ClassicGroupState::CompletingRebalance if unchanged => {
                let response = self.join_response(&id, is_leader, false);
                self.restart_session(now, &id);
                effects.push(ClassicEffect::Respond(
                    waiter,
                    ClassicResponse::Join(Ok(response)),
                ));
            }
            ClassicGroupState::Stable if unchanged && !is_leader => {
                let response = self.join_response(&id, false, false);
                self.restart_session(now, &id);
                effects.push(ClassicEffect::Respond(
                    waiter,
                    ClassicResponse::Join(Ok(response)),
                ));
            }
            ClassicGroupState::Empty => {
                effects.push(ClassicEffect::refuse_join(
                    waiter,
                    GroupError::UnknownMember,
                    &id,
                ));
            }
            ClassicGroupState::PreparingRebalance
            | ClassicGroupState::CompletingRebalance
            | ClassicGroupState::Stable => {
                self.update_member(&id, request, waiter, effects);
                self.prepare_or_complete_rebalance(now, effects);
            }
        }
    }

    pub(super) fn update_member(
        &mut self,
        id: &str,
        request: ClassicJoinRequest,
        waiter: W,
        effects: &mut ClassicEffects<W>,
    ) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.protocols = request.protocols;
        member.may_have_other_protocols = false;
        member.session_timeout = request.session_timeout;
        member.rebalance_timeout = request.rebalance_timeout;
        member.client_id = request.client_id;
        member.client_host = request.client_host;
        if let Some(earlier) = member.awaiting_join.replace(waiter) {
            let error = GroupError::RebalanceInProgress;
            effects.push(ClassicEffect::refuse_join(earlier, error, id));
        }
    }

    /// A restarted static member replaces its former self under a new member id (KIP-345). It keeps its assignment,
    /// unless it changes the group's protocol or returns with other topics.
    pub(super) fn replace_static_member(
        &mut self,
        now: ClockReading,
        old_id: String,
        request: ClassicJoinRequest,
        waiter: W,
        effects: &mut ClassicEffects<W>,
    ) {
        let new_id = request.new_member_id.clone();
        let skip_assignment = request.supports_skip_assignment;
        let old_leader = self.leader.clone().unwrap_or_default();
        let old_topics = self.topics_of_consumer(&old_id);
        let Some(mut member) = self.members.remove(&old_id) else {
            return;
        };
        member.refuse_waiters(now, &old_id, GroupError::FencedInstance, effects);
        if let Some(instance) = &member.group_instance_id {
            self.static_members.insert(instance.clone(), new_id.clone());
        }
        if self.leader.as_ref() == Some(&old_id) {
            self.leader = Some(new_id.clone());
        }
        self.members.insert(new_id.clone(), member);
        self.update_member(&new_id, request, waiter, effects);
        self.restart_session(now, &new_id);
        let same_protocol = self.protocol_name.is_some()
            && select_protocol(&self.members, self.leader.as_deref()) == self.protocol_name;
        // The bytes of a subscription differ after every restart, because they list the owned partitions.
        let same_topics = self.topics_of_consumer(&new_id) == old_topics;
        if self.state == ClassicGroupState::Stable && same_protocol && same_topics {
            let value = self.to_value(|_, member| member.assignment.clone());
            let purpose = StoreReason::StaticMember {
                member_id: new_id.clone(),
                skip_assignment,
                reported_leader: if skip_assignment {
                    self.leader.clone().unwrap_or_default()
                } else {
                    old_leader
                },
            };
            return effects.push(ClassicEffect::Store(purpose, value));
        }
        self.prepare_or_complete_rebalance(now, effects);
    }

    /// `None` if the member is no consumer, or its subscription cannot be read.
    fn topics_of_consumer(&self, id: &str) -> Option<BTreeSet<String>> {
        let member = self.members.get(id)?;
        (self.protocol_type() == Some(CONSUMER_PROTOCOL_TYPE))
            .then(|| member.subscribed_topics(self.protocol_name()))?
    }

    pub(super) fn join_response(
        &self,
        id: &str,
        with_members: bool,
        skip_assignment: bool,
    ) -> v1::JoinGroupResponse {
        let protocol = self.protocol_name();
        let view = |(id, member): (&String, &ClassicMember<W>)| v1::GroupMember {
            member_id: id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            metadata: member.metadata(protocol),
        };
        v1::JoinGroupResponse {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: id.to_owned(),
            members: if with_members {
                self.members.iter().map(view).collect()
            } else {
                vec![]
            },
            skip_assignment,
            ..Default::default()
        }
    }
}
