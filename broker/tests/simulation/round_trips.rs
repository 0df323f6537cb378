//! Counts the round trips of one partition with three distant replicas. The time is simulated, so the counts do not
//! depend on the machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker::replica::{Acks, AppendError, Replica};
use chronik_types::id::{BrokerId, RaftGroupId};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::faults::Faults;
use crate::host::{Cluster, Host, Hosts, replica_id};
use crate::machine::Simulated;
use crate::network::Network;
use crate::plan::{Plan, Sabotage};
use crate::producer::{Numbers, encode, record};
use crate::requests::{Answer, Ask, Request};

const ROUND_TRIP_MS: u64 = 100;
const FSYNC_MAX_MS: u64 = 4;
const GROUP: RaftGroupId = RaftGroupId(1);

struct Sites {
    simulated: Simulated,
    random: StdRng,
    now_ms: u64,
    cluster: Cluster,
    hosts: Hosts,
    /// The first leader, which gets all requests.
    target: BrokerId,
    sent_count: u64,
    /// When each unanswered request was sent.
    open: BTreeMap<u64, u64>,
    waits_ms: Vec<u64>,
    errors: Vec<AppendError>,
}

impl Sites {
    fn start() -> Sites {
        let (simulated, mut random) = (Simulated::start(0), StdRng::seed_from_u64(0));
        let brokers = [1, 2, 3].map(BrokerId);
        let mut plan = Plan {
            brokers: brokers.to_vec(),
            rest_after: None,
            wal_file_size_bytes: 4 << 20,
            memory_max_bytes: 64 << 20,
            ..Plan::new(Sabotage::None, &mut random)
        };
        plan.groups.truncate(1);
        let group = &mut plan.groups[0];
        group.replicas = brokers.map(replica_id).to_vec();
        (group.min_insync_replicas, group.segment_bytes) = (2, 4 << 20);
        let network = Network::new(0, brokers.into_iter(), 0);
        network.set_window(usize::MAX);
        let cluster = Cluster { plan, network };
        let mut hosts = Hosts::new();
        for id in brokers {
            for other in brokers {
                // The network adds a millisecond.
                cluster.network.set_slow(id, other, ROUND_TRIP_MS / 2 - 1);
            }
            let host = hosts.entry(id).or_insert(Host::new(id, FSYNC_MAX_MS));
            host.start(&cluster, cluster.plan.view(&Faults::new().wishes))
                .unwrap();
        }
        let mut sites = Sites {
            simulated,
            random,
            now_ms: 0,
            cluster,
            hosts,
            target: brokers[0],
            sent_count: 0,
            open: BTreeMap::new(),
            waits_ms: Vec::new(),
            errors: Vec::new(),
        };
        sites.wish(sites.target);
        while !sites.leads(sites.target) {
            sites.step();
        }
        // Raft opens and finds its followers' logs.
        sites.steady(Acks::All, 10);
        sites
    }

    fn wish(&self, leader: BrokerId) {
        let mut wishes = Faults::new().wishes;
        wishes.revision = self.now_ms + 2;
        wishes.leaders.insert(GROUP, leader);
        for running in self.hosts.values().flat_map(|host| &host.running) {
            running.view.send_replace(self.cluster.plan.view(&wishes));
        }
    }

    fn replica(&self, broker: BrokerId) -> Option<Arc<Replica>> {
        self.hosts[&broker].running.as_ref()?.replicas.get(GROUP)
    }

    fn leads(&self, broker: BrokerId) -> bool {
        self.replica(broker)
            .is_some_and(|replica| replica.leadership().borrow().ready)
    }

    fn send(&mut self, batch: Bytes, acks: Acks) {
        let (id, ask) = (self.sent_count, Ask::Produce(batch, acks, None));
        self.sent_count += 1;
        self.open.insert(id, self.now_ms);
        let running = self.hosts[&self.target].running.as_ref().unwrap();
        running
            .requests
            .send(Request {
                id,
                group: GROUP,
                ask,
            })
            .unwrap();
    }

    /// Sends the next batch of an idempotent producer, and lets a millisecond pass.
    fn trickle(&mut self, acks: Acks) {
        let numbers = Numbers {
            producer_id: 1,
            epoch: 0,
            sequence: self.sent_count as i32,
        };
        self.send(encode(&record(0, b"a"), 1, 0, Some(numbers)).into(), acks);
        self.step();
    }

    fn step(&mut self) {
        self.now_ms += 1;
        assert!(self.now_ms < 60_000, "the test does not end");
        self.simulated.set_time(Duration::from_millis(self.now_ms));
        self.cluster.network.step(self.now_ms);
        for host in self.hosts.values_mut() {
            host.step(self.now_ms, &mut self.random);
        }
        let running = self.hosts[&self.target].running.as_ref().unwrap();
        for response in running.responses.lock().drain(..) {
            let sent_ms = self.open.remove(&response.id).unwrap();
            match response.answer {
                Answer::Produced(Ok(appended)) => {
                    assert_eq!(appended.base_offset.0, response.id as i64);
                    self.waits_ms.push(self.now_ms - sent_ms);
                }
                Answer::Produced(Err(error)) => self.errors.push(error),
                Answer::Read(_) => unreachable!("nothing is read"),
            }
        }
    }

    fn wait_for_answers(&mut self) {
        while !self.open.is_empty() {
            self.step();
        }
    }

    /// Sends a batch every millisecond, and returns the longest wait for an answer.
    fn steady(&mut self, acks: Acks, round_trips: u64) -> u64 {
        (0..round_trips * ROUND_TRIP_MS).for_each(|_| self.trickle(acks));
        self.wait_for_answers();
        assert_eq!(self.errors, []);
        self.waits_ms.drain(..).max().unwrap()
    }
}

#[test]
fn acks_all_takes_one_round_trip_and_acks_1_none_while_batches_share_entries() {
    let mut sites = Sites::start();
    let (all_ms, leader_ms) = (sites.steady(Acks::All, 5), sites.steady(Acks::Leader, 5));
    let entries = sites.replica(sites.target).unwrap().log_indexes().last;
    println!("acks=all: {all_ms} ms, acks=1: {leader_ms} ms, {entries} entries");
    assert!((ROUND_TRIP_MS..=ROUND_TRIP_MS * 5 / 4).contains(&all_ms));
    assert!(leader_ms <= 4 * FSYNC_MAX_MS);
    assert!(entries < sites.sent_count / 2);
}

#[test]
fn a_partition_takes_three_megabytes_per_round_trip() {
    let mut sites = Sites::start();
    let batch = Bytes::from(encode(&record(0, &vec![b'x'; 1_000_000]), 1, 0, None));
    // The links' windows grow during the first round trips.
    let [_, megabytes] = [8, 4].map(|round_trips| {
        for _ in 0..round_trips * ROUND_TRIP_MS {
            // As many as an idempotent producer sends ahead.
            if sites.open.len() < 5 {
                sites.send(batch.clone(), Acks::All);
            }
            sites.step();
        }
        sites.waits_ms.drain(..).count() as f64 / round_trips as f64
    });
    println!("{megabytes} MB per round trip");
    assert!(megabytes >= 3.0);
}

#[test]
fn a_hand_over_under_load_loses_nothing_and_leaves_no_outcome_open() {
    let mut sites = Sites::start();
    let (before, successor) = (sites.sent_count as usize, BrokerId(2));
    (0..ROUND_TRIP_MS).for_each(|_| sites.trickle(Acks::Leader));
    sites.wish(successor);
    while !sites.leads(successor) {
        sites.trickle(Acks::Leader);
    }
    sites.wait_for_answers();
    // Behind a refused batch, the next ones are out of order.
    let is_refusal = |error: &AppendError| {
        matches!(
            error,
            AppendError::NotLeader { .. } | AppendError::Producer(_)
        )
    };
    assert_eq!(sites.errors.iter().find(|error| !is_refusal(error)), None);
    let end = sites.replica(successor).unwrap().high_watermark();
    assert_eq!(end.0 as usize, before + sites.waits_ms.len());
}

#[test]
fn a_leader_that_is_cut_off_stops_acknowledging_after_a_second() {
    let mut sites = Sites::start();
    for other in [2, 3].map(BrokerId) {
        sites.cluster.network.cut(sites.target, other);
    }
    (0..1_500).for_each(|_| sites.trickle(Acks::Leader));
    let acked = sites.waits_ms.len();
    assert!((100..=1_010).contains(&acked), "{acked}");
}
