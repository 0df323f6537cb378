//! What brokers keep of a client's fetch session. The gateway sends a broker only what has changed, and leaves the
//! partitions that are *parked* there alone until something *wakes* them (docs/design/requests.md).
//!
//! Invariant: after a request, the broker has the same partitions in the same order as a full request would name. A
//! session is continued only after its last request got a response, so after any doubt the next request is full.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use chronik_proto::v1;
use chronik_types::id::BrokerId;

use super::partition::{BrokerSessionEntry, CachedPartition, PartitionKey};
use crate::error::ErrorCode;
use crate::leader_router::RouteChangeCursor;
use crate::protocol::produce::TopicKey;

/// Belongs to a client's session, or to its fetch while that runs.
#[derive(Debug, Default)]
pub struct BrokerFetchSessions {
    pub by_broker: BTreeMap<BrokerId, BrokerFetchSession>,
    /// The conditions of the last fetch.
    pub conditions: FetchConditions,
    pub route_changes: RouteChangeCursor,
}

/// The conditions that affect many partitions at once. If any of them changes, all partitions are due.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FetchConditions {
    pub read_committed: bool,
    pub denied: HashMap<Arc<TopicKey>, ErrorCode>,
    /// Each broker, whether it is reachable, and whether it is in the client's rack.
    pub brokers: Vec<(BrokerId, bool, bool)>,
}

/// The gateway's side of the session at one broker. The default is one that has not begun.
#[derive(Debug, Default)]
pub struct BrokerFetchSession {
    id: Bytes,
    state: BrokerSessionState,
    /// By Raft group, with whether the broker serves the partition as a follower.
    parked: BTreeMap<u64, (PartitionKey, bool)>,
    parked_follower_count: usize,
    /// Raft groups that the next request removes.
    forgotten: Vec<u64>,
    /// The fetch order and Raft group of the partition that was added last. The broker can add others only behind it.
    last_added: (u64, u64),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum BrokerSessionState {
    /// The next request is full.
    #[default]
    Empty,
    AwaitingResponse,
    /// The last fetch has not waited for the response (`open_poll`). The next one continues that request, or ends it.
    LeftOpen,
    Established,
}

impl BrokerFetchSessions {
    /// Whether the broker has a session that the next request can continue.
    pub fn can_continue(&self, broker_id: BrokerId) -> bool {
        let session = self.by_broker.get(&broker_id);
        session.is_some_and(BrokerFetchSession::can_continue)
    }

    pub fn parked_count(&self) -> usize {
        self.by_broker.values().map(|one| one.parked.len()).sum()
    }

    /// Parks a partition if its client has read all of it, and its broker needs no update about it.
    pub fn try_park(&mut self, key: &PartitionKey, slot: &CachedPartition) -> bool {
        let Some(kept) = slot.at_broker else {
            return false;
        };
        // A broker does not report again the records that did not fit into a response.
        if !kept.is_current || kept.has_moved || !slot.is_at_end(self.conditions.read_committed) {
            return false;
        }
        let session = self.by_broker.get_mut(&kept.broker_id);
        let session = session.expect("a partition is kept only by a broker with a session");
        let parked = (key.clone(), kept.from_follower);
        session.parked.insert(kept.raft_group_id, parked);
        session.parked_follower_count += usize::from(kept.from_follower);
        true
    }

    /// `None` if the partition is not parked at this broker.
    pub fn wake(&mut self, broker_id: BrokerId, raft_group_id: u64) -> Option<PartitionKey> {
        self.by_broker.get_mut(&broker_id)?.wake(raft_group_id)
    }

    pub fn wake_raft_groups(&mut self, raft_group_ids: &[u64]) -> Vec<PartitionKey> {
        let mut woken = Vec::new();
        for session in self.by_broker.values_mut() {
            woken.extend(raft_group_ids.iter().filter_map(|id| session.wake(*id)));
        }
        woken
    }

    pub fn wake_all(&mut self) -> Vec<PartitionKey> {
        let sessions = self.by_broker.values_mut();
        sessions.flat_map(BrokerFetchSession::wake_all).collect()
    }

    /// Removes a partition from its broker's session with the next request.
    pub fn forget_partition(&mut self, kept: BrokerSessionEntry) {
        if let Some(session) = self.by_broker.get_mut(&kept.broker_id) {
            session.wake(kept.raft_group_id);
            session.forgotten.push(kept.raft_group_id);
        }
    }
}

impl BrokerFetchSession {
    pub fn has_begun(&self) -> bool {
        !self.id.is_empty()
    }

    pub fn awaits_response(&self) -> bool {
        self.state == BrokerSessionState::AwaitingResponse
    }

    /// The id with which the request that was left open has continued the session.
    pub fn open_poll_id(&self) -> Option<&Bytes> {
        (self.state == BrokerSessionState::LeftOpen).then_some(&self.id)
    }

    pub fn leave_open(&mut self) {
        self.state = BrokerSessionState::LeftOpen;
    }

    /// Whether the next request removes partitions.
    pub fn has_forgotten(&self) -> bool {
        !self.forgotten.is_empty()
    }

    pub fn parked_raft_groups(&self) -> impl ExactSizeIterator<Item = u64> {
        self.parked.keys().copied()
    }

    pub fn parked_follower_count(&self) -> usize {
        self.parked_follower_count
    }

    /// Whether a request can add this partition to the broker's session in fetch order, without naming all others.
    pub fn can_add_in_order(&self, slot: &CachedPartition) -> bool {
        slot.at_broker.is_some() || slot.fetch_order > self.last_added.0
    }

    pub fn wake(&mut self, raft_group_id: u64) -> Option<PartitionKey> {
        let (key, from_follower) = self.parked.remove(&raft_group_id)?;
        self.parked_follower_count -= usize::from(from_follower);
        Some(key)
    }

    /// Makes the next request full, and returns the partitions that were parked. The id stays, so that the request
    /// replaces the broker's session. Otherwise a client that leaves out a broker's partitions now and then would fill
    /// that broker's pool with abandoned sessions.
    pub fn restart(&mut self) -> Vec<PartitionKey> {
        (self.state, self.forgotten, self.last_added) = Default::default();
        self.wake_all()
    }

    /// Makes `start` the next request of this session. Each due partition has to be passed to `add_to_request` then, in
    /// order.
    pub fn begin_request(&mut self, start: &mut v1::FetchStart) {
        let forgotten = std::mem::take(&mut self.forgotten);
        let continues = self.can_continue();
        self.state = BrokerSessionState::AwaitingResponse;
        if continues {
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
    pub fn add_to_request(
        &mut self,
        start: &mut v1::FetchStart,
        broker_id: BrokerId,
        partition_fetch: v1::PartitionFetch,
        slot: &mut CachedPartition,
    ) {
        let group = partition_fetch.raft_group_id;
        let mut kept = slot.at_broker.filter(|_| start.session.is_some());
        let is_last = kept.is_none_or(|kept| kept.has_moved);
        // The broker moves a partition to the end if it is forgotten and added again.
        if let Some(change) = &mut start.session
            && kept
                .take_if(|kept| kept.has_moved && self.last_added.1 != group)
                .is_some()
        {
            change.forgotten.push(group);
        }
        if is_last {
            self.last_added = (slot.fetch_order, group);
        }
        let is_current = kept.is_some_and(|kept| kept.is_current_for(&partition_fetch));
        match &mut start.session {
            _ if is_current => {}
            Some(change) => change.partitions.push(partition_fetch),
            None => start.partitions.push(partition_fetch),
        }
        slot.at_broker = Some(BrokerSessionEntry {
            broker_id,
            raft_group_id: group,
            from_follower: partition_fetch.from_follower,
            is_current,
            has_moved: false,
        });
    }

    /// Stores the session id of a response.
    pub fn record_response(&mut self, session_id: &[u8]) {
        // Copy the id: the original is a slice that would keep the whole response in memory.
        self.id = Bytes::copy_from_slice(session_id);
        self.state = BrokerSessionState::Established;
    }

    fn can_continue(&self) -> bool {
        matches!(
            self.state,
            BrokerSessionState::Established | BrokerSessionState::LeftOpen
        )
    }

    fn wake_all(&mut self) -> Vec<PartitionKey> {
        self.parked_follower_count = 0;
        let parked = std::mem::take(&mut self.parked).into_values();
        parked.map(|(key, _)| key).collect()
    }
}
