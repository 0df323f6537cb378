//! Commands that only an operator gives, and the end of a recovery that one has begun.
//!
//! Invariant: a decision names the state that it was planned on. If that has changed, nothing of it is applied.

use std::collections::BTreeSet;

use chronik_rest_types::BalancerMode;
use chronik_types::cluster_image::{Controller, Partition};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::facts::ClusterFact;
use chronik_types::id::{BrokerId, ControllerId, PartitionIndex, TopicId};
use chronik_types::recovery::RecoverySource;
use chronik_types::resource_configs::ConfigValues;
use serde::{Deserialize, Serialize};

use crate::command::PartitionAtEpoch;

/// In a `TopicRecovery`, the incarnation of a replica whose broker has no log of it.
pub(crate) const NEW_INCARNATION: u64 = 0;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum OperatorDecision {
    RaiseLevel(ClusterLevel),
    ChangeBalancer(BalancerPolicyChange),
    RecoverPartitions(Vec<PartitionRecovery>),
    /// The groups of these partitions of `__consumer_offsets` have their offsets, or go without. Each comes with the
    /// revision of its recovery, because a later one needs another restore.
    FinishOffsetRestores(Vec<(PartitionIndex, u64)>),
    RecoverTopics(Vec<TopicRecovery>),
    /// These topics stay as the restored backup has them.
    KeepRestored(Vec<TopicId>),
    /// Ends the pause that the restore at this revision has begun.
    ResumeDeletions(u64),
    RecoverGroups(Vec<GroupRecovery>),
    /// Lets the controller at these addresses become a voter.
    AddController(Controller),
    /// Comes after the change of the voters.
    RemoveController(ControllerId),
}

/// Continues a partition without the majority of its replicas.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionRecovery {
    pub at: PartitionAtEpoch,
    pub source: RecoverySource,
    /// The new assignment. The first broker holds the first voter.
    pub brokers: Vec<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    /// Records from this offset on are discarded. Absent in log entries from below level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_offset: Option<i64>,
    /// For `__consumer_offsets`: its groups wait until they have the offsets of the newest backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restores_offsets: bool,
}

/// Brings back what restored controllers have forgotten of a topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicRecovery {
    pub topic_id: TopicId,
    pub name: String,
    /// The configs when the plan was made; `None` if the topic did not exist.
    pub expected: Option<ConfigValues>,
    pub configs: ConfigValues,
    /// In order. Each is appended, or replaces a partition that is stranded.
    pub partitions: Vec<Partition>,
    /// What was recorded for these partitions.
    #[serde(rename = "resources")]
    pub facts: Vec<ClusterFact>,
    /// Set if a broker did not respond: the revision of the image that the plan is from. The decision then covers no
    /// newer image, and the topic's deletions stay paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_seen: Option<u64>,
}

/// Chooses the configs of a group after a restore: the forgotten ones, or the restored ones.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupRecovery {
    pub group: String,
    /// The configs when the plan was made.
    pub expected: ConfigValues,
    pub configs: ConfigValues,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalancerPolicyChange {
    pub mode: Option<BalancerMode>,
    pub exclude: BTreeSet<TopicId>,
    pub include: BTreeSet<TopicId>,
}
