//! Decides whether a controller with an empty disk founds the Raft group or joins an
//! existing one. Pure; `joining` asks the peers and carries out the decision.
//!
//! Invariant: a node id stands for one disk. An empty disk gets a founder's id only if the
//! group was founded with that very disk, so no vote or entry counted under the id can have
//! been lost with another disk. Any other disk joins as a new member (docs/decisions/0014).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

const CONTROLLER_ID_BITS: u32 = 16;
/// Largest `controller-id`.
pub const CONTROLLER_ID_MAX: u64 = (1 << CONTROLLER_ID_BITS) - 1;
/// Exclusive upper bound of incarnations, so that a node id fits into a signed 64-bit integer.
pub const INCARNATION_END: u64 = 1 << 47;

/// Why two controllers refuse each other.
pub const OTHER_HISTORY: &str = "the controllers belong to different histories: start the one from before the \
    restore on an empty data folder";

/// Id of a member of the controllers' Raft group: one controller on one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeId(u64);

impl NodeId {
    /// `None` if one of the two is out of range.
    pub fn new(controller_id: u64, incarnation: u64) -> Option<Self> {
        let fits = controller_id <= CONTROLLER_ID_MAX && incarnation < INCARNATION_END;
        fits.then_some(Self(incarnation << CONTROLLER_ID_BITS | controller_id))
    }

    /// Id of a founder of the group. The configuration has already checked `controller_id`.
    pub fn founder(controller_id: u64) -> Self {
        Self(controller_id & CONTROLLER_ID_MAX)
    }

    pub fn of_raft(number: u64) -> Self {
        Self(number)
    }

    pub fn to_raft(self) -> u64 {
        self.0
    }

    pub fn controller_id(self) -> u64 {
        self.0 & CONTROLLER_ID_MAX
    }

    /// 0 for a founder of the group.
    pub fn incarnation(self) -> u64 {
        self.0 >> CONTROLLER_ID_BITS
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation() {
            0 => write!(f, "{}", self.controller_id()),
            incarnation => write!(f, "{}/{incarnation:x}", self.controller_id()),
        }
    }
}

/// A controller, and the disk that it had when the group was founded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Founder {
    pub controller_id: u64,
    pub disk_id: Uuid,
}

/// A controller's identity, as stored on its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Created with the database.
    pub disk_id: Uuid,
    /// The id under which the controller takes part; `None` if it never has.
    pub node_id: Option<NodeId>,
    /// The disks that the group was founded with; empty if this controller has not learned them.
    pub founders: Vec<Founder>,
}

impl Identity {
    pub fn of_new_disk(disk_id: Uuid) -> Self {
        Self {
            disk_id,
            node_id: None,
            founders: Vec::new(),
        }
    }

    /// Names the history that this controller takes part in; `None` until it does. Every founding has other disks, also
    /// that after a restore, and later members inherit the founders (docs/decisions/0054).
    pub fn history(&self) -> Option<String> {
        let disks = self.founders.iter().map(|one| one.disk_id.as_u128());
        let name = Uuid::from_u128(disks.fold(0, u128::wrapping_add));
        self.node_id.map(|_| name.to_string())
    }

    /// False if either side names no history.
    pub fn is_other_history(&self, theirs: Option<&str>) -> bool {
        let both = self.history().zip(theirs);
        both.is_some_and(|(ours, theirs)| ours != theirs)
    }
}

/// What a controller reports about itself to its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    pub identity: Identity,
    /// The restored backup that the controller would found a group with; empty if there is none.
    pub base: String,
    /// Ids of the controllers in its configuration.
    pub group: BTreeSet<u64>,
}

/// What a controller that does not take part yet has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Found(Vec<Founder>),
    /// Take part as a new member, and ask the leader to let it replace the controller's former member.
    Replace(Vec<Founder>),
    Wait(Obstacle),
}

/// Why nothing can be decided yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// Peers that have not answered.
    Missing(Vec<u64>),
    /// DNS has not led to a group, and this controller may not found one.
    Undiscovered(&'static str),
    /// The answers contradict each other: an operator has to act.
    Conflict(String),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(missing) => {
                let ids: Vec<String> = missing.iter().map(u64::to_string).collect();
                write!(f, "no answer yet from controllers {}", ids.join(", "))
            }
            Self::Undiscovered(why) => f.write_str(why),
            Self::Conflict(why) => f.write_str(why),
        }
    }
}

/// Decides from the peers' answers. `own` belongs to a controller that does not take part yet.
pub fn decide(own_id: u64, own: &Standing, answers: &BTreeMap<u64, Standing>) -> Decision {
    for (peer, answer) in answers {
        if answer.group != own.group {
            return conflict(format!(
                "controller {peer} has controllers {:?} in its configuration, this one has {:?}",
                answer.group, own.group
            ));
        }
    }
    let us = Founder {
        controller_id: own_id,
        disk_id: own.identity.disk_id,
    };
    let mut members = answers
        .iter()
        .filter(|(_, answer)| answer.identity.node_id.is_some());
    let is_ours = |member: &Standing| member.identity.founders.contains(&us);
    if let Some((peer, member)) = members.clone().find(|(_, member)| !is_ours(member)) {
        if !own.base.is_empty() {
            return conflict(format!(
                "this controller holds a restored backup, and controller {peer} belongs to a group \
                 already: restore all controllers while all are stopped, or give this one an empty \
                 data folder"
            ));
        }
        return Decision::Replace(member.identity.founders.clone());
    }
    let peers = own.group.iter().filter(|id| **id != own_id);
    let missing: Vec<u64> = peers
        .filter(|id| !answers.contains_key(id))
        .copied()
        .collect();
    // A controller that has not answered may belong to a group that was founded without this disk.
    if let Some((_, member)) = members.next() {
        return match missing.is_empty() {
            true => Decision::Found(member.identity.founders.clone()),
            false => Decision::Wait(Obstacle::Missing(missing)),
        };
    }
    if let Some((peer, other)) = answers.iter().find(|(_, a)| a.base != own.base) {
        let name = |base: &str| match base {
            "" => "nothing".to_owned(),
            base => format!("backup {base}"),
        };
        return conflict(format!(
            "this controller was restored from {}, controller {peer} from {}: all have to be \
             restored from the same file",
            name(&own.base),
            name(&other.base)
        ));
    }
    if !missing.is_empty() {
        return Decision::Wait(Obstacle::Missing(missing));
    }
    let mut founders: Vec<Founder> = answers
        .iter()
        .map(|(controller_id, answer)| Founder {
            controller_id: *controller_id,
            disk_id: answer.identity.disk_id,
        })
        .collect();
    founders.push(us);
    founders.sort_unstable();
    Decision::Found(founders)
}

fn conflict(why: String) -> Decision {
    Decision::Wait(Obstacle::Conflict(why))
}

#[cfg(test)]
#[path = "founding_test.rs"]
mod tests;
