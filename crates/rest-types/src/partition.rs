//! Partitions, their states, and elections of their leaders.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use crate::{CatchUp, Problem};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Partition {
    pub partition: i32,
    /// Identifies the partition in the brokers' log lines and data folders.
    pub raft_group_id: u64,
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// Brokers of the assignment, preferred leader first.
    pub replicas: Vec<i32>,
    /// For an offline partition, these are the replicas that were last in sync.
    pub isr: Vec<i32>,
    /// It takes no writes: there is no live leader, or the leader has no majority or a full disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
    /// Brokers that get a replica by a move. They are also in `replicas` once the move is active.
    pub adding: Vec<i32>,
    /// Brokers that lose their replica by a move. They are still in `replicas`.
    pub removing: Vec<i32>,
    /// The assignment after the move. Absent if there is no move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Vec<i32>>,
}

/// A state of a partition that needs attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionState {
    /// Fewer replicas in sync than assigned.
    UnderReplicated,
    /// Fewer replicas in sync than `min.insync.replicas`: acks=all is refused.
    UnderMinIsr,
    /// Exactly `min.insync.replicas` in sync: if one more is lost, acks=all is refused.
    AtMinIsr,
    /// Takes no writes: there is no live leader, or the leader has no majority or a full disk.
    Offline,
    /// Replicas are being moved, or wait to be moved.
    Reassigning,
    /// Led, but not by its preferred leader.
    NotPreferredLeader,
}

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PartitionQuery {
    /// Only partitions of this topic.
    pub topic: Option<String>,
    /// Only partitions in this state.
    pub state: Option<PartitionState>,
    /// Only partitions with a replica on this broker.
    pub broker: Option<i32>,
    /// Only partitions of internal topics, or only the others. Without it, those of internal topics come last.
    pub internal: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Partitions {
    pub partitions: Vec<PartitionOfTopic>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionOfTopic {
    pub topic: String,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    pub min_insync_replicas: usize,
    #[serde(flatten)]
    pub partition: Partition,
    /// The replicas on running brokers that are behind or being repaired. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catch_ups: Vec<CatchUp>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionRef {
    pub topic: String,
    pub partition: i32,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewElections {
    /// Null: all partitions that are not led by their preferred leader.
    #[serde(default, deserialize_with = "crate::request::optional_objects")]
    pub partitions: Option<Vec<PartitionRef>>,
    /// Always refused: unclean elections are not supported.
    #[serde(default)]
    pub unclean: bool,
    /// Milliseconds to wait for the leaders. Default 10,000.
    pub timeout_ms: Option<u32>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionResults {
    pub partitions: Vec<PartitionResult>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionResult {
    pub topic: String,
    pub partition: i32,
    /// Why the partition was refused; null if it was accepted.
    pub problem: Option<Problem>,
}
