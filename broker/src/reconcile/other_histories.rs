//! Keeps the logs whose partitions have continued without them, although the image assigns them to this broker.
//!
//! Invariant: a recovery gives up only the logs that its plan has seen. No replica runs on any other such log, and only
//! an operator deletes it.

use std::collections::BTreeSet;

use chronik_types::id::RaftGroupId;
use chronik_types::recovery::Recovery;

use super::Reconciler;
use super::plan::{MOVED, Plan, Trust};
use crate::replica::recovery;

impl Reconciler {
    /// Ends the stop of contradicted replicas whose logs are deleted, and of those from which an operator has since
    /// recovered the partition. Saves the others. Returns false if that has to be tried again.
    pub(super) async fn settle_contradicted(&mut self, trust: Trust) -> bool {
        let mut is_settled = true;
        let all = self.options.upkeep.contradicted.borrow().clone();
        for (group, own) in all.into_iter().filter(|_| trust == Trust::Full) {
            let wanted = self.assignment.wanted().get(&group);
            if self.logs.contains_key(&group) {
                let recovery = wanted.and_then(|wanted| wanted.starts_recovery());
                if recovery.is_none_or(|recovery| recovery.first_voter.incarnation == own) {
                    continue;
                }
            } else if self.shared_incarnation(group) == Some(own)
                && let Err(error) = self.begin_incomplete_log(group).await
            {
                tracing::warn!(raft_group_id = group.0, %error, "cannot begin a new log, will retry");
                is_settled = false;
                continue;
            }
            let contradicted = &self.options.upkeep.contradicted;
            contradicted.send_if_modified(|all| all.remove(&group).is_some());
        }
        self.save_contradicted().await && is_settled
    }

    async fn save_contradicted(&mut self) -> bool {
        let all = self.options.upkeep.contradicted.borrow().clone();
        self.contradicted_file.save(all).await
    }

    /// Takes these logs out of what `plan` opens, leaves running or deletes after a move.
    pub(super) fn keep_other_histories(&self, plan: &mut Plan) {
        let contradicted = self.options.upkeep.contradicted.borrow().clone();
        let is_contradicted = |group: &RaftGroupId| contradicted.contains_key(group);
        let is_kept = |group: &RaftGroupId| {
            self.logs.contains_key(group) && (is_contradicted(group) || self.is_unseen(*group))
        };
        plan.open
            .retain(|group| self.logs.contains_key(group) || !is_contradicted(group));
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

    /// Before an operator's deletion of these kept logs. A replica from before a restore may have voted under its id,
    /// as a contradicted one has. So it is listed as one, which makes its new log incomplete even after a crash.
    /// Returns whether the list is saved.
    pub(super) async fn list_earlier_voters(&mut self, groups: &BTreeSet<RaftGroupId>) -> bool {
        let restored_at = self.assignment.groups().image().restored_at();
        let replicas = groups.iter().filter_map(|group| {
            let own = self.shared_incarnation(*group)?;
            (own < restored_at).then_some((*group, own))
        });
        let contradicted = &self.options.upkeep.contradicted;
        contradicted.send_modify(|all| all.extend(replicas));
        self.save_contradicted().await
    }

    /// The incarnation of this broker's replica, unless that is the only one. An only replica stays without a log,
    /// because it would use offsets again.
    fn shared_incarnation(&self, group: RaftGroupId) -> Option<u64> {
        let wanted = self.assignment.wanted().get(&group)?;
        (wanted.assigned.replicas.len() > 1).then_some(wanted.replica_id.incarnation)
    }

    async fn begin_incomplete_log(&mut self, group: RaftGroupId) -> anyhow::Result<()> {
        let cleared = self.deletions.clear_for_reuse(&[group]).await;
        anyhow::ensure!(cleared == [group], "the old one is not deleted yet");
        let storage = self.options.storage.clone();
        tokio::task::spawn_blocking(move || storage.open_log(group)?.mark_incomplete()).await??;
        self.logs.insert(group, None);
        Ok(())
    }
}
