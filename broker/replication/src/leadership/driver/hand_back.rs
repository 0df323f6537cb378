//! Hands partitions over to the leaders that the controllers request, and away from a full disk or a damaged log.
//!
//! Invariant: a hand-over starts only to a replica that is connected and caught up, and never from a disk with free
//! space to a full disk or a damaged log. So no two replicas pass a partition back and forth. A failed hand-over costs
//! the partition a moment without a leader, so retries to the same replica use a growing backoff, and the other
//! hand-overs to its broker pause.

use std::time::Duration;

use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use futures::FutureExt;
use tokio::time::Instant;
use tracing::info;

use super::{LeadershipDriver, TaskEvent};
use crate::leadership::election_slowdown;
use crate::leadership::hand_over::{
    DRAIN_TIMEOUT, HandOverOutcome, hand_over_to, is_follower_caught_up,
};
use crate::leadership::hand_over_limit::RUNNING_MAX;
use crate::replica::RaftMembers;

/// The time between the passes that start requested hand-overs.
pub(super) const HAND_OVER_INTERVAL: Duration = Duration::from_millis(300);
/// After a hand-over, leave the election to the successor for this long.
pub(super) const YIELD_TIME: Duration = Duration::from_secs(1);
/// Delays after failed hand-overs.
pub(super) const HAND_OVER_RETRY_MIN: Duration = Duration::from_secs(5);
pub(super) const HAND_OVER_RETRY_MAX: Duration = Duration::from_secs(300);

/// The replica to which a partition should be handed over now.
enum SuccessorChoice {
    /// No other replica is requested, or it cannot be asked before something else changes.
    None,
    /// None of those that may take over can do so yet.
    NotReady,
    Ready(ReplicaId),
}

/// The brokers that may take over a partition from `leader`, best first. That is the one that the controllers request.
/// If they want `leader` to lead nothing, every other replica in sync will do as well.
pub(super) fn successor_candidates(
    image: &ClusterImage,
    partition: &Partition,
    leader: BrokerId,
) -> Vec<BrokerId> {
    // After a change of leader, the image may still show the request to the previous one.
    let is_request_current = partition
        .leader
        .is_none_or(|recorded_leader| recorded_leader == leader);
    let Some(desired) = partition.wanted_leader.filter(|_| is_request_current) else {
        return Vec::new();
    };
    let mut successors = vec![desired];
    if image.is_broker_drained(leader) {
        let in_sync = partition.brokers().filter(|id| partition.isr.contains(id));
        successors.extend(in_sync.filter(|id| *id != desired && !image.is_broker_drained(*id)));
    }
    successors.retain(|id| *id != leader);
    successors
}

impl LeadershipDriver {
    pub(super) fn schedule_hand_overs(&mut self, delay: Duration) {
        let at = Instant::now() + delay;
        self.next_hand_over_at = Some(self.next_hand_over_at.map_or(at, |planned| planned.min(at)));
    }

    /// Starts some of the requested hand-overs. The others follow in the next pass.
    pub(super) fn start_requested_hand_overs(&mut self, now: Instant) {
        if *self.options.draining.borrow() {
            return;
        }
        let image = self.options.view.borrow().image.clone();
        let led = self
            .groups
            .iter()
            .filter(|(_, group)| group.leadership.is_leader || group.surveying.is_some());
        let mut partitions: Vec<&Partition> = led
            .filter_map(|(id, group)| group.assignment.topic_partition.find_in_image(&image, *id))
            .collect();
        // Partitions whose hand-overs keep failing must not use up the turns of the others.
        let turn = |id| {
            (
                self.groups
                    .get(&id)
                    .and_then(|group| group.hand_over_requested_at),
                id,
            )
        };
        partitions.sort_by_cached_key(|partition| turn(partition.raft_group_id));
        let is_full = self.options.peers.folder().is_full();
        for partition in partitions {
            self.skip_to_image_epoch(&image, partition);
            let id = partition.raft_group_id;
            let is_damaged = || self.groups[&id].replica.log().is_damaged();
            if partition.wanted_leader.is_none() && !is_full && !is_damaged() {
                continue;
            }
            match self.choose_successor(&image, partition, now) {
                SuccessorChoice::None => {}
                SuccessorChoice::Ready(successor) => self.start_hand_over(id, successor, now),
                SuccessorChoice::NotReady => {
                    self.next_hand_over_at = Some(now + HAND_OVER_INTERVAL)
                }
            }
        }
    }

    fn choose_successor(
        &self,
        image: &ClusterImage,
        partition: &Partition,
        now: Instant,
    ) -> SuccessorChoice {
        let id = partition.raft_group_id;
        let Some(group) = self.groups.get(&id) else {
            return SuccessorChoice::None;
        };
        let leads = group.leadership.is_leader && group.leadership.ready;
        if !leads || group.pending_successor.is_some() {
            return SuccessorChoice::None;
        }
        let members = RaftMembers::from_replica(&group.replica);
        let voters = members.map(|members| members.all_voters());
        let voters = voters.unwrap_or_default();
        let is_full = self.options.peers.folder().is_full();
        let mut successors = successor_candidates(image, partition, self.options.broker_id);
        if is_full {
            successors.extend(self.successors_with_free_space(image, partition));
        } else if group.replica.log().is_damaged() {
            successors.extend(self.undamaged_successors(image, partition));
        }
        successors.sort_by_key(|broker| self.links.status(*broker).is_log_damaged(id));
        let successors: Vec<ReplicaId> = successors
            .into_iter()
            .filter_map(|broker| voters.iter().find(|id| id.broker_id == broker).copied())
            .collect();
        if successors.is_empty() {
            return SuccessorChoice::None;
        }
        let can_take_over = |successor: &ReplicaId| {
            let broker = successor.broker_id;
            let link = self.links.status(broker);
            let is_up = link.is_up() && !self.fenced.contains(&broker);
            // A full leader refuses all records, so no other replica is worse.
            let is_healthy = is_full || !(link.is_disk_full || link.is_log_damaged(id));
            let failed = self
                .failed_hand_overs
                .next_attempt_at((id, *successor), now);
            is_up
                && is_healthy
                && failed.is_none()
                && self.may_hand_over_to(broker, now)
                && is_follower_caught_up(&group.replica, *successor)
        };
        let ready = successors.into_iter().find(can_take_over);
        ready.map_or(SuccessorChoice::NotReady, SuccessorChoice::Ready)
    }

    fn may_hand_over_to(&self, broker: BrokerId, now: Instant) -> bool {
        let running = || {
            self.running_hand_overs
                .values()
                .filter(|to| **to == broker)
                .count()
        };
        let limit = self.hand_over_limits.get(&broker);
        self.running_hand_overs.len() < RUNNING_MAX
            && limit.is_none_or(|limit| limit.allows(running(), now))
    }

    /// The brokers that may take over from this one while its disk is full, drained ones last. The list is empty unless
    /// a majority has free space: records would then only use up the reserves of the full disks.
    fn successors_with_free_space(
        &self,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Vec<BrokerId> {
        let has_free_space = |broker: &BrokerId| {
            let link = self.links.status(*broker);
            link.is_up() && !link.is_disk_full
        };
        let mut brokers: Vec<BrokerId> = partition.brokers().filter(has_free_space).collect();
        if brokers.len() <= partition.replicas.len() / 2 {
            return Vec::new();
        }
        brokers.sort_by_key(|broker| image.is_broker_drained(*broker));
        brokers
    }

    /// The brokers that may take over from this one while its log is damaged, drained ones last.
    fn undamaged_successors(&self, image: &ClusterImage, partition: &Partition) -> Vec<BrokerId> {
        let is_healthy = |broker: &BrokerId| {
            let link = self.links.status(*broker);
            link.is_up() && !link.is_disk_full && !link.is_log_damaged(partition.raft_group_id)
        };
        let mut brokers: Vec<BrokerId> = partition.brokers().filter(is_healthy).collect();
        brokers.sort_by_key(|broker| image.is_broker_drained(*broker));
        brokers
    }

    fn start_hand_over(&mut self, id: RaftGroupId, successor: ReplicaId, now: Instant) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        if let Some(change) = &group.changing_voters {
            // It may wait for a new replica for hours. `on_voters_changed` hands over, and the successor resumes it.
            change.cancel();
            return;
        }
        group.pending_successor = Some(successor);
        group.hand_over_requested_at = Some(now);
        self.running_hand_overs.insert(id, successor.broker_id);
        let drain = if group.replica.is_write_queue_idle() {
            Duration::ZERO
        } else {
            DRAIN_TIMEOUT
        };
        group.election.defer_campaign_until(Some(
            now + drain + YIELD_TIME + election_slowdown(&group.replica),
        ));
        let (replica, events) = (group.replica.clone(), self.events.clone());
        let (partition, to) = (group.replica.log().name(), successor.broker_id.0);
        if self.options.peers.folder().is_full() {
            info!(%partition, to, "partition hand-over starts: the disk of this broker is full");
        } else if replica.log().is_damaged() {
            info!(%partition, to, "partition hand-over starts: the log on this broker is damaged");
        } else {
            info!(%partition, to, "partition hand-over starts: requested by the controllers");
        }
        self.tasks.spawn(
            async move {
                let outcome = hand_over_to(&replica, &[successor]).await;
                events.send(TaskEvent::HandedOver(id, outcome)).ok();
            }
            .boxed(),
        );
    }

    /// Ends a change of voters, or its interruption. A requested hand-over goes before the next change.
    pub(super) fn on_voters_changed(&mut self, id: RaftGroupId) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        group.changing_voters = None;
        let topic_partition = group.assignment.topic_partition;
        let (image, now) = (self.options.view.borrow().image.clone(), Instant::now());
        let is_stopping = *self.options.draining.borrow();
        if let Some(partition) = topic_partition
            .find_in_image(&image, id)
            .filter(|_| !is_stopping)
            && let SuccessorChoice::Ready(successor) = self.choose_successor(&image, partition, now)
        {
            self.start_hand_over(id, successor, now);
        }
        self.reconcile_voters(id);
        self.reevaluate_election(id);
        self.schedule_hand_overs(HAND_OVER_INTERVAL);
    }

    /// Ends a hand-over. If a successor has begun an election and not won it, this broker campaigns at once.
    pub(super) fn on_hand_over_ended(&mut self, id: RaftGroupId, outcome: HandOverOutcome) {
        if let Some(broker) = self.running_hand_overs.remove(&id) {
            let limit = self.hand_over_limits.entry(broker).or_default();
            match outcome {
                HandOverOutcome::Done => limit.record_success(),
                HandOverOutcome::NoneReady => {}
                HandOverOutcome::Failed => limit.record_failure(Instant::now()),
            }
        }
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let requested = match group.pending_successor.take() {
            Some(successor) => vec![successor],
            // A leader that leaves the group after a move asks all voters.
            None => group.assignment.voters.clone(),
        };
        match outcome {
            HandOverOutcome::Done => {
                for successor in requested {
                    self.failed_hand_overs.forget((id, successor));
                }
            }
            HandOverOutcome::NoneReady => self.schedule_hand_overs(HAND_OVER_INTERVAL),
            HandOverOutcome::Failed => {
                group.election.defer_campaign_until(None);
                for successor in requested {
                    let failed = (id, successor);
                    self.failed_hand_overs
                        .record_failure(failed, Instant::now());
                }
                self.reevaluate_election(id);
            }
        }
        // A change of voters may have waited for the hand-over.
        self.reconcile_voters(id);
    }
}
