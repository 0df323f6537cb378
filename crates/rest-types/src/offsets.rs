//! Offsets, sizes and Raft positions of a topic's partitions, as the brokers have them now. Null means unknown.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::CatchUp;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicOffsets {
    pub topic: String,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<uuid::Uuid>,
    pub partitions: Vec<PartitionOffsets>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// The numbers are the leader's.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionOffsets {
    pub partition: i32,
    pub leader: Option<i32>,
    /// It takes no writes: there is no live leader, or the leader has no majority or a full disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
    /// The first offset that can be read, on the disk or in the tier.
    pub start_offset: Option<i64>,
    /// The high watermark: consumers read below it.
    pub end_offset: Option<i64>,
    /// Below `end_offset` while a transaction is open.
    pub last_stable_offset: Option<i64>,
    /// Bytes of the records on the leader's disk.
    pub size_bytes: Option<u64>,
    /// In the order of the assignment.
    pub replicas: Vec<ReplicaOffsets>,
    /// The assignment after the move. Absent if there is no move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Vec<i32>>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplicaOffsets {
    pub broker_id: i32,
    pub in_sync: bool,
    /// The offset after the replica's last record, committed or not.
    pub log_end_offset: Option<i64>,
    /// Committed offsets that the replica lacks.
    pub lag: Option<u64>,
    pub size_bytes: Option<u64>,
    pub term: Option<u64>,
    pub last_log_index: Option<u64>,
    pub commit_index: Option<u64>,
    pub applied_index: Option<u64>,
    /// The replica has had no entry for the broker's `replication.rest-after-ms`.
    pub resting: Option<bool>,
    /// Absent unless the replica is behind or being repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUp>,
}
