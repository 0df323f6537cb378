//! Moves of replicas, and rebalancing.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use crate::{CatchUp, CatchUpSummary};

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewReassignments {
    #[serde(deserialize_with = "crate::request::objects")]
    pub partitions: Vec<NewReassignment>,
    /// Only check the request.
    #[serde(default)]
    pub validate_only: bool,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewReassignment {
    pub topic: String,
    pub partition: i32,
    /// Brokers that should hold the partition, preferred leader first.
    pub replicas: Vec<i32>,
    /// The request is refused if the topic of this name has another id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    /// The move is refused unless these are the partition's `replicas`, or its `target` during another move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_from: Option<Vec<i32>>,
}

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CancelReassignmentsQuery {
    /// Only moves of this topic.
    pub topic: Option<String>,
    /// Only this partition of the topic.
    pub partition: Option<i32>,
    /// Only if the partition is moving to these brokers, such as `4,2,3`.
    pub target: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Reassignments {
    pub reassignments: Vec<Reassignment>,
    /// The new replicas of all moves, not only of this page. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUpSummary>,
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
    /// Why the partition is moved: request, drain or balance. By the balancer: heal, racks, disk or spread.
    pub cause: String,
    /// Null until the partition's leader has reported progress, and if the move adds no replica.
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
    /// What is left, and how long it will take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUp>,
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
pub struct NewRebalance {
    /// Only return the moves, without requesting them.
    pub dry_run: bool,
    /// Also move the replicas of topics that are excluded from balancing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub include_excluded: bool,
    /// Request these moves of a dry run, instead of planning again. Each needs `planned_from`.
    #[serde(
        default,
        deserialize_with = "crate::request::optional_objects",
        skip_serializing_if = "Option::is_none"
    )]
    pub moves: Option<Vec<NewReassignment>>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Rebalance {
    /// False for a dry run: the moves were not requested.
    pub executed: bool,
    /// Without those that were refused because their partition or a broker has changed since they were planned.
    pub moves: Vec<RebalanceMove>,
    /// The number of topics that the plan has left alone, because they are excluded from balancing.
    #[serde(default)]
    pub excluded_topic_count: usize,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RebalanceMove {
    pub topic: String,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
}
