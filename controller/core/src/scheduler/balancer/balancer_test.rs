//! The balancer over time, with a clock and samples that the tests make up.

use std::collections::{BTreeMap, BTreeSet};

use chronik_controller_fixtures::{broker_mut, topic_id};
use chronik_controller_metadata::command::decision::BalancerPolicyChange;
use chronik_rest_types::BalancerMode;
use chronik_types::cluster_image::{DrainMode, ImageChange, ReassignmentCause};
use chronik_types::epoch::BrokerEpoch;
use chronik_types::facts::ClusterFact;
use proptest::collection::vec;
use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::placement::plan::tests::{
    by_broker, by_group, cluster, complete, fence, request_move, rotated,
};

struct Scene {
    balancer: BalancerState,
    image: ClusterImage,
    usage: ClusterUsage,
    now: Instant,
}

impl Scene {
    /// An upgraded cluster, with six partitions on its first three brokers.
    fn new(broker_count: usize) -> Self {
        let mut usage = ClusterUsage::default();
        usage.capacities = by_broker(&vec![1000; broker_count]);
        Self {
            balancer: BalancerState::new(BalancerSettings::default()),
            image: cluster(&"-".repeat(broker_count), &[rotated(6)]),
            usage,
            now: Instant::now(),
        }
    }

    fn set_mode(&mut self, mode: BalancerMode) {
        let mut change = ImageChange::default();
        BalancerPolicyChange {
            mode: Some(mode),
            ..BalancerPolicyChange::default()
        }
        .apply(&self.image, &mut change);
        self.image.apply(change);
    }

    /// Plans after some time, and carries the plan out.
    fn after(&mut self, seconds: u64) -> Vec<PlannedMove> {
        self.now += Duration::from_secs(seconds);
        let (_, plan) =
            self.balancer
                .plan_pass(&self.image, self.usage.clone(), &HashSet::new(), self.now);
        self.balancer.start_cool_downs(&plan.moves, self.now);
        complete(&mut self.image, &plan.moves);
        plan.moves
    }

    #[track_caller]
    fn assert_waits(&mut self, seconds: u64, why: &str) {
        assert_eq!(self.after(0), []);
        assert_eq!(self.after(seconds), []);
        let (uptime, settings) = (&self.balancer.uptime, &self.balancer.conditions.settings);
        let said = format!(
            "{:?} {:?}",
            uptime.allowed_scope(&self.image, settings, self.now),
            uptime.down_brokers(&self.image, settings, self.now)
        );
        assert!(said.contains(why), "{said}");
    }

    /// The next sample shows these megabytes per second for the first partitions.
    fn write(&mut self, rates: &[i64]) {
        for (group, rate) in by_group(rates) {
            *std::sync::Arc::make_mut(&mut self.usage.high_watermarks)
                .entry(group)
                .or_default() += rate;
        }
        self.usage
            .set_rate(topic_id(1), rates.iter().sum::<i64>() as f64 * 1e6);
    }
}

#[test]
fn an_upgraded_cluster_only_heals() {
    let mut scene = Scene::new(4);
    scene.assert_waits(3600, "(Heal, None)");
    fence(&mut scene.image, 1);
    assert_eq!(scene.after(0), []);
    assert_eq!(scene.after(3600).len(), 6);
    scene.image.set_fact(ClusterFact::Founding(Uuid::nil()));
    assert_eq!(
        placement_policy::effective_balancer_mode(&scene.image, None),
        BalancerMode::Full
    );
}

#[test]
fn healing_waits_its_time_but_for_no_sample_and_empty_brokers_are_no_mass_failure() {
    let mut scene = Scene::new(5);
    scene.set_mode(BalancerMode::Full);
    scene.usage = ClusterUsage::default();
    for id in [1, 2] {
        fence(&mut scene.image, id);
        scene.assert_waits(899, "due for replacement in");
        assert_eq!(scene.after(1).len(), 6);
        scene.assert_waits(0, &format!("broker unregister {id}"));
    }
}

#[test]
fn a_failure_during_maintenance_or_while_off_is_healed_afterwards() {
    let mut scene = Scene::new(4);
    broker_mut(&mut scene.image, 1).drain = DrainMode::Leaders;
    fence(&mut scene.image, 1);
    scene.assert_waits(3600, "maintenance");
    scene.set_mode(BalancerMode::Off);
    broker_mut(&mut scene.image, 1).drain = DrainMode::None;
    scene.assert_waits(0, "is off");
    scene.set_mode(BalancerMode::Heal);
    assert_eq!(scene.after(0).len(), 6);
}

impl Scene {
    /// The next sample shows this fault.
    fn impair(&mut self, id: i32, fault: BrokerFault) {
        let ids = self.image.brokers.keys();
        let responses = BTreeMap::from_iter(ids.map(|one| (*one, (one.0 == id).then_some(fault))));
        self.usage.broker_health =
            self.usage
                .broker_health
                .with_sample(&self.image, &responses, self.now);
    }

    /// How many moves a plan takes back after some time.
    fn withdrawn(&mut self, seconds: u64, still: &[NewReplica]) -> usize {
        self.now += Duration::from_secs(seconds);
        let still: HashSet<NewReplica> = still.iter().copied().collect();
        let (withdrawals, _) =
            self.balancer
                .plan_pass(&self.image, self.usage.clone(), &still, self.now);
        withdrawals.len()
    }
}

#[test]
fn a_broker_whose_folder_has_vanished_is_healed() {
    let mut scene = Scene::new(4);
    scene.impair(1, BrokerFault::FolderMissing);
    scene.assert_waits(899, "its folder has vanished; its replicas are due");
    request_move(
        &mut scene.image,
        0,
        &[4, 2, 3],
        ReassignmentCause::Heal,
        false,
    );
    assert_eq!(scene.withdrawn(0, &[]), 0, "its heartbeats are no return");
    let moves = scene.after(1);
    assert_eq!(moves.len(), 5);
    assert!(moves.iter().all(|one| !one.to.contains(&BrokerId(1))));
}

#[test]
fn a_move_that_stands_still_or_goes_to_an_unsound_broker_is_taken_back() {
    let mut scene = Scene::new(4);
    request_move(
        &mut scene.image,
        0,
        &[4, 2, 3],
        ReassignmentCause::Drain,
        true,
    );
    assert_eq!(scene.withdrawn(0, &[]), 0);
    assert_eq!(scene.withdrawn(0, &[(RaftGroupId(0), BrokerId(4))]), 1);
    scene.impair(4, BrokerFault::DiskFull);
    assert_eq!(scene.withdrawn(0, &[]), 1);
    scene.impair(4, BrokerFault::Unreachable);
    assert_eq!(scene.withdrawn(0, &[]), 0);
    assert_eq!(scene.withdrawn(60, &[]), 1);
}

#[test]
fn a_mass_failure_pauses_healing_and_its_end_restarts_the_wait() {
    let mut scene = Scene::new(5);
    scene.image = cluster("-----", &[rotated(6), vec![vec![5]]]);
    fence(&mut scene.image, 1);
    fence(&mut scene.image, 5);
    scene.assert_waits(3600, "more than a third");
    broker_mut(&mut scene.image, 5).fenced = false;
    scene.assert_waits(899, "due for replacement in");
    assert_eq!(scene.after(1).len(), 6);
}

#[test]
fn a_rolling_restart_moves_nothing_whatever_starting_brokers_report() {
    let mut scene = Scene::new(4);
    scene.set_mode(BalancerMode::Full);
    scene.usage.sizes = by_group(&[50; 6]).into();
    for id in 1..=3 {
        broker_mut(&mut scene.image, id).broker_epoch = BrokerEpoch(2);
        scene.usage.capacities =
            by_broker(&[1, 2, 3, 4].map(|other| if other == id { 10 } else { 1000 }));
        scene.assert_waits(59, "has to stay up");
    }
    scene.usage.capacities = by_broker(&[1000; 3]);
    scene.assert_waits(1, "broker 4 has not reported");
    scene.usage.capacities = by_broker(&[1000; 4]);
    assert_ne!(scene.after(0), []);
}

#[test]
fn only_lasting_traffic_moves_a_leader_and_its_end_moves_none_back() {
    let mut scene = Scene::new(3);
    scene.set_mode(BalancerMode::Full);
    let rates = [0, 0, 900, 900, 0, 0, 0, 0, 30, 30, 30, 30, 0, 0, 0, 0];
    let moved_at = (0..rates.len()).filter(|pass| {
        scene.write(&[rates[*pass], 0, 0, rates[*pass]]);
        !scene.after(60).is_empty()
    });
    assert_eq!(Vec::from_iter(moved_at), [10]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn nothing_moves_back_within_the_cool_down_however_the_samples_swing(
        samples in vec((vec(0..500_u64, 6), vec(0..100_i64, 6)), 40),
    ) {
        let mut scene = Scene::new(6);
        scene.set_mode(BalancerMode::Full);
        let (mut left, mut shed) = (BTreeSet::new(), BTreeSet::new());
        for (sizes, rates) in samples {
            scene.usage.sizes = by_group(&sizes).into();
            scene.write(&rates);
            for one in scene.after(60) {
                prop_assert!(one.to.iter().all(|id| !left.contains(&(one.group, *id))), "{one:?}");
                left.extend(one.from.iter().filter(|id| !one.to.contains(id)).map(|id| (one.group, *id)));
                if matches!(one.task, BalancerTask::Leaders | BalancerTask::Traffic) && one.to[0] != one.from[0] {
                    prop_assert!(!shed.contains(&(one.group, one.to[0])), "{one:?}");
                }
                shed.extend((one.task == BalancerTask::Traffic).then_some((one.group, one.from[0])));
            }
        }
    }
}
