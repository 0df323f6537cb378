//! A cluster without random faults or clients, for tests that decide every request and fault themselves.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::Replica;
use chronik_types::id::{BrokerId, RaftGroupId};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::faults::Faults;
use crate::host::{Cluster, Host, Hosts, Running};
use crate::machine::Simulated;
use crate::network::Network;
use crate::plan::{Plan, Sabotage};
use crate::requests::{Request, Response};

/// No test simulates more time than this.
const LIMIT_MS: u64 = 120_000;

pub struct Rig {
    simulated: Simulated,
    random: StdRng,
    pub now_ms: u64,
    pub cluster: Cluster,
    pub hosts: Hosts,
}

impl Rig {
    /// `plan` changes the plan of seed 0. Packets take `one_way_ms`, at least one millisecond. The first replica
    /// of each partition is to lead it.
    pub fn start(one_way_ms: u64, plan: impl FnOnce(Plan) -> Plan) -> Rig {
        let (simulated, mut random) = (Simulated::start(0), StdRng::seed_from_u64(0));
        let plan = plan(Plan::new(Sabotage::None, &mut random));
        let network = Network::new(0, plan.brokers.iter().copied(), 0);
        network.set_window(usize::MAX);
        let cluster = Cluster::new(plan, network);
        let mut wishes = Faults::new().wishes;
        let first_leaders = cluster.plan.groups.iter();
        wishes.leaders = first_leaders
            .map(|group| (group.id, group.replicas[0].broker_id))
            .collect();
        let mut hosts = Hosts::new();
        for &id in &cluster.plan.brokers {
            for &other in &cluster.plan.brokers {
                // The network adds a millisecond.
                cluster.network.set_slow(id, other, one_way_ms - 1);
            }
            let mut host = Host::new(id, cluster.plan.fsync_max_ms);
            host.start(&cluster, cluster.plan.view(&wishes)).unwrap();
            hosts.insert(id, host);
        }
        Rig {
            simulated,
            random,
            now_ms: 0,
            cluster,
            hosts,
        }
    }

    pub fn running(&self, broker: BrokerId) -> &Running {
        self.hosts[&broker].running.as_ref().unwrap()
    }

    pub fn replica(&self, broker: BrokerId, group: RaftGroupId) -> Option<Arc<Replica>> {
        self.running(broker).replicas.get(group)
    }

    pub fn leads(&self, broker: BrokerId, group: RaftGroupId) -> bool {
        self.replica(broker, group)
            .is_some_and(|replica| replica.leadership().borrow().ready)
    }

    pub fn send(&self, broker: BrokerId, request: Request) {
        self.running(broker).requests.send(request).unwrap();
    }

    /// Lets a millisecond pass. Returns the answers of all brokers.
    pub fn step(&mut self) -> Vec<Response> {
        self.now_ms += 1;
        assert!(self.now_ms < LIMIT_MS, "the test does not end");
        self.simulated.set_time(Duration::from_millis(self.now_ms));
        self.cluster.network.step(self.now_ms);
        let mut responses = Vec::new();
        for host in self.hosts.values_mut() {
            host.step(self.now_ms, &mut self.random);
            if let Some(running) = &host.running {
                responses.append(&mut running.responses.lock());
            }
        }
        responses
    }
}
