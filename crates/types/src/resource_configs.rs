//! Configs stored by resource name: for brokers, groups and client metrics subscriptions. The controllers record
//! their own decisions in the same form.
//!
//! Invariant: a resource is stored as long as it has a config.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The only config of a resource that is a single value.
const VALUE: &str = "value";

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
    /// Single values; see `cluster_level` and `forgotten`. This kind and all later ones need `ClusterLevel::V0_2`.
    Cluster,
    /// See `deleted_groups`.
    DeletedGroups,
    /// A partition's `recovery`, and its replicas in former data folders. Its name is the Raft group id.
    Partition,
    /// A user's role, by the user's name. `chronik_security` reads this kind and the next three.
    Role,
    /// A user's SCRAM keys. Never printed, sent to brokers or written to the bucket.
    Credentials,
    Acl,
    Quota,
    /// See `mirror`.
    Mirror,
    /// Its name is the topic's id.
    MirrorTopic,
}

impl ResourceKind {
    /// Whether users set these configs, so that they also make sense in another cluster.
    pub fn is_portable(self) -> bool {
        matches!(self, Self::ClientMetrics | Self::Group | Self::Broker)
    }
}

/// All configs of one resource. In a change, none means that the resource is gone.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    pub kind: ResourceKind,
    pub name: String,
    pub configs: Configs,
}

impl Resource {
    pub fn with_value(kind: ResourceKind, name: impl Into<String>, value: impl ToString) -> Self {
        let configs = [(VALUE.to_owned(), value.to_string())].into();
        Self {
            kind,
            name: name.into(),
            configs,
        }
    }

    pub fn removed(kind: ResourceKind, name: String) -> Self {
        Self {
            kind,
            name,
            configs: Configs::new(),
        }
    }
}

impl fmt::Debug for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.kind, self.name)?;
        if self.kind == ResourceKind::Credentials {
            return Ok(());
        }
        write!(f, " {:?}", self.configs)
    }
}

/// Part of the cluster image. Cheap to clone; a change copies only the resources of its kind.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ResourceConfigs(Arc<BTreeMap<ResourceKind, Arc<BTreeMap<String, Configs>>>>);

impl fmt::Debug for ResourceConfigs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all().fmt(f)
    }
}

impl ResourceConfigs {
    /// The resources of a kind, by name.
    pub fn of(&self, kind: ResourceKind) -> &BTreeMap<String, Configs> {
        static NONE: BTreeMap<String, Configs> = BTreeMap::new();
        self.0.get(&kind).map_or(&NONE, |resources| resources)
    }

    /// Whether both have the same resources of a kind. Quick if no change of that kind lies between them.
    pub fn has_same(&self, kind: ResourceKind, other: &Self) -> bool {
        std::ptr::eq(self.of(kind), other.of(kind)) || self.of(kind) == other.of(kind)
    }

    /// Empty if the resource has no configs.
    pub fn get(&self, kind: ResourceKind, name: &str) -> &Configs {
        static NONE: Configs = BTreeMap::new();
        self.of(kind).get(name).unwrap_or(&NONE)
    }

    /// A copy to change and set again.
    pub fn resource(&self, kind: ResourceKind, name: String) -> Resource {
        let configs = self.get(kind, &name).clone();
        Resource {
            kind,
            name,
            configs,
        }
    }

    /// Reads what `Resource::with_value` has stored.
    pub fn value<T: FromStr>(&self, kind: ResourceKind, name: &str) -> Option<T> {
        self.text(kind, name)?.parse().ok()
    }

    pub fn text(&self, kind: ResourceKind, name: &str) -> Option<&str> {
        self.get(kind, name).get(VALUE).map(String::as_str)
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
        let resources = Arc::make_mut(kinds.entry(resource.kind).or_default());
        match resource.configs.is_empty() {
            true => resources.remove(&resource.name),
            false => resources.insert(resource.name, resource.configs),
        };
        kinds.retain(|_, resources| !resources.is_empty());
    }
}
