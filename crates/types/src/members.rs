//! What the image records about brokers and controllers beside their names. Needs `ClusterLevel::V0_2`.

use std::fmt;
use std::net::IpAddr;

use crate::cluster_image::ClusterImage;
use crate::cluster_level::ClusterLevel;
use crate::id::{BrokerId, ControllerId};
use crate::resource_configs::{Configs, Resource, ResourceKind};

/// Has a config for each controller that an operator has added or removed, named by its id.
const CHANGED_CONTROLLERS: &str = "changed-controllers";

/// A process that other services connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberId {
    Broker(BrokerId),
    Controller(ControllerId),
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(id) => write!(f, "broker {}", id.0),
            Self::Controller(id) => write!(f, "controller {}", id.0),
        }
    }
}

impl ClusterImage {
    /// The IP address that the member has last announced for its name.
    pub fn announced_ip(&self, member: MemberId) -> Option<IpAddr> {
        self.resource_configs
            .value(ResourceKind::Cluster, &ip_name(member))
    }

    /// The resource that records `ip`; `None` if it is recorded already, or cannot be at the cluster's level.
    pub fn announcement(&self, member: MemberId, ip: Option<IpAddr>) -> Option<Resource> {
        let is_news = self.level() >= ClusterLevel::V0_2 && self.announced_ip(member) != ip;
        is_news.then(|| match ip {
            Some(ip) => Resource::with_value(ResourceKind::Cluster, ip_name(member), ip),
            None => Resource::removed(ResourceKind::Cluster, ip_name(member)),
        })
    }

    /// Whether an operator has added or removed any controller. Lists in settings add no members from then on.
    pub fn has_changed_controllers(&self) -> bool {
        !self.changed_controllers().is_empty()
    }

    /// Whether an operator has added or removed this controller. Lists in settings do not count for it from then on.
    pub fn is_changed_controller(&self, id: ControllerId) -> bool {
        self.changed_controllers().contains_key(&id.0.to_string())
    }

    /// The resource that records such a change.
    pub fn controller_change(&self, id: ControllerId) -> Resource {
        let mut resource = self
            .resource_configs
            .resource(ResourceKind::Cluster, CHANGED_CONTROLLERS.to_owned());
        resource.configs.insert(id.0.to_string(), String::new());
        resource
    }

    fn changed_controllers(&self) -> &Configs {
        self.resource_configs
            .get(ResourceKind::Cluster, CHANGED_CONTROLLERS)
    }
}

/// Whether this module has made the resource. A restore drops those, because it founds a new group.
pub fn is_about_members(resource: &Resource) -> bool {
    resource.kind == ResourceKind::Cluster
        && (resource.name == CHANGED_CONTROLLERS || resource.name.starts_with("ip/"))
}

fn ip_name(member: MemberId) -> String {
    format!("ip/{member}")
}
