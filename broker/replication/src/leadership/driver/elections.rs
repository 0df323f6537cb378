//! Runs the campaigns that `leadership` decides on, with timers and a queue.
//!
//! Invariant: the driver checks a group's current state before it queues the campaign, and again before it starts it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::Candidacy;
use chronik_types::id::{RaftGroupId, ReplicaId};
use futures::FutureExt;
use rand::Rng;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::hand_back::HAND_BACK_INTERVAL;
use super::voters::electorate;
use super::{Driver, Group, TaskEvent, has_leader};
use crate::leadership::campaign::{campaign, pass_on};
use crate::leadership::{
    GroupView, LeaderStatus, World, campaign_delay, leader_status, reaches_majority, slowdown,
};
use crate::peers::{CampaignRequest, LinkState, LinkTable};
use crate::replica::RaftMembers;
use crate::timing::CampaignTiming;

/// How long to wait for a campaign before the next attempt is considered.
const CAMPAIGN_TIMEOUT: Duration = Duration::from_millis(150);
const CAMPAIGN_TIMEOUT_MAX: Duration = Duration::from_secs(1);
/// The same for a new group, whose other replicas may not be open yet.
const NEW_TIMEOUT: Duration = Duration::from_millis(40);
/// Delay before a campaign against a rival that may win without this replica's vote.
const RIVAL_WINS: Duration = Duration::from_millis(50);
/// For each partition without a leader, second candidates wait this much longer, because the first candidate may have
/// that many campaigns to run. If the first one cannot win, its vote request shows that, and the second stops waiting.
const STAGGER_PER_GROUP: Duration = Duration::from_millis(3);
const STAGGER_EXTRA_MAX: Duration = Duration::from_secs(20);
/// Added to the campaign timeout for each campaign that runs.
const TIMEOUT_PER_CAMPAIGN: Duration = Duration::from_millis(10);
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
            if answers || is_open || (status.is_up() && was.incarnation != status.incarnation) {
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
        let waiting = waiting.filter(|(_, group)| !has_leader(group.status));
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
            group.status == LeaderStatus::Live && is_gone
        };
        let count = self.groups.values().filter(loses).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// A rival with a shorter log campaigns and cannot win: campaign with a higher term than the rival's. Otherwise the
    /// two could block each other term after term for a long time.
    pub(super) fn nudged(&mut self, nudge: CampaignRequest) {
        let Some(group) = self.groups.get_mut(&nudge.group) else {
            return;
        };
        if let Some(campaign) = &group.running {
            if group.replica.vote().term > nudge.term {
                // The running campaign has a higher term already, and the rival is about to learn of it.
                return;
            }
            campaign.cancel();
        }
        let due_before = group.due.filter(|_| group.rival_term.is_some());
        group.rival_term = group.rival_term.max(Some(nudge.term));
        self.go_ahead(nudge.group);
        // The rival gets its time to win only once, or its retries would postpone this campaign again and again.
        if let (Some(group), Some(before)) = (self.groups.get_mut(&nudge.group), due_before) {
            group.due = group.due.map(|due| due.min(before));
        }
    }

    /// Starts the campaign that a rival made necessary, if it still is and none runs.
    pub(super) fn go_ahead(&mut self, id: RaftGroupId) {
        let waits = |group: &Group| group.rival_term.is_some() && group.running.is_none();
        if !self.groups.get(&id).is_some_and(waits) {
            return;
        }
        self.evaluate(id);
        let draining = *self.options.draining.borrow();
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        // If the other reachable voters are a majority without this replica, the rival may win with their votes.
        let me = group.replica.replica_id();
        let voters = voters(group);
        let is_reached = |voter: &&ReplicaId| self.links.status(voter.broker_id).is_answered();
        let others = voters
            .iter()
            .filter(|voter| **voter != me)
            .filter(is_reached);
        let (others, half) = (others.count(), voters.len() / 2);
        if draining || group.replica.log().is_incomplete() || !voters.contains(&me) || others < half
        {
            group.rival_term = None;
            return;
        }
        if has_leader(group.status) {
            return;
        }
        group.leader_gone = true;
        if others > half {
            let at =
                Instant::now() + RIVAL_WINS + self.options.timing.travel + slowdown(&group.replica);
            group.due = Some(at);
            self.due.push(Reverse((at, id)));
            return;
        }
        group.campaigning = true;
        match self.campaigns.is_full() {
            true => self.campaigns.push(id, true),
            false => self.campaign(id),
        }
    }

    /// A client asked for a partition without a known leader: its campaign goes first.
    pub(super) fn missed(&mut self, id: RaftGroupId) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        if has_leader(group.status) || std::mem::replace(&mut group.missed, true) {
            return;
        }
        if group.campaigning {
            self.campaigns.push(id, true);
            self.start_campaigns();
        } else {
            group.due = None;
            self.evaluate(id);
        }
    }

    /// Checks the current state of one group and schedules its campaign.
    pub(super) fn evaluate(&mut self, id: RaftGroupId) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let vote = group.replica.vote();
        let voters = voters(group);
        let view = GroupView {
            me: group.replica.replica_id(),
            replicas: &voters,
            leader: group.leadership.leader,
            is_leader: group.leadership.is_leader,
            term: vote.term,
            voted_for: vote.voted_for,
            attempts: group.attempts,
            is_damaged: group.replica.log().is_damaged() || self.options.peers.folder().is_full(),
        };
        let contact = self.options.peers.leader_contacts().leader(id);
        let world = World {
            links: &self.links,
            fenced: &self.fenced,
            contact,
        };
        let status = leader_status(&view, &world);
        let (pace, now) = (group.replica.pace(), Instant::now());
        // Only later candidates wait longer. A pre-vote that comes too early takes no term.
        let usual = self.options.timing;
        let mut timing = CampaignTiming {
            lost: usual.lost,
            retry_min: usual.retry_min,
            ..usual.with_round_trip(pace.round_trip(now))
        };
        if !group.missed {
            let extra = STAGGER_PER_GROUP
                .saturating_mul(self.leaderless.max(self.leaderless_soon))
                .min(STAGGER_EXTRA_MAX);
            timing.extra = extra;
        }
        let delay = campaign_delay(&view, &world, status, &timing);
        let delay = delay.filter(|_| !group.replica.log().is_incomplete());
        let before = std::mem::replace(&mut group.status, status);
        let changed = status != before;
        match (has_leader(before), has_leader(status)) {
            (true, false) => self.leaderless += 1,
            (false, true) => self.leaderless -= 1,
            _ => {}
        }
        if has_leader(status) {
            group.attempts = 0;
            group.leader_gone = false;
            group.missed = false;
            let epoch = u64::try_from(group.leadership.leader_epoch.0).ok();
            group.rival_term = group.rival_term.filter(|term| Some(*term) > epoch);
        }
        let cut_off = status == LeaderStatus::Me
            && (!reaches_majority(&view, &self.links)
                || lacks_present_majority(group, &self.links));
        match group.step_down_at {
            None if cut_off => {
                let at = Instant::now() + self.options.step_down_after;
                group.step_down_at = Some(at);
                self.due.push(Reverse((at, id)));
            }
            Some(_) if !cut_off => group.step_down_at = None,
            _ => {}
        }
        group.leader_gone |= status.is_certainly_gone();
        let is_own_campaign = group.running.is_some() && vote.voted_for == view.me;
        let mut paused_until =
            group
                .contention
                .observe(vote, is_own_campaign, has_leader(status), pace, now);
        // The election of a dead candidate cannot finish.
        if self.links.status(vote.voted_for.broker_id).state == LinkState::Refused {
            group.contention.end_pause();
            paused_until = None;
        }
        if vote.voted_for == group.replica.replica_id() {
            group.contention.skip_round_trip();
        }
        group.due = group.due.filter(|due| Some(*due) >= paused_until);
        let Some(delay) = delay.filter(|_| !group.campaigning && !*self.options.draining.borrow())
        else {
            group.due = None;
            return;
        };
        let yields = group
            .yields_until
            .map(|until| until.saturating_duration_since(Instant::now()));
        let delay = delay.max(yields.unwrap_or_default());
        // Jitter only for retries, where two replicas may have blocked each other.
        let jitter = match group.attempts {
            0 => Duration::ZERO,
            _ => delay.mul_f64(rand::rng().random_range(0.0..0.5)),
        };
        let at = Instant::now() + delay + jitter;
        let at = paused_until.map_or(at, |until| at.max(until));
        if !changed && group.due.is_some_and(|due| due <= at) {
            return;
        }
        group.due = Some(at);
        self.due.push(Reverse((at, id)));
    }

    pub(super) fn timers(&mut self, now: Instant) {
        while let Some(Reverse((at, id))) = self.due.peek().copied()
            && at <= now
        {
            self.due.pop();
            let Some(group) = self.groups.get(&id) else {
                continue;
            };
            if group.step_down_at == Some(at) {
                self.step_down(id);
            } else if group.due == Some(at) {
                // The campaign may have become unnecessary without an event, such as when a leader made contact.
                let before = group.status;
                self.evaluate(id);
                if let Some(group) = self.groups.get_mut(&id)
                    && group.due == Some(at)
                    && group.status == before
                {
                    group.due = None;
                    group.campaigning = true;
                    let in_use = group.missed || group.replica.engine().is_used_within(IN_USE);
                    self.campaigns.push(id, in_use);
                }
            }
        }
        self.start_campaigns();
        if self.next_hand_back.is_some_and(|at| at <= now) {
            self.next_hand_back = None;
            self.hand_back(now);
        }
        self.summary.log_if_due(now);
    }

    /// Starts as many campaigns as may run, each only if it is still needed.
    pub(super) fn start_campaigns(&mut self) {
        while let Some(id) = self.campaigns.pop() {
            // The group may have been queued twice, and its campaign may have started already.
            let waits = |group: &Group| group.campaigning && group.running.is_none();
            if !self.groups.get(&id).is_some_and(waits) {
                continue;
            }
            self.evaluate(id);
            let draining = *self.options.draining.borrow();
            let Some(group) = self.groups.get_mut(&id) else {
                continue;
            };
            if has_leader(group.status) || draining || group.replica.log().is_incomplete() {
                group.campaigning = false;
                continue;
            }
            // Another replica has begun a term while this one was queued.
            if group.rival_term.is_none() && group.contention.is_paused(Instant::now()) {
                group.campaigning = false;
                self.evaluate(id);
                continue;
            }
            self.campaign(id);
        }
    }

    /// How long to wait for a campaign of the group.
    fn campaign_limit(&self, group: &Group) -> Duration {
        let limit = match group.replica.vote().term {
            0 => NEW_TIMEOUT,
            _ => CAMPAIGN_TIMEOUT,
        };
        let limit = limit + TIMEOUT_PER_CAMPAIGN.saturating_mul(self.campaigns.running());
        // Grow the limit with each attempt. On a busy machine it may be too short at first, and the next attempt, with
        // a new term, would undo an election that this one is about to win.
        limit
            .saturating_mul(1 << group.attempts.min(3))
            .min(CAMPAIGN_TIMEOUT_MAX)
            .saturating_add(self.options.timing.travel + slowdown(&group.replica))
    }

    /// Starts the campaign of a group that is marked as campaigning.
    fn campaign(&mut self, id: RaftGroupId) {
        let now = Instant::now();
        let Some(limit) = self.groups.get(&id).map(|group| self.campaign_limit(group)) else {
            return;
        };
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let cannot_win = CancellationToken::new();
        group.running = Some(cannot_win.clone());
        group.due = None;
        self.campaigns.started();
        let (replica, by_force) = (group.replica.clone(), group.leader_gone);
        let voters = voters(group);
        let rival_term = group.rival_term.take();
        debug!(
            partition = %replica.log().name(),
            status = ?group.status,
            by_force,
            ?rival_term,
            "partition campaign starts"
        );
        self.options.metrics.raft.campaigns.inc();
        let events = self.events.clone();
        let (metrics, links) = (
            self.options.metrics.raft.clone(),
            self.options.peers.links(),
        );
        let held = replica.vote();
        let election = async move {
            if replica.engine().started().await.is_err() {
                return pass_on(&replica, &voters).await;
            }
            // On a busy shard, another election may begin or end before this task runs.
            if replica.vote() != held {
                return;
            }
            let step = replica.election_step(held.term);
            let candidacy = match rival_term {
                Some(rival) => Candidacy::Above(rival),
                None if by_force => Candidacy::Forced,
                // A new partition takes no term while its other replicas are still opening, and so normally begins
                // with leader epoch 1. That matters when a topic is created again: librdkafka ignores leaders whose
                // epoch is lower than in the deleted topic.
                None => Candidacy::PreVote,
            };
            if campaign(&replica, candidacy, links, limit).await {
                let (trace, took) = (step.text("outcome", "won").context(), now.elapsed());
                metrics
                    .election_seconds
                    .observe_traced(took.as_secs_f64(), trace);
            }
        };
        let campaigned = TaskEvent::Campaigned(id, Arc::downgrade(&group.replica));
        self.tasks.spawn(
            async move {
                cannot_win.run_until_cancelled(election).await;
                events.send(campaigned).ok();
            }
            .boxed(),
        );
    }

    /// Makes a leader that reaches no majority step down, so that it rejects records which it could not commit.
    pub(super) fn step_down(&mut self, id: RaftGroupId) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        group.step_down_at = None;
        self.evaluate(id);
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        if group.step_down_at.take().is_none() {
            return;
        }
        if !*self.options.draining.borrow() {
            self.summary.stepped_down(group.replica.log().name());
        }
        group.replica.engine().step_down();
    }
}

/// The group's voters. Without a move, these are all assigned replicas.
fn voters(group: &Group) -> Vec<ReplicaId> {
    match group.moving {
        Some(_) => electorate(group),
        None => group.replicas.clone(),
    }
}

/// Whether absent voters leave the leader without a majority, although their brokers answer. The voters are those of
/// the log: the assignment may already have their replacements, which cannot join without that majority.
fn lacks_present_majority(group: &Group, links: &LinkTable) -> bool {
    let (me, absent) = (
        group.replica.replica_id(),
        group.replica.engine().absent_followers(),
    );
    let is_present = |id: &&ReplicaId| {
        **id == me || (links.status(id.broker_id).is_answered() && !absent.contains(id))
    };
    let lacks_majority = |members: RaftMembers| {
        let mut sets = members.voters.iter();
        sets.any(|voters| voters.iter().filter(is_present).count() <= voters.len() / 2)
    };
    !absent.is_empty() && RaftMembers::of(&group.replica).is_some_and(lacks_majority)
}
