//! One group with its members and offsets, and changes of its offsets.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

/// In a path, this stands for the query parameter `id`, if that is given.
pub const ID_IN_QUERY: &str = "-";

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct IdQuery {
    /// Replaces `-` in the path. A path cannot hold the empty id, `.` or `..`, and some proxies change `%2F`.
    pub id: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct GroupDeletionQuery {
    /// Only if the group has an offset in this many partitions.
    pub offset_count: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicPartitions {
    pub topic: String,
    pub partitions: Vec<i32>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupDetails {
    pub group_id: String,
    /// classic, consumer or share.
    pub group_type: String,
    /// Kafka's name of the state, such as Stable or Empty.
    pub state: String,
    /// Such as consumer or connect. Null for a group that only stores offsets.
    pub protocol_type: Option<String>,
    pub assignor: Option<String>,
    /// The broker that coordinates the group.
    pub coordinator: i32,
    /// Null for a classic group.
    pub group_epoch: Option<i32>,
    /// Sum over the partitions. Null if there is none, or if the lag of one is unknown.
    pub lag: Option<u64>,
    /// `lag` is not the whole truth: a leader did not respond, an offset is beyond the end, a share group has not
    /// fetched from a partition, or ACLs hide a topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lag_incomplete: bool,
    /// Sum over the partitions. Null if `lag` is.
    #[serde(default)]
    pub skipped_offsets: Option<u64>,
    pub members: Vec<GroupMember>,
    /// The partitions that have an offset or a member, by topic and number.
    pub partitions: Vec<GroupPartition>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// Null in a classic group.
    pub member_epoch: Option<i32>,
    /// Null if it is not in the format of consumers.
    pub assignment: Option<Vec<TopicPartitions>>,
    /// What the member has after the rebalance. Null in a classic group.
    pub target_assignment: Option<Vec<TopicPartitions>>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupPartition {
    pub topic: String,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    /// The committed offset, or a share group's start offset. Null if there is none.
    pub offset: Option<i64>,
    /// The log start offset. Null if the partition's leader does not respond.
    pub start_offset: Option<i64>,
    /// The high watermark. Null if the partition's leader does not respond.
    pub end_offset: Option<i64>,
    /// Offsets that the group has not finished, and that the log still has. Transaction markers count too. If a
    /// consumer owns the partition but has no offset: all offsets of the log.
    pub lag: Option<u64>,
    /// Offsets from the group's offset to the log start, which were deleted before the group read them. Null if `lag`
    /// is.
    #[serde(default)]
    pub skipped_offsets: Option<u64>,
    /// Where the oldest open transaction begins, unless the group has passed it. Consumers with `read_committed` stop
    /// there. `/v1/transactions` finds it by its topic and partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_transaction_offset: Option<i64>,
    /// The offset is above the end. Consumers then skip records, or fall back to their `auto.offset.reset`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub beyond_end: bool,
    /// The members that read the partition. Only a share group has more than one.
    pub member_ids: Vec<String>,
}

/// Needs exactly one of `to`, `to_offset`, `to_time_ms`, `shift_by`, `offsets` and `from_group`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewOffsetReset {
    /// Without it: all partitions of the topics in which the group has an offset. For `shift_by` and `from_group`,
    /// only the partitions that have one.
    #[serde(default, deserialize_with = "crate::request::optional_objects")]
    pub topics: Option<Vec<TopicSelection>>,
    /// earliest, latest or current. Where the group has no offset, `current` is the end if `topics` is given, and
    /// otherwise -1, so that the response can undo a later reset.
    pub to: Option<String>,
    pub to_offset: Option<i64>,
    /// To the first record at or after this time, or to the end if there is none. Milliseconds since 1970.
    pub to_time_ms: Option<i64>,
    /// Added to the group's offsets. A negative number goes back.
    pub shift_by: Option<i64>,
    /// An offset for each partition, in place of `topics`.
    #[serde(default, deserialize_with = "crate::request::optional_objects")]
    pub offsets: Option<Vec<NewGroupOffset>>,
    /// Copy the offsets of this group: all, or those in `topics`. Its members may run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_group: Option<String>,
    /// Create the group if it does not exist: consumer (for both protocols) or share.
    pub create: Option<String>,
    /// Only return the new offsets. This also works while the group has members.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicSelection {
    pub topic: String,
    /// The request is refused if the topic of this name has another id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    /// Without it: all partitions.
    pub partitions: Option<Vec<i32>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewGroupOffset {
    pub topic: String,
    pub partition: i32,
    /// -1 leaves the group without an offset in this partition.
    pub offset: i64,
    /// The request is refused if the topic of this name has another id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    /// The request is refused if the group has moved away from this offset. -1 stands for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_offset: Option<i64>,
}

impl NewGroupOffset {
    /// The offset that stands for none.
    pub const NO_OFFSET: i64 = -1;
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct OffsetReset {
    /// False for a dry run.
    pub executed: bool,
    /// A group with members allows only a dry run.
    pub member_count: usize,
    pub partitions: Vec<ResetPartition>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ResetPartition {
    pub topic: String,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    /// Null if the group had none.
    pub old_offset: Option<i64>,
    /// -1 stands for none.
    pub new_offset: i64,
    /// The log start offset.
    pub start_offset: i64,
    /// The high watermark.
    pub end_offset: i64,
    /// The requested offset is outside the log, so the new one is its start or end.
    pub clamped: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OffsetDeletion {
    /// For a share group, only whole topics.
    #[serde(deserialize_with = "crate::request::objects")]
    pub topics: Vec<TopicSelection>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedOffsets {
    /// The selected partitions that had an offset.
    pub topics: Vec<TopicPartitions>,
}
