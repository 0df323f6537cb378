//! Topics and their configs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use crate::Partition;

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TopicIdQuery {
    /// Only if the topic has this id, and is not a later one of the same name.
    pub topic_id: Option<Uuid>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Topics {
    pub topics: Vec<TopicSummary>,
    /// `page_token` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicSummary {
    pub name: String,
    pub topic_id: String,
    pub partition_count: usize,
    pub replication_factor: usize,
    /// Partitions that take no writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offline_count: Option<usize>,
    /// Used by Chronik itself, such as `__consumer_offsets`.
    pub internal: bool,
    /// Its records go to the bucket, or come from there. Like `mirror` and `retention`, it needs a role, or an ACL that
    /// allows DESCRIBE_CONFIGS on the topic. If `retention` is absent, all three are unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiered: bool,
    /// The mirror that makes the topic read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<String>,
    /// The retention in force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<TopicRetention>,
    /// The built-in registry keeps its schemas here, so the topic cannot be written to, grown or deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_schemas: bool,
}

/// What a topic keeps, by the configs in force. A default that is set for a single broker is not shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicRetention {
    /// Whether `cleanup.policy` has `compact`.
    pub compacts: bool,
    /// Whether `cleanup.policy` has `delete`.
    pub deletes: bool,
    /// `retention.ms`. Null if no record is deleted for its age.
    pub time_ms: Option<u64>,
    /// `retention.bytes`, for each partition. Null if no record is deleted for the size.
    pub size_bytes: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Topic {
    pub name: String,
    pub topic_id: String,
    pub partition_count: usize,
    pub replication_factor: usize,
    pub internal: bool,
    /// Its records go to the bucket, or come from there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiered: bool,
    /// The mirror that makes the topic read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<String>,
    /// Only configs that are set for the topic. All others have their defaults.
    pub configs: BTreeMap<String, String>,
    /// Those of `configs` that are accepted for Kafka's tools, but change nothing here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub configs_without_effect: Vec<String>,
    /// Risks of the topic's layout, such as a replication factor of 2, and own configs that do not apply to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    pub partitions: Vec<Partition>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicConfigList {
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    /// By name.
    pub configs: Vec<TopicConfig>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicConfig {
    pub name: String,
    /// The value in force. A default that is set for a single broker is not shown.
    pub value: String,
    /// `topic`, `cluster` (set for all brokers) or `default`.
    pub source: String,
    /// False if it changes nothing in Chronik, or with the topic's `cleanup.policy`. `documentation` says why.
    pub has_effect: bool,
    pub documentation: String,
}

/// A topic to create. Without `partition_count` or `replication_factor`, the cluster's defaults apply.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    pub name: String,
    pub partition_count: Option<i32>,
    pub replication_factor: Option<i32>,
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
    /// Brokers of each partition, preferred leader first. Used instead of `partition_count` and `replication_factor`.
    #[serde(default)]
    pub assignments: Vec<Vec<i32>>,
    /// Only check the request.
    #[serde(default)]
    pub validate_only: bool,
    /// Milliseconds to wait until every partition has a leader. Default 10,000.
    pub timeout_ms: Option<u32>,
}

/// Changes of configs. A value sets a config, null resets it to its default.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigChanges {
    #[serde(default)]
    pub configs: BTreeMap<String, Option<String>>,
    /// Words to add to configs that are lists.
    #[serde(default)]
    pub append: BTreeMap<String, String>,
    /// Words to remove from configs that are lists.
    #[serde(default)]
    pub subtract: BTreeMap<String, String>,
    /// The request is refused unless these values are in force.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expected: BTreeMap<String, String>,
    /// Only check the request.
    #[serde(default)]
    pub validate_only: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPartitions {
    /// The topic's new number of partitions.
    pub total_count: i32,
    /// Brokers of each new partition, preferred leader first. Without it the controller chooses.
    #[serde(default)]
    pub assignments: Vec<Vec<i32>>,
    /// Only check the request.
    #[serde(default)]
    pub validate_only: bool,
    /// Milliseconds to wait until every partition has a leader. Default 10,000.
    pub timeout_ms: Option<u32>,
}
