//! The overview of the cluster, and its settings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    pub cluster_id: String,
    /// Rises with every change of the metadata.
    pub revision: u64,
    /// The leading controller, as seen by this controller.
    pub controller_leader: Option<u64>,
    pub controller_count: usize,
    pub broker_count: usize,
    pub fenced_broker_count: usize,
    pub gateway_count: usize,
    pub topic_count: usize,
    pub partition_count: usize,
    pub leaderless_partition_count: usize,
    /// Partitions that take no writes, with those that have no leader.
    #[serde(default)]
    pub offline_partition_count: Option<usize>,
    pub under_replicated_partition_count: usize,
    /// Partitions whose replicas are being moved, or wait to be moved.
    pub reassigning_partition_count: usize,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterSettings {
    /// Most partitions whose replicas are moved at the same time.
    pub reassignment_parallel_max: u32,
    /// Bytes per second that one broker receives in copies of segment files; null if unlimited.
    pub reassignment_bytes_per_second: Option<u64>,
    /// Whether leadership returns to preferred leaders by itself.
    pub leader_balance_enable: bool,
    /// The limits on Kafka clients' connections that are set, by Kafka's names, such as `max.connections.per.ip`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub connection_limits: BTreeMap<String, String>,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterSettingsChange {
    pub reassignment_parallel_max: Option<u32>,
    /// 0 removes the limit.
    pub reassignment_bytes_per_second: Option<u64>,
    pub leader_balance_enable: Option<bool>,
    /// A value sets a limit, and null removes it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub connection_limits: BTreeMap<String, Option<String>>,
}
