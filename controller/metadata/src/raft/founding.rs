//! Decides whether a controller with an empty disk founds the Raft group or joins an existing one. Pure; `joining`
//! probes the peers and carries out the decision.
//!
//! Invariant: a node id stands for one disk. An empty disk gets a founder's id only if the
//! group was founded with that very disk, so no vote or entry counted under the id can have
//! been lost with another disk. Any other disk joins as a new member (docs/design/controllers.md).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::identity::{ControllerIdentity, FoundingMember};

/// Why two controllers refuse each other.
pub const OTHER_HISTORY_MESSAGE: &str = "the controllers belong to different histories: start the one from before the \
    restore on an empty data folder";

/// What a controller reports about itself to its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapState {
    pub identity: ControllerIdentity,
    /// The restored backup that the controller would found a group with; empty if there is none.
    pub restored_backup: String,
    /// Ids of the controllers in its configuration.
    pub configured_ids: BTreeSet<u64>,
}

/// What a controller that has not started Raft yet has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapDecision {
    FoundGroup(Vec<FoundingMember>),
    /// Start Raft as a new member, and ask the leader to let it replace the controller's former member.
    JoinAsNewMember(Vec<FoundingMember>),
    Wait(BootstrapBlocker),
}

/// Why nothing can be decided yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapBlocker {
    /// Peers that have not responded.
    MissingPeers(Vec<u64>),
    /// DNS has not led to a group, and this controller may not found one.
    NoGroupDiscovered(&'static str),
    /// The cluster may be below the floor, and it is not known yet whether it may be raised.
    BelowFloor(String),
    /// The responses contradict each other: an operator has to act.
    Conflict(String),
}

impl fmt::Display for BootstrapBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissingPeers(missing) => {
                let ids: Vec<String> = missing.iter().map(u64::to_string).collect();
                write!(f, "no answer yet from controllers {}", ids.join(", "))
            }
            Self::NoGroupDiscovered(why) => f.write_str(why),
            Self::BelowFloor(why) | Self::Conflict(why) => f.write_str(why),
        }
    }
}

/// Decides from the peers' responses. `own` belongs to a controller that has not started Raft yet.
pub fn decide_bootstrap(
    own_id: u64,
    own: &BootstrapState,
    responses: &BTreeMap<u64, BootstrapState>,
) -> BootstrapDecision {
    for (peer, response) in responses {
        if response.configured_ids != own.configured_ids {
            return wait_on_conflict(format!(
                "controller {peer} has controllers {:?} in its configuration, this one has {:?}",
                response.configured_ids, own.configured_ids
            ));
        }
    }
    let own_founder = FoundingMember {
        controller_id: own_id,
        disk_id: own.identity.disk_id,
    };
    let mut members = responses
        .iter()
        .filter(|(_, response)| response.identity.node_id.is_some());
    let is_ours = |member: &BootstrapState| member.identity.founders.contains(&own_founder);
    if let Some((peer, member)) = members.clone().find(|(_, member)| !is_ours(member)) {
        if !own.restored_backup.is_empty() {
            return wait_on_conflict(format!(
                "this controller holds a restored backup, and controller {peer} belongs to a group \
                 already: restore all controllers while all are stopped, or give this one an empty \
                 data folder"
            ));
        }
        return BootstrapDecision::JoinAsNewMember(member.identity.founders.clone());
    }
    let peers = own.configured_ids.iter().filter(|id| **id != own_id);
    let missing: Vec<u64> = peers
        .filter(|id| !responses.contains_key(id))
        .copied()
        .collect();
    // A controller that has not responded may belong to a group that was founded without this disk.
    if let Some((_, member)) = members.next() {
        return match missing.is_empty() {
            true => BootstrapDecision::FoundGroup(member.identity.founders.clone()),
            false => BootstrapDecision::Wait(BootstrapBlocker::MissingPeers(missing)),
        };
    }
    if let Some((peer, other)) = responses
        .iter()
        .find(|(_, a)| a.restored_backup != own.restored_backup)
    {
        let name = |base: &str| match base {
            "" => "nothing".to_owned(),
            base => format!("backup {base}"),
        };
        return wait_on_conflict(format!(
            "this controller was restored from {}, controller {peer} from {}: all have to be \
             restored from the same file",
            name(&own.restored_backup),
            name(&other.restored_backup)
        ));
    }
    if !missing.is_empty() {
        return BootstrapDecision::Wait(BootstrapBlocker::MissingPeers(missing));
    }
    let mut founders: Vec<FoundingMember> = responses
        .iter()
        .map(|(controller_id, response)| FoundingMember {
            controller_id: *controller_id,
            disk_id: response.identity.disk_id,
        })
        .collect();
    founders.push(own_founder);
    founders.sort_unstable();
    BootstrapDecision::FoundGroup(founders)
}

fn wait_on_conflict(why: String) -> BootstrapDecision {
    BootstrapDecision::Wait(BootstrapBlocker::Conflict(why))
}

#[cfg(test)]
#[path = "founding_test.rs"]
mod tests;
