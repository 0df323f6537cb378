//! What the image records about brokers and controllers beside their names. Needs `ClusterLevel::V0_2`.

use std::fmt;
use std::net::IpAddr;

use crate::cluster_image::ClusterImage;
use crate::cluster_level::ClusterLevel;
use crate::facts::Fact;
use crate::id::{BrokerId, ControllerId};

/// A process that other services connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
        self.facts.announced_ips.get(&member).copied()
    }

    /// The fact that records `ip`; `None` if it is recorded already, or cannot be at the cluster's level.
    pub fn announcement(&self, member: MemberId, ip: Option<IpAddr>) -> Option<Fact> {
        let is_news = self.level() >= ClusterLevel::V0_2 && self.announced_ip(member) != ip;
        is_news.then_some(Fact::AnnouncedIp(member, ip))
    }

    /// Whether an operator has added or removed any controller. Lists in settings add no members from then on.
    pub fn has_changed_controllers(&self) -> bool {
        !self.facts.changed_controllers.is_empty()
    }

    /// Whether an operator has added or removed this controller. Lists in settings do not count for it from then on.
    pub fn is_changed_controller(&self, id: ControllerId) -> bool {
        self.facts.changed_controllers.contains(&id)
    }

    /// The fact that records such a change.
    pub fn controller_change(&self, id: ControllerId) -> Fact {
        let mut changed = self.facts.changed_controllers.clone();
        changed.insert(id);
        Fact::ChangedControllers(changed)
    }
}
