//! One partition of a fetch: what the client asks for, what it was last sent, and what a broker keeps of it.

use std::sync::Arc;

use chronik_types::id::BrokerId;

use crate::protocol::fetch::PartitionFetched;
use crate::protocol::produce::TopicKey;

/// High watermark, last stable offset and log start offset.
pub type Offsets = [i64; 3];

/// A partition as its client names it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PartitionKey {
    pub topic: Arc<TopicKey>,
    pub index: i32,
}

/// What a client asks of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionAsk {
    pub fetch_offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
}

/// What a session stores for one partition. A fetch works on a copy, and stores it with its answer.
#[derive(Debug, Clone, Copy)]
pub struct Slot {
    pub ask: PartitionAsk,
    /// Partitions get their bytes in the order of their places.
    pub place: u64,
    /// As in the client's last answer. `None`: the next answer contains the partition.
    pub sent: Option<Offsets>,
    pub kept: Option<KeptAtBroker>,
}

/// A partition in the session of a broker.
#[derive(Debug, Clone, Copy)]
pub struct KeptAtBroker {
    pub broker_id: BrokerId,
    pub raft_group_id: u64,
    pub from_follower: bool,
    /// The broker has the slot's `ask`, and has last reported its `sent`. Otherwise the next request names the
    /// partition, and so does its answer.
    pub is_current: bool,
    /// The slot has moved to the end since the broker's last request.
    pub has_moved: bool,
}

/// A partition that a fetch has to look at.
#[derive(Debug, Clone)]
pub struct WantedPartition {
    pub key: PartitionKey,
    pub slot: Slot,
}

/// A partition with its result, at the end of a fetch.
#[derive(Debug)]
pub struct AnsweredPartition {
    pub wanted: WantedPartition,
    pub answer: PartitionFetched,
    /// What the broker's session has last reported. The answer may be from a later request.
    pub reported: Option<Offsets>,
}

impl WantedPartition {
    /// A partition as a request names it.
    pub fn new(key: PartitionKey, ask: PartitionAsk, place: u64) -> Self {
        let slot = Slot {
            ask,
            place,
            sent: None,
            kept: None,
        };
        Self { key, slot }
    }
}

impl AnsweredPartition {
    /// What the client has been sent after this answer. `None` after an error, so that everything is sent again.
    pub fn sent(&self) -> Option<Offsets> {
        let answer = &self.answer;
        let offsets = [
            answer.high_watermark,
            answer.last_stable_offset,
            answer.log_start_offset,
        ];
        (answer.error_code == 0).then_some(offsets)
    }
}
