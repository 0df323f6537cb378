//! Runs the `Election` of each group: builds its observations, keeps its timer and the queue, and carries out its
//! actions.
//!
//! Invariant: an election changes only in `step_election`, which also keeps the count of leaderless groups and the
//! timers.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::{Candidacy, Membership};
use chronik_types::id::{RaftGroupId, ReplicaId};
use futures::FutureExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::hand_back::HAND_OVER_INTERVAL;
use super::{GroupState, LeadershipDriver, TaskEvent};
use crate::leadership::campaign::{request_take_over, run_campaign};
use crate::leadership::election::{ElectionAction, ElectionEvent, ElectionObservation};
use crate::leadership::{BrokerLiveness, GroupView};
use crate::peers::LinkTable;

/// A partition that was used within this time counts as in use.
const IN_USE_WINDOW: Duration = Duration::from_secs(10);

impl LeadershipDriver {
    pub(super) fn on_links_changed(&mut self, table: LinkTable) {
        let before = std::mem::replace(&mut self.links, table);
        let mut came_up = Vec::new();
        for (broker, status) in &self.links.0 {
            let was = before.status(*broker);
            if was == *status {
                continue;
            }
            info!(peer = broker.0, state = ?status.state, "peer link changed");
            let is_responding_again = status.is_responsive() && !was.is_responsive();
            let is_open = status.is_up() && !was.is_up();
            if is_responding_again
                || is_open
                || (status.is_responsive() && was.connect_count != status.connect_count)
            {
                came_up.push(*broker);
            }
        }
        for broker in came_up {
            self.contact_followers_on(broker);
        }
        // Count the lost leaders before the pass, so that the first groups get the same delay as the last ones.
        self.soon_leaderless_count = self.count_groups_losing_leader();
        self.step_all_elections();
        self.soon_leaderless_count = 0;
        self.reconcile_pending_voter_changes();
        let folder = self.options.peers.folder();
        if folder.is_full() || folder.has_damaged_logs() {
            self.schedule_hand_overs(HAND_OVER_INTERVAL);
        }
    }

    /// Checks all groups, topic by topic, so that changes of one topic are reported together and each new image changes
    /// few topics.
    pub(super) fn step_all_elections(&mut self) {
        let mut groups: Vec<RaftGroupId> = self.groups.keys().copied().collect();
        groups.sort_unstable();
        for group in groups {
            self.reevaluate_election(group);
        }
    }

    /// Second candidates wait while first candidates run their campaigns. Shortens that wait each time the number of
    /// leaderless groups has halved.
    pub(super) fn shorten_campaign_stagger(&mut self) {
        self.staggered_for = self.staggered_for.max(self.leaderless_count);
        if self.leaderless_count > self.staggered_for / 2 {
            return;
        }
        self.staggered_for = self.leaderless_count;
        if self.leaderless_count == 0 {
            return;
        }
        let waiting = self.groups.iter();
        let waiting = waiting.filter(|(_, group)| !group.election.has_leader());
        let mut waiting: Vec<RaftGroupId> = waiting.map(|(id, _)| *id).collect();
        waiting.sort_unstable();
        for group in waiting {
            self.reevaluate_election(group);
        }
    }

    /// The number of groups that lose their leader with the current links.
    pub(super) fn count_groups_losing_leader(&self) -> u32 {
        let loses = |group: &&GroupState| {
            let leader = group.leadership.leader;
            let is_gone = leader.is_some_and(|l| !self.links.status(l.broker_id).is_up());
            group.election.is_following() && is_gone
        };
        let count = self.groups.values().filter(loses).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Checks the current state of one group.
    pub(super) fn reevaluate_election(&mut self, id: RaftGroupId) {
        self.step_election(id, ElectionEvent::Changed);
    }

    pub(super) fn step_and_start_campaigns(&mut self, id: RaftGroupId, event: ElectionEvent) {
        self.step_election(id, event);
        self.start_campaigns();
    }

    pub(super) fn fire_timers(&mut self, now: Instant) {
        while let Some(Reverse((at, id))) = self.election_timers.peek().copied()
            && at <= now
        {
            self.election_timers.pop();
            let is_current = |group: &GroupState| group.election.wake_at() == Some(at);
            if self.groups.get(&id).is_some_and(is_current) {
                self.step_election(id, ElectionEvent::Timer);
            }
        }
        self.start_campaigns();
        if self.next_hand_over_at.is_some_and(|at| at <= now) {
            self.next_hand_over_at = None;
            self.start_requested_hand_overs(now);
        }
        self.summary.log_if_due(now);
    }

    /// Starts as many campaigns as may run.
    pub(super) fn start_campaigns(&mut self) {
        while let Some(id) = self.campaigns.pop() {
            self.step_election(id, ElectionEvent::Dequeued);
        }
    }

    /// Passes an event to the group's election, together with the group's current state.
    pub(super) fn step_election(&mut self, id: RaftGroupId, event: ElectionEvent) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let (replica, options) = (&group.replica, &self.options);
        let (membership, candidates) = membership_and_candidates(group);
        let members = membership.members().iter();
        (self.newer_members).connect(members.filter(|id| !group.assignment.replicas.contains(id)));
        let (me, vote, now) = (replica.replica_id(), replica.vote(), Instant::now());
        if let Some(began) = group.stopwatch.record_vote(vote, me, now) {
            replica.election_latency().record_round_trip(began, now);
        }
        let is_leader = group.leadership.is_leader;
        let absent = match is_leader {
            true => replica.engine().absent_followers(),
            false => Vec::new(),
        };
        let is_stopping = *options.draining.borrow();
        let observation = ElectionObservation {
            view: GroupView {
                me,
                membership: &membership,
                candidates: &candidates,
                absent_followers: &absent,
                leader: group.leadership.leader,
                is_leader,
                vote,
                is_damaged: replica.log().is_damaged() || options.peers.folder().is_full(),
            },
            liveness: BrokerLiveness {
                links: &self.links,
                fenced: &self.fenced,
                contact: options.peers.leader_contacts().leader(id),
            },
            may_campaign: !is_stopping && !replica.log().is_incomplete(),
            leaderless_count: self.leaderless_count.max(self.soon_leaderless_count),
            campaign_count: self.campaigns.running_count(),
            timing: options.timing,
            step_down_after: options.step_down_after,
            round_trip: replica.election_latency().extra_round_trip(now),
            now,
            jitter: rand::random(),
        };
        let election = &mut group.election;
        let (had_leader, timer) = (election.has_leader(), election.wake_at());
        let action = election.step(event, &observation);
        match (had_leader, election.has_leader()) {
            (true, false) => self.leaderless_count += 1,
            (false, true) => self.leaderless_count -= 1,
            _ => {}
        }
        if let Some(at) = election.wake_at().filter(|at| Some(*at) != timer) {
            self.election_timers.push(Reverse((at, id)));
        }
        if let Some(action) = action {
            self.execute_action(id, action);
        }
    }

    fn execute_action(&mut self, id: RaftGroupId, action: ElectionAction) {
        let group = &self.groups[&id];
        match action {
            ElectionAction::Enqueue { is_urgent } => {
                let in_use = is_urgent || group.replica.engine().had_records_within(IN_USE_WINDOW);
                self.campaigns.push(id, in_use);
            }
            ElectionAction::Campaign { candidacy, limit } => {
                self.spawn_campaign(id, candidacy, limit)
            }
            ElectionAction::CancelCampaign => group.campaign.iter().for_each(|it| it.cancel()),
            ElectionAction::StepDown => {
                if !*self.options.draining.borrow() {
                    self.summary.record_step_down(group.replica.log().name());
                }
                group.replica.engine().step_down();
            }
            ElectionAction::RequestTakeOver => {
                let (replica, (_, mut voters)) =
                    (group.replica.clone(), membership_and_candidates(group));
                voters.retain(|id| self.links.status(id.broker_id).is_responsive());
                let stop = group.stop_tasks.clone();
                let passed = async move { request_take_over(&replica, &voters).await };
                (self.tasks).spawn(stop.run_until_cancelled_owned(passed).map(drop).boxed());
            }
        }
    }

    fn spawn_campaign(&mut self, id: RaftGroupId, candidacy: Candidacy, limit: Duration) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let cancelled = group.campaign.insert(CancellationToken::new()).clone();
        let (replica, (_, voters)) = (group.replica.clone(), membership_and_candidates(group));
        debug!(partition = %replica.log().name(), ?candidacy, "partition campaign starts");
        self.campaigns.record_start();
        let (metrics, links) = (
            self.options.metrics.raft.clone(),
            self.options.peers.watch_links(),
        );
        metrics.campaigns.inc();
        let (vote_before, began) = (replica.vote(), Instant::now());
        let election = async move {
            if replica.engine().wait_until_started().await.is_err() {
                return request_take_over(&replica, &voters).await;
            }
            // On a busy shard, another election may begin or end before this task runs.
            if replica.vote() != vote_before {
                return;
            }
            let step = replica.trace_election(vote_before.term);
            if run_campaign(&replica, candidacy, links, limit).await {
                let (trace, took) = (
                    step.set_text_attribute("outcome", "won").context(),
                    began.elapsed(),
                );
                metrics
                    .election_seconds
                    .observe_traced(took.as_secs_f64(), trace);
            }
        };
        let campaigned = TaskEvent::CampaignEnded(id, Arc::downgrade(&group.replica));
        let events = self.events.clone();
        self.tasks.spawn(
            async move {
                cancelled.run_until_cancelled(election).await;
                events.send(campaigned).ok();
            }
            .boxed(),
        );
    }
}

/// The membership that Raft counts, and its candidates in the order of the assignment. A new replica has no membership
/// yet, and uses its assignment.
fn membership_and_candidates(group: &GroupState) -> (Membership, Vec<ReplicaId>) {
    let (replica, assigned) = (&group.replica, &group.assignment.replicas);
    let of_raft = (replica.engine())
        .with_raft(|raft| (raft.membership().clone(), raft.is_eligible_candidate()));
    let (mut membership, is_eligible) =
        of_raft.unwrap_or_else(|_| (replica.state.with_membership(Membership::clone), false));
    if membership.members().is_empty() {
        membership = Membership::new(vec![assigned.iter().copied().collect()], []);
    }
    let mut candidates = Vec::from_iter(membership.voters());
    candidates.sort_by_key(|id| assigned.iter().take_while(|other| *other != id).count());
    // A voter that an uncommitted change has removed may have the only log that can win.
    if is_eligible && !membership.is_voter(replica.replica_id()) {
        candidates.push(replica.replica_id());
    }
    (membership, candidates)
}
