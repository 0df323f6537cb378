//! Keeps the logs whose partitions have continued without them, although the image assigns them to this broker.
//!
//! Invariant: a recovery gives up only the logs that its plan has seen. No replica runs on any other such log, and only
//! an operator deletes it.

use chronik_types::id::RaftGroupId;
use chronik_types::recovery::Recovery;

use super::Reconciler;
use super::plan::{MOVED, Plan, Trust};
use crate::replica::recovery;

impl Reconciler {
    /// Saves which replicas are contradicted. Forgets those whose logs are gone, and those from which an operator has
    /// since recovered the partition. Returns false if that has to be tried again.
    pub(super) async fn save_contradicted(&mut self, trust: Trust) -> bool {
        let contradicted = &self.options.upkeep.contradicted;
        contradicted.send_if_modified(|all| {
            let count = all.len();
            all.retain(|group, own| {
                let wanted = self.assignment.wanted().get(group);
                let wanted = wanted.filter(|_| trust == Trust::Full);
                let recovery = wanted.and_then(|wanted| wanted.starts_recovery());
                self.logs.contains_key(group)
                    && recovery.is_none_or(|recovery| recovery.first_voter.incarnation == *own)
            });
            all.len() < count
        });
        let all = contradicted.borrow().clone();
        self.contradicted_file.save(all).await
    }

    /// Takes these logs out of what `plan` opens, leaves running or deletes after a move.
    pub(super) fn keep_other_histories(&self, plan: &mut Plan) {
        let contradicted = self.options.upkeep.contradicted.borrow().clone();
        let is_contradicted = |group: &RaftGroupId| contradicted.contains_key(group);
        let is_kept = |group: &RaftGroupId| {
            self.logs.contains_key(group) && (is_contradicted(group) || self.is_unseen(*group))
        };
        let mut kept = Vec::from_iter(plan.open.extract_if(.., |group| is_kept(group)));
        let moved = plan.delete.extract_if(.., |(group, why)| {
            let mut recoveries = self.recoveries_before_restores(*group);
            *why == MOVED
                && (is_contradicted(group) || recoveries.any(|one| self.predates(*group, &one)))
        });
        kept.extend(moved.map(|(group, _)| group));
        for group in contradicted.keys() {
            if self.running.contains_key(group) && !plan.close.contains(group) {
                plan.close.push(*group);
                kept.push(*group);
            }
        }
        plan.kept.extend(kept);
    }

    /// Whether the log is from before a recovery whose plan has not seen it. Its replica was assigned later, by a move
    /// or with a disk that has turned up again. Or restored controllers have forgotten the recovery.
    fn is_unseen(&self, group: RaftGroupId) -> bool {
        let Some(wanted) = self.assignment.wanted().get(&group) else {
            return false;
        };
        let made_at = |recovery: &Recovery| recovery.first_voter.incarnation;
        self.recoveries_before_restores(group)
            .chain(wanted.recovery)
            .max_by_key(made_at)
            .filter(|newest| {
                Some(*newest) != wanted.recovery || made_at(newest) != wanted.replica_id.incarnation
            })
            .is_some_and(|newest| self.predates(group, &newest))
    }

    fn recoveries_before_restores(&self, group: RaftGroupId) -> impl Iterator<Item = Recovery> {
        let images = self.before_restores.images().iter();
        images.filter_map(move |image| image.recovery(group))
    }

    /// Whether the recovery of its partition has given up the log, so that the leader can refill its replica.
    pub(super) fn is_given_up(&self, group: RaftGroupId) -> bool {
        let wanted = self.assignment.wanted().get(&group);
        let recovery = wanted.filter(|wanted| wanted.was_led);
        let recovery = recovery.and_then(|wanted| wanted.recovery);
        recovery.is_some_and(|recovery| self.predates(group, &recovery))
    }

    fn predates(&self, group: RaftGroupId, recovery: &Recovery) -> bool {
        let log = self.options.storage.open_log(group);
        log.is_ok_and(|log| recovery::predates(&log, recovery))
    }

    /// After an operator has deleted these kept logs. A replica from before may have voted under its id, so its new log
    /// begins as an incomplete one. An only replica stays without a log, because it would use offsets again.
    pub(super) async fn begin_again(&mut self, groups: Vec<RaftGroupId>) {
        let contradicted = self.options.upkeep.contradicted.borrow().clone();
        self.save_contradicted(Trust::Disk).await;
        let restored_at = self.assignment.groups().image().restored_at();
        for group in groups {
            let may_have_voted = self.assignment.wanted().get(&group).is_some_and(|wanted| {
                let own = wanted.replica_id.incarnation;
                wanted.assigned.replicas.len() > 1
                    && (contradicted.get(&group) == Some(&own) || own < restored_at)
            });
            if may_have_voted {
                self.begin_incomplete_log(group).await;
            }
        }
    }

    async fn begin_incomplete_log(&mut self, group: RaftGroupId) {
        let storage = self.options.storage.clone();
        let begin = move || storage.open_log(group)?.mark_incomplete();
        match tokio::task::spawn_blocking(begin).await {
            Ok(Ok(())) => {
                self.logs.insert(group, None);
            }
            Ok(Err(error)) => {
                tracing::warn!(raft_group_id = group.0, %error, "cannot begin a new log")
            }
            // The runtime is shutting down.
            Err(_) => {}
        }
    }
}
