//! How long each broker has been up or down, and what the balancer may do because of that. Pure. A broker is
//! down if it is fenced, or has a fault that counts as a failure.
//!
//! Invariant: the clocks run in every mode, so a broker that failed while the balancer was off is healed once it is on.
//! The end of a mass failure restarts them, because the last brokers are probably about to return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use chronik_controller_metadata::config::BalancerSettings;
use chronik_controller_metadata::placement_policy;
use chronik_rest_types::{BalancerMode, DownBroker};
use chronik_types::cluster_image::{ClusterImage, DrainMode};
use chronik_types::epoch::BrokerEpoch;
use chronik_types::id::BrokerId;

use crate::placement::plan::BalanceScope;
use crate::sample::ClusterUsage;
use crate::sample::broker_health::BrokerFault;

#[derive(Debug, Clone, Default)]
pub struct BrokerUptimes(BTreeMap<BrokerId, BrokerUptime>);

#[derive(Debug, Clone)]
struct BrokerUptime {
    broker_epoch: BrokerEpoch,
    is_up: bool,
    /// Why it is down although it sends heartbeats.
    failure: Option<BrokerFault>,
    since: Instant,
    is_sampled: bool,
    /// Counted only while it is down. A broker that is down and empty holds nothing up.
    missing_replicas: usize,
}

impl BrokerUptime {
    fn remaining_wait(&self, wait_ms: u64, now: Instant) -> Duration {
        Duration::from_millis(wait_ms).saturating_sub(now - self.since)
    }
}

impl BrokerUptimes {
    pub fn update_from_cluster(
        &mut self,
        image: &ClusterImage,
        usage: &ClusterUsage,
        now: Instant,
    ) {
        let before = std::mem::take(self);
        let faults = usage.broker_health.faults(image);
        for (id, broker) in &image.brokers {
            let failure = faults.get(id).copied().filter(|fault| fault.is_failure());
            let (broker_epoch, is_up) = (broker.broker_epoch, !broker.fenced && failure.is_none());
            let same = before
                .0
                .get(id)
                .filter(|uptime| (uptime.broker_epoch, uptime.is_up) == (broker_epoch, is_up));
            let uptime = BrokerUptime {
                broker_epoch,
                is_up,
                failure,
                since: same.map_or(now, |uptime| uptime.since),
                is_sampled: usage.capacities.contains_key(id),
                missing_replicas: 0,
            };
            self.0.insert(*id, uptime);
        }
        if self.0.values().any(|uptime| !uptime.is_up) {
            for partition in image.partitions() {
                let awaited = partition
                    .adding_brokers()
                    .into_iter()
                    .filter(|id| partition.replica_on_broker(*id).is_none());
                for id in partition.brokers().chain(awaited) {
                    self.0
                        .entry(id)
                        .and_modify(|uptime| uptime.missing_replicas += usize::from(!uptime.is_up));
                }
            }
        }
        if before.is_mass_failure() && !self.is_mass_failure() {
            self.0.values_mut().for_each(|uptime| uptime.since = now);
        }
    }

    fn is_mass_failure(&self) -> bool {
        let down = self
            .0
            .values()
            .filter(|uptime| uptime.missing_replicas > 0)
            .count();
        2 * down > self.0.values().filter(|uptime| uptime.is_up).count()
    }

    pub fn is_up(&self, id: BrokerId) -> bool {
        self.0.get(&id).is_some_and(|uptime| uptime.is_up)
    }

    /// Whether the broker has been up, or down, for `settle-ms`.
    pub fn is_steady(&self, id: BrokerId, settings: &BalancerSettings, now: Instant) -> bool {
        self.0
            .get(&id)
            .is_some_and(|uptime| uptime.remaining_wait(settings.settle_ms, now).is_zero())
    }

    /// A drained broker is never lost: an operator is maintaining it, or is emptying it already.
    pub fn lost_brokers(
        &self,
        image: &ClusterImage,
        settings: &BalancerSettings,
        now: Instant,
    ) -> BTreeSet<BrokerId> {
        let overdue = self.0.iter().filter(|(_, uptime)| {
            !uptime.is_up && uptime.remaining_wait(settings.heal_after_ms, now).is_zero()
        });
        overdue
            .map(|(id, _)| *id)
            .filter(|id| !image.is_broker_drained(*id))
            .collect()
    }

    /// What may be planned, and why that is less than the mode allows.
    pub fn allowed_scope(
        &self,
        image: &ClusterImage,
        settings: &BalancerSettings,
        now: Instant,
    ) -> (BalanceScope, Option<String>) {
        let mode = placement_policy::effective_balancer_mode(image, settings.default_mode);
        if mode == BalancerMode::Off {
            return (BalanceScope::Nothing, None);
        }
        if self.is_mass_failure() {
            let why = "nothing moves while more than a third of the brokers are down";
            return (BalanceScope::Nothing, Some(why.to_owned()));
        }
        if mode == BalancerMode::Heal {
            return (BalanceScope::Heal, None);
        }
        let waits = self.0.iter().filter_map(|(id, uptime)| {
            let [settling, awaited] = [settings.settle_ms, settings.heal_after_ms]
                .map(|ms| uptime.remaining_wait(ms, now));
            if uptime.missing_replicas > 0 && !awaited.is_zero() {
                Some((awaited, format!("broker {id} is down")))
            } else if uptime.is_up && !settling.is_zero() {
                Some((
                    settling,
                    format!(
                        "broker {id} has to stay up for another {} s",
                        settling.as_secs() + 1
                    ),
                ))
            } else {
                (uptime.is_up && !uptime.is_sampled).then(|| {
                    (
                        Duration::ZERO,
                        format!("broker {id} has not reported its disk"),
                    )
                })
            }
        });
        match waits.max() {
            Some((_, why)) => (
                BalanceScope::Disks,
                Some(format!("spreading waits, because {why}")),
            ),
            None => (BalanceScope::Everything, None),
        }
    }

    /// The brokers that are down, and what becomes of them.
    pub fn down_brokers(
        &self,
        image: &ClusterImage,
        settings: &BalancerSettings,
        now: Instant,
    ) -> Vec<DownBroker> {
        let (scope, _) = self.allowed_scope(image, settings, now);
        let down = self
            .0
            .iter()
            .filter(|(_, uptime)| !uptime.is_up)
            .filter_map(|(id, uptime)| {
                let wait = uptime.remaining_wait(settings.heal_after_ms, now);
                let detail = match image.brokers.get(id)?.drain {
                    _ if uptime.missing_replicas == 0 && uptime.failure.is_some() => {
                        "it gets no replicas".to_owned()
                    }
                    _ if uptime.missing_replicas == 0 => {
                        format!("it is empty: start it, or run `chronik broker unregister {id}`")
                    }
                    DrainMode::Leaders => {
                        "it is drained for maintenance, and keeps its replicas".to_owned()
                    }
                    DrainMode::Replicas => "it is being decommissioned".to_owned(),
                    DrainMode::None if scope == BalanceScope::Nothing => {
                        "it keeps its replicas while the balancer is off or paused".to_owned()
                    }
                    DrainMode::None if wait.is_zero() => {
                        "its replicas are due for replacement".to_owned()
                    }
                    DrainMode::None => format!(
                        "its replicas are due for replacement in {} s",
                        wait.as_secs() + 1
                    ),
                };
                let detail = match uptime.failure {
                    Some(fault) => format!("{}; {detail}", fault.describe()),
                    None => detail,
                };
                Some(DownBroker {
                    broker_id: id.0,
                    replica_count: uptime.missing_replicas,
                    detail,
                })
            });
        down.collect()
    }
}
