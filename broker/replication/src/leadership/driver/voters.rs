//! Changes the voters of the partitions led here to those that the assignment requires.
//!
//! Invariant: a leader acts only on a live image that shows it as the leader in its own epoch. Leadership does not wait
//! for a move: any leader can resume the change of its predecessor.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::ClusterView;
use chronik_types::id::{RaftGroupId, ReplicaId};
use futures::FutureExt;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::hand_back::{HAND_OVER_RETRY_MIN, YIELD_TIME};
use super::{GroupState, LeadershipDriver, LeadershipEvent, TaskEvent};
use crate::leadership::ReplicaAssignment;
use crate::leadership::hand_over::{HandOverOutcome, hand_over_to};
use crate::leadership::membership::{MembershipError, MembershipGoal, change_voters};
use crate::peers::LinkTable;
use crate::replica::{RaftMembers, Replica};

const CHANGE_RETRY_DELAY: Duration = Duration::from_secs(2);

impl LeadershipDriver {
    /// Changes the voters of a group led here if they differ from the assignment.
    pub(super) fn reconcile_voters(&mut self, id: RaftGroupId) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let leads = group.leadership.is_leader && group.leadership.ready;
        let is_busy = group.changing_voters.is_some() || group.pending_successor.is_some();
        if !leads || is_busy {
            self.pending_voter_changes.remove(&id);
            return;
        }
        let desired: BTreeSet<ReplicaId> = group.assignment.voters.iter().copied().collect();
        let Some(members) = RaftMembers::from_replica(&group.replica) else {
            return;
        };
        let has_desired_voters = members.has_only_committed_voters(&desired);
        if has_desired_voters && group.assignment.reassignment_epoch.is_none() {
            self.pending_voter_changes.remove(&id);
            return;
        }
        // Checked again when the links or the image change.
        self.pending_voter_changes.insert(id);
        let view = self.options.view.borrow().clone();
        if !is_assignment_current(group, &view) {
            return;
        }
        if let Some(partition_epoch) = group
            .assignment
            .reassignment_epoch
            .filter(|_| has_desired_voters)
        {
            self.pending_voter_changes.remove(&id);
            let event = LeadershipEvent::VotersReconciled(id, partition_epoch);
            self.options.leadership_events.send(event).ok();
            return;
        }
        let leader = group.replica.replica_id();
        let goal = MembershipGoal::new(
            leader,
            &group.assignment.voters,
            &group.assignment.replicas,
            &view.image,
        );
        if goal.is_blocked(&members, &self.links) {
            return;
        }
        if !desired.contains(&leader) {
            if eligible_successors(goal.voters(), &self.links, &view).is_empty() {
                return;
            }
            // This leader will hand over at the end of the change, and must not campaign against its successor.
            group
                .election
                .defer_campaign_until(Some(Instant::now() + CHANGE_RETRY_DELAY + YIELD_TIME));
        }
        let abandoned = group.stop_tasks.child_token();
        group.changing_voters = Some(abandoned.clone());
        let (replica, events, changes) = (
            group.replica.clone(),
            self.events.clone(),
            self.voter_change_permits.clone(),
        );
        let (links, stop) = (self.options.peers.watch_links(), group.stop_tasks.clone());
        let view = self.options.view.clone();
        let change = async move {
            let changed =
                change_voters_and_hand_over(&replica, &goal, (links, view), &changes, &abandoned);
            let retry_delay = match changed.await {
                Ok(HandOverOutcome::Done) => Duration::ZERO,
                Ok(HandOverOutcome::NoneReady) => CHANGE_RETRY_DELAY,
                Ok(HandOverOutcome::Failed) => {
                    let outcome = HandOverOutcome::Failed;
                    events.send(TaskEvent::HandedOver(id, outcome)).ok();
                    HAND_OVER_RETRY_MIN
                }
                Err(error) => {
                    info!(partition = %replica.log().name(), %error, "partition voters not changed, will retry");
                    CHANGE_RETRY_DELAY
                }
            };
            let retry = tokio::time::sleep(retry_delay);
            tokio::select! {
                () = retry => {}
                () = abandoned.cancelled() => {}
            }
            events.send(TaskEvent::VotersChanged(id)).ok();
        };
        self.tasks.spawn(
            async move {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = change => {}
                }
            }
            .boxed(),
        );
    }

    pub(super) fn reconcile_pending_voter_changes(&mut self) {
        for group in std::mem::take(&mut self.pending_voter_changes) {
            self.reconcile_voters(group);
        }
    }
}

/// Whether the assignment is at least as new as the leader's log. An image that has recorded this leader is newer than
/// any on which an earlier leader has acted. Any other image may be from before a move that is complete.
fn is_assignment_current(group: &GroupState, view: &ClusterView) -> bool {
    let (assigned, me) = (&group.assignment, group.replica.replica_id());
    let partition = assigned
        .topic_partition
        .find_in_image(&view.image, assigned.group);
    partition.is_some_and(|partition| {
        view.live
            && partition.leader == Some(me.broker_id)
            && partition.leader_epoch == group.leadership.leader_epoch
            // The assignment arrives later than its image.
            && ReplicaAssignment::new(assigned.topic_partition.topic_id, partition) == *assigned
    })
}

/// The voters in this list that could lead. Another one would lose the election or give the partition back, and each
/// attempt costs the partition a moment without a leader.
fn eligible_successors(
    voters: &[ReplicaId],
    links: &LinkTable,
    view: &ClusterView,
) -> Vec<ReplicaId> {
    let is_fit = |id: &&ReplicaId| {
        let is_fenced = view
            .image
            .brokers
            .get(&id.broker_id)
            .is_some_and(|broker| broker.fenced);
        links.status(id.broker_id).is_up() && !is_fenced
    };
    voters.iter().filter(is_fit).copied().collect()
}

/// Changes the voters to those of the goal. A leader that is not among them hands over afterwards.
async fn change_voters_and_hand_over(
    replica: &Replica,
    goal: &MembershipGoal,
    (links, view): (watch::Receiver<LinkTable>, watch::Receiver<ClusterView>),
    changes: &Semaphore,
    abandoned: &CancellationToken,
) -> Result<HandOverOutcome, MembershipError> {
    let permit = tokio::select! {
        permit = changes.acquire() => permit,
        () = abandoned.cancelled() => return Err(MembershipError::Abandoned),
    };
    // The semaphore is never closed.
    let _permit = permit.ok();
    let (partition, voters) = (replica.log().name(), goal.voters());
    info!(%partition, wanted = ?voters, "partition voters change");
    let step = replica.trace_assignment_event("broker.change_voters");
    step.set_text_attribute("voters", format_args!("{voters:?}"));
    step.run_and_end_span(change_voters(replica, goal, links.clone(), abandoned))
        .await?;
    if !voters.contains(&replica.replica_id()) && !abandoned.is_cancelled() {
        info!(
            %partition,
            "partition hand-over starts: this replica leaves the group"
        );
        let mut successors = eligible_successors(voters, &links.borrow(), &view.borrow());
        successors.sort_by_key(|id| {
            let link = links.borrow().status(id.broker_id);
            (link.is_disk_full, link.is_log_damaged(replica.group_id()))
        });
        return Ok(hand_over_to(replica, &successors).await);
    }
    Ok(HandOverOutcome::Done)
}
