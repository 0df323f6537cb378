//! Configs stored by resource name: for brokers, groups, client metrics subscriptions, and deleted topics.
//!
//! Invariant: a resource is stored as long as it has a config.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Values by Kafka's names.
pub type Configs = BTreeMap<String, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    /// See `client_metrics`.
    ClientMetrics,
    /// See `group_config`.
    Group,
    /// A topic whose objects the controllers still have to delete from the bucket. Its name is the topic's id.
    DeletedTopic,
    /// See `broker_config`.
    Broker,
}

/// All configs of one resource. In a change, none means that the resource is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    pub kind: ResourceKind,
    pub name: String,
    pub configs: Configs,
}

/// Part of the cluster image. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourceConfigs(Arc<BTreeMap<ResourceKind, BTreeMap<String, Configs>>>);

impl ResourceConfigs {
    /// The resources of a kind, by name.
    pub fn of(&self, kind: ResourceKind) -> &BTreeMap<String, Configs> {
        static NONE: BTreeMap<String, Configs> = BTreeMap::new();
        self.0.get(&kind).unwrap_or(&NONE)
    }

    /// Empty if the resource has no configs.
    pub fn get(&self, kind: ResourceKind, name: &str) -> &Configs {
        static NONE: Configs = BTreeMap::new();
        self.of(kind).get(name).unwrap_or(&NONE)
    }

    pub fn all(&self) -> Vec<Resource> {
        let mut all = Vec::new();
        for (kind, resources) in &*self.0 {
            all.extend(resources.iter().map(|(name, configs)| Resource {
                kind: *kind,
                name: name.clone(),
                configs: configs.clone(),
            }));
        }
        all
    }

    pub fn set(&mut self, resource: Resource) {
        let kinds = Arc::make_mut(&mut self.0);
        let resources = kinds.entry(resource.kind).or_default();
        match resource.configs.is_empty() {
            true => resources.remove(&resource.name),
            false => resources.insert(resource.name, resource.configs),
        };
        kinds.retain(|_, resources| !resources.is_empty());
    }
}
