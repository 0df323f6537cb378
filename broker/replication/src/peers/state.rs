//! The states of the links to this broker's peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use tokio::sync::watch;
use uuid::Uuid;

use crate::replica::PeerDisks;

/// The state of the link to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// No attempt has succeeded or failed yet.
    Connecting,
    Up,
    /// The peer responds, but reports that it cannot reach this broker or that its disk is stuck.
    OneWay,
    /// Connected, but no frames have arrived for a while: the peer may be paused or cut off.
    Silent,
    /// Attempts to connect fail in a way that says nothing about the peer's process.
    Unreachable,
    /// The peer's machine refused the connection. The process is dead, or a firewall rejects this direction.
    Refused,
}

/// The state of a link, and which process of the peer it last reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkStatus {
    pub state: LinkState,
    /// The peer's process. If it changes, the peer was restarted.
    pub incarnation: Option<Uuid>,
    /// How often this broker has connected. It shows a new connection even if the states before it were missed.
    pub connect_count: u64,
    /// The peer's process whose own stream reaches this broker now.
    pub inbound: Option<Uuid>,
    /// The peer reports that its disk has no free space for records.
    pub is_disk_full: bool,
    /// The logs that the peer reports as damaged, if there are any.
    pub damaged_logs: Option<Arc<BTreeSet<RaftGroupId>>>,
}

impl LinkStatus {
    pub const UNKNOWN: LinkStatus = LinkStatus {
        state: LinkState::Connecting,
        incarnation: None,
        connect_count: 0,
        inbound: None,
        is_disk_full: false,
        damaged_logs: None,
    };

    pub fn is_log_damaged(&self, group: RaftGroupId) -> bool {
        (self.damaged_logs.as_ref()).is_some_and(|logs| logs.contains(&group))
    }

    /// The peer's process, if its messages reach this broker: as responses, or on its own stream if this broker gets no
    /// responses.
    pub fn live_incarnation(&self) -> Option<Uuid> {
        match self.state {
            LinkState::Up => self.incarnation,
            LinkState::Connecting
            | LinkState::Silent
            | LinkState::Unreachable
            | LinkState::Refused => self.inbound,
            LinkState::OneWay => None,
        }
    }

    /// A refusal is no proof of death while the peer's own messages arrive.
    pub fn is_dead(&self) -> bool {
        self.state == LinkState::Refused && self.inbound.is_none()
    }

    /// Whether messages arrive in both directions.
    pub fn is_up(&self) -> bool {
        self.state == LinkState::Up
    }

    /// Whether the peer responds to this broker.
    pub fn is_responsive(&self) -> bool {
        matches!(self.state, LinkState::Up | LinkState::OneWay)
    }
}

/// The states of all links, published whole on every change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkTable(pub BTreeMap<BrokerId, LinkStatus>);

impl LinkTable {
    pub fn status(&self, broker: BrokerId) -> LinkStatus {
        self.0.get(&broker).cloned().unwrap_or(LinkStatus::UNKNOWN)
    }

    /// Brokers whose link is not up now.
    pub fn unreachable_brokers(&self) -> BTreeSet<BrokerId> {
        let links = self.0.iter();
        let unreachable = links.filter(|(_, status)| !status.is_up());
        unreachable.map(|(broker, _)| *broker).collect()
    }
}

impl PeerDisks for watch::Receiver<LinkTable> {
    /// Unreachable brokers alone prevent nothing here: their links may be back in a moment, or the leader steps down.
    fn full_disks_prevent_majority(&self, leader: BrokerId, voters: &BTreeSet<ReplicaId>) -> bool {
        let table = self.borrow();
        let followers = voters.iter().filter(|voter| voter.broker_id != leader);
        let mut links = followers.map(|voter| table.status(voter.broker_id));
        let unable = links
            .clone()
            .filter(|one| one.is_disk_full || !one.is_responsive());
        links.any(|one| one.is_disk_full) && unable.count() >= voters.len().div_ceil(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::values::replica_on;

    /// Broker 1 leads. Each letter is another voter: up, full, down, or reached only one way.
    fn is_prevented(followers: &str) -> bool {
        let status = |letter| LinkStatus {
            state: match letter {
                'd' => LinkState::Refused,
                'o' => LinkState::OneWay,
                _ => LinkState::Up,
            },
            is_disk_full: letter == 'f',
            ..LinkStatus::UNKNOWN
        };
        let links = (2..).map(BrokerId).zip(followers.chars().map(status));
        let voters = (1..=followers.len() as i32 + 1).map(replica_on).collect();
        let (_, table) = watch::channel(LinkTable(links.collect()));
        table.full_disks_prevent_majority(BrokerId(1), &voters)
    }

    #[test]
    fn full_disks_prevent_a_majority_alone_or_with_unreachable_brokers() {
        for followers in ["f", "ff", "fd", "uff", "ufdd"] {
            assert!(is_prevented(followers), "{followers}");
        }
        for followers in ["", "u", "d", "uf", "dd", "fo", "uuf", "uuff"] {
            assert!(!is_prevented(followers), "{followers}");
        }
    }
}
