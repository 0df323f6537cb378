//! The cluster's metadata at one revision, as the controllers publish it to brokers and gateways.
//!
//! Invariant: an image is immutable. A change makes a new image with a higher revision, which
//! shares all unchanged topics, partitions and resources with the old one.

mod facts;
pub mod partition_list;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster_image::partition_list::PartitionList;
use crate::epoch::{BrokerEpoch, LeaderEpoch, PartitionEpoch};
use crate::facts::{ClusterFact, ClusterFacts};
use crate::id::{BrokerId, ControllerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use crate::listener::{DEFAULT_LISTENER, NamedListener, SecurityProtocol};
use crate::resource_configs::{ResourceConfigs, ResourceEntry};
use crate::shared_map::SharedMap;
use crate::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};

/// The protocol of transactions that this release supports: 2 is KIP-890, in which a producer epoch ends with its
/// transaction.
pub const TRANSACTION_VERSION: u32 = 2;

/// The warning for a replication factor of 2, which survives a failure in Apache Kafka.
pub const TWO_REPLICAS_WARNING: &str = "two replicas survive no failure: while either broker is down, a partition can be \
                                neither written nor read. Use a replication factor of 3";

/// A controller, with the addresses for brokers, gateways and operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Controller {
    pub controller_id: ControllerId,
    /// `host:port` of its gRPC services.
    pub rpc_address: String,
    /// `host:port` of its REST admin API.
    pub rest_address: String,
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Broker {
    pub broker_id: BrokerId,
    /// Chosen by the broker process when it starts.
    pub incarnation_id: Uuid,
    pub broker_epoch: BrokerEpoch,
    /// `host:port` of its gRPC services.
    pub rpc_address: String,
    pub rack: Option<String>,
    /// Not trusted to lead or serve: its session has expired, or it is shutting down.
    pub fenced: bool,
    /// What an operator wants to move off the broker.
    #[serde(default)]
    pub drain: DrainMode,
    /// `TRANSACTION_VERSION` of its release; 0: it does not support transactions.
    #[serde(default)]
    pub transaction_version: u32,
}

/// What an operator wants a broker to be free of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainMode {
    #[default]
    None,
    /// It must not lead any partition; it keeps its replicas.
    Leaders,
    /// It must not hold any replica, because it will leave the cluster.
    Replicas,
}

/// Settings of the whole cluster that operators change while it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterSettings {
    /// How many partitions can be reassigned at the same time; 1 or more.
    pub reassignment_parallel_max: u32,
    /// Limit for one broker when it copies segment files from others, in bytes per second. `None` means unlimited.
    pub reassignment_bytes_per_second: Option<u64>,
    /// Whether leadership returns to the preferred leaders automatically.
    pub leader_balance_enable: bool,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            reassignment_parallel_max: 100,
            reassignment_bytes_per_second: None,
            leader_balance_enable: true,
        }
    }
}

/// One `host:port` that a gateway offers to Kafka clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayEndpoint {
    pub host: String,
    pub port: u16,
    /// `None` is the plaintext listener without a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listener: Option<NamedListener>,
}

/// A registered gateway. When its session expires, it is removed from the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gateway {
    pub gateway_id: String,
    pub incarnation_id: Uuid,
    pub rack: Option<String>,
    pub endpoints: Vec<GatewayEndpoint>,
    /// `TRANSACTION_VERSION` of its release; 0: it does not support transactions.
    #[serde(default)]
    pub transaction_version: u32,
}

/// Why a partition's replicas are moved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReassignmentCause {
    /// A request named the replicas.
    #[default]
    Request,
    /// A broker is being emptied.
    Drain,
    /// An operator has asked for a rebalance.
    Balance,
    /// A broker has been down for long. This cause and all later ones are the balancer's.
    Heal,
    /// The replicas could be on more racks, or on one that `leader.racks` prefers.
    Racks,
    /// A disk is too full.
    Disk,
    /// Brokers hold unequal numbers of replicas.
    Spread,
}

/// A requested change of a partition's replicas that is not complete yet.
///
/// While it waits, `Partition::replicas` does not change. While it is active, `replicas` has the
/// target in its order, followed by the replicas that will be removed. It is complete when the
/// leader has reported that exactly the target votes, and the target is in sync.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reassignment {
    /// Brokers that will hold the partition afterwards, preferred leader first.
    pub target: Vec<BrokerId>,
    /// Brokers that held it before. If the move is cancelled, the partition returns to them.
    pub original: Vec<BrokerId>,
    pub active: bool,
    pub cause: ReassignmentCause,
}

/// One partition: where it should be (assignment) and what its leader last reported.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Partition {
    pub partition: PartitionIndex,
    pub raft_group_id: RaftGroupId,
    /// The assignment, preferred leader first. During a move it includes replicas that are being
    /// added or removed.
    pub replicas: Vec<ReplicaId>,
    /// In-sync replicas, decided by the controller from the leader's reports.
    pub isr: Vec<BrokerId>,
    /// The leader in `leader_epoch`, as it reported itself; `None` before the first election.
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    #[serde(default)]
    pub reassignment: Option<Box<Reassignment>>,
    /// An in-sync replica to which the controllers ask the leader to hand over.
    #[serde(default)]
    pub wanted_leader: Option<BrokerId>,
}

impl Partition {
    /// The reassignment that is active.
    pub fn active_reassignment(&self) -> Option<&Reassignment> {
        self.reassignment.as_deref().filter(|moving| moving.active)
    }

    /// The replicas that will vote after the move, preferred leader first: the assignment without
    /// those that are being removed.
    pub fn target_replicas(&self) -> Vec<ReplicaId> {
        match self.active_reassignment() {
            None => self.replicas.clone(),
            Some(moving) => {
                let target = moving.target.iter();
                target
                    .filter_map(|id| self.replica_on_broker(*id))
                    .collect()
            }
        }
    }

    /// Brokers that will hold the partition once its requested move is complete, preferred leader first.
    pub fn planned_brokers(&self) -> Vec<BrokerId> {
        match &self.reassignment {
            Some(moving) => moving.target.clone(),
            None => self.brokers().collect(),
        }
    }

    /// Whether the partition has two replicas, or is on its way there. See `TWO_REPLICAS_WARNING`.
    pub fn has_two_replicas(&self) -> bool {
        self.planned_brokers().len() == 2
    }

    /// Brokers that are being added: in the target, but not in the original assignment.
    pub fn adding_brokers(&self) -> Vec<BrokerId> {
        let Some(moving) = &self.reassignment else {
            return Vec::new();
        };
        let target = moving.target.iter().copied();
        target.filter(|id| !moving.original.contains(id)).collect()
    }

    /// Brokers that are being removed: they hold a replica, but are not in the target.
    pub fn removing_brokers(&self) -> Vec<BrokerId> {
        let Some(moving) = &self.reassignment else {
            return Vec::new();
        };
        let held = self.replicas.iter().map(|replica| replica.broker_id);
        held.filter(|id| !moving.target.contains(id)).collect()
    }

    /// Brokers of the assignment, including those that are being added or removed.
    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.replicas.iter().map(|replica| replica.broker_id)
    }

    /// Whether fewer replicas are in sync than the assignment has. Replicas that are being added do not count.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.established_replica_count()
    }

    /// Number of replicas in the assignment, without those that are being added.
    pub(crate) fn established_replica_count(&self) -> usize {
        let is_coming = |id: &BrokerId| {
            let moving = self.active_reassignment();
            moving.is_some_and(|moving| !moving.original.contains(id))
        };
        self.brokers().filter(|id| !is_coming(id)).count()
    }

    /// The replica on `broker_id`, if the assignment has one.
    pub fn replica_on_broker(&self, broker_id: BrokerId) -> Option<ReplicaId> {
        self.replicas
            .iter()
            .copied()
            .find(|r| r.broker_id == broker_id)
    }
}

/// A topic and its partitions, in index order without gaps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topic {
    pub topic_id: TopicId,
    pub name: Arc<str>,
    /// Only its own values. `ClusterImage::configs_with_defaults` adds the defaults that are set for brokers.
    pub configs: BTreeMap<String, String>,
    pub partitions: PartitionList,
}

impl Topic {
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        usize::try_from(index.0)
            .ok()
            .and_then(|i| self.partitions.get(i))
    }

    /// Whether every partition has had a leader. That is not so while the topic or one of its
    /// partitions is being created.
    pub fn has_had_leaders(&self) -> bool {
        let was_led = |p: &Partition| p.leader.is_some() || p.leader_epoch > LeaderEpoch(0);
        self.partitions.iter().all(was_led)
    }

    pub fn is_internal(&self) -> bool {
        matches!(&*self.name, CONSUMER_OFFSETS | TRANSACTION_STATE)
    }
}

/// A restore of the controllers' state from a backup. Revisions between the backup and the restore
/// are forgotten, and are not used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ControllerRestore {
    /// The revision of the backup.
    pub backup_revision: u64,
    /// The first revision after the restore.
    pub revision: u64,
}

/// All cluster metadata at `revision`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterImage {
    pub cluster_id: String,
    /// Rises by every applied controller command that changed something.
    pub revision: u64,
    /// The leader of the controllers, if known.
    pub controller_leader: Option<ControllerId>,
    pub controllers: BTreeMap<ControllerId, Controller>,
    pub brokers: BTreeMap<BrokerId, Broker>,
    pub gateways: BTreeMap<String, Gateway>,
    pub topics: SharedMap<TopicId, Arc<Topic>>,
    pub topic_ids: SharedMap<Arc<str>, TopicId>,
    pub settings: ClusterSettings,
    pub resource_configs: ResourceConfigs,
    pub facts: Arc<ClusterFacts>,
    /// Oldest first. A change never adds one: after a restore, brokers and gateways get a full image instead.
    pub restores: Vec<ControllerRestore>,
}

impl ClusterImage {
    /// The first revision after the last restore; 0 if there was none.
    pub fn last_restore_revision(&self) -> u64 {
        self.restores.last().map_or(0, |restore| restore.revision)
    }

    /// Whether the broker has not registered since the last restore. Then the image has at most what the broker
    /// registered before the backup.
    pub fn registration_predates_restore(&self, broker: &Broker) -> bool {
        broker.broker_epoch.0 < self.last_restore_revision()
    }

    /// Whether an assignment at `revision` is unknown because the controllers were restored from an
    /// earlier backup. Such a replica is not deleted: no command has removed it.
    pub fn is_revision_forgotten(&self, revision: u64) -> bool {
        let within = |r: &ControllerRestore| r.backup_revision < revision && revision < r.revision;
        self.restores.iter().any(within)
    }

    /// Whether the broker is registered and not fenced.
    pub fn is_broker_live(&self, broker_id: BrokerId) -> bool {
        let broker = self.brokers.get(&broker_id);
        broker.is_some_and(|broker| !broker.fenced)
    }

    /// Whether an operator keeps leadership away from the broker.
    pub fn is_broker_drained(&self, broker_id: BrokerId) -> bool {
        let broker = self.brokers.get(&broker_id);
        broker.is_some_and(|broker| broker.drain != DrainMode::None)
    }

    /// Whether every registered broker supports transactions. A broker that does not would take their markers for data.
    pub fn supports_transactions(&self) -> bool {
        let mut brokers = self.brokers.values();
        !self.brokers.is_empty() && brokers.all(|broker| broker.transaction_version > 0)
    }

    /// The newest protocol of transactions that all brokers and gateways support; 0: none.
    pub fn transaction_version(&self) -> u32 {
        let brokers = self
            .brokers
            .values()
            .map(|broker| broker.transaction_version);
        let gateways = self
            .gateways
            .values()
            .map(|gateway| gateway.transaction_version);
        match self.supports_transactions() {
            true => brokers.chain(gateways).min().unwrap_or(0),
            false => 0,
        }
    }

    /// The partition of `__consumer_offsets` that a group belongs to. For half of the names, Apache Kafka has another
    /// one. It stays as it is, because the offsets of existing groups are there.
    pub fn group_coordinator_partition(&self, group: &str) -> Option<&Partition> {
        self.partition_by_hash(CONSUMER_OFFSETS, java_hash(group) & i32::MAX)
    }

    /// Whether the group's partition was recovered, and has yet to get its offsets from the bucket. Until then, only
    /// that restore may use the coordinator: any other caller would take the group for one without offsets.
    pub fn is_restoring_offsets(&self, group: &str) -> bool {
        let restoring = &self.facts.restoring_offsets;
        !restoring.is_empty()
            && self
                .group_coordinator_partition(group)
                .is_some_and(|one| restoring.contains_key(&one.partition))
    }

    /// The partition of `__transaction_state` that a transactional id belongs to, as in Apache Kafka.
    pub fn transaction_coordinator_partition(&self, transactional_id: &str) -> Option<&Partition> {
        let hash = java_hash(transactional_id).checked_abs().unwrap_or(0);
        self.partition_by_hash(TRANSACTION_STATE, hash)
    }

    fn partition_by_hash(&self, topic: &str, hash: i32) -> Option<&Partition> {
        let partitions = &self.topic_by_name(topic)?.partitions;
        partitions.get(usize::try_from(hash).ok()?.checked_rem(partitions.len())?)
    }

    pub fn topic(&self, topic_id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&topic_id)
    }

    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topic_ids.get(name).and_then(|id| self.topics.get(id))
    }

    /// Adds or replaces a topic.
    pub fn put_topic(&mut self, topic: Arc<Topic>) {
        self.topic_ids.insert(topic.name.clone(), topic.topic_id);
        self.topics.insert(topic.topic_id, topic);
    }

    /// Removes a topic, if it exists.
    pub fn remove_topic(&mut self, topic_id: TopicId) {
        if let Some(topic) = self.topics.remove(&topic_id)
            && self.topic_ids.get(&topic.name) == Some(&topic_id)
        {
            self.topic_ids.remove(&topic.name);
        }
    }

    /// Applies a change to this image. The caller has checked that `change.revision` is higher than
    /// this image's.
    pub fn apply(&mut self, change: ImageChange) {
        self.revision = change.revision;
        if let Some(leader) = change.controller_leader {
            self.controller_leader = leader;
        }
        if let Some(settings) = change.settings {
            self.settings = settings;
        }
        for resource in change.resources {
            self.resource_configs.set(resource);
        }
        for fact in change.facts {
            self.set_fact(fact);
        }
        for controller in change.controllers {
            self.controllers
                .insert(controller.controller_id, controller);
        }
        for controller_id in change.removed_controllers {
            self.controllers.remove(&controller_id);
        }
        for broker in change.brokers {
            self.brokers.insert(broker.broker_id, broker);
        }
        for broker_id in change.removed_brokers {
            self.brokers.remove(&broker_id);
        }
        for gateway in change.gateways {
            self.gateways.insert(gateway.gateway_id.clone(), gateway);
        }
        for gateway_id in change.removed_gateways {
            self.gateways.remove(&gateway_id);
        }
        for topic_id in change.removed_topics {
            self.remove_topic(topic_id);
        }
        for topic in change.topics {
            self.put_topic(topic);
        }
        for (topic_id, partition) in change.partitions {
            let Some(topic) = self.topics.get_mut(&topic_id) else {
                continue;
            };
            let topic = Arc::make_mut(topic);
            let slot = usize::try_from(partition.partition.0)
                .ok()
                .and_then(|index| topic.partitions.get_mut(index));
            if let Some(slot) = slot {
                *slot = partition;
            }
        }
    }
}

/// What changed in one revision, or in several consecutive ones. Each entry replaces the whole item
/// that it names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageChange {
    pub revision: u64,
    /// `Some(x)`: the leader of the controllers is now `x`.
    pub controller_leader: Option<Option<ControllerId>>,
    pub controllers: Vec<Controller>,
    pub removed_controllers: Vec<ControllerId>,
    pub brokers: Vec<Broker>,
    pub removed_brokers: Vec<BrokerId>,
    pub gateways: Vec<Gateway>,
    pub removed_gateways: Vec<String>,
    /// Created topics, and topics whose configs or number of partitions changed.
    pub topics: Vec<Arc<Topic>>,
    pub removed_topics: Vec<TopicId>,
    /// Single partitions that changed; applied after `topics`.
    pub partitions: Vec<(TopicId, Partition)>,
    /// The new settings, if they changed.
    pub settings: Option<ClusterSettings>,
    /// Resources whose configs changed.
    pub resources: Vec<ResourceEntry>,
    /// A later one replaces an earlier one.
    pub facts: Vec<ClusterFact>,
}

/// Java's `String.hashCode`.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

#[cfg(test)]
#[path = "cluster_image_test.rs"]
mod tests;

impl GatewayEndpoint {
    pub fn listener_name(&self) -> &str {
        self.listener
            .as_ref()
            .map_or(DEFAULT_LISTENER, |listener| &listener.name)
    }

    pub fn protocol(&self) -> SecurityProtocol {
        self.listener
            .as_ref()
            .map_or(SecurityProtocol::Plaintext, |listener| listener.protocol)
    }
}

impl Gateway {
    /// One item for each endpoint that belongs to a named listener.
    pub fn named_listeners(&self) -> impl Iterator<Item = &NamedListener> {
        self.endpoints
            .iter()
            .filter_map(|endpoint| endpoint.listener.as_ref())
    }
}
