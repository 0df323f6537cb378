//! The balancer: the leading controller's loop that heals and balances without a command.
//!
//! Invariant: it plans on another thread, and only requests moves as an operator could. Its clocks and measurements are
//! in memory, so a new leading controller starts them again, which only delays moves.

#[cfg(test)]
mod balancer_test;
pub(crate) mod status;
mod traffic;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use chronik_controller_metadata::command::{Command, Outcome, ReassignmentChange};
use chronik_controller_metadata::config::BalancerSettings;
use chronik_controller_metadata::limits::off_thread;
use chronik_controller_metadata::placement_policy;
use chronik_controller_metadata::placement_policy::BalancerTask;
use chronik_controller_metadata::raft::ProposeError;
use chronik_telemetry::step::Step;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::resource_configs::ResourceKind;

use super::run::pause_after_scan;
use crate::controller::Controller;
use crate::placement::moves::LastPass;
use crate::placement::plan::{self, Move, Plan, PlanConditions};
use crate::placement::presence::Presence;
use crate::placement::standstill::NewReplica;
use crate::sample::ClusterUsage;
use crate::sample::soundness::BrokerFault;
use traffic::Traffic;

/// What lasts from one pass to the next.
struct Balancer {
    presence: Presence,
    traffic: Traffic,
    conditions: PlanConditions,
}

/// Runs while this controller leads, until dropped.
pub async fn run(controller: &Controller) {
    let settings = &controller.config().balancer;
    let interval = Duration::from_millis(settings.interval_ms);
    let mut images = controller.feed().subscribe();
    let mut balancer = Balancer::new(settings.clone());
    controller.moves().balancer = LastPass::default();
    loop {
        let (image, begun) = (controller.image(), Instant::now());
        let (planned_for, usage) = (image.clone(), controller.samples().last_usage());
        let still = controller.moves().standing_still(begun);
        balancer.conditions.stood_still = controller.moves().standstill.recent();
        let pass = off_thread(move || {
            let planned = balancer.pass(&planned_for, usage, &still, begun);
            (planned, balancer)
        });
        let Ok(((withdrawals, plan), returned)) = pass.await else {
            return;
        };
        balancer = returned;
        let took = begun.elapsed();
        let last = LastPass {
            presence: balancer.presence.clone(),
            obstacles: plan.obstacles,
        };
        controller
            .metrics()
            .balancer
            .passed(&image, settings, &last, took);
        controller.moves().balancer = last;
        let is_outdated = |now: &ClusterImage| {
            let has_same = |kind| now.resource_configs.has_same(kind, &image.resource_configs);
            now.brokers != image.brokers
                || now.level() != image.level()
                || now.facts.excluded_topics != image.facts.excluded_topics
                || !has_same(ResourceKind::Broker)
        };
        // Healing goes on even if every plan is overtaken, as by a broker that keeps restarting.
        let (now, mut moves) = (controller.image(), plan.moves);
        if placement_policy::mode(&now, settings.default_mode)
            != placement_policy::mode(&image, settings.default_mode)
        {
            moves.clear();
        } else if is_outdated(&now) {
            moves.retain(|one| one.task == BalancerTask::Heal);
        }
        drop(now);
        match request(controller, withdrawals, moves).await {
            Ok(accepted) => balancer.remember(&accepted, begun),
            Err(error) => tracing::warn!(%error, "the balancer cannot request moves yet"),
        }
        pause_after_scan(took).await;
        let changed = async { images.wait_for(|now| is_outdated(now)).await.is_ok() };
        if tokio::time::timeout_at((begun + interval).into(), changed).await == Ok(false) {
            return;
        }
    }
}

/// Returns the moves that were accepted. The others were planned for partitions that have changed since.
async fn request(
    controller: &Controller,
    withdrawals: Vec<ReassignmentChange>,
    moves: Vec<Move>,
) -> Result<Vec<Move>, ProposeError> {
    let withdrawn = withdrawals.len();
    let changes = Vec::from_iter(
        moves
            .iter()
            .map(|one| one.change(one.task.cause()))
            .chain(withdrawals),
    );
    if changes.is_empty() {
        return Ok(moves);
    }
    let proposal = controller.propose(Command::AlterReassignments { changes });
    let Outcome::Reassigned(results) = Step::event("controller.balance").run(proposal).await?
    else {
        return Ok(Vec::new());
    };
    if withdrawn > 0 {
        tracing::info!(partitions = withdrawn, "the balancer took moves back");
    }
    let accepted = Vec::from_iter(
        moves
            .into_iter()
            .zip(results)
            .filter_map(|(one, result)| result.is_ok().then_some(one)),
    );
    for task in BalancerTask::ALL {
        let partitions = accepted.iter().filter(|one| one.task == task).count();
        if partitions > 0 {
            tracing::info!(task = %task.name(), partitions, "the balancer requested moves");
            controller.metrics().balancer.requested(task, partitions);
        }
    }
    Ok(accepted)
}

impl Balancer {
    fn new(settings: BalancerSettings) -> Self {
        Self {
            presence: Presence::default(),
            traffic: Traffic::default(),
            conditions: PlanConditions {
                settings,
                ..PlanConditions::default()
            },
        }
    }

    /// The moves to take back, and those to request. Pure.
    fn pass(
        &mut self,
        image: &ClusterImage,
        usage: ClusterUsage,
        standing_still: &HashSet<NewReplica>,
        now: Instant,
    ) -> (Vec<ReassignmentChange>, Plan) {
        let Self {
            presence,
            traffic,
            conditions,
        } = self;
        let settings = &conditions.settings;
        presence.observe(image, &usage, now);
        traffic.observe(image, &usage);
        conditions.scope = presence.scope(image, settings, now).0;
        conditions.lost = presence.lost(image, settings, now);
        conditions.faults = usage.soundness.faults(image);
        conditions.traffic = traffic.sustained();
        conditions.sizes = usage.sizes;
        conditions.capacities = usage.capacities;
        // A broker that is starting does not report all its logs yet.
        conditions
            .capacities
            .retain(|id, _| presence.is_steady(*id, settings, now));
        for recent in [&mut conditions.moved_off, &mut conditions.shed] {
            recent.retain(|_, since| now - *since < Duration::from_millis(settings.cool_down_ms));
        }
        let is_stuck = |group: RaftGroupId, id: BrokerId| {
            (!presence.is_up(id) && presence.is_steady(id, settings, now))
                || conditions.faults.get(&id) == Some(&BrokerFault::DiskFull)
                || standing_still.contains(&(group, id))
        };
        (
            plan::withdrawals(image, conditions, is_stuck),
            plan::balance(image, conditions),
        )
    }

    /// Healing is not remembered: a broker that returns gets its share again.
    fn remember(&mut self, moves: &[Move], now: Instant) {
        for one in moves.iter().filter(|one| one.task != BalancerTask::Heal) {
            let left = one.from.iter().filter(|id| !one.to.contains(id));
            self.conditions
                .moved_off
                .extend(left.map(|id| ((one.group, *id), now)));
            if one.task == BalancerTask::Traffic {
                self.conditions.shed.insert((one.group, one.from[0]), now);
            }
        }
    }
}
