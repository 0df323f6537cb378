//! The S3 tier.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TierStatus {
    /// `bucket.url` of this controller.
    pub url: Option<String>,
    pub topics: Vec<TierTopic>,
}

/// Sums over the leaders, which are null unless all have responded. Each replica has about `local_bytes`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TierTopic {
    pub name: String,
    /// `uploading`, `copy-disabled`, `read-only` or `off`.
    pub mode: String,
    pub local_bytes: Option<u64>,
    pub bucket_bytes: Option<u64>,
    /// Not uploaded yet.
    pub waiting_bytes: Option<u64>,
    /// The longest wait for an upload.
    pub waiting_ms: Option<u64>,
    /// Partitions with a failure, or without a leader that responds.
    pub failing_count: usize,
    /// That of the first such partition.
    pub failure: Option<String>,
    /// Only if one topic was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<TierPartition>>,
}

/// The numbers are null if no leader responds.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TierPartition {
    pub partition: i32,
    pub log_start_offset: Option<i64>,
    /// The first offset on the leader's disk.
    pub local_start_offset: Option<i64>,
    /// The bucket has the records below it.
    pub bucket_end_offset: Option<i64>,
    pub high_watermark: Option<i64>,
    pub local_bytes: Option<u64>,
    pub bucket_bytes: Option<u64>,
    pub waiting_bytes: Option<u64>,
    pub waiting_ms: Option<u64>,
    pub failure: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TierQuery {
    /// Only this topic.
    pub topic: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BucketContents {
    /// The newest one of each cluster.
    pub backups: Vec<BucketBackup>,
    pub topics: Vec<BucketTopic>,
    /// Backups and manifests that cannot be read.
    pub damaged: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BucketBackup {
    /// Distinguishes clusters that had the same id.
    pub name: String,
    pub cluster_id: String,
    pub created_ms: i64,
    pub topic_count: usize,
    pub group_count: usize,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BucketTopic {
    pub topic_id: Uuid,
    pub name: String,
    /// The cluster that writes it.
    pub cluster_id: String,
    /// Those that have a manifest.
    pub partition_count: usize,
    pub size_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TierCheck {
    pub partition_count: usize,
    pub object_count: usize,
    pub problems: Vec<TierProblem>,
    /// Objects that no manifest names: uploads under way, or remains that brokers delete after `orphan-age-ms`.
    pub orphan_count: usize,
    pub orphan_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TierProblem {
    pub topic: String,
    pub partition: i32,
    pub detail: String,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMount {
    pub topic_id: Uuid,
    /// Default: the name that it has in the other cluster.
    pub name: Option<String>,
    /// Write the topic from now on. The other cluster can then no longer upload or delete its records. Default:
    /// read-only.
    #[serde(default)]
    pub take_over: bool,
    /// Only show what would happen.
    #[serde(default)]
    pub dry_run: bool,
    pub replication_factor: Option<i32>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRestore {
    /// The cluster's id, or the name of its backup. Default: the only other cluster that has backups in the bucket.
    pub cluster_id: Option<String>,
    /// Default: that of each topic.
    pub replication_factor: Option<i32>,
    /// For a drill: the other cluster keeps its topics.
    #[serde(default)]
    pub read_only: bool,
    /// Take the topics even if the other cluster is running.
    #[serde(default)]
    pub force: bool,
    /// Give groups their newest offsets, even if output that they had written before is lost.
    #[serde(default)]
    pub latest_offsets: bool,
    /// From a dry run. The request is refused if it would now use another backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Only show what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Restored {
    pub cluster_id: String,
    /// When the backup was made.
    pub backup_ms: i64,
    /// Groups that got offsets.
    pub group_count: u64,
    pub topics: Vec<MountedTopic>,
    /// The time of the groups' offsets. Null: the groups start over.
    pub offsets_ms: Option<i64>,
    /// Topics in the bucket that were not restored.
    pub left_out: Vec<LeftOutTopic>,
    /// What is lost, or differs from the other cluster.
    pub warnings: Vec<String>,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LeftOutTopic {
    pub topic_id: String,
    pub name: String,
    pub reason: String,
    /// The backup has the topic, but a manifest has to be rebuilt first.
    pub damaged: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBucketRepair {
    /// A name or an id. A purge needs the id. A take-back without one is for all topics.
    pub topic: Option<String>,
    /// Accept the losses.
    #[serde(default)]
    pub force: bool,
    /// From a dry run. The request is refused if it would now lose something else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Only show what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BucketRepair {
    /// Empty if there is nothing to do.
    pub changes: Vec<String>,
    /// If there are any, the request needs `force`.
    pub losses: Vec<String>,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MountedTopic {
    pub name: String,
    pub partition_count: i32,
    /// `taken-over`, `read-only`, `empty` if it did not use the tier, or `present` if this cluster had it before.
    pub outcome: String,
    pub size_bytes: u64,
    /// Only for a mount: what is left behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
}
