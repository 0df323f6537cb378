//! A cluster without random faults or clients, for tests that decide every request and fault themselves.

use chronik_controller_metadata::command::{Command, CommandOutcome, SetTopicConfigs};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, RaftGroupId};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::fault_kinds::Focus;
use crate::host::Running;
use crate::machine::Simulated;
use crate::plan::{LARGE_RESERVE_BYTES, Plan, Sabotage, topic_of};
use crate::requests::{Request, Response};
use crate::world::World;

/// No test simulates more time than this.
const LIMIT_MS: u64 = 120_000;

pub struct Rig {
    pub world: World,
}

impl Rig {
    /// `plan` changes the plan of seed 0. Packets between brokers take `one_way_ms`, at least one millisecond.
    pub fn start(one_way_ms: u64, plan: impl FnOnce(Plan) -> Plan) -> Rig {
        let (simulated, mut random) = (Simulated::start(0), StdRng::seed_from_u64(0));
        let plan = plan(Plan {
            latency_max_ms: 0,
            controller_search_ms: 0,
            rest_after: None,
            disk_bytes: None,
            reserve_bytes: LARGE_RESERVE_BYTES,
            level: ClusterLevel::TOP,
            rack_count: 0,
            ..Plan::new(Sabotage::None, Focus::None, &mut random)
        });
        let mut world = World::new(simulated, plan, random);
        let (network, brokers) = (&world.cluster.network, &world.cluster.plan.brokers);
        network.set_window(usize::MAX);
        for &id in brokers {
            for &other in brokers {
                // The network adds a millisecond.
                network.set_slow(id, other, one_way_ms - 1);
            }
        }
        world.start_all().unwrap();
        Rig { world }
    }

    pub fn running(&self, broker: BrokerId) -> &Running {
        self.world.hosts[&broker].running.as_ref().unwrap()
    }

    pub fn leads(&self, broker: BrokerId, group: RaftGroupId) -> bool {
        let replica = self.world.replica(broker, group);
        replica.is_some_and(|replica| replica.watch_leadership().borrow().ready)
    }

    pub fn send(&self, broker: BrokerId, request: Request) {
        self.running(broker).requests.send(request).unwrap();
    }

    /// For a config that a `GroupPlan` cannot express.
    pub fn set_topic_config(&self, group: RaftGroupId, name: &str, value: &str) {
        let (image, topic_id) = (self.world.image(), topic_of(group));
        let expected = image.topic(topic_id).unwrap().configs.clone();
        let mut configs = expected.clone();
        configs.insert(name.to_owned(), value.to_owned());
        let command = Command::SetTopicConfigs(SetTopicConfigs {
            topic_id,
            expected,
            configs,
        });
        let outcome = self.world.cluster.controller.lock().propose(command);
        assert_eq!(outcome, Some(CommandOutcome::Topics(vec![Ok(topic_id)])));
    }

    pub fn step_until(&mut self, is_done: impl Fn(&Rig) -> bool) {
        while !is_done(self) {
            self.step();
        }
    }

    /// Lets a millisecond pass. Returns the responses of all brokers.
    pub fn step(&mut self) -> Vec<Response> {
        assert!(self.world.now_ms < LIMIT_MS, "the test does not end");
        self.world.step().unwrap();
        let running = self.world.hosts.values().flat_map(|host| &host.running);
        running
            .flat_map(|running| std::mem::take(&mut *running.responses.lock()))
            .collect()
    }
}
