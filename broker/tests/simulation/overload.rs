//! Gives three brokers with tiny pools more than they can take, and checks their memory and their recovery. The time is
//! simulated, so the results do not depend on the machine.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_broker_replication::replica::RequiredAcks;
use chronik_types::id::{BrokerId, RaftGroupId};

use crate::batches::{encode, record};
use crate::plan::{GroupPlan, LARGE_RESERVE_BYTES, Plan, Pools};
use crate::requests::{Ask, Request, RequestOutcome};
use crate::rig::Rig;

const KIB: usize = 1024;
const BROKERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
/// As with the least budget, but 32 times smaller.
const LOG_BYTES: usize = 1024 * KIB;
const RECOVERY_LIMIT_MS: u64 = 5_000;

struct Overload {
    rig: Rig,
    sent_count: u64,
    /// The partition of each unanswered request.
    open: BTreeMap<u64, RaftGroupId>,
    acked: Vec<RaftGroupId>,
    /// The most that the logs of a broker have held.
    peak_bytes: usize,
}

impl Overload {
    /// Starts a partition for each list of brokers, and waits until the first of them leads it.
    fn start(assignments: impl Iterator<Item = Vec<BrokerId>>) -> Overload {
        let groups = (1..)
            .zip(assignments)
            .map(|(id, brokers)| GroupPlan::new(id, brokers, 1, 4 << 20));
        let rig = Rig::start(1, |plan| Plan {
            brokers: BROKERS.to_vec(),
            groups: groups.collect(),
            fsync_max_ms: 1,
            wal_file_size_bytes: 4 << 20,
            pools: Pools::beside_log(LOG_BYTES),
            ..plan
        });
        let mut overload = Overload {
            rig,
            sent_count: 0,
            open: BTreeMap::new(),
            acked: Vec::new(),
            peak_bytes: 0,
        };
        while !overload.groups().all(|group| {
            let first = overload.rig.world.cluster.plan.group(group).brokers[0];
            overload.rig.leads(first, group)
        }) {
            overload.step();
        }
        overload
    }

    /// Every partition is on all brokers, which lead equally many.
    fn with_partitions(count: usize) -> Overload {
        let rotated = |first: usize| (first..first + 3).map(|at| BROKERS[at % 3]).collect();
        Overload::start((0..count).map(rotated))
    }

    fn groups(&self) -> impl Iterator<Item = RaftGroupId> + use<> {
        (1..=self.rig.world.cluster.plan.groups.len() as u64).map(RaftGroupId)
    }

    /// Sends a batch to each of these partitions that has a leader and no unanswered request.
    fn offer(
        &mut self,
        groups: impl Iterator<Item = RaftGroupId>,
        batch: &Bytes,
        acks: RequiredAcks,
    ) {
        let busy: BTreeSet<RaftGroupId> = self.open.values().copied().collect();
        for group in groups.filter(|group| !busy.contains(group)) {
            let Some(&leader) = BROKERS.iter().find(|id| self.rig.leads(**id, group)) else {
                continue;
            };
            self.sent_count += 1;
            let (id, ask) = (self.sent_count, Ask::Produce(batch.clone(), acks, None));
            self.open.insert(id, group);
            self.rig.send(leader, Request { id, group, ask });
        }
    }

    fn step(&mut self) {
        for response in self.rig.step() {
            let group = self.open.remove(&response.id).unwrap();
            if let RequestOutcome::Produced(Ok(_)) = response.outcome {
                self.acked.push(group);
            }
        }
        let held = BROKERS.map(|id| self.rig.running(id).storage.memory_bytes());
        self.peak_bytes = held.into_iter().fold(self.peak_bytes, usize::max);
    }

    /// Keeps a request open to every partition.
    fn load(&mut self, batch: &Bytes, acks: RequiredAcks, time_ms: u64) {
        for _ in 0..time_ms / 10 {
            self.offer(self.groups(), batch, acks);
            (0..10).for_each(|_| self.step());
        }
    }

    /// Each of these partitions has to commit the batch in time.
    fn assert_writable(&mut self, groups: impl Iterator<Item = RaftGroupId>, batch: &Bytes) {
        let (began_ms, mut missing) = (self.rig.world.now_ms, BTreeSet::from_iter(groups));
        // The responses to earlier requests prove nothing.
        let mut earlier: BTreeSet<RaftGroupId> = self.open.values().copied().collect();
        self.acked.clear();
        while !missing.is_empty() {
            let waited_ms = self.rig.world.now_ms - began_ms;
            assert!(waited_ms < RECOVERY_LIMIT_MS, "{missing:?} take no write");
            self.offer(missing.iter().copied(), batch, RequiredAcks::All);
            self.step();
            for group in self.acked.drain(..).filter(|one| !earlier.contains(one)) {
                missing.remove(&group);
            }
            earlier.retain(|group| self.open.values().any(|open| open == group));
        }
    }

    /// The logs hold their pool, and beyond it what the leaders of three brokers may have uncommitted.
    fn assert_bounded(&self, batch: &Bytes) {
        let uncommitted_max = self
            .rig
            .world
            .cluster
            .plan
            .pools
            .produce_bytes
            .max(batch.len());
        let (peak_bytes, bound) = (self.peak_bytes, LOG_BYTES + 3 * uncommitted_max);
        println!("the logs held {peak_bytes} of {bound} bytes");
        assert!(peak_bytes <= bound, "{peak_bytes} of {bound} bytes");
    }

    fn limit_links(&self, bytes_per_ms: Option<u64>) {
        for from in BROKERS {
            for to in BROKERS {
                self.rig
                    .world
                    .cluster
                    .network
                    .set_rate(from, to, bytes_per_ms);
            }
        }
    }
}

fn batch_of(size_bytes: usize) -> Bytes {
    encode(&record(0, &vec![b'x'; size_bytes]), 1, 0, None).into()
}

#[test]
fn three_leaders_commit_records_that_each_fill_most_of_a_pool() {
    let mut overload = Overload::with_partitions(3);
    let batch = batch_of(LOG_BYTES * 5 / 8);
    overload.assert_writable(overload.groups(), &batch);
    overload.assert_bounded(&batch);
}

#[test]
fn acks_1_over_slow_links_uses_the_links_and_drains_afterwards() {
    const BYTES_PER_MS: u64 = 200;
    const LOAD_MS: u64 = 12_000;
    let mut overload = Overload::with_partitions(90);
    let batch = batch_of(70 * KIB);
    overload.limit_links(Some(BYTES_PER_MS));
    overload.load(&batch, RequiredAcks::Leader, LOAD_MS);
    let committed = overload.groups().map(|group| {
        let ends = BROKERS.map(|id| {
            overload
                .rig
                .world
                .replica(id, group)
                .unwrap()
                .high_watermark()
        });
        ends.into_iter().max().unwrap().0 as u64
    });
    let committed_bytes = committed.sum::<u64>() * batch.len() as u64;
    // Each broker can send its records at the rate of one link.
    let capacity_bytes = 3 * BYTES_PER_MS * LOAD_MS;
    println!("{committed_bytes} bytes were committed, of {capacity_bytes}");
    assert!(committed_bytes >= capacity_bytes * 7 / 10);
    overload.limit_links(None);
    overload.assert_writable(overload.groups(), &batch);
    overload.assert_bounded(&batch);
}

#[test]
fn partitions_without_a_majority_hold_bounded_memory_and_let_others_go_on() {
    const STALLED: usize = 100;
    let [leader, full, other] = BROKERS;
    let stalled = std::iter::repeat_n(vec![leader, full], STALLED);
    let mut overload = Overload::start(stalled.chain([vec![leader, other]]));
    let disk = overload.rig.world.hosts[&full].disk.clone();
    disk.set_capacity(Some(disk.used_bytes() + LARGE_RESERVE_BYTES / 4));
    let batch = batch_of(70 * KIB);
    overload.load(&batch, RequiredAcks::Leader, 12_000);
    overload.assert_writable(overload.groups().skip(STALLED), &batch);
    disk.set_capacity(None);
    overload.assert_writable(overload.groups(), &batch);
    overload.assert_bounded(&batch);
}
