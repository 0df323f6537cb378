//! Mirrors, which copy topics of another cluster: their settings, their progress, and switches between the clusters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

/// In all patterns, `*` matches any text, and every other character matches itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMirror {
    pub name: String,
    /// `host:port` of some Kafka listeners of the source.
    pub source: Vec<String>,
    /// The name of credentials that the controllers and brokers have. Without it: no TLS and no login.
    pub credentials: Option<String>,
    /// Patterns of the topics to copy. Internal topics are never copied.
    pub topics: Vec<String>,
    #[serde(default)]
    pub exclude_topics: Vec<String>,
    /// Patterns of the groups whose offsets are copied. Default: all.
    pub groups: Option<Vec<String>>,
    #[serde(default)]
    pub exclude_groups: Vec<String>,
    /// Copy ACLs too.
    #[serde(default)]
    pub acls: bool,
    /// Limit for all brokers together.
    pub bytes_per_second: Option<u64>,
    /// For new mirror topics. Default: this cluster's.
    pub replication_factor: Option<i16>,
    /// For new mirror topics: configs that are not copied, such as `remote.storage.enable`.
    #[serde(default)]
    pub topic_configs: BTreeMap<String, String>,
}

/// Absent fields stay as they are. Topics that are being copied go on, whatever the new patterns are.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MirrorChange {
    /// Other addresses of the same cluster.
    pub source: Option<Vec<String>>,
    /// Empty: none.
    pub credentials: Option<String>,
    pub topics: Option<Vec<String>>,
    pub exclude_topics: Option<Vec<String>>,
    pub groups: Option<Vec<String>>,
    pub exclude_groups: Option<Vec<String>>,
    pub acls: Option<bool>,
    /// 0: no limit.
    pub bytes_per_second: Option<u64>,
    /// -1: this cluster's default.
    pub replication_factor: Option<i16>,
    pub topic_configs: Option<BTreeMap<String, String>>,
    /// Let failed partitions try again. They fail again if the cause is still there.
    #[serde(default)]
    pub retry: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Mirrors {
    pub mirrors: Vec<Mirror>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct Mirror {
    pub name: String,
    /// `active`, or `stopped` after a switch of all its topics. A stopped mirror does not contact its source.
    pub state: String,
    pub source: Vec<String>,
    pub source_cluster_id: String,
    pub credentials: Option<String>,
    pub topics: Vec<String>,
    pub exclude_topics: Vec<String>,
    pub groups: Vec<String>,
    pub exclude_groups: Vec<String>,
    pub acls: bool,
    pub bytes_per_second: Option<u64>,
    pub replication_factor: Option<i16>,
    pub topic_configs: BTreeMap<String, String>,
    pub topic_count: usize,
    pub progress: MirrorProgress,
    /// When topics, configs, group offsets and ACLs were last read without an error, in milliseconds since 1970.
    pub synced_ms: Option<i64>,
    /// What the last sync could not copy.
    pub findings: Vec<MirrorFinding>,
}

/// Totals over partitions. A lag is null while it is unknown for a partition that has not stopped.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MirrorProgress {
    pub partition_count: usize,
    pub failed_count: usize,
    /// Partitions that take writes.
    pub stopped_count: usize,
    /// Partitions whose leader did not respond.
    pub unknown_count: usize,
    /// The sum.
    pub lag_offsets: Option<i64>,
    /// The highest.
    pub lag_seconds: Option<f64>,
    /// Offsets that the source deleted before they were copied.
    pub lost_offsets: i64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MirrorTopicQuery {
    /// Only topics that match this pattern.
    pub topic: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MirrorReadinessQuery {
    /// Patterns, comma-separated. Default: all that the mirror covers.
    pub topics: Option<String>,
}

/// What would be left behind by a switch, apart from the records that are on their way.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MirrorReadiness {
    /// `ready`; `pending` if all blockers may pass by themselves; or `blocked`.
    pub outcome: String,
    /// Blockers first.
    pub findings: Vec<MirrorFinding>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MirrorTopics {
    /// By name.
    pub topics: Vec<MirrorTopic>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MirrorTopic {
    pub name: String,
    pub source_topic_id: Uuid,
    /// `copying`, `held` (read-only, while it is reversed), `stopping` or `stopped` (an ordinary topic).
    pub state: String,
    pub progress: MirrorProgress,
    pub partitions: Vec<MirrorPartition>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct MirrorPartition {
    pub partition: i32,
    /// A state of topics, `starting`, `failed`, or `unknown` if its leader did not respond.
    pub state: String,
    /// Why it has failed, or why its last fetch did.
    pub reason: Option<String>,
    /// The source's records below this offset are copied.
    pub end_offset: Option<i64>,
    /// As of the last contact.
    pub source_end_offset: Option<i64>,
    pub lag_offsets: Option<i64>,
    /// Time since the copy last had all that the source had.
    pub lag_seconds: Option<f64>,
    /// Time since the source last responded.
    pub contact_seconds: Option<f64>,
    /// Offsets that the source deleted before they were copied.
    pub lost_offsets: i64,
    /// A failover aborts them.
    pub open_transaction_count: u32,
}

/// Something that is not copied, or that stands in the way of a switch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorFinding {
    /// `blocker`, `warning` or `info`.
    pub severity: String,
    /// Such as `topic-exists` or `source-moving`.
    pub kind: String,
    pub message: String,
    /// The first 20 topics, partitions, groups or principals that it applies to.
    pub subjects: Vec<String>,
    /// The number of all subjects.
    pub count: usize,
}

/// A promotion or a failover. Repeating it does no harm.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMirrorSwitch {
    /// Patterns. Default: all topics.
    pub topics: Option<Vec<String>>,
    /// Names of the topics that the source now copies from this cluster. A promotion does not report their growth.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copied_back: Vec<String>,
    /// From a dry run. The request is refused if it would switch other topics than that has listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan_id: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
    /// Longest wait for the copy to catch up, and then for the partitions to stop. Default 30,000, at most 600,000.
    pub timeout_ms: Option<u64>,
}

/// Turns topics of this cluster into mirrors of their copies. Promote the copies afterwards.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMirrorReversal {
    /// The mirror that this cluster gets. Its source is the cluster with the copies. If it exists, it keeps its
    /// settings, except for the addresses and the credentials. An active one adds these patterns of topics and `acls`
    /// to its own, and a stopped one replaces its own.
    #[serde(deserialize_with = "crate::request::object")]
    pub mirror: NewMirror,
    /// The id of the cluster with the copies.
    pub source_cluster_id: String,
    /// The `source_topic_id` of each copy. All must be in the state `copying`.
    pub topic_ids: Vec<Uuid>,
    /// After a failover: only make the topics read-only. The mirror copies each of them once it is deleted here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hold_only: bool,
    #[serde(default)]
    pub dry_run: bool,
    /// Longest wait for the copies to catch up while the topics take writes, and then for the last records. Default
    /// 30,000, at most 600,000.
    pub timeout_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MirrorSwitch {
    /// `done`. `pending`: decided, and the cluster completes it by itself. Of a dry run: `ready` or `blocked`.
    pub outcome: String,
    pub findings: Vec<MirrorFinding>,
    pub topics: Vec<MirrorTopic>,
    /// Only of a dry run. It stands for the list of topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan_id: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMirrorCheck {
    pub source: Vec<String>,
    pub credentials: Option<String>,
    /// Patterns. Default: all topics.
    pub topics: Option<Vec<String>>,
    #[serde(default)]
    pub exclude_topics: Vec<String>,
}

/// What a source cluster has, and what of it will not carry over.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MirrorCheck {
    pub source_cluster_id: String,
    pub broker_count: usize,
    pub topic_count: usize,
    pub partition_count: usize,
    pub group_count: usize,
    pub acl_count: usize,
    /// Blockers first.
    pub findings: Vec<MirrorFinding>,
}
