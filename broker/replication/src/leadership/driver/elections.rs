//! Runs the `Election` of each group: observes for it, keeps its timer and the queue, and carries out its actions.
//!
//! Invariant: an election changes only in `step`, which also keeps the count of leaderless groups and the timers.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::{Candidacy, Membership};
use chronik_types::id::{RaftGroupId, ReplicaId};
use futures::FutureExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::hand_back::HAND_BACK_INTERVAL;
use super::{Driver, Group, TaskEvent};
use crate::leadership::campaign::{campaign, pass_on};
use crate::leadership::election::{ElectionAction, ElectionEvent, Observation};
use crate::leadership::{GroupView, World};
use crate::peers::LinkTable;

/// A partition that was used within this time counts as in use.
const IN_USE: Duration = Duration::from_secs(10);

impl Driver {
    pub(super) fn links_changed(&mut self, table: LinkTable) {
        let before = std::mem::replace(&mut self.links, table);
        let mut came_up = Vec::new();
        for (broker, status) in &self.links.0 {
            let was = before.status(*broker);
            if was == *status {
                continue;
            }
            info!(peer = broker.0, state = ?status.state, "peer link changed");
            let answers = status.is_answered() && !was.is_answered();
            let is_open = status.is_up() && !was.is_up();
            if answers
                || is_open
                || (status.is_answered() && was.connect_count != status.connect_count)
            {
                came_up.push(*broker);
            }
        }
        for broker in came_up {
            self.contact_followers_on(broker);
        }
        // Count the lost leaders before the pass, so that the first groups get the same delay as the last ones.
        self.leaderless_soon = self.about_to_lose_leader();
        self.evaluate_all();
        self.leaderless_soon = 0;
        self.check_unsettled();
        if self.options.peers.folder().is_full() {
            self.plan_hand_back(HAND_BACK_INTERVAL);
        }
    }

    /// Checks all groups, topic by topic, so that changes of one topic are reported together and each new image changes
    /// few topics.
    pub(super) fn evaluate_all(&mut self) {
        let mut groups: Vec<RaftGroupId> = self.groups.keys().copied().collect();
        groups.sort_unstable();
        for group in groups {
            self.evaluate(group);
        }
    }

    /// Second candidates wait while first candidates run their campaigns. Shortens that wait each time the number of
    /// leaderless groups has halved.
    pub(super) fn wait_less(&mut self) {
        self.staggered_for = self.staggered_for.max(self.leaderless);
        if self.leaderless > self.staggered_for / 2 {
            return;
        }
        self.staggered_for = self.leaderless;
        if self.leaderless == 0 {
            return;
        }
        let waiting = self.groups.iter();
        let waiting = waiting.filter(|(_, group)| !group.election.has_leader());
        let mut waiting: Vec<RaftGroupId> = waiting.map(|(id, _)| *id).collect();
        waiting.sort_unstable();
        for group in waiting {
            self.evaluate(group);
        }
    }

    /// The number of groups that lose their leader with the current links.
    pub(super) fn about_to_lose_leader(&self) -> u32 {
        let loses = |group: &&Group| {
            let leader = group.leadership.leader;
            let is_gone = leader.is_some_and(|l| !self.links.status(l.broker_id).is_up());
            group.election.is_following() && is_gone
        };
        let count = self.groups.values().filter(loses).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Checks the current state of one group.
    pub(super) fn evaluate(&mut self, id: RaftGroupId) {
        self.step(id, ElectionEvent::Changed);
    }

    pub(super) fn step_and_start(&mut self, id: RaftGroupId, event: ElectionEvent) {
        self.step(id, event);
        self.start_campaigns();
    }

    pub(super) fn timers(&mut self, now: Instant) {
        while let Some(Reverse((at, id))) = self.due.peek().copied()
            && at <= now
        {
            self.due.pop();
            let is_current = |group: &Group| group.election.wake_at() == Some(at);
            if self.groups.get(&id).is_some_and(is_current) {
                self.step(id, ElectionEvent::Timer);
            }
        }
        self.start_campaigns();
        if self.next_hand_back.is_some_and(|at| at <= now) {
            self.next_hand_back = None;
            self.hand_back(now);
        }
        self.summary.log_if_due(now);
    }

    /// Starts as many campaigns as may run.
    pub(super) fn start_campaigns(&mut self) {
        while let Some(id) = self.campaigns.pop() {
            self.step(id, ElectionEvent::Turn);
        }
    }

    /// Passes an event to the group's election, together with the group's current state.
    pub(super) fn step(&mut self, id: RaftGroupId, event: ElectionEvent) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let (replica, options) = (&group.replica, &self.options);
        let (membership, candidates) = electorate(group);
        let members = membership.members().iter();
        (self.newer_members).connect(members.filter(|id| !group.assigned.replicas.contains(id)));
        let (me, vote, now) = (replica.replica_id(), replica.vote(), Instant::now());
        if let Some(began) = group.stopwatch.observe(vote, me, now) {
            replica.pace().observe(began, now);
        }
        let is_leader = group.leadership.is_leader;
        let absent = match is_leader {
            true => replica.engine().absent_followers(),
            false => Vec::new(),
        };
        let is_stopping = *options.draining.borrow();
        let seen = Observation {
            view: GroupView {
                me,
                membership: &membership,
                candidates: &candidates,
                absent: &absent,
                leader: group.leadership.leader,
                is_leader,
                vote,
                is_damaged: replica.log().is_damaged() || options.peers.folder().is_full(),
            },
            world: World {
                links: &self.links,
                fenced: &self.fenced,
                contact: options.peers.leader_contacts().leader(id),
            },
            may_campaign: !is_stopping && !replica.log().is_incomplete(),
            leaderless_count: self.leaderless.max(self.leaderless_soon),
            campaign_count: self.campaigns.running(),
            timing: options.timing,
            step_down_after: options.step_down_after,
            round_trip: replica.pace().round_trip(now),
            now,
            jitter: rand::random(),
        };
        let election = &mut group.election;
        let (had_leader, timer) = (election.has_leader(), election.wake_at());
        let action = election.step(event, &seen);
        match (had_leader, election.has_leader()) {
            (true, false) => self.leaderless += 1,
            (false, true) => self.leaderless -= 1,
            _ => {}
        }
        if let Some(at) = election.wake_at().filter(|at| Some(*at) != timer) {
            self.due.push(Reverse((at, id)));
        }
        if let Some(action) = action {
            self.carry_out(id, action);
        }
    }

    fn carry_out(&mut self, id: RaftGroupId, action: ElectionAction) {
        let group = &self.groups[&id];
        match action {
            ElectionAction::Enqueue { is_urgent } => {
                let in_use = is_urgent || group.replica.engine().is_used_within(IN_USE);
                self.campaigns.push(id, in_use);
            }
            ElectionAction::Campaign { candidacy, limit } => self.campaign(id, candidacy, limit),
            ElectionAction::CancelCampaign => group.campaign.iter().for_each(|it| it.cancel()),
            ElectionAction::StepDown => {
                if !*self.options.draining.borrow() {
                    self.summary.stepped_down(group.replica.log().name());
                }
                group.replica.engine().step_down();
            }
            ElectionAction::PassOn => {
                let (replica, (_, mut voters)) = (group.replica.clone(), electorate(group));
                voters.retain(|id| self.links.status(id.broker_id).is_answered());
                let stop = group.stop_tasks.clone();
                let passed = async move { pass_on(&replica, &voters).await };
                (self.tasks).spawn(stop.run_until_cancelled_owned(passed).map(drop).boxed());
            }
        }
    }

    fn campaign(&mut self, id: RaftGroupId, candidacy: Candidacy, limit: Duration) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let cancelled = group.campaign.insert(CancellationToken::new()).clone();
        let (replica, (_, voters)) = (group.replica.clone(), electorate(group));
        debug!(partition = %replica.log().name(), ?candidacy, "partition campaign starts");
        self.campaigns.started();
        let (metrics, links) = (
            self.options.metrics.raft.clone(),
            self.options.peers.links(),
        );
        metrics.campaigns.inc();
        let (held, began) = (replica.vote(), Instant::now());
        let election = async move {
            if replica.engine().started().await.is_err() {
                return pass_on(&replica, &voters).await;
            }
            // On a busy shard, another election may begin or end before this task runs.
            if replica.vote() != held {
                return;
            }
            let step = replica.election_step(held.term);
            if campaign(&replica, candidacy, links, limit).await {
                let (trace, took) = (step.text("outcome", "won").context(), began.elapsed());
                metrics
                    .election_seconds
                    .observe_traced(took.as_secs_f64(), trace);
            }
        };
        let campaigned = TaskEvent::Campaigned(id, Arc::downgrade(&group.replica));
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
fn electorate(group: &Group) -> (Membership, Vec<ReplicaId>) {
    let (replica, assigned) = (&group.replica, &group.assigned.replicas);
    let of_raft = (replica.engine()).read(|raft| (raft.membership().clone(), raft.is_eligible()));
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
