//! One member of a classic consumer group, and how members choose their common protocol.
//!
//! Invariant: a member waits for at most one answer to JoinGroup and one to SyncGroup. A second call replaces the
//! first. A member that waits for no answer has a deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{Effect, GroupError, JoinRequest, NEW_MEMBER_JOIN_TIMEOUT, Now, Out, Reply};
use crate::consumer_group::config::{millis, whole_millis};
use crate::consumer_group::records::MemberValue;
use crate::runtime::Moment;

/// Size of a member's numbers and length fields in the group's record.
const MEMBER_OVERHEAD_BYTES: usize = 24;

/// Owned by its group. `W` stands for a waiting call.
#[derive(Debug)]
pub struct Member<W> {
    pub group_instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
    /// The member's assignors in order of preference, with its subscription for each.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    /// When the member is considered dead. None while it waits for the coordinator's answer.
    pub deadline: Option<Moment>,
    /// The member has not been answered yet. It does not have its id, so it cannot send heartbeats.
    pub is_new: bool,
    /// The member has not sent SyncGroup in this generation yet.
    pub sync_pending: bool,
    pub awaiting_join: Option<W>,
    pub awaiting_sync: Option<W>,
}

impl<W> Member<W> {
    pub fn is_static(&self) -> bool {
        self.group_instance_id.is_some()
    }

    pub fn is_awaiting(&self) -> bool {
        self.awaiting_join.is_some() || self.awaiting_sync.is_some()
    }

    pub(super) fn restart_session(&mut self, now: Now) {
        let timeout = match self.is_new {
            true => NEW_MEMBER_JOIN_TIMEOUT,
            false => self.session_timeout,
        };
        self.deadline = Some(now.moment + timeout);
    }

    /// Takes the waiting JoinGroup in order to answer it. The session starts again with every answer.
    pub(super) fn take_join(&mut self, now: Now) -> Option<W> {
        let waiter = self.awaiting_join.take()?;
        self.restart_session(now);
        Some(waiter)
    }

    /// Like `take_join`, for SyncGroup.
    pub(super) fn take_sync(&mut self, now: Now) -> Option<W> {
        let waiter = self.awaiting_sync.take()?;
        self.restart_session(now);
        Some(waiter)
    }

    /// Answers the member's waiting calls with an error.
    pub(super) fn refuse_waiting(
        &mut self,
        now: Now,
        id: &str,
        error: GroupError,
        out: &mut Out<W>,
    ) {
        if let Some(waiter) = self.take_join(now) {
            out.push(Effect::refuse_join(waiter, error, id));
        }
        if let Some(waiter) = self.take_sync(now) {
            out.push(Effect::Reply(waiter, Reply::Sync(Err(error))));
        }
    }

    pub fn supports(&self, protocol: &str) -> bool {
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

    /// Approximate size of the member in the group's record, without its id and assignment.
    pub fn size_bytes(&self) -> usize {
        let instance = self.group_instance_id.as_ref().map_or(0, String::len);
        let strings = instance + self.client_id.len() + self.client_host.len();
        MEMBER_OVERHEAD_BYTES + strings + protocols_size_bytes(&self.protocols)
    }

    /// The member as stored in the group's record.
    pub fn to_value(&self, id: &str, protocol: Option<&str>, assignment: Bytes) -> MemberValue {
        MemberValue {
            member_id: id.to_owned(),
            group_instance_id: self.group_instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: whole_millis(self.rebalance_timeout),
            session_timeout_ms: whole_millis(self.session_timeout),
            subscription: self.metadata(protocol),
            assignment,
        }
    }

    /// Restores a member from the group's record.
    pub fn from_value(value: MemberValue, protocol: &str) -> Member<W> {
        let session_timeout = millis(value.session_timeout_ms);
        Member {
            group_instance_id: value.group_instance_id,
            client_id: value.client_id,
            client_host: value.client_host,
            session_timeout,
            rebalance_timeout: millis(value.rebalance_timeout_ms),
            protocols: vec![(protocol.to_owned(), value.subscription)],
            assignment: value.assignment,
            deadline: None,
            is_new: false,
            sync_pending: false,
            awaiting_join: None,
            awaiting_sync: None,
        }
    }
}

impl JoinRequest {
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
pub(super) fn elect_protocol<W>(
    members: &BTreeMap<String, Member<W>>,
    tie_breaker: Option<&str>,
) -> Option<String> {
    let judge = tie_breaker
        .and_then(|id| members.get(id))
        .or_else(|| members.values().next())?;
    let candidates: Vec<&str> = judge
        .protocols
        .iter()
        .map(|(name, _)| name.as_str())
        .filter(|name| members.values().all(|member| member.supports(name)))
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
