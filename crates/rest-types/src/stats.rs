//! Rates, sizes and lag from the leading controller's sample, and their history. Null means unknown.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::Disk;

/// What clients wrote and read between the last two samples. Replication does not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Rates {
    pub records_in_per_second: Option<f64>,
    pub bytes_in_per_second: Option<f64>,
    pub bytes_out_per_second: Option<f64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct Stats {
    /// Milliseconds since 1970, by the leading controller's clock.
    pub sampled_at_ms: i64,
    /// Time between two samples.
    pub interval_ms: u64,
    pub cluster: ClusterStats,
    pub brokers: Vec<BrokerStats>,
    pub gateways: Vec<GatewayStats>,
}

/// Rates and free bytes are sums over the brokers that responded.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ClusterStats {
    #[serde(flatten)]
    pub rates: Rates,
    /// Bytes of all replicas on the disks, with their `.raft` files and indexes. Null if one of their brokers did not
    /// respond.
    pub disk_bytes: Option<u64>,
    /// Free bytes. A file system that brokers share counts once for each.
    pub available_bytes: Option<u64>,
    pub group_count: Option<u64>,
    /// Sum over all groups. Null while a part of it is unknown.
    pub lag: Option<u64>,
    /// The lag of a group is incomplete, or groups may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lag_incomplete: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct BrokerStats {
    pub broker_id: i32,
    #[serde(flatten)]
    pub rates: Rates,
    /// Bytes of its replicas, with their `.raft` files and indexes.
    pub disk_bytes: Option<u64>,
    /// Null if the broker did not respond.
    pub disk: Option<Disk>,
    /// Only for a broker with `wal-dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_disk: Option<Disk>,
    /// File system of the data folder, such as `ext4`. Null if the broker did not respond.
    pub file_system: Option<String>,
    /// Only for a broker with `wal-dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_file_system: Option<String>,
    /// Mean time of the WAL's syncs between the last two samples. If there were none: since the broker's start.
    pub fsync_ms: Option<f64>,
    /// Null if the broker did not respond.
    pub process: Option<ProcessUsage>,
}

/// The process of a broker or gateway.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ProcessUsage {
    /// Cores in use, as a mean over some seconds.
    pub cpu_cores: Option<f64>,
    /// Resident memory.
    pub memory_bytes: Option<u64>,
    /// Its `memory-budget-bytes`, or the default that it has derived from its container.
    pub memory_budget_bytes: Option<u64>,
    pub open_files: Option<u64>,
    pub open_files_max: Option<u64>,
    /// How far its clock is ahead of the controller's. The error is at most half of `round_trip_ms`.
    pub clock_offset_ms: Option<i64>,
    pub round_trip_ms: Option<u64>,
    /// When the first of its certificates expires, in milliseconds since 1970.
    pub certificate_expiry_ms: Option<i64>,
}

/// Bytes are those of whole requests and responses.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct GatewayStats {
    pub gateway_id: String,
    pub connection_count: Option<u64>,
    pub requests_per_second: Option<f64>,
    pub bytes_in_per_second: Option<f64>,
    pub bytes_out_per_second: Option<f64>,
    /// Null if the gateway has not reported yet.
    pub process: Option<ProcessUsage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SortOrder {
    Ascending,
    Descending,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TopicSort {
    Name,
    Partitions,
    Size,
    RecordsIn,
    BytesIn,
    BytesOut,
    Lag,
}

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TopicStatsQuery {
    /// Only this topic.
    pub topic: Option<String>,
    /// Only topics whose name contains this text, in any case.
    pub search: Option<String>,
    /// Only internal topics, or only the others.
    pub internal: Option<bool>,
    /// Only the topic of the built-in schema registry, or only the others.
    pub holds_schemas: Option<bool>,
    /// Wait for a sample that begins after this request. Otherwise the numbers can be a few seconds old.
    pub fresh: Option<bool>,
    /// Default: name. An unknown lag counts as the highest. Other unknown values come last.
    #[param(inline)]
    pub sort: Option<TopicSort>,
    /// Default: ascending for names, descending for numbers.
    #[param(inline)]
    pub order: Option<SortOrder>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicStatsList {
    /// Milliseconds since 1970, by the leading controller's clock.
    pub sampled_at_ms: i64,
    /// Topics that match, on all pages.
    pub total_count: usize,
    pub topics: Vec<TopicStats>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct TopicStats {
    pub name: String,
    pub topic_id: String,
    pub internal: bool,
    /// Its records go to the bucket, or come from there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiered: bool,
    /// The mirror that makes the topic read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<String>,
    /// The retention in force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<crate::TopicRetention>,
    /// The built-in registry keeps its schemas here, so the topic cannot be written to, grown or deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_schemas: bool,
    /// Share groups may write their dead letters to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_dead_letters: bool,
    pub partition_count: usize,
    pub replication_factor: usize,
    /// Partitions with fewer replicas in sync than assigned.
    pub under_replicated_count: usize,
    /// Partitions without a live leader.
    pub leaderless_count: usize,
    /// Partitions that take no writes, with those that have no leader.
    #[serde(default)]
    pub offline_count: Option<usize>,
    #[serde(flatten)]
    pub usage: TopicUsage,
}

/// What the sample has about a topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopicUsage {
    #[serde(flatten)]
    pub rates: Rates,
    /// Bytes of the records in one copy on the disks, without what is only in the tier.
    pub size_bytes: Option<u64>,
    /// Bytes of one copy, with what is only in the tier. The order by size uses it.
    pub total_bytes: Option<u64>,
    /// Bytes of all replicas with their `.raft` files and indexes. Null if one of their brokers did not respond.
    pub disk_bytes: Option<u64>,
    /// End offsets minus start offsets. With compaction or transactions, there are fewer records than that.
    pub offset_count: Option<u64>,
    /// Groups that have offsets or consumers in the topic.
    pub group_count: Option<u64>,
    /// The highest lag that a group has in the topic. Null without groups.
    pub lag: Option<u64>,
    /// The lag of a group is incomplete, or groups may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lag_incomplete: bool,
}

/// At most one of `broker`, `topic` and `group`. Without any: the cluster.
#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct HistoryQuery {
    pub broker: Option<i32>,
    pub topic: Option<String>,
    pub group: Option<String>,
    /// Only points after this time, in milliseconds since 1970.
    pub after_ms: Option<i64>,
}

/// Up to an hour. It starts again when another controller leads.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct History {
    /// Time between two samples.
    pub interval_ms: u64,
    /// Oldest first.
    pub points: Vec<HistoryPoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HistoryPoint {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// Null for a group.
    #[serde(flatten)]
    pub rates: Rates,
    /// Null for a group.
    pub disk_bytes: Option<u64>,
    /// Null for a broker.
    pub lag: Option<u64>,
    /// Only for a group.
    pub consumed_per_second: Option<f64>,
}
