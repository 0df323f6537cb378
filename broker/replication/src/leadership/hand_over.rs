//! Hands leadership over to a follower: when the controllers request it, when the leader leaves the group, when its log
//! is damaged, and before a broker stops.
//!
//! Invariant: a failed hand-over costs its partition about a second of writes, which the leader rejects while it waits
//! for a successor. So it hands over only to followers that can win at once. If none takes over, it goes on leading.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::Candidacy;
use chronik_client::ClusterView;
use chronik_types::backoff::Backoff;
use chronik_types::id::{BrokerId, ReplicaId};
use chronik_types::leadership::PartitionLeadership;
use futures::StreamExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, warn};

use super::election_slowdown;
use crate::peers::{LinkState, LinkStatus, LinkTable};
use crate::replica::raft::engine::PartitionRaft;
use crate::replica::{RaftMembers, Replica};

/// How long one follower may take to win its election, while elections are as fast as usual.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(700);
/// How long all followers together may take. They are tried one after the other.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long entries in flight may take to be committed before a hand-over. A successor needs all of them, and on a slow
/// link they would use up its time.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How many committed entries a follower may lack and still be chosen to take over.
const LAG_MAX: u64 = 64;
/// The maximum number of concurrent hand-overs.
const PARALLEL_MAX: usize = 64;

/// Time between two passes over the partitions that a stopping broker still leads.
const SHUTDOWN_PASS_INTERVAL: Duration = Duration::from_millis(100);
/// How long a partition accepts writes again after a failed hand-over, before the next one; doubles each time.
const SHUTDOWN_RETRY_MIN: Duration = Duration::from_secs(1);
/// How long a stopping broker tries to lead a partition again after a failed hand-over, and how long each campaign may
/// take.
const CAMPAIGNS_TIMEOUT: Duration = Duration::from_secs(3);
const CAMPAIGN_TIMEOUT: Duration = Duration::from_millis(300);

fn has_leader(now: &PartitionLeadership) -> bool {
    now.leader.is_some()
}

/// The outcome of a hand-over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandOverOutcome {
    /// Another replica leads, or this one no longer does.
    Done,
    /// No follower can win at once. Nothing was handed over, and this replica still leads.
    NoneReady,
    /// None of the followers took over in time. This replica still leads, unless a follower has begun an election and
    /// lost it. The driver then starts the next one, unless the broker is stopping.
    Failed,
}

/// Asks the replicas in `candidates` that are caught up to take over, one after the other until one of them leads.
pub fn hand_over_to<'a>(
    replica: &'a Replica,
    candidates: &'a [ReplicaId],
) -> BoxFuture<'a, HandOverOutcome> {
    Box::pin(async move {
        let outcome = try_hand_over(replica, candidates).await;
        if outcome == HandOverOutcome::Failed {
            warn!(
                partition = %replica.log().name(),
                followers = ?candidates,
                "partition hand-over failed: no follower took over in time"
            );
        }
        outcome
    })
}

async fn try_hand_over(replica: &Replica, candidates: &[ReplicaId]) -> HandOverOutcome {
    let candidates = candidates.iter().copied();
    let followers: Vec<ReplicaId> = candidates
        .filter(|id| is_follower_caught_up(replica, *id))
        .collect();
    let mut leadership = replica.watch_leadership();
    if !leadership.borrow().is_leader {
        return HandOverOutcome::Done;
    }
    if followers.is_empty() {
        return HandOverOutcome::NoneReady;
    }
    let step = replica.trace_event("broker.hand_over");
    let _narrowed = replica.limit_to_one_in_flight(DRAIN_TIMEOUT).await;
    let slowdown = election_slowdown(replica);
    let deadline = Instant::now() + HAND_OVER_TIMEOUT + slowdown;
    let _resumes = HandOverGuard(replica);
    for follower in &followers {
        if !leadership.borrow().is_leader || Instant::now() >= deadline {
            break;
        }
        if replica
            .engine()
            .with_raft_mut(|raft| raft.hand_over(*follower))
            != Ok(Ok(()))
        {
            // This replica no longer leads, or has stopped.
            return HandOverOutcome::Done;
        }
        let limit = deadline.min(Instant::now() + FOLLOWER_TIMEOUT + slowdown);
        // Wait for a known leader: a follower that has only this replica's vote may still lose.
        let succeeded = leadership.wait_for(|now| !now.is_leader && has_leader(now));
        if timeout_at(limit, succeeded).await.is_ok() {
            return HandOverOutcome::Done;
        }
    }
    step.set_error("no follower took over in time");
    HandOverOutcome::Failed
}

/// Lets the leader take records again when a hand-over ends, also if it is cancelled.
struct HandOverGuard<'a>(&'a Replica);

impl Drop for HandOverGuard<'_> {
    fn drop(&mut self) {
        // A replica whose Raft does not run does not lead.
        let _ = self
            .0
            .engine()
            .with_raft_mut(PartitionRaft::cancel_hand_over);
    }
}

/// Whether a follower is close enough to the log end to take over within moments.
pub fn is_follower_caught_up(replica: &Replica, follower: ReplicaId) -> bool {
    let Some(progress) = replica.replication_progress() else {
        return false;
    };
    let matched = progress
        .followers
        .iter()
        .find(|other| other.replica == follower);
    let Some(matched) = matched.and_then(|other| other.matched) else {
        return false;
    };
    progress
        .due_index
        .is_none_or(|due| due.saturating_sub(matched) <= LAG_MAX)
}

/// Finds the followers that could take over from a stopping broker.
pub struct SuccessorFinder {
    pub links: watch::Receiver<LinkTable>,
    pub view: watch::Receiver<ClusterView>,
}

impl SuccessorFinder {
    /// Waits until all other brokers are dead, as when the whole cluster stops.
    ///
    /// A fenced broker may be alive and take over: the controllers also fence brokers whose heartbeats they missed.
    pub async fn wait_until_peers_dead(&self) {
        let is_refused = |link: &LinkStatus| link.state == LinkState::Refused;
        let mut links = self.links.clone();
        let dead = links.wait_for(|links| links.0.values().all(is_refused));
        if dead.await.is_err() {
            // The part that reports the links has ended.
            std::future::pending::<()>().await;
        }
    }

    /// Whether every other broker has stopped or is stopping, so that none is left to lead.
    pub fn are_peers_stopping(&self) -> bool {
        let image = self.view.borrow().image.clone();
        self.links.borrow().0.iter().all(|(broker, link)| {
            let is_fenced = image.brokers.get(broker).is_none_or(|broker| broker.fenced);
            is_fenced || matches!(link.state, LinkState::Refused | LinkState::Connecting)
        })
    }

    /// Followers that vote, are connected and not stopping themselves. Ordered by preference: in-sync ones first, then
    /// undamaged ones with free space, then those with the longest log.
    fn find_successors(&self, replica: &Replica, isr: &[BrokerId]) -> Vec<ReplicaId> {
        let Some(progress) = replica.replication_progress() else {
            return Vec::new();
        };
        let image = self.view.borrow().image.clone();
        let links = self.links.borrow().clone();
        let is_stopping = |broker| {
            image
                .brokers
                .get(&broker)
                .is_some_and(|broker| broker.fenced)
        };
        // A new replica that is still being filled cannot win an election.
        let voters = RaftMembers::from_replica(replica).map(|members| members.all_voters());
        let votes = |id: &ReplicaId| voters.as_ref().is_none_or(|voters| voters.contains(id));
        let mut followers = progress.followers;
        followers.retain(|follower| {
            let broker = follower.replica.broker_id;
            links.status(broker).is_up() && !is_stopping(broker) && votes(&follower.replica)
        });
        followers.sort_by_key(|follower| {
            let in_sync = isr.contains(&follower.replica.broker_id);
            let link = links.status(follower.replica.broker_id);
            let is_healthy = !link.is_log_damaged(replica.group_id()) && !link.is_disk_full;
            Reverse((in_sync, is_healthy, follower.matched))
        });
        followers
            .into_iter()
            .map(|follower| follower.replica)
            .collect()
    }
}

/// A partition that a stopping broker leads.
struct PendingHandOver {
    replica: Arc<Replica>,
    isr: Vec<BrokerId>,
    /// A follower is reachable, though it may not be caught up yet.
    has_successor: bool,
    retry_at: Instant,
    backoff: Backoff,
}

impl PendingHandOver {
    fn new(replica: Arc<Replica>, isr: Vec<BrokerId>) -> Self {
        Self {
            replica,
            isr,
            has_successor: true,
            retry_at: Instant::now(),
            backoff: Backoff::new(SHUTDOWN_RETRY_MIN, Duration::MAX),
        }
    }

    /// Hands over if that is due and possible. Returns `None` once the partition is no longer led here.
    async fn hand_over_if_due(
        mut self,
        successors: &SuccessorFinder,
        deadline: Instant,
    ) -> Option<Self> {
        let now = Instant::now();
        if now < self.retry_at || now >= deadline {
            return self
                .replica
                .watch_leadership()
                .borrow()
                .is_leader
                .then_some(self);
        }
        let followers = successors.find_successors(&self.replica, &self.isr);
        self.has_successor = !followers.is_empty();
        match try_hand_over(&self.replica, &followers).await {
            HandOverOutcome::Done => return None,
            HandOverOutcome::NoneReady => {}
            HandOverOutcome::Failed => {
                // This is usual when the followers stop too. The broker reports at the end what it still leads.
                debug!(partition = %self.replica.log().name(), ?followers, "no follower took over, will retry");
                campaign_until_leader_known(&self.replica).await;
                self.retry_at = Instant::now() + self.backoff.next_delay();
            }
        }
        Some(self)
    }
}

/// Campaigns until there is a leader. The driver does not campaign while its broker stops.
async fn campaign_until_leader_known(replica: &Replica) {
    let deadline = Instant::now() + CAMPAIGNS_TIMEOUT;
    let mut leadership = replica.watch_leadership();
    while !has_leader(&leadership.borrow()) && Instant::now() < deadline {
        if replica
            .engine()
            .with_raft_mut(|raft| raft.campaign(Candidacy::PreVote))
            != Ok(Ok(()))
        {
            return;
        }
        // If this campaign fails, the next one follows.
        let _ = timeout(CAMPAIGN_TIMEOUT, leadership.wait_for(has_leader)).await;
    }
}

/// Hands over every partition led here, within `limit` plus the time of one more attempt. Partitions that cannot be
/// handed over accept writes meanwhile. Returns how many are still led here.
///
/// Ends at once when all other brokers are dead. A hand-over that has begun would wait in vain:
/// 1. The whole cluster stops. Broker 1 hands a partition over to broker 2, before the controllers report that broker 2
///    stops as well.
/// 2. Brokers 2 and 3 find no successors for their own partitions, and end.
/// 3. Broker 1 waits for the new leader, and then campaigns without a majority.
pub fn hand_over_all(
    led: Vec<(Arc<Replica>, Vec<BrokerId>)>,
    successors: &SuccessorFinder,
    limit: Duration,
) -> BoxFuture<'_, usize> {
    Box::pin(async move {
        let replicas: Vec<Arc<Replica>> = led.iter().map(|(replica, _)| replica.clone()).collect();
        tokio::select! {
            biased;
            left = repeat_hand_overs(led, successors, limit) => left,
            () = successors.wait_until_peers_dead() => {
                let is_led_here = |replica: &&Arc<Replica>| replica.watch_leadership().borrow().is_leader;
                replicas.iter().filter(is_led_here).count()
            }
        }
    })
}

async fn repeat_hand_overs(
    led: Vec<(Arc<Replica>, Vec<BrokerId>)>,
    successors: &SuccessorFinder,
    limit: Duration,
) -> usize {
    let deadline = Instant::now() + limit;
    let led = led.into_iter();
    let mut led: Vec<PendingHandOver> = led
        .map(|(replica, isr)| PendingHandOver::new(replica, isr))
        .collect();
    loop {
        led = futures::stream::iter(led)
            .map(|pending| pending.hand_over_if_due(successors, deadline))
            .buffer_unordered(PARALLEL_MAX)
            .filter_map(std::future::ready)
            .collect()
            .await;
        let can_go_on = led.iter().any(|pending| pending.has_successor);
        if !can_go_on || Instant::now() + SHUTDOWN_PASS_INTERVAL >= deadline {
            return led.len();
        }
        sleep(SHUTDOWN_PASS_INTERVAL).await;
    }
}
