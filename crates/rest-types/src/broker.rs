//! Brokers and their drains.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{CatchUpSummary, ExtensibleEnum, HealthProblem};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Brokers {
    pub brokers: Vec<Broker>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Broker {
    pub broker_id: i32,
    pub rpc_address: String,
    pub rack: Option<String>,
    /// Registered, but not trusted to lead or serve.
    pub fenced: bool,
    /// What an operator is moving off the broker.
    #[schema(value_type = DrainKind)]
    pub drain: ExtensibleEnum<DrainKind>,
    pub broker_epoch: u64,
    pub incarnation_id: String,
    /// The partitions that it leads, without those that take no writes.
    pub leader_count: usize,
    pub replica_count: usize,
    /// Null if the broker does not respond.
    pub version: Option<String>,
    /// Only in the description of one broker, if it responds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
    /// Like `disk`, for a broker with `wal-dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_disk: Option<Disk>,
    /// Only in the description of one broker, if it has problems.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<HealthProblem>,
}

/// The file system of a broker's data folder or WAL folder.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct Disk {
    pub total_bytes: u64,
    pub available_bytes: u64,
    /// With less than this available, the disk counts as full.
    pub reserve_bytes: u64,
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

/// The search for last copies of tiered records on the disk of a decommissioned broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LastCopyCheck {
    /// The broker compares its logs with the bucket.
    Running,
    /// The broker keeps a log, or does not respond.
    Failed,
    /// The broker is fenced, and its disk counts as lost.
    Skipped,
}

/// What is left to do for a drain.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Drain {
    pub broker_id: i32,
    #[schema(value_type = DrainKind)]
    pub drain: ExtensibleEnum<DrainKind>,
    /// Partitions that the broker leads.
    pub leader_count: usize,
    /// Partitions that have a replica on the broker.
    pub replica_count: usize,
    /// Those of them whose replica is being moved off the broker, or waits to be moved.
    pub moving_count: usize,
    /// Partitions that the broker leads and that no other broker could lead now.
    pub stuck_leader_count: usize,
    /// Set while a decommissioned broker has no replicas, but may have the last copy of tiered records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// Set once a decommissioned broker has no replicas, unless its disk is known to have no last copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<LastCopyCheck>)]
    pub last_copy_check: Option<ExtensibleEnum<LastCopyCheck>>,
    /// True if nothing is left to move, or to wait for.
    pub done: bool,
    /// All moves of the cluster while a decommission has moves, and otherwise as in the cluster's health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUpSummary>,
}
