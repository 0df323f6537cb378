//! Everything that is simulated, except for clients and faults: the brokers' machines, the controllers, the bucket and
//! the network between them.
//!
//! Invariant: nothing happens between two calls of `World::step`.

mod configs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::Replica;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use rand::RngExt;
use rand::rngs::StdRng;

pub use self::configs::ConfigHistory;
use crate::bucket::SimulatedBucket;
use crate::controller::{CONTROLLER, Controller, SharedController};
use crate::copies::SegmentServers;
use crate::host::Host;
use crate::machine::{self, Simulated};
use crate::network::Network;
use crate::plan::{GroupPlan, Plan};
use crate::tier_peers::TierServers;
use crate::trace::{self, event};

/// What all brokers share.
pub struct Cluster {
    pub plan: Plan,
    pub network: Network,
    pub controller: SharedController,
    pub segment_servers: SegmentServers,
    pub tiers: TierServers,
    pub bucket: SimulatedBucket,
}

pub type Hosts = BTreeMap<BrokerId, Host>;

/// Until this time, the gateways send a partition's writes to this broker, whichever leads.
#[derive(Clone, Copy)]
pub struct WriteRoute {
    pub broker: BrokerId,
    pub until_ms: u64,
}

pub struct World {
    pub hosts: Hosts,
    pub cluster: Arc<Cluster>,
    pub configs: ConfigHistory,
    pub write_routes: BTreeMap<RaftGroupId, WriteRoute>,
    pub random: StdRng,
    pub now_ms: u64,
    /// Last, so that the processes end on the simulated clock.
    simulated: Simulated,
}

impl World {
    /// No broker runs yet.
    pub fn new(simulated: Simulated, plan: Plan, mut random: StdRng) -> World {
        chronik_storage::simulate_threads(|| Duration::from_millis(rand::random_range(1..=3)));
        let machines = plan.brokers.iter().copied().chain([CONTROLLER]);
        let network = Network::new(random.random(), machines, plan.latency_max_ms);
        let hosts = plan
            .brokers
            .iter()
            .map(|id| (*id, Host::new(*id, &plan)))
            .collect();
        let controller = Controller::found(plan.level);
        let bucket = SimulatedBucket::of_cluster(&controller.lock().image());
        let cluster = Arc::new(Cluster {
            plan,
            network,
            controller,
            segment_servers: SegmentServers::default(),
            tiers: TierServers::default(),
            bucket,
        });
        World {
            hosts,
            configs: ConfigHistory::new(&cluster.plan.groups),
            cluster,
            write_routes: BTreeMap::new(),
            random,
            now_ms: 0,
            simulated,
        }
    }

    pub fn host(&mut self, broker: BrokerId) -> &mut Host {
        self.hosts.get_mut(&broker).unwrap()
    }

    /// Starts a process on the broker's machine, unless one runs.
    pub fn start(&mut self, broker: BrokerId) -> Result<(), String> {
        let host = self.hosts.get_mut(&broker).unwrap();
        if host.running.is_none() {
            event!("broker {broker} starts");
            self.cluster.network.power_returns(broker);
            host.start(&self.cluster)?;
        }
        Ok(())
    }

    pub fn start_all(&mut self) -> Result<(), String> {
        let brokers = self.cluster.plan.brokers.clone();
        brokers
            .into_iter()
            .try_for_each(|broker| self.start(broker))
    }

    /// The controllers' image.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.cluster.controller.lock().image()
    }

    pub fn replica(&self, broker: BrokerId, group: RaftGroupId) -> Option<Arc<Replica>> {
        self.hosts[&broker].running.as_ref()?.replicas.get(group)
    }

    /// The replicas of a group that run, whether they are assigned or not.
    pub fn replicas(&self, group: RaftGroupId) -> impl Iterator<Item = Arc<Replica>> {
        self.hosts
            .keys()
            .filter_map(move |broker| self.replica(*broker, group))
    }

    /// Of the leaders that have committed their first entry, the one with the latest epoch.
    pub fn leader(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        let leaders = self
            .replicas(group)
            .filter(|replica| replica.watch_leadership().borrow().ready);
        leaders.max_by_key(|leader| leader.vote().term)
    }

    /// Asks the controllers to change a topic's configs. Returns whether they have.
    pub fn change_configs(
        &mut self,
        group: RaftGroupId,
        change: impl FnOnce(&mut GroupPlan),
    ) -> bool {
        let mut changed = self.configs.latest(group).clone();
        change(&mut changed);
        let is_changed = self.cluster.controller.lock().set_configs(&changed);
        if is_changed {
            self.configs.record_change(changed, self.image().revision);
        }
        is_changed
    }

    /// Lets a millisecond pass.
    pub fn step(&mut self) -> Result<(), String> {
        self.now_ms += 1;
        let now_ms = self.now_ms;
        self.simulated.set_time(Duration::from_millis(now_ms));
        trace::set_time(now_ms);
        self.cluster.network.step(now_ms);
        let mut controller = self.cluster.controller.lock();
        controller.create_topics(&self.cluster.plan.groups, now_ms);
        controller.step(now_ms);
        drop(controller);
        // The order of the brokers changes from step to step.
        let brokers = &self.cluster.plan.brokers;
        let (late, early) = brokers.split_at(self.random.random_range(0..brokers.len()));
        for id in early.iter().chain(late) {
            let host = self.hosts.get_mut(id).unwrap();
            if host.frozen_until != 0 && host.frozen_until <= now_ms {
                event!("broker {id} resumes");
                host.frozen_until = 0;
                self.cluster.network.set_frozen(*id, false);
            }
            trace::set_actor(Some(*id));
            host.step(now_ms, &mut self.random);
            trace::set_actor(None);
            if let Some(panic) = machine::take_panic() {
                return Err(format!("broker {id} panicked: {panic}"));
            }
            if host.has_failed() && !host.is_dying {
                return Err(format!("the storage of broker {id} failed without a fault"));
            }
        }
        self.configs.observe(&self.hosts, now_ms);
        Ok(())
    }
}
