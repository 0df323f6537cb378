//! Carries out the decisions of `leadership`, in one task for all groups of the broker. It sleeps while nothing
//! changes.
//!
//! Invariant: level-triggered. Every event makes the driver check the group's current state, so late or duplicate
//! events do no harm.

#[cfg(test)]
mod driver_test;
mod elections;
mod hand_back;
#[cfg(test)]
mod hand_back_test;
mod summary;
mod surveys;
mod voters;
#[cfg(test)]
mod voters_test;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_client::ClusterView;
use chronik_storage::DamageChanges;
use chronik_types::epoch::PartitionEpoch;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::leadership::PartitionLeadership;
use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use self::hand_back::{HAND_OVER_INTERVAL, HAND_OVER_RETRY_MAX, HAND_OVER_RETRY_MIN};
use self::summary::LeadershipChangeSummary;
use super::campaign_queue::CampaignQueue;
use super::election::{ElectionEvent, ElectionState};
use super::hand_over::HandOverOutcome;
use super::hand_over_limit::HandOverLimit;
use super::newer_members::NewerMemberLinks;
use super::stopwatch::ElectionStopwatch;
use super::{GroupEvent, ReplicaAssignment};
use crate::failures::RetryDelays;
use crate::metrics::BrokerMetrics;
use crate::peers::{CampaignRequest, LinkTable, PeerTransport};
use crate::replica::Replica;
use crate::replica::TopicIdPartition;
use crate::replicas::ReplicaRegistry;
use crate::timing::CampaignTiming;

/// The maximum number of concurrent voter changes. It is low, because a new replica copies the whole log.
const VOTER_CHANGES_MAX: usize = 8;

/// Inputs of [`run`].
pub struct LeadershipDriverOptions {
    pub broker_id: BrokerId,
    pub timing: CampaignTiming,
    /// A leader that reaches no majority for this long steps down.
    pub step_down_after: Duration,
    pub peers: PeerTransport,
    /// Reports the partitions that clients ask for while no leader is known.
    pub replicas: ReplicaRegistry,
    pub view: watch::Receiver<ClusterView>,
    pub group_events: mpsc::UnboundedReceiver<GroupEvent>,
    pub campaign_requests: mpsc::Receiver<CampaignRequest>,
    /// Notifies `reporter` of changes to the groups that this broker leads.
    pub leadership_events: mpsc::UnboundedSender<LeadershipEvent>,
    pub metrics: BrokerMetrics,
    /// Set while the broker hands its partitions over in order to stop.
    pub draining: watch::Receiver<bool>,
    pub stop: CancellationToken,
}

/// A change to the groups that this broker leads.
pub enum LeadershipEvent {
    Leads(
        RaftGroupId,
        TopicIdPartition,
        Arc<Replica>,
        PartitionLeadership,
    ),
    Follows(RaftGroupId),
    /// The group has the voters that this partition epoch requires. They stay until the image shows a later epoch.
    VotersReconciled(RaftGroupId, PartitionEpoch),
}

struct GroupState {
    replica: Arc<Replica>,
    assignment: ReplicaAssignment,
    leadership: PartitionLeadership,
    election: ElectionState,
    stopwatch: ElectionStopwatch,
    /// Ends the wait for the running campaign.
    campaign: Option<CancellationToken>,
    /// The replica that was asked to take over, until it does or has failed to.
    pending_successor: Option<ReplicaId>,
    /// When a replica was last asked to take over.
    hand_over_requested_at: Option<Instant>,
    /// Cancels the running change of voters when the assignment changes or another replica should lead.
    changing_voters: Option<CancellationToken>,
    /// Set once the log was found incomplete. Cancels the survey.
    surveying: Option<CancellationToken>,
    stop_tasks: CancellationToken,
}

/// Events from the driver's own tasks.
enum TaskEvent {
    LeadershipChanged(RaftGroupId),
    /// Includes the replica, because the group may have been closed and opened again since.
    CampaignEnded(RaftGroupId, Weak<Replica>),
    HandedOver(RaftGroupId, HandOverOutcome),
    VotersChanged(RaftGroupId),
}

struct LeadershipDriver {
    options: LeadershipDriverOptions,
    groups: HashMap<RaftGroupId, GroupState>,
    election_timers: BinaryHeap<Reverse<(Instant, RaftGroupId)>>,
    links: LinkTable,
    /// The number of groups without a known live leader.
    leaderless_count: u32,
    /// The number of groups that will lose their leader in the current pass over all groups.
    soon_leaderless_count: u32,
    /// The number of leaderless groups on which the delays of second candidates are currently based.
    staggered_for: u32,
    fenced: BTreeSet<BrokerId>,
    /// Groups led here whose voters wait for another image or link.
    pending_voter_changes: BTreeSet<RaftGroupId>,
    next_hand_over_at: Option<Instant>,
    /// Replicas that did not take over when they were asked to.
    failed_hand_overs: RetryDelays<(RaftGroupId, ReplicaId)>,
    hand_over_limits: HashMap<BrokerId, HandOverLimit>,
    /// The requested hand-overs that are running, with the brokers that they go to.
    running_hand_overs: HashMap<RaftGroupId, BrokerId>,
    events: mpsc::UnboundedSender<TaskEvent>,
    campaigns: CampaignQueue,
    newer_members: NewerMemberLinks,
    summary: LeadershipChangeSummary,
    voter_change_permits: Arc<Semaphore>,
    tasks: TaskTracker,
}

/// Runs until the token is cancelled.
pub fn run(options: LeadershipDriverOptions) -> BoxFuture<'static, ()> {
    Box::pin(run_until_stopped(options))
}

async fn run_until_stopped(options: LeadershipDriverOptions) {
    let mut links = options.peers.watch_links();
    let mut view = options.view.clone();
    let stop = options.stop.clone();
    let mut is_full = options.peers.folder().watch_full();
    let mut is_stale = options.peers.folder().watch_stale();
    let mut damage = options.peers.folder().damage_changes();
    let replicas = options.replicas.clone();
    let (mut driver, mut task_events) = LeadershipDriver::new(options);
    driver.on_links_changed(links.borrow_and_update().clone());
    driver.on_view_changed(&view.borrow_and_update().clone());
    loop {
        let wake_at = driver.wake_at();
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Ok(()) = is_stale.changed() => driver.start_all_surveys(),
            Ok(()) = is_full.changed() => driver.schedule_hand_overs(Duration::ZERO),
            Some(()) = OptionFuture::from(damage.as_mut().map(DamageChanges::changed)) => {
                driver.options.peers.folder().refresh_damaged_logs();
                driver.schedule_hand_overs(Duration::ZERO);
            }
            changed = links.changed() => {
                if changed.is_err() {
                    break;
                }
                let table = links.borrow_and_update().clone();
                driver.on_links_changed(table);
            }
            Some(event) = driver.options.group_events.recv() => driver.on_group_event(event),
            Some(event) = task_events.recv() => driver.on_task_event(event),
            Some(request) = driver.options.campaign_requests.recv() => {
                driver.step_and_start_campaigns(request.group, ElectionEvent::Rival(request.term));
            }
            missed = replicas.recv_leaderless_requests() => for group in missed {
                driver.step_and_start_campaigns(group, ElectionEvent::Requested);
            },
            changed = view.changed() => {
                if changed.is_err() {
                    break;
                }
                let view = view.borrow_and_update().clone();
                driver.on_view_changed(&view);
            }
            () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {
                driver.fire_timers(Instant::now());
            }
        }
        driver.shorten_campaign_stagger();
    }
    for group in driver.groups.values() {
        group.stop_tasks.cancel();
    }
    driver.tasks.close();
    driver.tasks.wait().await;
}

impl LeadershipDriver {
    /// The driver, and the events that its tasks send to it.
    fn new(
        options: LeadershipDriverOptions,
    ) -> (LeadershipDriver, mpsc::UnboundedReceiver<TaskEvent>) {
        let (events, task_events) = mpsc::unbounded_channel();
        let driver = LeadershipDriver {
            newer_members: NewerMemberLinks::new(options.peers.clone(), options.view.clone()),
            options,
            groups: HashMap::new(),
            election_timers: BinaryHeap::new(),
            links: LinkTable::default(),
            leaderless_count: 0,
            soon_leaderless_count: 0,
            staggered_for: 0,
            fenced: BTreeSet::new(),
            pending_voter_changes: BTreeSet::new(),
            next_hand_over_at: None,
            failed_hand_overs: RetryDelays::new(HAND_OVER_RETRY_MIN, HAND_OVER_RETRY_MAX),
            hand_over_limits: HashMap::new(),
            running_hand_overs: HashMap::new(),
            events,
            campaigns: CampaignQueue::default(),
            summary: LeadershipChangeSummary::default(),
            voter_change_permits: Arc::new(Semaphore::new(VOTER_CHANGES_MAX)),
            tasks: TaskTracker::new(),
        };
        (driver, task_events)
    }

    fn wake_at(&self) -> Option<Instant> {
        let due = self.election_timers.peek().map(|Reverse((at, _))| *at);
        [due, self.next_hand_over_at, self.summary.due_at]
            .into_iter()
            .flatten()
            .min()
    }

    fn on_group_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::Opened(assigned, replica) => {
                let group = assigned.group;
                let stop_tasks = self.options.stop.child_token();
                let events = self.events.clone();
                replica.set_leadership_callback(Box::new(move || {
                    drop(events.send(TaskEvent::LeadershipChanged(group)))
                }));
                let state = GroupState {
                    leadership: *replica.watch_leadership().borrow(),
                    replica,
                    assignment: assigned,
                    election: ElectionState::default(),
                    stopwatch: ElectionStopwatch::default(),
                    campaign: None,
                    pending_successor: None,
                    hand_over_requested_at: None,
                    changing_voters: None,
                    surveying: None,
                    stop_tasks,
                };
                self.leaderless_count += 1;
                if let Some(before) = self.groups.insert(group, state) {
                    self.release_group(&before);
                }
                self.start_survey(group);
                self.on_leadership_changed(group);
            }
            GroupEvent::Assigned(assigned) => {
                let group = assigned.group;
                if let Some(state) = self.groups.get_mut(&group) {
                    let before = std::mem::replace(&mut state.assignment, assigned);
                    let now = &state.assignment;
                    if let Some(change) = &state.changing_voters
                        && (before.voters != now.voters || before.replicas != now.replicas)
                    {
                        change.cancel();
                    }
                    self.start_survey(group);
                    self.reconcile_voters(group);
                    self.reevaluate_election(group);
                    self.schedule_hand_overs(HAND_OVER_INTERVAL);
                }
            }
            GroupEvent::Closed(group) => {
                self.pending_voter_changes.remove(&group);
                if let Some(state) = self.groups.remove(&group) {
                    self.release_group(&state);
                    self.options
                        .leadership_events
                        .send(LeadershipEvent::Follows(group))
                        .ok();
                }
            }
        }
    }

    fn release_group(&mut self, state: &GroupState) {
        state.stop_tasks.cancel();
        if let Some(campaign) = &state.campaign {
            campaign.cancel();
        }
        if !state.election.has_leader() {
            self.leaderless_count -= 1;
        }
    }

    fn on_task_event(&mut self, event: TaskEvent) {
        match event {
            TaskEvent::LeadershipChanged(group) => self.on_leadership_changed(group),
            TaskEvent::CampaignEnded(group, replica) => {
                self.campaigns.record_end();
                if let Some(state) = self.groups.get_mut(&group)
                    && std::ptr::eq(replica.as_ptr(), Arc::as_ptr(&state.replica))
                {
                    debug!(
                        partition = %state.replica.log().name(),
                        leader = ?state.leadership.leader,
                        "partition campaign ended"
                    );
                    state.campaign = None;
                    self.step_election(group, ElectionEvent::CampaignEnded);
                }
                self.start_campaigns();
            }
            TaskEvent::HandedOver(group, outcome) => self.on_hand_over_ended(group, outcome),
            TaskEvent::VotersChanged(group) => self.on_voters_changed(group),
        }
    }

    fn on_leadership_changed(&mut self, group: RaftGroupId) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        let before = state.leadership;
        let now = *state.replica.watch_leadership().borrow();
        state.leadership = now;
        if before.leader_epoch != now.leader_epoch {
            let contacts = self.options.peers.leader_contacts();
            contacts.record_term(group, state.replica.vote().term);
        }
        if before.is_leader != now.is_leader || before.leader_epoch != now.leader_epoch {
            if now.is_leader {
                debug!(
                    partition = %state.replica.log().name(),
                    leader_epoch = now.leader_epoch.0,
                    "partition leadership gained"
                );
                self.options.metrics.raft.record_election_won();
                self.summary.record_gained();
            } else if before.is_leader {
                debug!(partition = %state.replica.log().name(), "partition leadership lost");
                self.summary.record_lost();
            }
        }
        let event = match now.is_leader {
            true => LeadershipEvent::Leads(
                group,
                state.assignment.topic_partition,
                state.replica.clone(),
                now,
            ),
            false => LeadershipEvent::Follows(group),
        };
        self.options.leadership_events.send(event).ok();
        if now.is_leader {
            self.schedule_hand_overs(HAND_OVER_INTERVAL);
            self.reconcile_voters(group);
        }
        self.reevaluate_election(group);
    }

    /// Called when a peer is reachable again. The leaders on this broker contact their followers there, which learn
    /// their leader and get the entries that they missed.
    fn contact_followers_on(&self, broker: BrokerId) {
        for group in self.groups.values() {
            let engine = group.replica.engine();
            let on_broker = engine.with_raft(|raft| {
                let followers = raft.followers().map(|follower| follower.replica);
                Vec::from_iter(followers.filter(|id| id.broker_id == broker))
            });
            (on_broker.into_iter().flatten())
                .for_each(|follower| engine.contact_follower(follower));
        }
    }

    fn on_view_changed(&mut self, view: &ClusterView) {
        let fenced: BTreeSet<BrokerId> = if view.connected {
            let brokers = view.image.brokers.values();
            brokers
                .filter(|broker| broker.fenced)
                .map(|broker| broker.broker_id)
                .collect()
        } else {
            BTreeSet::new()
        };
        if fenced != self.fenced {
            self.fenced = fenced;
            self.step_all_elections();
        }
        self.newer_members.update_addresses();
        self.reconcile_pending_voter_changes();
        self.schedule_hand_overs(HAND_OVER_INTERVAL);
    }
}
