//! The state of the metadata state machine: the cluster image, which all services see, and a few values that only
//! controllers need.
//!
//! Invariant: `groups` contains exactly the partitions of the image, and every id given out is below its counter.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use chronik_types::cluster_image::{
    Broker, ClusterImage, ClusterSettings, Controller, ControllerRestore, Gateway, ImageChange,
    Topic,
};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, ControllerId, RaftGroupId};
use chronik_types::resource_configs::ResourceEntry;
use chronik_types::stored::UnreadableResource;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::command::PartitionKey;
use crate::partition_counts::{PartitionCounter, PartitionCounts};

/// Version of `StateDump`. A snapshot with a higher one is refused, so it stays: new fields go by the cluster level.
pub(crate) const SCHEMA_VERSION: u32 = 4;

/// All metadata at one point of the log. Owned by the Raft state machine.
#[derive(Debug, Clone)]
pub struct MetadataState {
    pub image: Arc<ClusterImage>,
    /// The data folder with which each broker last registered.
    pub storage_ids: BTreeMap<BrokerId, Uuid>,
    pub next_raft_group_id: u64,
    pub next_producer_id: i64,
    pub groups: HashMap<RaftGroupId, PartitionKey>,
    /// The backup that this state was restored from, until a leader resumes from it.
    pub pending_restore: Option<PendingRestore>,
    /// Call its `update` with the image before each use.
    pub partition_counter: PartitionCounter,
}

/// A restored backup from which no leader has resumed yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingRestore {
    pub backup_id: Uuid,
    pub backup_revision: u64,
}

impl PendingRestore {
    /// Name of the restored state. Controllers that found a group together must have the same one.
    pub(crate) fn name(&self) -> String {
        format!("{} of revision {}", self.backup_id, self.backup_revision)
    }
}

impl Default for MetadataState {
    fn default() -> Self {
        Self {
            image: Arc::default(),
            storage_ids: BTreeMap::new(),
            next_raft_group_id: 1,
            next_producer_id: 0,
            groups: HashMap::new(),
            pending_restore: None,
            partition_counter: PartitionCounter::default(),
        }
    }
}

impl MetadataState {
    pub(crate) fn next_revision(&self) -> u64 {
        self.image.revision + 1
    }

    /// Whether readers must not see the image, until a leader has raised its level or resumed from its restore.
    pub(crate) fn is_hidden(&self) -> bool {
        let image = &self.image;
        self.pending_restore.is_some()
            || (!image.cluster_id.is_empty() && image.level() < ClusterLevel::FLOOR)
    }

    pub fn refresh_partition_counts(&mut self) -> Arc<PartitionCounts> {
        self.partition_counter.update(&self.image);
        self.partition_counter.counts().clone()
    }

    /// A cheap copy that lacks the indexes, and is only good for a `StateDump`.
    pub(crate) fn clone_for_dump(&self) -> Self {
        Self {
            image: self.image.clone(),
            storage_ids: self.storage_ids.clone(),
            pending_restore: self.pending_restore.clone(),
            groups: HashMap::new(),
            partition_counter: PartitionCounter::default(),
            ..*self
        }
    }

    pub fn apply_image_change(&mut self, change: &ImageChange) {
        Arc::make_mut(&mut self.image).apply(change.clone());
    }
}

/// The whole state as plain rows, as snapshots and tables hold it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StateDump {
    pub schema_version: u32,
    pub cluster_id: String,
    pub revision: u64,
    pub controller_leader: Option<ControllerId>,
    pub next_raft_group_id: u64,
    pub next_producer_id: i64,
    pub controllers: Vec<Controller>,
    pub brokers: Vec<BrokerRow>,
    pub gateways: Vec<Gateway>,
    pub topics: Vec<Arc<Topic>>,
    /// Since schema version 2.
    #[serde(default)]
    pub settings: ClusterSettings,
    /// Since schema version 3.
    #[serde(default)]
    pub restores: Vec<ControllerRestore>,
    /// Since schema version 3.
    #[serde(default)]
    pub pending_restore: Option<PendingRestore>,
    /// Configs and facts. Since schema version 4.
    #[serde(default)]
    pub resources: Vec<ResourceEntry>,
}

/// A broker, and what only controllers store about it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerRow {
    #[serde(flatten)]
    pub broker: Broker,
    pub storage_id: Uuid,
}

impl From<&MetadataState> for StateDump {
    fn from(state: &MetadataState) -> Self {
        let image = &state.image;
        let mut topics: Vec<_> = image.topics.values().cloned().collect();
        topics.sort_by_cached_key(|topic| topic.topic_id);
        Self {
            schema_version: SCHEMA_VERSION,
            cluster_id: image.cluster_id.clone(),
            revision: image.revision,
            controller_leader: image.controller_leader,
            next_raft_group_id: state.next_raft_group_id,
            next_producer_id: state.next_producer_id,
            controllers: image.controllers.values().cloned().collect(),
            brokers: image
                .brokers
                .values()
                .map(|broker| broker_row(state, broker))
                .collect(),
            gateways: image.gateways.values().cloned().collect(),
            topics,
            settings: image.settings.clone(),
            restores: image.restores.clone(),
            pending_restore: state.pending_restore.clone(),
            resources: image.stored_resources(),
        }
    }
}

impl TryFrom<StateDump> for MetadataState {
    type Error = UnreadableResource;

    fn try_from(dump: StateDump) -> Result<Self, UnreadableResource> {
        dump.resources
            .iter()
            .try_for_each(chronik_security::stored::check_stored_resource)?;
        let groups = dump
            .topics
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|p| (p.raft_group_id, (topic.topic_id, p.partition)))
            })
            .collect();
        let storage_ids = dump
            .brokers
            .iter()
            .map(|row| (row.broker.broker_id, row.storage_id))
            .collect();
        let mut image = ClusterImage {
            cluster_id: dump.cluster_id,
            restores: dump.restores,
            ..Default::default()
        };
        image.apply(ImageChange {
            revision: dump.revision,
            controller_leader: Some(dump.controller_leader),
            controllers: dump.controllers,
            brokers: dump.brokers.into_iter().map(|row| row.broker).collect(),
            gateways: dump.gateways,
            topics: dump.topics,
            settings: Some(dump.settings),
            ..ImageChange::from_stored(dump.resources)?
        });
        Ok(Self {
            image: Arc::new(image),
            storage_ids,
            next_raft_group_id: dump.next_raft_group_id,
            next_producer_id: dump.next_producer_id,
            groups,
            pending_restore: dump.pending_restore,
            partition_counter: PartitionCounter::default(),
        })
    }
}

/// Table row of a broker in the image.
pub(crate) fn broker_row(state: &MetadataState, broker: &Broker) -> BrokerRow {
    let storage_id = state
        .storage_ids
        .get(&broker.broker_id)
        .copied()
        .unwrap_or_default();
    BrokerRow {
        broker: broker.clone(),
        storage_id,
    }
}
