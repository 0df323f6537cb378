//! Plans and requests for the recovery of partitions, topics and groups, and the data that brokers keep.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PartitionRecoveriesQuery {
    /// Plan as for a request with `skip_offsets`.
    pub skip_offsets: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PartitionRecoveries {
    pub partitions: Vec<PlannedRecovery>,
    /// Brokers that did not respond. They may have records that a recovery gives up.
    pub unreachable_brokers: Vec<i32>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PlannedRecovery {
    pub topic: String,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    /// `replica`: the log of the first of `replicas`. `bucket`: what was uploaded. `empty`: no copy was found.
    pub source: String,
    /// Records from this offset on are given up, and their offsets are used again.
    pub end_offset: i64,
    /// The assignment after the recovery.
    pub replicas: Vec<i32>,
    /// A majority of the voters runs, so the partition should elect a leader without a recovery.
    pub has_majority: bool,
    /// The partition has a leader, but takes no writes, because the bucket has later records than its log.
    pub behind_bucket: bool,
    /// Why the partition cannot be recovered now.
    pub obstacle: Option<String>,
    /// The partition is online, but its groups wait for their offsets. Only a plan with `skip_offsets` lists it. Its
    /// recovery ends the wait, and changes nothing else.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_offsets: bool,
    /// For a partition of `__consumer_offsets`: what the newest backup has for its groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_offsets: Option<SavedOffsets>,
    /// For a partition of `__consumer_offsets`: why the backups cannot be read. It is recovered without their offsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_error: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SavedOffsets {
    /// When the backup was written. Later commits are lost.
    pub backup_ms: i64,
    pub group_count: usize,
    /// Partitions that the groups read, and that have lost their majority too. The groups may wait for them.
    pub needed_partitions: Vec<String>,
    /// Always false.
    // The commands of release 0.5 need the field.
    pub needs_finalize: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPartitionRecoveries {
    #[serde(deserialize_with = "crate::request::objects")]
    pub partitions: Vec<AcceptedLoss>,
    /// The groups of the named partitions of `__consumer_offsets` get no offsets from the bucket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_offsets: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptedLoss {
    pub topic: String,
    /// The request is refused if the topic of this name has another id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    /// From the plan. The request is refused if the partition would now end earlier.
    pub end_offset: i64,
    /// The plan had `saved_offsets`. The request is refused if the bucket does not supply them now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_saved_offsets: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ForgottenTopics {
    pub topics: Vec<ForgottenTopic>,
    /// A restore has paused retention and compaction of all topics that no operator has decided about.
    #[serde(default)]
    pub deletions_paused: bool,
    /// Brokers that did not respond. They may have seen later changes.
    pub unreachable_brokers: Vec<i32>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ForgottenTopic {
    pub topic_id: Uuid,
    pub name: String,
    /// Partitions that the controllers do not have.
    pub missing_count: usize,
    /// Offline partitions whose replicas are on other brokers than the controllers have.
    pub moved_count: usize,
    /// Values that were in force before the restore, and are not now.
    pub configs: BTreeMap<String, String>,
    /// Values that were set after the restore, for the topic or as a default. They replace its earlier ones.
    #[serde(default)]
    pub later_configs: BTreeMap<String, String>,
    /// Why the topic cannot come back as it was.
    pub obstacle: Option<String>,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTopicRecoveries {
    #[serde(deserialize_with = "crate::request::objects")]
    pub topics: Vec<ChosenTopic>,
    /// Leave the topics as the backup has them. Their retention and compaction resume, and unused logs stay kept.
    #[serde(default)]
    pub keep_restored: bool,
    /// Afterwards, resume retention and compaction of all other topics too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resume_deletions: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenTopic {
    pub topic_id: Uuid,
    /// Another name for a missing topic.
    pub name: Option<String>,
    /// From the plan. The request is refused if the plan would now show other configs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ForgottenGroups {
    pub groups: Vec<ForgottenGroup>,
    /// Brokers that did not respond. They may have seen later changes.
    pub unreachable_brokers: Vec<i32>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ForgottenGroup {
    pub name: String,
    /// All configs that the group had before the restore.
    pub configs: BTreeMap<String, String>,
    /// All that it has in the backup.
    pub restored_configs: BTreeMap<String, String>,
    /// For a change that is planned on this response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewGroupRecoveries {
    pub groups: Vec<String>,
    /// From the plan, by group. The request is refused if the plan would now show other configs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fingerprints: BTreeMap<String, String>,
    /// Leave the configs as the backup has them.
    #[serde(default)]
    pub keep_restored: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct KeptLogs {
    pub logs: Vec<KeptLog>,
    /// Brokers that did not respond, and may keep more.
    pub unreachable_brokers: Vec<i32>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct KeptLog {
    pub broker_id: i32,
    pub raft_group_id: u64,
    /// Topic and partition, as far as the broker has them.
    pub name: String,
    pub log_end_offset: i64,
    pub size_bytes: u64,
    /// Set if the log is kept because the bucket may lack its records: the cause, and the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeptLogDeletion {
    pub broker_id: i32,
    pub raft_group_ids: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SetAsideFiles {
    pub files: Vec<SetAsideFile>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SetAsideFile {
    pub name: String,
    pub size_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAsideDeletion {
    pub names: Vec<String>,
}
