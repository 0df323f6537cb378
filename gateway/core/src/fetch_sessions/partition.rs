//! One partition of a fetch: what the client asks for, what it was last sent, and what a broker keeps of it.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use chronik_proto::v1;
use chronik_types::id::BrokerId;

use crate::protocol::fetch::FetchPartitionResponse;
use crate::protocol::produce::TopicKey;

/// High watermark, last stable offset and log start offset.
pub type FetchWatermarks = [i64; 3];

/// A partition as its client names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionKey {
    pub topic: Arc<TopicKey>,
    pub index: i32,
}

/// What a client requests from one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionFetchParams {
    pub fetch_offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
}

/// What a session stores for one partition. A fetch works on a copy, and stores it with its response.
#[derive(Debug, Clone, Copy)]
pub struct CachedPartition {
    pub params: PartitionFetchParams,
    /// Partitions get their bytes in ascending order of this number.
    pub fetch_order: u64,
    /// The offsets in the client's last response. With `None`, the next response contains the partition.
    pub last_sent: Option<FetchWatermarks>,
    pub at_broker: Option<BrokerSessionEntry>,
}

/// A partition in the session of a broker.
#[derive(Debug, Clone, Copy)]
pub struct BrokerSessionEntry {
    pub broker_id: BrokerId,
    pub raft_group_id: u64,
    pub from_follower: bool,
    /// Whether the broker has the partition's `params`, and has last reported its `last_sent`. Otherwise the next
    /// request names the partition, and so does its response.
    pub is_current: bool,
    /// The partition has moved to the end of the fetch order since the broker's last request.
    pub has_moved: bool,
}

/// A partition that a fetch has to read.
#[derive(Debug, Clone)]
pub struct RequestedPartition {
    pub key: PartitionKey,
    pub cached: CachedPartition,
}

/// A partition with its result, at the end of a fetch.
#[derive(Debug)]
pub struct CompletedPartition {
    pub requested: RequestedPartition,
    pub response: FetchPartitionResponse,
    /// What the broker's session has last reported. The response may be from a later request.
    pub reported: Option<FetchWatermarks>,
}

/// A fetch hashes each due partition several times, and each write to the hasher has its price.
impl Hash for PartitionKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write(match &*self.topic {
            TopicKey::Name(name) => name.as_bytes(),
            TopicKey::Id(id) => id.as_bytes(),
        });
        hasher.write_i32(self.index);
    }
}

impl CachedPartition {
    /// Whether the client asks for what follows the end that it was last sent.
    pub fn is_at_end(&self, read_committed: bool) -> bool {
        self.last_sent
            .is_some_and(|[high_watermark, last_stable_offset, _]| {
                let end = if read_committed {
                    last_stable_offset
                } else {
                    high_watermark
                };
                self.params.fetch_offset >= end
            })
    }
}

impl BrokerSessionEntry {
    /// Whether a request to the broker may leave the partition out.
    pub fn is_current_for(&self, request: &v1::PartitionFetch) -> bool {
        self.is_current && self.from_follower == request.from_follower
    }
}

impl RequestedPartition {
    /// A partition as a request names it.
    pub fn new(key: PartitionKey, params: PartitionFetchParams, fetch_order: u64) -> Self {
        let cached = CachedPartition {
            params,
            fetch_order,
            last_sent: None,
            at_broker: None,
        };
        Self { key, cached }
    }
}

impl CompletedPartition {
    /// What the client has been sent after this response. `None` after an error, so that everything is sent again.
    pub fn sent_watermarks(&self) -> Option<FetchWatermarks> {
        let response = &self.response;
        let offsets = [
            response.high_watermark,
            response.last_stable_offset,
            response.log_start_offset,
        ];
        (response.error_code == 0).then_some(offsets)
    }
}
