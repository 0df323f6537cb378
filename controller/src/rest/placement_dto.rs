//! JSON of placement and operations: partitions by state, moves, elections, drains, settings.

use chronik_proto::v1;
use chronik_types::cluster_image as image;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::dto::Partition;
use super::error::Problem;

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
    pub min_insync_replicas: usize,
    #[serde(flatten)]
    pub partition: Partition,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionRef {
    pub topic: String,
    pub partition: i32,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewReassignments {
    pub partitions: Vec<NewReassignment>,
    /// Only check the request.
    #[serde(default)]
    pub validate_only: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewReassignment {
    pub topic: String,
    pub partition: i32,
    /// Brokers that should hold the partition, preferred leader first.
    pub replicas: Vec<i32>,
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

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Reassignments {
    pub reassignments: Vec<Reassignment>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A move of a partition's replicas.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    /// Brokers that hold the partition after the move, preferred leader first.
    pub target: Vec<i32>,
    /// Brokers that the partition returns to if the move is cancelled.
    pub original: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    /// False while the move is waiting.
    pub active: bool,
    /// Why the partition is moved: request, drain or balance.
    pub cause: String,
    /// Null until the partition's leader has reported progress.
    pub progress: Option<MoveProgress>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MoveProgress {
    /// Number of entries in the leader's log.
    pub log_entries: u64,
    pub replicas: Vec<ReplicaProgress>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplicaProgress {
    pub broker_id: i32,
    /// Entries of the leader's log that this replica still lacks; null if nothing is known about it yet.
    pub lag_entries: Option<u64>,
    /// The copy of segment files that the replica receives at the moment, if any.
    pub copy: Option<CopyProgress>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CopyProgress {
    /// Bytes received so far.
    pub copied_bytes: u64,
    /// Size of the whole copy.
    pub total_bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewElections {
    /// Null: all partitions that are not led by their preferred leader.
    pub partitions: Option<Vec<PartitionRef>>,
    /// Always refused: unclean elections are not supported.
    #[serde(default)]
    pub unclean: bool,
    /// Milliseconds to wait for the leaders. Default 10,000.
    pub timeout_ms: Option<u32>,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRebalance {
    /// Only return the moves, without requesting them.
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Rebalance {
    /// False for a dry run: the moves were not requested.
    pub executed: bool,
    pub moves: Vec<RebalanceMove>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RebalanceMove {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DrainKind {
    None,
    /// The broker should lead no partition.
    Leaders,
    /// The broker should hold no replica.
    Replicas,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewDrain {
    /// Move all replicas off the broker, not only leadership.
    #[serde(default)]
    pub decommission: bool,
}

/// What is left to do for a drain.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Drain {
    pub broker_id: i32,
    pub drain: DrainKind,
    /// Partitions that the broker leads.
    pub leader_count: usize,
    /// Partitions that have a replica on the broker.
    pub replica_count: usize,
    /// Those of them whose replica is being moved off the broker, or waits to be moved.
    pub moving_count: usize,
    /// Partitions that the broker leads and that no other broker could lead now.
    pub stuck_leader_count: usize,
    /// True if nothing is left to move.
    pub done: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterSettings {
    /// Most partitions whose replicas are moved at the same time.
    pub reassignment_parallel_max: u32,
    /// Bytes per second that one broker receives in copies of segment files; null if unlimited.
    pub reassignment_bytes_per_second: Option<u64>,
    /// Whether leadership returns to preferred leaders by itself.
    pub leader_balance_enable: bool,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterSettingsChange {
    pub reassignment_parallel_max: Option<u32>,
    /// 0 removes the limit.
    pub reassignment_bytes_per_second: Option<u64>,
    pub leader_balance_enable: Option<bool>,
}

impl From<v1::ReassignmentState> for Reassignment {
    fn from(state: v1::ReassignmentState) -> Self {
        use v1::reassignment::Cause;
        let moving = state.reassignment.unwrap_or_default();
        let cause = match moving.cause() {
            Cause::Request => "request",
            Cause::Drain => "drain",
            Cause::Balance => "balance",
        };
        let replica = |replica: v1::move_progress::Replica| ReplicaProgress {
            broker_id: replica.broker_id,
            lag_entries: replica.lag_entries,
            copy: replica.copy.map(|copy| CopyProgress {
                copied_bytes: copy.copied_bytes,
                total_bytes: copy.total_bytes,
            }),
        };
        let progress = state.progress.map(|progress| MoveProgress {
            log_entries: progress.log_entries,
            replicas: progress.replicas.into_iter().map(replica).collect(),
        });
        Self {
            topic: state.topic,
            partition: state.partition,
            adding: state.adding,
            removing: state.removing,
            active: moving.active,
            cause: cause.to_owned(),
            target: moving.target,
            original: moving.original,
            progress,
        }
    }
}

impl From<image::Drain> for DrainKind {
    fn from(drain: image::Drain) -> Self {
        match drain {
            image::Drain::None => Self::None,
            image::Drain::Leaders => Self::Leaders,
            image::Drain::Replicas => Self::Replicas,
        }
    }
}

impl From<v1::ClusterSettings> for ClusterSettings {
    fn from(settings: v1::ClusterSettings) -> Self {
        Self {
            reassignment_parallel_max: settings.reassignment_parallel_max,
            reassignment_bytes_per_second: settings.reassignment_bytes_per_second,
            leader_balance_enable: settings.leader_balance_enable,
        }
    }
}
