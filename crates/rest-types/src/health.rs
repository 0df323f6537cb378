//! The cluster's health.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{CatchUpSummary, ExtensibleEnum};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterHealth {
    /// True if there are no problems.
    pub healthy: bool,
    pub problems: Vec<HealthProblem>,
    /// Risks that do not keep the cluster from working. They do not change `healthy`.
    #[serde(default)]
    pub warnings: Vec<HealthProblem>,
    /// The replicas that catch up, without moves of partitions that are fully replicated. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUpSummary>,
}

/// Whether a broker or controller may stop now. The result holds for one member at a time.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MayStop {
    /// True if there are no problems.
    pub may_stop: bool,
    /// What a stop would cause now, but not once the other members are up and in sync.
    pub problems: Vec<HealthProblem>,
    /// What a stop causes at any time, as for a partition with one replica. They do not change `may_stop`.
    pub warnings: Vec<HealthProblem>,
    /// As in the cluster's health. Absent if the member may stop, and for a controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUpSummary>,
}

/// A problem that an operator has to look at.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HealthProblem {
    #[schema(value_type = ProblemKind)]
    pub kind: ExtensibleEnum<ProblemKind>,
    /// Number of controllers, brokers or partitions that have the problem.
    pub count: usize,
    /// The problem in words, with the names of some that have it.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// Nothing can be changed, and everything else may be out of date.
    NoControllerLeader,
    ControllersDown,
    NoBrokers,
    BrokersDown,
    NoGateways,
    PartitionsOffline,
    PartitionsUnderMinIsr,
    PartitionsUnderReplicated,
    TopicsForgotten,
    GroupsForgotten,
    OffsetsRestoring,
    LogsKept,
    ControllersLagging,
    ControllersDisagree,
    ControllersBehind,
    /// A controller of a grown cluster would found a second cluster if it lost its disk.
    ControllersFoundAlone,
    DeletionsPaused,
    BrokersUnreachable,
    PeersUnreachable,
    GatewaysCutOff,
    DisksFull,
    DisksStuck,
    LogsDamaged,
    CopiesWithoutRoom,
    ReplicasNotRunning,
    ReplicasIncomplete,
    PartitionsTooFewReplicas,
    PartitionsTwoReplicas,
    FilesSetAside,
    MirrorsStalled,
    MirrorsFailed,
    MirrorsIncomplete,
    HealingBlocked,
    ReliefBlocked,
    DrainBlocked,
    TierFailing,
    BackupsFailing,
    ObjectsKept,
    UpgradeNotFinalized,
    MemoryPoolsStalled,
    MemoryOverBudget,
    BrokerPortsUnbound,
    OauthKeysMissing,
    OauthKeysOutdated,
    OauthKeysUnknown,
    DeadLettersFailing,
    RetentionHoldsNearLimit,
    RetentionHoldsExceeded,
}
