//! One member of a classic consumer group, and how members choose their common protocol.
//!
//! Invariant: a member waits for at most one response to JoinGroup and one to SyncGroup. A second call replaces the
//! first. A member that waits for no response has a deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::{
    ClassicEffect, ClassicEffects, ClassicJoinRequest, ClassicResponse, ClockReading, GroupError,
    NEW_MEMBER_JOIN_TIMEOUT,
};
use crate::consumer_group::config::{duration_from_millis, duration_to_millis};
use crate::consumer_group::consumer_protocol::subscribed_topics;
use crate::consumer_group::records::GroupMemberValue;
use crate::runtime::MonotonicTime;

/// Size of a member's numbers and length fields in the group's record.
const MEMBER_OVERHEAD_BYTES: usize = 24;

/// Owned by its group. `W` stands for a waiting call.
#[derive(Debug)]
pub struct ClassicMember<W> {
    pub group_instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
    /// The member's assignors in order of preference, with its subscription for each.
    pub protocols: Vec<(String, Bytes)>,
    /// The group's record has only the chosen assignor, so a loaded member may have others until it joins again.
    pub may_have_other_protocols: bool,
    pub assignment: Bytes,
    /// When the member is considered dead. None while it waits for the coordinator's response.
    pub deadline: Option<MonotonicTime>,
    /// The member has had no response yet. It does not have its id, so it cannot send heartbeats.
    pub is_new: bool,
    /// The member has not sent SyncGroup in this generation yet.
    pub sync_pending: bool,
    pub awaiting_join: Option<W>,
    pub awaiting_sync: Option<W>,
}

impl<W> ClassicMember<W> {
    pub fn is_static(&self) -> bool {
        self.group_instance_id.is_some()
    }

    pub fn is_awaiting_response(&self) -> bool {
        self.awaiting_join.is_some() || self.awaiting_sync.is_some()
    }

    pub(super) fn restart_session(&mut self, now: ClockReading) {
        let timeout = match self.is_new {
            true => NEW_MEMBER_JOIN_TIMEOUT,
            false => self.session_timeout,
        };
        self.deadline = Some(now.monotonic + timeout);
    }

    /// Takes the waiting JoinGroup in order to respond to it. The session starts again with every response.
    pub(super) fn take_join_waiter(&mut self, now: ClockReading) -> Option<W> {
        let waiter = self.awaiting_join.take()?;
        self.restart_session(now);
        Some(waiter)
    }

    /// Like `take_join_waiter`, for SyncGroup.
    pub(super) fn take_sync_waiter(&mut self, now: ClockReading) -> Option<W> {
        let waiter = self.awaiting_sync.take()?;
        self.restart_session(now);
        Some(waiter)
    }

    /// Responds to the member's waiting calls with an error.
    pub(super) fn refuse_waiters(
        &mut self,
        now: ClockReading,
        id: &str,
        error: GroupError,
        effects: &mut ClassicEffects<W>,
    ) {
        if let Some(waiter) = self.take_join_waiter(now) {
            effects.push(ClassicEffect::refuse_join(waiter, error, id));
        }
        if let Some(waiter) = self.take_sync_waiter(now) {
            effects.push(ClassicEffect::Respond(
                waiter,
                ClassicResponse::Sync(Err(error)),
            ));
        }
    }

    pub fn supports_protocol(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| name == protocol)
    }

    /// The subscription for `protocol`; empty if the member does not support it.
    pub fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let found = self
            .protocols
            .iter()
            .find(|(name, _)| Some(name.as_str()) == protocol);
        found
            .map(|(_, metadata)| metadata.clone())
            .unwrap_or_default()
    }

    /// The topics of a consumer's subscription for `protocol`. `None` if it cannot be read.
    pub(super) fn subscribed_topics(&self, protocol: Option<&str>) -> Option<BTreeSet<String>> {
        subscribed_topics(&self.metadata(protocol)).map(BTreeSet::from_iter)
    }

    /// Approximate size of the member in the group's record, without its id and assignment.
    pub fn size_bytes(&self) -> usize {
        let instance = self.group_instance_id.as_ref().map_or(0, String::len);
        let strings = instance + self.client_id.len() + self.client_host.len();
        MEMBER_OVERHEAD_BYTES + strings + protocols_size_bytes(&self.protocols)
    }

    /// The member as stored in the group's record.
    pub fn to_value(
        &self,
        id: &str,
        protocol: Option<&str>,
        assignment: Bytes,
    ) -> GroupMemberValue {
        GroupMemberValue {
            member_id: id.to_owned(),
            group_instance_id: self.group_instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: duration_to_millis(self.rebalance_timeout),
            session_timeout_ms: duration_to_millis(self.session_timeout),
            subscription: self.metadata(protocol),
            assignment,
        }
    }

    /// Restores a member from the group's record.
    pub fn from_value(value: GroupMemberValue, protocol: &str) -> ClassicMember<W> {
        let session_timeout = duration_from_millis(value.session_timeout_ms);
        ClassicMember {
            group_instance_id: value.group_instance_id,
            client_id: value.client_id,
            client_host: value.client_host,
            session_timeout,
            rebalance_timeout: duration_from_millis(value.rebalance_timeout_ms),
            protocols: vec![(protocol.to_owned(), value.subscription)],
            may_have_other_protocols: true,
            assignment: value.assignment,
            deadline: None,
            is_new: false,
            sync_pending: false,
            awaiting_join: None,
            awaiting_sync: None,
        }
    }
}

impl ClassicJoinRequest {
    /// Approximate size of the member in the group's record.
    pub(super) fn size_bytes(&self) -> usize {
        let instance = self.group_instance_id.as_ref().map_or(0, String::len);
        let id = self.member_id.len().max(self.new_member_id.len());
        let strings = id + instance + self.client_id.len() + self.client_host.len();
        MEMBER_OVERHEAD_BYTES + strings + protocols_size_bytes(&self.protocols)
    }
}

/// Only the subscription for one protocol is stored, and any may be chosen. A name is not stored with the member, and
/// counts only so that long ones cannot fill the memory.
fn protocols_size_bytes(protocols: &[(String, Bytes)]) -> usize {
    protocols
        .iter()
        .map(|(name, metadata)| name.len().max(metadata.len()))
        .max()
        .unwrap_or(0)
}

/// Chooses the protocol that all members support and most of them prefer. A tie is decided by the order in the list of
/// `tie_breaker`, so that every coordinator makes the same choice.
pub(super) fn select_protocol<W>(
    members: &BTreeMap<String, ClassicMember<W>>,
    tie_breaker: Option<&str>,
) -> Option<String> {
    let deciding_member = tie_breaker
        .and_then(|id| members.get(id))
        .or_else(|| members.values().next())?;
    let candidates: Vec<&str> = deciding_member
        .protocols
        .iter()
        .map(|(name, _)| name.as_str())
        .filter(|name| {
            members
                .values()
                .all(|member| member.supports_protocol(name))
        })
        .collect();
    let mut votes = vec![0usize; candidates.len()];
    for member in members.values() {
        let vote = member
            .protocols
            .iter()
            .find_map(|(name, _)| candidates.iter().position(|candidate| candidate == name));
        if let Some(votes) = vote.and_then(|at| votes.get_mut(at)) {
            *votes += 1;
        }
    }
    let most = votes.iter().copied().max()?;
    let winner = votes.iter().position(|count| *count == most)?;
    candidates.get(winner).map(|name| (*name).to_owned())
}
