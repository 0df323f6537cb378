//! Deletes the oldest records of a topic. Only gateways serve this route.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Raises the start offset of partitions. It can be repeated safely if `before_offset` is given.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordDeletion {
    /// At least one.
    #[serde(deserialize_with = "crate::request::objects")]
    pub partitions: Vec<PartitionCut>,
    /// Only report what would be deleted.
    #[serde(default)]
    pub validate_only: bool,
    /// Only if the topic has this id, and is not a later one of the same name. A preview returns it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
}

/// Where to cut one partition, or all.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartitionCut {
    /// Default: every partition of the topic. Those that end before the offset then lose all their records.
    pub partition: Option<i32>,
    /// Records below this offset are deleted. -1 is the partition's present end.
    pub before_offset: i64,
}

/// If a partition has an `error`, the response is a problem document that also has these fields.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedRecords {
    #[serde(default)]
    pub topic_id: Option<String>,
    /// In ascending order.
    pub partitions: Vec<DeletedRange>,
}

/// The offsets from `old_start_offset` to below `start_offset` are deleted, unless there is an `error`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedRange {
    pub partition: i32,
    pub old_start_offset: i64,
    /// The first offset that stays.
    pub start_offset: i64,
    /// The high watermark before the deletion.
    pub end_offset: i64,
    /// Why the deletion was not confirmed. It may have happened all the same.
    pub error: Option<String>,
}
