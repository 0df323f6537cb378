//! What brokers keep of a client's fetch session. The gateway sends a broker only what has changed, and leaves the
//! partitions that are *settled* there alone until something *wakes* them (docs/design/requests.md).
//!
//! Invariant: after a request, the broker has the same partitions in the same order as a full request would name.
//! A session is continued only after its last request was answered, so after any doubt the next request is full.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use chronik_proto::v1;
use chronik_types::id::BrokerId;

use super::partition::{KeptAtBroker, PartitionKey, Slot};
use crate::error::ErrorCode;
use crate::leader_router::ChangeCursor;
use crate::protocol::produce::TopicKey;

/// Belongs to a client's session, or to its fetch while that runs.
#[derive(Debug, Default)]
pub struct BrokerSessions {
    pub by_broker: BTreeMap<BrokerId, BrokerSession>,
    /// Of the last fetch.
    pub conditions: FetchConditions,
    pub route_changes: ChangeCursor,
}

/// What decides on many partitions at once. If any of it changes, all partitions are due.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FetchConditions {
    pub read_committed: bool,
    pub denied: HashMap<Arc<TopicKey>, ErrorCode>,
    /// Each broker, whether it is reachable, and whether it is in the client's rack.
    pub brokers: Vec<(BrokerId, bool, bool)>,
}

/// The gateway's side of the session at one broker. The default is one that has not begun.
#[derive(Debug, Default)]
pub struct BrokerSession {
    id: Bytes,
    state: State,
    /// By Raft group, with whether the broker serves the partition as a follower.
    settled: BTreeMap<u64, (PartitionKey, bool)>,
    settled_follower_count: usize,
    /// Raft groups that the next request removes.
    forgotten: Vec<u64>,
    /// Place and Raft group of the partition that was last added. The broker can add others only behind it.
    last: (u64, u64),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// The next request is full.
    #[default]
    Empty,
    Asked,
    Answered,
}

impl BrokerSessions {
    /// Whether the broker has a session that the next request can continue.
    pub fn has(&self, broker_id: BrokerId) -> bool {
        let session = self.by_broker.get(&broker_id);
        session.is_some_and(|session| session.state == State::Answered)
    }

    pub fn settled_count(&self) -> usize {
        self.by_broker.values().map(|one| one.settled.len()).sum()
    }

    /// Settles a partition if its client has read all of it, and its broker needs no update about it.
    pub fn try_settle(&mut self, key: &PartitionKey, slot: &Slot) -> bool {
        let (Some(kept), Some([high_watermark, last_stable_offset, _])) = (slot.kept, slot.sent)
        else {
            return false;
        };
        let end = match self.conditions.read_committed {
            true => last_stable_offset,
            false => high_watermark,
        };
        // A broker does not report again the records for which an answer had no room.
        if !kept.is_current || kept.has_moved || slot.ask.fetch_offset < end {
            return false;
        }
        let session = self.by_broker.get_mut(&kept.broker_id);
        let session = session.expect("a partition is kept only by a broker with a session");
        let settled = (key.clone(), kept.from_follower);
        session.settled.insert(kept.raft_group_id, settled);
        session.settled_follower_count += usize::from(kept.from_follower);
        true
    }

    /// `None` if the partition is not settled at this broker.
    pub fn wake(&mut self, broker_id: BrokerId, raft_group_id: u64) -> Option<PartitionKey> {
        self.by_broker.get_mut(&broker_id)?.wake(raft_group_id)
    }

    pub fn wake_groups(&mut self, raft_group_ids: &[u64]) -> Vec<PartitionKey> {
        let mut woken = Vec::new();
        for session in self.by_broker.values_mut() {
            woken.extend(raft_group_ids.iter().filter_map(|id| session.wake(*id)));
        }
        woken
    }

    pub fn wake_all(&mut self) -> Vec<PartitionKey> {
        let sessions = self.by_broker.values_mut();
        sessions.flat_map(BrokerSession::wake_all).collect()
    }

    /// Removes a partition from its broker's session with the next request.
    pub fn forget(&mut self, kept: KeptAtBroker) {
        if let Some(session) = self.by_broker.get_mut(&kept.broker_id) {
            session.wake(kept.raft_group_id);
            session.forgotten.push(kept.raft_group_id);
        }
    }
}

impl BrokerSession {
    pub fn has_begun(&self) -> bool {
        !self.id.is_empty()
    }

    pub fn awaits_answer(&self) -> bool {
        self.state == State::Asked
    }

    pub fn settled_groups(&self) -> impl ExactSizeIterator<Item = u64> {
        self.settled.keys().copied()
    }

    pub fn settled_follower_count(&self) -> usize {
        self.settled_follower_count
    }

    /// Whether a request can give the broker this partition at its place, without naming all others.
    pub fn can_place(&self, slot: &Slot) -> bool {
        slot.kept.is_some() || slot.place > self.last.0
    }

    pub fn wake(&mut self, raft_group_id: u64) -> Option<PartitionKey> {
        let (key, from_follower) = self.settled.remove(&raft_group_id)?;
        self.settled_follower_count -= usize::from(from_follower);
        Some(key)
    }

    /// Makes the next request full, and returns the partitions that were settled. The id stays, so that the request
    /// replaces the broker's session. Otherwise a client that leaves out a broker's partitions now and then would fill
    /// that broker's pool with abandoned sessions.
    pub fn restart(&mut self) -> Vec<PartitionKey> {
        (self.state, self.forgotten, self.last) = Default::default();
        self.wake_all()
    }

    /// Makes `start` the next request of this session. Each due partition has to be passed to `add` then, in order.
    pub fn begin_request(&mut self, start: &mut v1::FetchStart) {
        let forgotten = std::mem::take(&mut self.forgotten);
        if std::mem::replace(&mut self.state, State::Asked) == State::Answered {
            start.session = Some(v1::FetchSessionChange {
                session_id: self.id.clone(),
                forgotten,
                partitions: Vec::new(),
            });
        } else {
            start.begins_session = true;
            start.replaced_session_id = std::mem::take(&mut self.id);
        }
    }

    /// Adds to `start` what the broker lacks of a partition, and notes in `slot` that the broker keeps it.
    pub fn add(
        &mut self,
        start: &mut v1::FetchStart,
        broker_id: BrokerId,
        ask: v1::PartitionFetch,
        slot: &mut Slot,
    ) {
        let group = ask.raft_group_id;
        let mut kept = slot.kept.filter(|_| start.session.is_some());
        let is_last = kept.is_none_or(|kept| kept.has_moved);
        // The broker moves a partition to the end if it is forgotten and added again.
        if let Some(change) = &mut start.session
            && kept
                .take_if(|kept| kept.has_moved && self.last.1 != group)
                .is_some()
        {
            change.forgotten.push(group);
        }
        if is_last {
            self.last = (slot.place, group);
        }
        let is_current =
            kept.is_some_and(|kept| kept.is_current && kept.from_follower == ask.from_follower);
        match &mut start.session {
            _ if is_current => {}
            Some(change) => change.partitions.push(ask),
            None => start.partitions.push(ask),
        }
        slot.kept = Some(KeptAtBroker {
            broker_id,
            raft_group_id: group,
            from_follower: ask.from_follower,
            is_current,
            has_moved: false,
        });
    }

    /// Takes the session id of an answer.
    pub fn answered(&mut self, session_id: &[u8]) {
        // Copy the id: the original is a slice that would keep the whole answer in memory.
        self.id = Bytes::copy_from_slice(session_id);
        self.state = State::Answered;
    }

    fn wake_all(&mut self) -> Vec<PartitionKey> {
        self.settled_follower_count = 0;
        let settled = std::mem::take(&mut self.settled).into_values();
        settled.map(|(key, _)| key).collect()
    }
}
