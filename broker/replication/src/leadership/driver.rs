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
use chronik_types::epoch::PartitionEpoch;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::leadership::Leadership;
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use self::hand_back::{HAND_BACK_INTERVAL, HAND_OVER_RETRY_MAX, HAND_OVER_RETRY_MIN};
use self::summary::Summary;
use super::campaigns::CampaignQueue;
use super::election::{Election, ElectionEvent};
use super::hand_back_limit::HandBackLimit;
use super::hand_over::HandOverOutcome;
use super::newer_members::NewerMembers;
use super::stopwatch::ElectionStopwatch;
use super::{GroupEvent, ReplicaAssignment};
use crate::failures::RetryDelays;
use crate::metrics::BrokerMetrics;
use crate::peers::{CampaignRequest, LinkTable, Peers};
use crate::replica::Replica;
use crate::replica::TopicIdPartition;
use crate::replicas::Replicas;
use crate::timing::CampaignTiming;

/// Groups whose voters change at the same time. Few, because a new replica copies the whole log.
const CHANGES_MAX: usize = 8;

/// Inputs of [`run`].
pub struct DriverOptions {
    pub broker_id: BrokerId,
    pub timing: CampaignTiming,
    /// A leader that reaches no majority for this long steps down.
    pub step_down_after: Duration,
    pub peers: Peers,
    /// Reports the partitions that clients ask for while no leader is known.
    pub replicas: Replicas,
    pub view: watch::Receiver<ClusterView>,
    pub groups: mpsc::UnboundedReceiver<GroupEvent>,
    pub nudges: mpsc::Receiver<CampaignRequest>,
    /// Notifies `reporter` of changes to the groups that this broker leads.
    pub led: mpsc::UnboundedSender<LeadershipEvent>,
    pub metrics: BrokerMetrics,
    /// Set while the broker hands its partitions over in order to stop.
    pub draining: watch::Receiver<bool>,
    pub stop: CancellationToken,
}

/// A change to the groups that this broker leads.
pub enum LeadershipEvent {
    Leads(RaftGroupId, TopicIdPartition, Arc<Replica>, Leadership),
    Follows(RaftGroupId),
    /// The group has the voters that this partition epoch requires. They stay until the image shows a later epoch.
    Settled(RaftGroupId, PartitionEpoch),
}

struct Group {
    replica: Arc<Replica>,
    assigned: ReplicaAssignment,
    leadership: Leadership,
    election: Election,
    stopwatch: ElectionStopwatch,
    /// Ends the wait for the running campaign.
    campaign: Option<CancellationToken>,
    /// The replica that was asked to take over, until it does or has failed to.
    handing_back: Option<ReplicaId>,
    /// When a replica was last asked to.
    handed_back_at: Option<Instant>,
    /// Cancels the running change of voters when the assignment changes or another replica should lead.
    changing_voters: Option<CancellationToken>,
    /// Set once the log was found incomplete. Cancels the survey.
    surveying: Option<CancellationToken>,
    stop_tasks: CancellationToken,
}

/// Events from the driver's own tasks.
enum TaskEvent {
    Leadership(RaftGroupId),
    /// With the replica, because the group may have been closed and opened again since.
    Campaigned(RaftGroupId, Weak<Replica>),
    HandedOver(RaftGroupId, HandOverOutcome),
    VotersChanged(RaftGroupId),
}

struct Driver {
    options: DriverOptions,
    groups: HashMap<RaftGroupId, Group>,
    due: BinaryHeap<Reverse<(Instant, RaftGroupId)>>,
    links: LinkTable,
    /// The number of groups without a known live leader.
    leaderless: u32,
    /// The number of groups that will lose their leader in the current pass over all groups.
    leaderless_soon: u32,
    /// The number of leaderless groups on which the delays of second candidates are currently based.
    staggered_for: u32,
    fenced: BTreeSet<BrokerId>,
    /// Groups led here whose voters wait for another image or link.
    unsettled: BTreeSet<RaftGroupId>,
    next_hand_back: Option<Instant>,
    /// Replicas that did not take over when they were asked to.
    failed_hand_overs: RetryDelays<(RaftGroupId, ReplicaId)>,
    hand_back_limits: HashMap<BrokerId, HandBackLimit>,
    /// The requested hand-overs that are running, with the brokers that they go to.
    hand_backs: HashMap<RaftGroupId, BrokerId>,
    events: mpsc::UnboundedSender<TaskEvent>,
    campaigns: CampaignQueue,
    newer_members: NewerMembers,
    summary: Summary,
    changes: Arc<Semaphore>,
    tasks: TaskTracker,
}

/// Runs until the token is cancelled.
pub fn run(options: DriverOptions) -> BoxFuture<'static, ()> {
    Box::pin(run_until_stopped(options))
}

async fn run_until_stopped(options: DriverOptions) {
    let mut links = options.peers.links();
    let mut view = options.view.clone();
    let stop = options.stop.clone();
    let mut is_full = options.peers.folder().watch_full();
    let mut is_stale = options.peers.folder().watch_stale();
    let replicas = options.replicas.clone();
    let (mut driver, mut task_events) = Driver::new(options);
    driver.links_changed(links.borrow_and_update().clone());
    driver.view_changed(&view.borrow_and_update().clone());
    loop {
        let wake_at = driver.wake_at();
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Ok(()) = is_stale.changed() => driver.survey_all(),
            Ok(()) = is_full.changed() => driver.plan_hand_back(Duration::ZERO),
            changed = links.changed() => {
                if changed.is_err() {
                    break;
                }
                let table = links.borrow_and_update().clone();
                driver.links_changed(table);
            }
            Some(event) = driver.options.groups.recv() => driver.group_event(event),
            Some(event) = task_events.recv() => driver.task_event(event),
            Some(nudge) = driver.options.nudges.recv() => {
                driver.step_and_start(nudge.group, ElectionEvent::Rival(nudge.term));
            }
            missed = replicas.missed() => for group in missed {
                driver.step_and_start(group, ElectionEvent::Requested);
            },
            changed = view.changed() => {
                if changed.is_err() {
                    break;
                }
                let view = view.borrow_and_update().clone();
                driver.view_changed(&view);
            }
            () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {
                driver.timers(Instant::now());
            }
        }
        driver.wait_less();
    }
    for group in driver.groups.values() {
        group.stop_tasks.cancel();
    }
    driver.tasks.close();
    driver.tasks.wait().await;
}

impl Driver {
    /// The driver, and the events that its tasks send to it.
    fn new(options: DriverOptions) -> (Driver, mpsc::UnboundedReceiver<TaskEvent>) {
        let (events, task_events) = mpsc::unbounded_channel();
        let driver = Driver {
            newer_members: NewerMembers::new(options.peers.clone(), options.view.clone()),
            options,
            groups: HashMap::new(),
            due: BinaryHeap::new(),
            links: LinkTable::default(),
            leaderless: 0,
            leaderless_soon: 0,
            staggered_for: 0,
            fenced: BTreeSet::new(),
            unsettled: BTreeSet::new(),
            next_hand_back: None,
            failed_hand_overs: RetryDelays::new(HAND_OVER_RETRY_MIN, HAND_OVER_RETRY_MAX),
            hand_back_limits: HashMap::new(),
            hand_backs: HashMap::new(),
            events,
            campaigns: CampaignQueue::default(),
            summary: Summary::default(),
            changes: Arc::new(Semaphore::new(CHANGES_MAX)),
            tasks: TaskTracker::new(),
        };
        (driver, task_events)
    }

    fn wake_at(&self) -> Option<Instant> {
        let due = self.due.peek().map(|Reverse((at, _))| *at);
        [due, self.next_hand_back, self.summary.at]
            .into_iter()
            .flatten()
            .min()
    }

    fn group_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::Opened(assigned, replica) => {
                let group = assigned.group;
                let stop_tasks = self.options.stop.child_token();
                let events = self.events.clone();
                replica.observe(Box::new(move || {
                    drop(events.send(TaskEvent::Leadership(group)))
                }));
                let state = Group {
                    leadership: *replica.leadership().borrow(),
                    replica,
                    assigned,
                    election: Election::default(),
                    stopwatch: ElectionStopwatch::default(),
                    campaign: None,
                    handing_back: None,
                    handed_back_at: None,
                    changing_voters: None,
                    surveying: None,
                    stop_tasks,
                };
                self.leaderless += 1;
                if let Some(before) = self.groups.insert(group, state) {
                    self.forget(&before);
                }
                self.survey(group);
                self.leadership_changed(group);
            }
            GroupEvent::Assigned(assigned) => {
                let group = assigned.group;
                if let Some(state) = self.groups.get_mut(&group) {
                    let before = std::mem::replace(&mut state.assigned, assigned);
                    let now = &state.assigned;
                    if let Some(change) = &state.changing_voters
                        && (before.voters != now.voters || before.replicas != now.replicas)
                    {
                        change.cancel();
                    }
                    self.survey(group);
                    self.check_voters(group);
                    self.evaluate(group);
                    self.plan_hand_back(HAND_BACK_INTERVAL);
                }
            }
            GroupEvent::Closed(group) => {
                self.unsettled.remove(&group);
                if let Some(state) = self.groups.remove(&group) {
                    self.forget(&state);
                    self.options.led.send(LeadershipEvent::Follows(group)).ok();
                }
            }
        }
    }

    fn forget(&mut self, state: &Group) {
        state.stop_tasks.cancel();
        if let Some(campaign) = &state.campaign {
            campaign.cancel();
        }
        if !state.election.has_leader() {
            self.leaderless -= 1;
        }
    }

    fn task_event(&mut self, event: TaskEvent) {
        match event {
            TaskEvent::Leadership(group) => self.leadership_changed(group),
            TaskEvent::Campaigned(group, replica) => {
                self.campaigns.ended();
                if let Some(state) = self.groups.get_mut(&group)
                    && std::ptr::eq(replica.as_ptr(), Arc::as_ptr(&state.replica))
                {
                    debug!(
                        partition = %state.replica.log().name(),
                        leader = ?state.leadership.leader,
                        "partition campaign ended"
                    );
                    state.campaign = None;
                    self.step(group, ElectionEvent::CampaignEnded);
                }
                self.start_campaigns();
            }
            TaskEvent::HandedOver(group, outcome) => self.handed_over(group, outcome),
            TaskEvent::VotersChanged(group) => self.voters_changed(group),
        }
    }

    fn leadership_changed(&mut self, group: RaftGroupId) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        let before = state.leadership;
        let now = *state.replica.leadership().borrow();
        state.leadership = now;
        if before.leader_epoch != now.leader_epoch {
            let contacts = self.options.peers.leader_contacts();
            contacts.reached_term(group, state.replica.vote().term);
        }
        if before.is_leader != now.is_leader || before.leader_epoch != now.leader_epoch {
            if now.is_leader {
                debug!(
                    partition = %state.replica.log().name(),
                    leader_epoch = now.leader_epoch.0,
                    "partition leadership gained"
                );
                self.options.metrics.raft.elected();
                self.summary.gained();
            } else if before.is_leader {
                debug!(partition = %state.replica.log().name(), "partition leadership lost");
                self.summary.lost();
            }
        }
        let event = match now.is_leader {
            true => LeadershipEvent::Leads(group, state.assigned.place, state.replica.clone(), now),
            false => LeadershipEvent::Follows(group),
        };
        self.options.led.send(event).ok();
        if now.is_leader {
            self.plan_hand_back(HAND_BACK_INTERVAL);
            self.check_voters(group);
        }
        self.evaluate(group);
    }

    /// Called when a peer is reachable again. The leaders on this broker contact their followers there, which learn
    /// their leader and get the entries that they missed.
    fn contact_followers_on(&self, broker: BrokerId) {
        for group in self.groups.values() {
            let engine = group.replica.engine();
            let on_broker = engine.read(|raft| {
                let followers = raft.followers().map(|follower| follower.replica);
                Vec::from_iter(followers.filter(|id| id.broker_id == broker))
            });
            (on_broker.into_iter().flatten()).for_each(|follower| engine.contact(follower));
        }
    }

    fn view_changed(&mut self, view: &ClusterView) {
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
            self.evaluate_all();
        }
        self.newer_members.follow_image();
        self.check_unsettled();
        self.plan_hand_back(HAND_BACK_INTERVAL);
    }
}
