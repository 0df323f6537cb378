//! Decides how far an image can be trusted, and which replicas and logs to open, close and delete. Pure functions.
//!
//! Invariant: only a fully trusted image can delete a log or open a replica without one. A log is deleted only if a
//! user has deleted its topic, or if other replicas have replaced it and serve the partition. Any other log is kept.
//! A replaced log also has to pass `bucket_checks`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use chronik_broker_replication::replica::remnant;
use chronik_client::ClusterView;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::facts::ChangedItem;
use chronik_types::group_index::RaftGroupIndex;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::recovery::{RecordedRecovery, RecoverySource};
use uuid::Uuid;

use super::assignment::DesiredReplica;

pub const TOPIC_DELETED: &str = "the topic was deleted";
pub const MOVED: &str = "the replica has moved to another broker";
pub const COPIED_OVER: &str = "a copy has replaced the log that these records are from";
pub const RECOVERED: &str = "an operator recovered the partition from another replica";

/// The logs on disk, each with the last replica that this process ran on it.
pub type LogsOnDisk = BTreeMap<RaftGroupId, Option<LastOpenedReplica>>;

#[derive(Debug, Clone, Copy)]
pub struct LastOpenedReplica {
    pub incarnation: u64,
    /// The revision of the image that assigned it. `topic recover` assigns a forgotten replica again, with its old
    /// incarnation.
    pub revision: u64,
    /// Names the history of that revision.
    pub leadership: Uuid,
    /// The last recovery of the partition in that image.
    pub recovery: Option<RecordedRecovery>,
}

/// What to do in one pass, in this order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReplicaPlan {
    /// Running replicas to stop.
    pub close: Vec<RaftGroupId>,
    /// Logs to delete, each with the decision that this rests on.
    pub delete: Vec<(RaftGroupId, &'static str)>,
    /// Logs that no replica may use, and that no decision deletes.
    pub kept: BTreeSet<RaftGroupId>,
    /// Assigned replicas whose log is missing, and that must not start empty.
    pub lost: BTreeSet<RaftGroupId>,
    /// A replica whose id has changed opens on the log that it had. Its leader adds what is missing.
    pub open: Vec<RaftGroupId>,
}

impl ReplicaPlan {
    /// Asserts that the lists of a pass's final plan fit each other, what runs, and the trust in the image.
    pub fn assert_consistent(
        &self,
        desired: &BTreeMap<RaftGroupId, DesiredReplica>,
        running: &HashMap<RaftGroupId, ReplicaId>,
        logs: &LogsOnDisk,
        trust: ImageTrust,
    ) {
        let closed = BTreeSet::from_iter(&self.close);
        let stays = |group| running.contains_key(group) && !closed.contains(group);
        for (group, reason) in &self.delete {
            assert_eq!(trust, ImageTrust::Full, "{group:?} is deleted: {reason}");
            assert!(
                !desired.contains_key(group),
                "{group:?} is assigned, but deleted: {reason}"
            );
            assert!(
                !self.kept.contains(group),
                "{group:?} is kept, but deleted: {reason}"
            );
        }
        for group in &self.open {
            assert!(!stays(group), "{group:?} is opened, but runs");
            assert!(!self.kept.contains(group), "{group:?} is opened, but kept");
            if !logs.contains_key(group) {
                assert_eq!(trust, ImageTrust::Full, "{group:?} is opened without a log");
            }
        }
        for group in &self.kept {
            assert!(!stays(group), "{group:?} is kept, but runs");
        }
    }
}

/// How far to trust an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageTrust {
    /// Do nothing: the controllers were restored to an older state, and this broker has not yet registered the replicas
    /// that it holds.
    Untrusted,
    /// Open replicas whose log is on disk.
    ExistingLogsOnly,
    /// The image is certainly newer than all that this broker has acted on.
    Full,
}

pub fn image_trust(view: &ClusterView, broker_id: BrokerId, incarnation: Uuid) -> ImageTrust {
    let registered = view.image.brokers.get(&broker_id);
    let is_older = |broker| view.image.registration_predates_restore(broker);
    if view.image.last_restore_revision() > 0 && registered.is_none_or(is_older) {
        return ImageTrust::Untrusted;
    }
    let is_us = registered.is_some_and(|broker| broker.incarnation_id == incarnation);
    match view.live && is_us {
        true => ImageTrust::Full,
        false => ImageTrust::ExistingLogsOnly,
    }
}

/// A registration after a restore adopts forgotten replicas, which keep running. Records that this history assigns
/// them, so that a later move deletes their logs. Only for a fully trusted image.
pub fn record_adopted_replicas(
    image: &ClusterImage,
    desired: &BTreeMap<RaftGroupId, DesiredReplica>,
    logs: &mut LogsOnDisk,
) {
    for (group, opened) in logs {
        if let Some(opened) = opened
            && image.is_revision_forgotten(opened.revision)
            && desired
                .get(group)
                .is_some_and(|desired| desired.replica_id.incarnation == opened.incarnation)
        {
            opened.revision = image.revision;
            opened.leadership = image.leadership_id_at_revision(image.revision);
        }
    }
}

/// Compares what should run with what runs and what is on disk.
pub fn plan_replicas(
    groups: &RaftGroupIndex,
    desired: &BTreeMap<RaftGroupId, DesiredReplica>,
    running: &HashMap<RaftGroupId, ReplicaId>,
    logs: &LogsOnDisk,
    trust: ImageTrust,
) -> ReplicaPlan {
    let mut plan = ReplicaPlan::default();
    if trust == ImageTrust::Untrusted {
        return plan;
    }
    let trusted = trust == ImageTrust::Full;
    if trusted {
        plan_unassigned_logs(groups, desired, logs, &mut plan);
        for (group, replica_id) in running {
            if desired
                .get(group)
                .is_none_or(|desired| desired.replica_id != *replica_id)
            {
                plan.close.push(*group);
            }
        }
        plan.close.sort_unstable();
    }
    for (group, desired) in desired {
        let stays = running.contains_key(group) && plan.close.binary_search(group).is_err();
        if stays || desired.waits_for_first_voter() {
            continue;
        }
        // An image that does not list this process may name a replica whose log was lost with its disk. Opened under
        // its old id, it would vote again, now with an empty log.
        if logs.contains_key(group) || trusted && may_start_empty(groups.image(), desired) {
            plan.open.push(*group);
        } else if trusted {
            plan.lost.insert(*group);
        }
    }
    plan
}

fn may_start_empty(image: &ClusterImage, desired: &DesiredReplica) -> bool {
    if let Some(recovery) = desired.recovery_to_start() {
        return recovery.source != RecoverySource::Replica;
    }
    // The only replica would give out its offsets again.
    let is_last_copy = desired.assigned.replicas.len() == 1 && desired.has_had_leader;
    !is_last_copy && desired.replica_id.incarnation >= image.last_restore_revision()
}

fn plan_unassigned_logs(
    groups: &RaftGroupIndex,
    desired: &BTreeMap<RaftGroupId, DesiredReplica>,
    logs: &LogsOnDisk,
    plan: &mut ReplicaPlan,
) {
    let unassigned = logs.keys().filter(|group| !desired.contains_key(group));
    for group in unassigned.copied() {
        if let Some(reason) = reason_to_delete(groups, group, logs[&group]) {
            plan.delete.push((group, reason));
        } else {
            plan.kept.insert(group);
        }
    }
}

fn reason_to_delete(
    groups: &RaftGroupIndex,
    group: RaftGroupId,
    opened: Option<LastOpenedReplica>,
) -> Option<&'static str> {
    let image = groups.image();
    if remnant::is_remnant(group) {
        let source = remnant::source_group(group);
        return match groups.partition(source) {
            Some(partition) => partition.leader.map(|_| COPIED_OVER),
            None => image.is_raft_group_deleted(source).then_some(TOPIC_DELETED),
        };
    }
    let Some(partition) = groups.partition(group) else {
        return image.is_raft_group_deleted(group).then_some(TOPIC_DELETED);
    };
    let was_removed = opened.is_some_and(|opened| was_replica_removed(groups, group, opened));
    let incarnation = opened.map(|opened| opened.incarnation);
    // Such a log may have records that the partition has discarded.
    let predates_recovery = image
        .last_recovery(group)
        .is_some_and(|recovery| incarnation < Some(recovery.first_voter.incarnation));
    let has_moved = (was_removed || image.restores.is_empty()) && !predates_recovery;
    (has_moved && partition.leader.is_some()).then_some(MOVED)
}

/// Whether a recorded decision has removed the replica, which the image does not assign. A restore alone has not.
fn was_replica_removed(
    groups: &RaftGroupIndex,
    group: RaftGroupId,
    opened: LastOpenedReplica,
) -> bool {
    let image = groups.image();
    // It was assigned in the history that led to this image, so a command has removed it since.
    let is_remembered = !image.is_revision_forgotten(opened.incarnation)
        || !image.is_revision_forgotten(opened.revision);
    // Or an operator has decided about what the controllers forgot of its topic, and the partition has completed a move
    // since. A move alone proves nothing, because it may continue an older copy of the log. After a recovery that only
    // one side has seen, there are two groups under one id.
    let topic_id = groups.topic_id(group);
    let decided_at = topic_id.and_then(|id| image.facts.decided_topics.get(&id).copied());
    let has_moved_on = decided_at.is_some_and(|decided_at| {
        decided_at > opened.revision
            && image.item_changed_since(
                &ChangedItem::Voters(group),
                decided_at.max(image.last_restore_revision()),
            )
            && image.last_recovery(group) == opened.recovery
    });
    !image.has_diverged_from(opened.revision, opened.leadership) && (is_remembered || has_moved_on)
}
