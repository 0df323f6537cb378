//! A long poll that stays at its broker from one fetch of a client to the next (docs/design/requests.md).
//!
//! Invariant: it belongs to the client's connection, and not to its session. So it ends with the connection, and gives
//! back its memory then.

use std::fmt;

use bytes::Bytes;
use chronik_proto::v1;
use chronik_types::id::BrokerId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::leader_router::{FetchTraffic, PendingResponse};
use crate::memory::fetch::FetchMemory;

pub struct OpenPoll {
    pub broker_id: BrokerId,
    pub request: PollRequest,
    pub response: PendingResponse<FetchTraffic>,
    /// For the response, which may arrive at any time.
    pub _memory: FetchMemory,
}

/// What a long poll has asked for.
pub struct PollRequest {
    /// The id with which it has continued the broker's session.
    pub session_id: Bytes,
    /// The partitions that it has changed in that session.
    pub named: Vec<v1::PartitionFetch>,
    /// The client's minimum, for all brokers together.
    pub min_bytes: usize,
    pub max_bytes: usize,
    /// The most that the response can have, with a first batch above `max_bytes`.
    pub response_max_bytes: usize,
    pub read_committed: bool,
    pub expires_at: Instant,
}

/// The polls that the last fetch of a connection has left open.
#[derive(Default)]
pub struct OpenPolls(Mutex<Vec<OpenPoll>>);

impl OpenPolls {
    pub fn take(&self) -> Vec<OpenPoll> {
        std::mem::take(&mut *self.0.lock())
    }

    pub fn store(&self, polls: Vec<OpenPoll>) {
        *self.0.lock() = polls;
    }
}

impl fmt::Debug for OpenPolls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} open polls", self.0.lock().len())
    }
}
