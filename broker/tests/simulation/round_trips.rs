//! Counts the round trips of one partition with three distant replicas. The time is simulated, so the counts do not
//! depend on the machine.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_broker_replication::replica::{AppendError, RequiredAcks};
use chronik_types::id::{BrokerId, RaftGroupId};

use crate::batches::{Numbers, encode, record};
use crate::plan::{GroupPlan, Plan, Pools};
use crate::requests::{Ask, Request, RequestOutcome};
use crate::rig::Rig;

const ROUND_TRIP_MS: u64 = 100;
const FSYNC_MAX_MS: u64 = 4;
const GROUP: RaftGroupId = RaftGroupId(1);

struct Sites {
    rig: Rig,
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
        let brokers = [1, 2, 3].map(BrokerId);
        let rig = Rig::start(ROUND_TRIP_MS / 2, |plan| Plan {
            brokers: brokers.to_vec(),
            groups: vec![GroupPlan::new(GROUP.0, brokers.to_vec(), 2, 4 << 20)],
            fsync_max_ms: FSYNC_MAX_MS,
            wal_file_size_bytes: 4 << 20,
            pools: Pools::beside_log(64 << 20),
            ..plan
        });
        let mut sites = Sites {
            rig,
            target: brokers[0],
            sent_count: 0,
            open: BTreeMap::new(),
            waits_ms: Vec::new(),
            errors: Vec::new(),
        };
        while !sites.rig.leads(sites.target, GROUP) {
            sites.step();
        }
        // Raft opens and finds its followers' logs.
        sites.steady(RequiredAcks::All, 10);
        sites
    }

    fn send(&mut self, batch: Bytes, acks: RequiredAcks) {
        let (id, ask) = (self.sent_count, Ask::Produce(batch, acks, None));
        self.sent_count += 1;
        self.open.insert(id, self.rig.world.now_ms);
        let group = GROUP;
        self.rig.send(self.target, Request { id, group, ask });
    }

    /// Sends the next batch of an idempotent producer, and lets a millisecond pass.
    fn trickle(&mut self, acks: RequiredAcks) {
        let numbers = Numbers {
            producer_id: 1,
            epoch: 0,
            sequence: self.sent_count as i32,
        };
        self.send(encode(&record(0, b"a"), 1, 0, Some(numbers)).into(), acks);
        self.step();
    }

    fn step(&mut self) {
        for response in self.rig.step() {
            let sent_ms = self.open.remove(&response.id).unwrap();
            match response.outcome {
                RequestOutcome::Produced(Ok(appended)) => {
                    assert_eq!(appended.base_offset.0, response.id as i64);
                    self.waits_ms.push(self.rig.world.now_ms - sent_ms);
                }
                RequestOutcome::Produced(Err(error)) => self.errors.push(error),
                _ => unreachable!("only batches are sent"),
            }
        }
    }

    fn wait_for_responses(&mut self) {
        while !self.open.is_empty() {
            self.step();
        }
    }

    /// Sends a batch every millisecond, and returns the longest wait for a response.
    fn steady(&mut self, acks: RequiredAcks, round_trips: u64) -> u64 {
        (0..round_trips * ROUND_TRIP_MS).for_each(|_| self.trickle(acks));
        self.wait_for_responses();
        assert_eq!(self.errors, []);
        self.waits_ms.drain(..).max().unwrap()
    }
}

#[test]
fn acks_all_takes_one_round_trip_and_acks_1_none_while_batches_share_entries() {
    let mut sites = Sites::start();
    let (all_ms, leader_ms) = (
        sites.steady(RequiredAcks::All, 5),
        sites.steady(RequiredAcks::Leader, 5),
    );
    let entries = sites
        .rig
        .world
        .replica(sites.target, GROUP)
        .unwrap()
        .log_indexes()
        .last;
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
                sites.send(batch.clone(), RequiredAcks::All);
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
    (0..ROUND_TRIP_MS).for_each(|_| sites.trickle(RequiredAcks::Leader));
    let order = [2, 1, 3].map(BrokerId).to_vec();
    (sites.rig.world.cluster.controller.lock()).reassign(GROUP, Some(order));
    while !sites.rig.leads(successor, GROUP) {
        sites.trickle(RequiredAcks::Leader);
    }
    sites.wait_for_responses();
    // Behind a refused batch, the next ones are out of order.
    let is_refusal = |error: &AppendError| {
        matches!(
            error,
            AppendError::NotLeader { .. } | AppendError::Producer(_)
        )
    };
    assert_eq!(sites.errors.iter().find(|error| !is_refusal(error)), None);
    let end = sites
        .rig
        .world
        .replica(successor, GROUP)
        .unwrap()
        .high_watermark();
    assert_eq!(end.0 as usize, before + sites.waits_ms.len());
}

#[test]
fn a_leader_that_is_cut_off_stops_acknowledging_after_a_second() {
    let mut sites = Sites::start();
    for other in [2, 3].map(BrokerId) {
        sites.rig.world.cluster.network.cut(sites.target, other);
    }
    (0..1_500).for_each(|_| sites.trickle(RequiredAcks::Leader));
    let acked = sites.waits_ms.len();
    assert!((100..=1_010).contains(&acked), "{acked}");
}
