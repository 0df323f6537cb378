//! Takes the logs that a plan gives up through the gate for deletions, and keeps those that do not pass it.
//!
//! Invariant: a log is queued for deletion only with a `ReleasedLog`.

use std::collections::BTreeSet;

use chronik_broker_replication::replica::deletion::ReleasedLog;
use chronik_broker_replication::replica::{TopicIdPartition, recovery, remnant};
use chronik_types::id::RaftGroupId;
use chronik_types::topic_config::tier::TopicTierConfig;
use tracing::info;

use super::ReplicaReconciler;
use super::bucket_checks::UnusedLog;
use super::plan::{ImageTrust, RECOVERED, ReplicaPlan, TOPIC_DELETED};

impl ReplicaReconciler {
    /// Adds the remnants that copies have left to the logs on disk.
    pub(super) fn add_new_remnants(&mut self) {
        let new_remnants = &self.options.dependencies.new_remnants;
        new_remnants.send_if_modified(|new| {
            let new = std::mem::take(new).into_iter();
            self.logs.extend(new.map(|group| (group, None)));
            false
        });
    }

    /// Call it after the plan's replicas are closed. A replica whose old log has to go first leaves `plan.open` until
    /// that is released.
    pub(super) fn delete_or_keep_logs(&mut self, plan: &mut ReplicaPlan, trust: ImageTrust) {
        let mut checked = BTreeSet::new();
        for &(group, reason) in &plan.delete {
            if reason == TOPIC_DELETED {
                self.queue_log_deletion(ReleasedLog::of_deleted_topic(group), reason);
            } else if !self.delete_replaced_log(group, reason) {
                checked.insert(group);
            }
        }
        plan.open.retain(|&group| {
            let stays = self.has_log_to_discard(group, trust)
                && !self.delete_replaced_log(group, RECOVERED);
            checked.extend(stays.then_some(group));
            !stays
        });
        self.bucket_checks.stop_all_but(&checked);
        plan.kept.retain(|&group| {
            let log = self.options.storage.open_log(group).ok();
            let Some(released) = log.as_ref().and_then(ReleasedLog::never_used) else {
                return true;
            };
            self.queue_log_deletion(released, "the log has never held anything");
            false
        });
        checked.retain(|group| self.bucket_checks.kept_reason(*group).is_some());
        plan.kept.extend(checked);
        self.set_kept_logs(plan.kept.clone());
    }

    pub(super) fn queue_log_deletion(&mut self, released: ReleasedLog, reason: &str) {
        let group = released.group_id();
        let is_running = self.running.contains_key(&group);
        assert!(!is_running, "{group:?} runs on a log to delete: {reason}");
        if let Ok(log) = self.options.storage.open_log(group) {
            info!(partition = %log.name(), raft_group_id = group.0, reason, "deleting a replica log");
        }
        self.logs.remove(&group);
        self.bucket_checks.stop(group);
        self.deletions.add(released);
    }

    /// Whether the assigned replica has a log that a recovery has discarded, and that its leader can refill now.
    fn has_log_to_discard(&self, group: RaftGroupId, trust: ImageTrust) -> bool {
        // A saved image may name the replica of another data folder.
        self.logs.contains_key(&group)
            && self.is_discarded_by_recovery(group)
            && trust == ImageTrust::Full
            && self.assignment.has_leader(group)
            && !self.assignment.desired()[&group]
                .has_other_saved_id(&self.options.saved_image.get())
    }

    /// Deletes a log that other replicas have replaced, if it is released. Otherwise it is being checked. Returns
    /// whether it is deleted.
    fn delete_replaced_log(&mut self, group: RaftGroupId, reason: &str) -> bool {
        let Some((unused, config)) = self.describe_unused_log(group) else {
            return false;
        };
        // Restored controllers may have forgotten that the topic is tiered.
        let image = self.assignment.groups().image();
        let has_true_config = image.restores.is_empty() || self.options.tier.is_none();
        let is_plain = has_true_config && !self.bucket_checks.is_checking(group);
        let plain = is_plain.then(|| ReleasedLog::without_uploads(&unused.log, &config));
        let released = plain.flatten();
        let Some(released) = released.or_else(|| self.bucket_checks.take_or_start(unused)) else {
            return false;
        };
        self.queue_log_deletion(released, reason);
        true
    }

    fn describe_unused_log(&self, group: RaftGroupId) -> Option<(UnusedLog, TopicTierConfig)> {
        let (groups, source) = (self.assignment.groups(), remnant::source_group(group));
        let topic = groups.image().topic(groups.topic_id(source)?)?;
        let log = self.options.storage.open_log(group).ok()?;
        let last_recovery = groups.image().last_recovery(source);
        let unused = UnusedLog {
            topic: topic.name.clone(),
            partition: TopicIdPartition {
                topic_id: topic.topic_id,
                partition: groups.partition(source)?.partition,
            },
            predates_recovery: last_recovery
                .is_some_and(|it| recovery::predates_recovery(&log, &it)),
            log,
        };
        let mut config = TopicTierConfig::new(&topic.configs);
        // That config is accepted without a bucket, and stays when the bucket is removed.
        config.deletes_on_disable &= self.options.tier.is_some();
        Some((unused, config))
    }
}
