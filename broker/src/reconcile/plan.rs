//! Decides how far an image can be trusted, and which replicas and logs to open, close and delete. Pure functions.
//!
//! Invariant: only a fully trusted image can delete a log or open a replica without one. A log that a restore may have
//! dropped from the image is kept. A replica without a log stays closed if it was assigned before a restore.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use uuid::Uuid;

use super::assignment::Wanted;
use crate::controller_client::ClusterView;

/// What to do in one pass. Replicas are stopped first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Running replicas to stop, together with the deletion of their logs.
    pub remove: Vec<RaftGroupId>,
    /// Logs to delete that have no running replica.
    pub delete: Vec<RaftGroupId>,
    /// Running replicas to stop without deleting their logs, because the controllers have forgotten them by a restore.
    pub close: Vec<RaftGroupId>,
    /// Unassigned logs without a running replica that are kept, because a restore may have removed them from the image.
    pub unknown: Vec<RaftGroupId>,
    /// Replicas that were assigned before a restore and whose log is missing.
    pub lost: Vec<RaftGroupId>,
    pub open: Vec<RaftGroupId>,
}

/// How far to trust an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// Do nothing: the controllers were restored to an older state, and this broker has not yet registered the replicas
    /// that it holds.
    Not,
    /// Open replicas whose log is on disk.
    Disk,
    /// The image is certainly newer than all that this broker has acted on, so logs that it does not assign may be
    /// deleted.
    Full,
}

pub fn trust(view: &ClusterView, broker_id: BrokerId, incarnation: Uuid) -> Trust {
    let registered = view.image.brokers.get(&broker_id);
    let is_older = |broker| view.image.is_from_before_restore(broker);
    if view.image.restored_at() > 0 && registered.is_none_or(is_older) {
        return Trust::Not;
    }
    let is_us = registered.is_some_and(|broker| broker.incarnation_id == incarnation);
    match view.live && is_us {
        true => Trust::Full,
        false => Trust::Disk,
    }
}

/// Compares what should run with what runs and what is on disk.
pub fn plan(
    image: &ClusterImage,
    wanted: &BTreeMap<RaftGroupId, Wanted>,
    running: &HashMap<RaftGroupId, ReplicaId>,
    on_disk: &BTreeSet<RaftGroupId>,
    trust: Trust,
) -> Plan {
    let mut plan = Plan::default();
    if trust == Trust::Not {
        return plan;
    }
    let trusted = trust == Trust::Full;
    if trusted {
        for (group, replica_id) in running {
            match wanted.get(group) {
                Some(wanted) if wanted.replica_id == *replica_id => {}
                None if image.is_forgotten(replica_id.incarnation) => plan.close.push(*group),
                Some(_) | None => plan.remove.push(*group),
            }
        }
        let unnamed = on_disk
            .iter()
            .filter(|group| !wanted.contains_key(*group) && !running.contains_key(*group));
        // The incarnation of these logs is unknown, and so is whether a restore has made the controllers forget them.
        match image.restores.is_empty() {
            true => plan.delete = unnamed.copied().collect(),
            false => plan.unknown = unnamed.copied().collect(),
        }
    }
    plan.remove.sort_unstable();
    plan.close.sort_unstable();
    for (group, wanted) in wanted {
        let is_replaced = plan.remove.binary_search(group).is_ok();
        if running.contains_key(group) && !is_replaced {
            continue;
        }
        // Open a replica without a log only on an image that lists this process as registered. An older or restored
        // image may name a replica whose log was lost with its disk: opened under its old id, it would vote again, now
        // with an empty log.
        let is_new = wanted.replica_id.incarnation >= image.restored_at();
        if on_disk.contains(group) && !is_replaced || trusted && is_new {
            plan.open.push(*group);
        } else if trusted {
            plan.lost.push(*group);
        }
    }
    plan
}
