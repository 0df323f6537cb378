//! The leading controller's placement loop: activates waiting moves, empties drained brokers, and requests leader
//! changes. Without an operator's request, only this loop decides that a healthy partition should get another leader.
//! The brokers carry the change out.
//!
//! Invariant: a new leading controller gets all state of the loop from the image, except for three durations, which it
//! measures again: how long brokers have been live, how long they have been behind, and how long partitions have had no
//! leader. The loop sleeps while nothing changes, and plans on another thread.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_controller_metadata::command::Command;
use chronik_controller_metadata::config::BalancerSettings;
use chronik_controller_metadata::limits::off_thread;
use chronik_controller_metadata::raft::ProposeError;
use chronik_telemetry::trace::within;
use chronik_types::cluster_image::{ClusterImage, Drain, Partition};
use chronik_types::epoch::BrokerEpoch;
use chronik_types::id::{BrokerId, RaftGroupId, TopicId};

use super::balancer;
use super::unsettled::Unsettled;
use crate::controller::Controller;
use crate::placement::plan::{
    PlanConditions, Scope, activations, drain_moves, has_live_majority, wanted_leaders,
};
use crate::sample::ClusterUsage;

/// Pause between two passes while the image keeps changing.
const INTERVAL: Duration = Duration::from_millis(100);
/// Pause before a command is proposed again that no majority accepted.
const RETRY: Duration = Duration::from_millis(500);
/// Pause before a drain that has met an obstacle is planned again.
const BLOCKED_RETRY: Duration = Duration::from_secs(3);
/// Most moves that a drain may have requested and not finished.
const DRAIN_MOVES_MAX: usize = 1_000;
/// Most moves of one rebalance for each task. Together they fit into one request.
const REBALANCE_MOVES_MAX: usize = 50_000;
/// Longest time for which a broker gets no leadership back because some of its replicas are
/// behind, and for which no broker does because partitions have no leader.
const RECOVERY_MAX: Duration = Duration::from_secs(600);
/// Longest wait for one partition that could have a leader but has none.
const ELECTION_MAX: Duration = Duration::from_secs(60);
/// Most leader changes in one command.
const LEADERS_MAX: usize = 1_000;

/// Runs while this controller leads, until dropped.
pub async fn run(controller: &Controller) {
    tokio::join!(
        follow_changes(controller),
        drain(controller),
        balancer::run(controller)
    );
}

/// Keeps a loop that scans all partitions to a small part of one core.
pub(super) async fn pause_after_scan(took: Duration) {
    tokio::time::sleep(INTERVAL.max(5 * took)).await;
}

async fn follow_changes(controller: &Controller) {
    let mut images = controller.feed().subscribe();
    let mut state = (Unsettled::default(), Settling::default());
    let mut seen = controller.image().revision;
    loop {
        let (image, own, begun) = (
            images.borrow_and_update().clone(),
            controller.clone(),
            Instant::now(),
        );
        // What this pass proposes continues the trace of the change that woke it.
        let cause = controller
            .feed()
            .traces
            .latest_between(seen, image.revision);
        seen = image.revision;
        let planned = off_thread(move || (plan_pass(&own, &image, &mut state, begun), state));
        let Ok((commands, returned)) = planned.await else {
            return;
        };
        state = returned;
        let pause = INTERVAL.max(begun.elapsed());
        let mut again_at = state
            .1
            .next(controller.config().leader_balance_delay(), begun);
        if let Err(error) = within(cause, propose(controller, commands)).await {
            tracing::warn!(%error, "cannot request moves and leader changes yet");
            again_at = Some(Instant::now() + RETRY);
        }
        tokio::time::sleep(pause).await;
        let wake = async {
            match again_at {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = images.changed() => if changed.is_err() { return },
            () = wake => {}
        }
    }
}

fn plan_pass(
    controller: &Controller,
    image: &Arc<ClusterImage>,
    (unsettled, settling): &mut (Unsettled, Settling),
    now: Instant,
) -> Vec<Command> {
    let (config, unsettled) = (controller.config(), unsettled.update(image));
    settling.observe(image, &unsettled, now);
    controller.moves().catch_ups.follow(image, &unsettled, now);
    controller.moves().automatic = balancer::status::count_moves(&unsettled);
    let mut commands = Vec::new();
    let partitions = activations(image, &unsettled, config.balancer.copies_per_broker_max);
    if !partitions.is_empty() {
        commands.push(Command::ActivateReassignments { partitions });
    }
    let brokers = image.brokers.keys().copied();
    let settled = BTreeSet::from_iter(
        brokers.filter(|id| settling.is_settled(*id, config.leader_balance_delay(), now)),
    );
    let mut leaders = wanted_leaders(image, &unsettled, |id| settled.contains(&id));
    leaders.truncate(LEADERS_MAX);
    if !leaders.is_empty() {
        tracing::info!(partitions = leaders.len(), "requesting leader changes");
        commands.push(Command::SetWantedLeaders { leaders });
    }
    commands
}

async fn propose(controller: &Controller, commands: Vec<Command>) -> Result<(), ProposeError> {
    for command in commands {
        controller.propose(command).await?;
    }
    Ok(())
}

/// Empties the brokers that are being decommissioned.
async fn drain(controller: &Controller) {
    let mut images = controller.feed().subscribe();
    let mut seen = controller.image().revision;
    let mut is_blocked = false;
    images.mark_changed();
    loop {
        // Room and sizes change without a change of the image.
        tokio::select! {
            changed = images.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(BLOCKED_RETRY), if is_blocked => {}
        }
        let usage = if is_blocked {
            controller.samples().recent_usage().await
        } else {
            controller.samples().last_usage()
        };
        let (image, begun) = (images.borrow_and_update().clone(), Instant::now());
        let before = std::mem::replace(&mut seen, image.revision);
        let emptied = image
            .brokers
            .values()
            .filter(|broker| broker.drain == Drain::Replicas);
        let emptied = Vec::from_iter(emptied.map(|broker| broker.broker_id));
        if emptied.is_empty() {
            is_blocked = false;
            controller.moves().drain_obstacles.clear();
            continue;
        }
        let cause = controller.feed().traces.latest_between(before, seen);
        let conditions = conditions(controller, usage);
        let planned = off_thread(move || {
            let is_left = |one: &Partition| {
                one.reassignment.is_none() && one.brokers().any(|id| emptied.contains(&id))
            };
            let has_work = image.partitions().any(is_left);
            has_work.then(|| drain_moves(&image, &conditions, DRAIN_MOVES_MAX))
        });
        let (changes, obstacles) = planned.await.ok().flatten().unwrap_or_default();
        is_blocked = !obstacles.is_empty();
        controller.moves().drain_obstacles = obstacles;
        let took = begun.elapsed();
        if !changes.is_empty() {
            tracing::info!(
                partitions = changes.len(),
                "moving replicas off drained brokers"
            );
            if let Err(error) = within(
                cause,
                controller.propose(Command::AlterReassignments { changes }),
            )
            .await
            {
                tracing::warn!(%error, "cannot request the moves of a drain yet");
                images.mark_changed();
                tokio::time::sleep(RETRY).await;
            }
        }
        pause_after_scan(took).await;
    }
}

/// For the plans that an operator asks for.
pub fn conditions(controller: &Controller, usage: ClusterUsage) -> PlanConditions {
    let stood_still = controller.moves().standstill.recent();
    PlanConditions {
        settings: BalancerSettings {
            moves_max: REBALANCE_MOVES_MAX,
            ..controller.config().balancer.clone()
        },
        scope: Scope::Command,
        faults: usage.soundness.faults(&controller.image()),
        stood_still,
        capacities: usage.capacities,
        sizes: usage.sizes,
        ..PlanConditions::default()
    }
}

/// Since when brokers have been live or behind and partitions leaderless, as seen by this leader.
#[derive(Default)]
struct Settling {
    live_since: BTreeMap<BrokerId, (BrokerEpoch, Instant)>,
    /// Since when brokers have had replicas outside the ISR: their disks are busy catching up.
    behind_since: BTreeMap<BrokerId, Instant>,
    /// Partitions that could have a leader but have none, and since when. Handing over
    /// other partitions in the meantime would slow down their elections.
    leaderless: HashMap<RaftGroupId, Instant>,
    /// The latest of those times.
    leaderless_last: Option<Instant>,
    /// Since when at least one such partition has been waited for.
    electing_since: Option<Instant>,
}

impl Settling {
    fn observe(&mut self, image: &ClusterImage, unsettled: &[(TopicId, &Partition)], now: Instant) {
        self.live_since.retain(|id, _| image.is_live(*id));
        for broker in image.brokers.values().filter(|broker| !broker.fenced) {
            let since = self.live_since.entry(broker.broker_id);
            let since = since.or_insert((broker.broker_epoch, now));
            if since.0 != broker.broker_epoch {
                *since = (broker.broker_epoch, now);
            }
        }
        let partitions = || unsettled.iter().map(|(_, partition)| *partition);
        // Replicas that are being moved are behind until they are filled, and no replica catches up without a leader.
        let settled = partitions().filter(|p| p.leader.is_some() && p.reassignment.is_none());
        let behind: BTreeSet<BrokerId> = settled
            .flat_map(|partition| {
                let brokers = partition.brokers();
                brokers.filter(|id| !partition.isr.contains(id))
            })
            .collect();
        self.behind_since.retain(|id, _| behind.contains(id));
        for id in behind {
            self.behind_since.entry(id).or_insert(now);
        }
        let leaderless = partitions().filter(|p| p.leader.is_none() && has_live_majority(image, p));
        let leaderless: HashSet<RaftGroupId> = leaderless.map(|p| p.raft_group_id).collect();
        self.leaderless
            .retain(|group, _| leaderless.contains(group));
        for group in leaderless {
            self.leaderless.entry(group).or_insert(now);
        }
        self.leaderless_last = self.leaderless.values().copied().max();
        let is_electing = self.leaderless_last > now.checked_sub(ELECTION_MAX);
        self.electing_since = is_electing.then(|| self.electing_since.unwrap_or(now));
    }

    fn is_settled(&self, id: BrokerId, delay: Duration, now: Instant) -> bool {
        self.settles_at(id, delay).is_some_and(|at| at <= now)
    }

    fn settles_at(&self, id: BrokerId, delay: Duration) -> Option<Instant> {
        let (_, since) = self.live_since.get(&id)?;
        let caught_up_at = self
            .behind_since
            .get(&id)
            .map(|since| *since + RECOVERY_MAX);
        let elected_at = self.electing_since.map(|since| since + RECOVERY_MAX);
        let elected_at = elected_at.min(self.leaderless_last.map(|since| since + ELECTION_MAX));
        Some((*since + delay).max(caught_up_at.max(elected_at).unwrap_or(*since)))
    }

    /// When the next broker will be settled.
    fn next(&self, delay: Duration, now: Instant) -> Option<Instant> {
        let brokers = self.live_since.keys();
        let ends = brokers.filter_map(|id| self.settles_at(*id, delay));
        ends.filter(|end| *end > now).min()
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{broker_mut, image, partition_mut};

    use super::*;

    fn observe(settling: &mut Settling, image: &ClusterImage, now: Instant) {
        let image = Arc::new(image.clone());
        settling.observe(&image, &Unsettled::default().update(&image), now);
    }

    #[test]
    fn a_broker_settles_again_after_each_registration() {
        let (id, delay, start) = (BrokerId(1), Duration::from_secs(3), Instant::now());
        let image = |epoch: u64, fenced: bool| {
            let mut image = image(1, &[]);
            broker_mut(&mut image, 1).broker_epoch = BrokerEpoch(epoch);
            broker_mut(&mut image, 1).fenced = fenced;
            image
        };
        let mut settling = Settling::default();
        observe(&mut settling, &image(1, false), start);
        assert!(!settling.is_settled(id, delay, start));
        assert_eq!(settling.next(delay, start), Some(start + delay));
        let later = start + delay;
        observe(&mut settling, &image(1, false), later);
        assert!(settling.is_settled(id, delay, later));
        assert_eq!(settling.next(delay, later), None);
        observe(&mut settling, &image(2, false), later);
        assert!(!settling.is_settled(id, delay, later));
        observe(&mut settling, &image(2, true), later + delay);
        assert!(!settling.is_settled(id, delay, later + delay));
    }

    #[test]
    fn a_broker_gets_leadership_once_it_has_caught_up_or_after_a_time_limit() {
        let (delay, start) = (Duration::from_secs(3), Instant::now());
        let mut image = image(2, &[&[1, 2], &[2, 1]]);
        let mut settling = Settling::default();
        observe(&mut settling, &image, start);
        let later = start + delay;
        assert!(settling.is_settled(BrokerId(1), delay, later));

        partition_mut(&mut image, 1).isr = vec![BrokerId(2)];
        observe(&mut settling, &image, later);
        assert!(!settling.is_settled(BrokerId(1), delay, later));
        assert!(settling.is_settled(BrokerId(2), delay, later));
        assert_eq!(settling.next(delay, later), Some(later + RECOVERY_MAX));
        assert!(settling.is_settled(BrokerId(1), delay, later + RECOVERY_MAX));
        broker_mut(&mut image, 2).fenced = true;
        partition_mut(&mut image, 1).leader = None;
        observe(&mut settling, &image, later);
        assert!(
            settling.is_settled(BrokerId(1), delay, later),
            "there is no leader to catch up with"
        );
        broker_mut(&mut image, 2).fenced = false;
        partition_mut(&mut image, 1).leader = Some(BrokerId(2));
        partition_mut(&mut image, 1).isr.push(BrokerId(1));
        observe(&mut settling, &image, later);
        assert!(settling.is_settled(BrokerId(1), delay, later));
    }

    #[test]
    fn leaderless_partitions_get_leaders_before_preferred_leaders_return() {
        let (delay, start) = (Duration::from_secs(3), Instant::now());
        let mut image = image(2, &[&[1, 2], &[2, 1]]);
        let mut settling = Settling::default();
        partition_mut(&mut image, 1).leader = None;
        observe(&mut settling, &image, start);
        let later = start + delay;
        observe(&mut settling, &image, later);
        assert!(!settling.is_settled(BrokerId(1), delay, later));
        let given_up = start + ELECTION_MAX;
        assert_eq!(settling.next(delay, later), Some(given_up));
        observe(&mut settling, &image, given_up);
        assert!(settling.is_settled(BrokerId(1), delay, given_up));
        // This partition is no longer waited for, but the next one is.
        partition_mut(&mut image, 0).leader = None;
        observe(&mut settling, &image, given_up);
        assert!(!settling.is_settled(BrokerId(1), delay, given_up));
        partition_mut(&mut image, 0).leader = Some(BrokerId(1));
        observe(&mut settling, &image, given_up);
        assert!(settling.is_settled(BrokerId(1), delay, given_up));

        broker_mut(&mut image, 2).fenced = true;
        observe(&mut settling, &image, later);
        assert!(
            settling.is_settled(BrokerId(1), delay, later),
            "the partition cannot elect one"
        );
        broker_mut(&mut image, 2).fenced = false;
        partition_mut(&mut image, 1).leader = Some(BrokerId(2));
        observe(&mut settling, &image, later);
        assert!(settling.is_settled(BrokerId(1), delay, later));
    }
}
