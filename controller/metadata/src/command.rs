//! All commands that change the cluster's metadata, and their results.
//!
//! Invariant: the effect of a command depends only on the command and on the state that it is
//! applied to. The leader chooses time, random values and ids before it proposes the command.

pub mod decision;
mod level;
pub mod mirror;

use std::collections::BTreeMap;
use std::net::IpAddr;

use chronik_types::cluster_image::Partition;
use chronik_types::cluster_image::{
    ClusterSettings, Controller, DrainMode, Gateway, ReassignmentCause,
};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::{BrokerEpoch, LeaderEpoch, PartitionEpoch};
use chronik_types::id::{BrokerId, ControllerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use chronik_types::resource_configs::ResourceEntry;
use chronik_types::stored::UnreadableResource;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::command::decision::OperatorDecision;
use crate::command::mirror::MirrorCommand;

/// One change of the metadata. Stored in the Raft log as JSON, and applied by every controller.
///
/// All its types refuse unknown fields: a controller that ignored one would get another state than the others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Every new leader proposes this first.
    BecomeLeader(BecomeLeader),
    /// Records a controller's current address.
    LocateController {
        controller: Controller,
        ip: Option<IpAddr>,
    },
    RegisterBroker(RegisterBroker),
    /// Fences brokers whose session ended or that shut down.
    FenceBrokers {
        brokers: Vec<BrokerSession>,
    },
    RegisterGateway {
        gateway: Gateway,
    },
    /// Removes gateways whose session ended or that shut down.
    RemoveGateways {
        gateways: Vec<GatewaySession>,
    },
    CreateTopics {
        topics: Vec<TopicPlan>,
    },
    DeleteTopics {
        topic_ids: Vec<TopicId>,
        /// The cluster has a bucket, where any topic may have objects, whatever its configs are by now.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        purges: bool,
    },
    CreatePartitions {
        topics: Vec<PartitionsPlan>,
    },
    SetTopicConfigs(SetTopicConfigs),
    AllocateProducerIds {
        count: u32,
    },
    /// No producer id below `floor` is given out from now on: clients of a restored cluster may still use them.
    RaiseProducerIds {
        floor: i64,
    },
    ReportPartitions(ReportPartitions),
    /// Requests, changes or cancels moves of replicas.
    AlterReassignments {
        changes: Vec<ReassignmentChange>,
    },
    /// Activates waiting moves.
    ActivateReassignments {
        partitions: Vec<PartitionAtEpoch>,
    },
    /// Sets the brokers that partitions should get as leaders, or clears them.
    SetWantedLeaders {
        leaders: Vec<WantedLeader>,
    },
    SetBrokerDrain {
        broker_id: BrokerId,
        drain: DrainMode,
    },
    UnregisterBroker {
        broker_id: BrokerId,
    },
    SetClusterSettings {
        settings: ClusterSettings,
    },
    /// Replaces the configs of a group, or of a subscription to client metrics.
    SetResourceConfigs(ResourceEntry),
    /// Resumes from a state that was restored from a backup. Every number given out from
    /// now on is at least `floor`, which is above all numbers given out since the backup.
    BeginAfterRestore {
        floor: u64,
    },
    Decide {
        decision: OperatorDecision,
    },
    ChangeMirror(MirrorCommand),
    /// Adds an event to a topic's history. The brokers have deleted the records by then.
    ReportRecordDeletion(DeletedRecordCounts),
    /// Stores users, ACLs and quotas if `security_revision` is still `based_on`.
    ChangeSecurity {
        based_on: u64,
        resources: Vec<ResourceEntry>,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BecomeLeader {
    pub controller_id: ControllerId,
    /// Becomes the id of the cluster if it has none yet.
    pub cluster_id: String,
    /// The controllers whose addresses the leader has.
    pub controllers: Vec<Controller>,
    /// Takes effect only if the cluster has no id yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<ClusterFounding>,
    /// A random id of this leadership. It identifies the metadata revisions that this leader creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leadership: Option<Uuid>,
}

/// How a new cluster starts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterFounding {
    pub founding_id: Uuid,
    pub level: ClusterLevel,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegisterBroker {
    pub broker_id: BrokerId,
    pub incarnation_id: Uuid,
    pub rpc_address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rpc_ip: Option<IpAddr>,
    pub rack: Option<String>,
    pub storage_id: Uuid,
    /// The replicas whose logs the broker holds, if the controllers' state may be older than those logs.
    #[serde(default)]
    pub held: Option<Vec<HeldReplica>>,
    /// The protocol of transactions that the broker supports; 0: none.
    #[serde(default)]
    pub transaction_version: u32,
}

/// A log on a broker's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeldReplica {
    pub raft_group_id: RaftGroupId,
    /// Incarnation of the replica that the log belongs to; 0 if unknown.
    pub incarnation: u64,
}

/// One session of a broker. It began with the registration that returned `broker_epoch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerSession {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
}

/// One session of a gateway: one run of its process.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewaySession {
    pub gateway_id: String,
    pub incarnation_id: Uuid,
}

/// A topic to create. The leader has already checked it and chosen its id and assignment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicPlan {
    pub topic_id: TopicId,
    pub name: String,
    pub configs: BTreeMap<String, String>,
    /// Brokers of each partition, preferred leader first.
    pub assignments: Vec<Vec<BrokerId>>,
    /// The request named the brokers, which excludes the topic from balancing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_hand: bool,
}

/// Partitions to add to a topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionsPlan {
    pub topic_id: TopicId,
    /// Number of partitions that the topic had when the plan was made.
    pub present_count: usize,
    /// Number of replicas that the topic's partitions were to have when the plan was made.
    #[serde(default)]
    pub replication_factor: Option<usize>,
    pub assignments: Vec<Vec<BrokerId>>,
    /// The request named the brokers, which excludes the topic from balancing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_hand: bool,
}

/// Replaces a topic's configs if they still equal `expected`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetTopicConfigs {
    pub topic_id: TopicId,
    pub expected: BTreeMap<String, String>,
    pub configs: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportPartitions {
    pub session: BrokerSession,
    pub reports: Vec<PartitionReport>,
}

/// What the leader of a partition reports about itself and its replicas.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionReport {
    pub raft_group_id: RaftGroupId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// Brokers whose replicas have caught up.
    pub caught_up: Vec<BrokerId>,
    /// Voters of the Raft group, once the leader has changed them to what `partition_epoch` asks for; empty until then.
    #[serde(default)]
    pub voters: Vec<ReplicaId>,
}

/// A partition and the epoch at which it was seen. A change based on it is skipped if the partition has changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionAtEpoch {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub partition_epoch: PartitionEpoch,
}

/// A move of one partition's replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReassignmentChange {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// Brokers that should hold the partition, preferred leader first. `None` cancels the move.
    pub target: Option<Vec<BrokerId>>,
    pub cause: ReassignmentCause,
    /// The brokers that were to hold the partition when the change was planned. If that has changed, it is refused.
    #[serde(default)]
    pub planned_from: Option<Vec<BrokerId>>,
    /// Refuse a target that changes the number of replicas.
    #[serde(default)]
    pub keeps_replica_count: bool,
}

/// The leader that a partition should get; `None` if it may keep its present one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WantedLeader {
    pub at: PartitionAtEpoch,
    pub leader: Option<BrokerId>,
}

/// What one request has deleted from a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeletedRecordCounts {
    pub topic_id: TopicId,
    pub partition_count: u32,
    pub offset_count: u64,
}

/// Result of applying a command. Not replicated: only the proposer needs it.
#[derive(Debug, Clone, PartialEq)]
pub enum CommandOutcome {
    /// No result: blank and membership entries, and commands that cannot be refused.
    Done,
    BrokerRegistered(BrokerEpoch),
    /// Registered, but with another data folder than last time.
    BrokerChangedFolder(BrokerEpoch),
    /// Another process with another data folder uses the broker id.
    BrokerIdInUse,
    /// The cluster has transactions, tiered topics or configs of brokers, and the entry is of a broker of the preview.
    BrokerWithoutTransactions,
    /// One per topic of the command, in order.
    Topics(Vec<Result<TopicId, TopicRefusal>>),
    /// The first id of the block.
    ProducerIds(i64),
    ProducerIdsExhausted,
    /// The image stays the same, but gets a new revision for the event.
    RecordDeletionReported(DeletedRecordCounts),
    Reported(Vec<ReportOutcome>),
    /// The broker epoch is not the current one, or the broker is fenced.
    Fenced,
    /// One per partition of the command, in order.
    Reassigned(Vec<Result<(), ReassignmentRefusal>>),
    /// Result of a command about one broker.
    Broker(Result<(), BrokerRefusal>),
    /// The error says why nothing was changed.
    Decided(Result<(), String>),
    /// The state that the command was planned for has changed.
    Outdated,
    /// The log entry is damaged. Nothing was changed, and the state machine stops.
    Unreadable(UnreadableResource),
}

/// Why a move was refused when it was applied, although it had passed the leader's checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReassignmentRefusal {
    #[error("there is no such partition")]
    UnknownPartition,
    #[error("broker {0} is not registered")]
    UnknownBroker(BrokerId),
    #[error("a partition needs at least one replica, and no broker twice")]
    InvalidTarget,
    #[error("no move of the partition is under way")]
    NoneInProgress,
    #[error("the partition has had no leader yet")]
    NeverLed,
    #[error("the partition has {present} replicas, but the target has {target}")]
    ReplicaCount { present: usize, target: usize },
    /// Another request came first.
    #[error("the partition has been given other replicas since the move was planned")]
    Changed,
}

/// Why a broker was not drained or unregistered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BrokerRefusal {
    #[error("broker {0} is not registered")]
    Unknown(BrokerId),
    #[error("broker {0} is not fenced: stop it first")]
    Active(BrokerId),
    #[error("broker {broker_id} still holds {replica_count} replicas: drain it first")]
    HoldsReplicas {
        broker_id: BrokerId,
        replica_count: usize,
    },
    #[error("no other live broker could lead")]
    OnlyLeader,
    #[error(
        "topic '{topic}' has {replica_count} replicas, and only {left} other live brokers would be left"
    )]
    TooFewLeft {
        topic: String,
        replica_count: usize,
        left: usize,
    },
}

/// Why a change of a topic was refused when it was applied, although it had passed the leader's checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicRefusal {
    NameExists,
    /// Name of the other topic, which differs only in '.' and '_'.
    NameCollides(String),
    Unknown,
    /// The assignment names a broker that is not registered.
    UnknownBroker(BrokerId),
    /// The topic is for transactions, which some brokers do not support.
    BrokersWithoutTransactions,
    /// The topic belongs to the built-in schema registry, so it cannot be deleted.
    HoldsSchemas,
    /// The topic's config protects it from deletion.
    Protected,
    /// The cluster's config protects all topics from deletion.
    DeletionDisabled,
    /// Another command changed the topic first: read it again and retry.
    Changed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportOutcome {
    Accepted,
    StalePartitionEpoch,
    StaleLeaderEpoch,
    UnknownPartition,
}

pub type PartitionKey = (TopicId, PartitionIndex);

impl PartitionAtEpoch {
    /// Names the partition at its present epoch.
    pub fn from_partition(topic_id: TopicId, partition: &Partition) -> Self {
        Self {
            topic_id,
            partition: partition.partition,
            partition_epoch: partition.partition_epoch,
        }
    }
}
