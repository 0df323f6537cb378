//! The plan of a run: the cluster and its settings, which the seed decides, and the deliberate fault (`Sabotage`).

mod group;

use std::time::Duration;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, RaftGroupId};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

pub use self::group::{CleanupPolicy, GroupPlan, topic_of};
use crate::fault_kinds::{FaultKind, Focus};

pub const TINY_LOG_BYTES: u64 = 48 << 10;
/// More than a broker writes while it accepts no records.
pub const LARGE_RESERVE_BYTES: u64 = 64 << 20;
/// A disk of a fixed size has room for this much, and for the records of so many seconds. Compaction may wait that
/// long.
const ROOM_BYTES: u64 = 4 << 20;
const ROOM_SECONDS: u64 = 8;
/// The most producers of one partition.
const PRODUCERS_MAX: u64 = 6;
/// Limits of the load. A heavier run takes as long as dozens of others, and has no more faults.
const PACE_MS_PER_GROUP: u64 = 10;
const BYTES_PER_SECOND_MAX: u64 = 4 << 20;
const RACKS: [&str; 3] = ["a", "b", "c"];
/// Leaves time for random faults after the opening of a focus.
const FOCUSED_FAULT_MS_MIN: u64 = 8_000;
/// The opening of the tier is the longest.
const TIER_FAULT_MS_MIN: u64 = 10_000;

/// What is broken on purpose, to check that the simulation detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sabotage {
    None,
    /// An fsync of the WAL is reported as done, but is not done.
    LyingDisks,
    /// A restarted replica gets the vote that it had at its previous start.
    ForgetVotes,
    /// acks=all is acknowledged when only the leader has the record.
    AckBeforeCommit,
}

impl Sabotage {
    const ALL: [Sabotage; 4] = [
        Sabotage::None,
        Sabotage::LyingDisks,
        Sabotage::ForgetVotes,
        Sabotage::AckBeforeCommit,
    ];

    pub fn name(self) -> String {
        format!("{self:?}")
    }

    pub fn named(name: &str) -> Sabotage {
        let found = Sabotage::ALL.into_iter().find(|s| s.name() == name);
        found.unwrap_or_else(|| panic!("there is no sabotage {name}"))
    }
}

/// The sizes of a broker's pools.
#[derive(Debug, Clone, Copy)]
pub struct Pools {
    pub log_bytes: usize,
    pub produce_bytes: usize,
    pub link_bytes: usize,
}

impl Pools {
    /// In the proportions of a real broker's shares.
    pub fn beside_log(log_bytes: usize) -> Pools {
        Pools {
            log_bytes,
            produce_bytes: log_bytes / 4,
            link_bytes: log_bytes / 4,
        }
    }
}

#[derive(Debug, Clone)]
pub struct Plan {
    pub sabotage: Sabotage,
    pub focus: Focus,
    /// The level at which the cluster is founded.
    pub level: ClusterLevel,
    /// When an operator finalizes the upgrade.
    pub level_rises_at_ms: Option<u64>,
    pub brokers: Vec<BrokerId>,
    /// 0: the brokers have no racks.
    pub rack_count: usize,
    /// The only broker whose disk loses what it has stored. It never has a partition's only replica.
    pub weak_broker: Option<BrokerId>,
    /// The topics as they are created. `World::configs` has their later configs.
    pub groups: Vec<GroupPlan>,
    /// Each fault is one of these. A kind that is listed twice is twice as likely.
    pub fault_kinds: Vec<FaultKind>,
    /// How long faults occur.
    pub fault_ms: u64,
    /// Average time between two faults.
    pub fault_interval_ms: u64,
    /// The share of faults that last several times as long as usual.
    pub long_fault_share: f64,
    /// After that, one broker gets faults that last until the cluster has shown that it works with them.
    pub has_lasting_faults: bool,
    pub latency_max_ms: u64,
    pub fsync_max_ms: u64,
    pub stagger_ms: u64,
    /// Time until a broker has a new image on its disk. A large image takes long.
    pub image_save_ms: u64,
    /// Time until a new process has found the controllers. Until then it acts on its saved image.
    pub controller_search_ms: u64,
    /// None: replicas never rest.
    pub rest_after: Option<Duration>,
    /// Clients do not use a partition for a third of the time.
    pub has_quiet_times: bool,
    pub wal_file_size_bytes: u64,
    /// None: a disk is full only during a fault.
    pub disk_bytes: Option<u64>,
    pub reserve_bytes: u64,
    /// A new replica copies the files of a larger log.
    pub copy_from_bytes: u64,
    pub pools: Pools,
    /// Maximum number of records in a batch, and of bytes in a record.
    pub records_max: usize,
    pub record_bytes_max: usize,
    /// The share of batches that are about as large as a tiny `log` pool, or larger.
    pub large_share: f64,
    /// Minimum time between two batches of one producer.
    pub pace_ms: u64,
    /// The share of elections that a power failure of all machines follows at once.
    pub interrupted_election_share: f64,
}

impl Plan {
    pub fn new(sabotage: Sabotage, focus: Focus, random: &mut StdRng) -> Plan {
        let mut plan = Plan::without_groups(sabotage, focus, random);
        for id in 1..=random.random_range(1..=4) {
            plan.groups.push(GroupPlan::random(id, &plan, random));
        }
        plan.prepare_for_focus(random);
        if let [_, .., last] = &mut plan.groups[..] {
            last.created_at_ms = pick(&[0, 0, plan.fault_ms / 2], random);
        }
        if plan.level < ClusterLevel::TOP && random.random_bool(0.7) {
            plan.level_rises_at_ms = Some(random.random_range(0..plan.fault_ms));
        }
        plan.limit_load_and_disks();
        plan
    }

    fn without_groups(sabotage: Sabotage, focus: Focus, random: &mut StdRng) -> Plan {
        let broker_count = match focus {
            // Their openings need a broker to move to.
            Focus::Tier | Focus::DivergentTails => pick(&[4, 4, 5], random),
            Focus::Leaders => 5,
            Focus::Repairs => pick(&[3, 3, 4, 5], random),
            Focus::None | Focus::OldImages => pick(&[3, 3, 3, 3, 3, 4, 5, 5, 5, 1], random),
        };
        let brokers: Vec<BrokerId> = (1..=broker_count).map(BrokerId).collect();
        let weak_broker = (broker_count > 1).then_some(pick(&brokers, random));
        let log_bytes = pick(&[TINY_LOG_BYTES, TINY_LOG_BYTES, 1 << 20, 64 << 20], random);
        let (floor, top) = (ClusterLevel::FLOOR, ClusterLevel::TOP);
        Plan {
            sabotage,
            focus,
            level: pick(&[top, top, top, floor, floor, floor], random),
            level_rises_at_ms: None,
            brokers,
            rack_count: pick(&[0, 2, 3], random),
            weak_broker,
            groups: Vec::new(),
            fault_kinds: FaultKind::select(sabotage, focus, random),
            fault_ms: random.random_range(4_000..20_000),
            fault_interval_ms: pick(&[300, 800, 1_500, 3_000], random),
            long_fault_share: pick(&[0.0, 0.1, 0.4], random),
            has_lasting_faults: sabotage == Sabotage::None && random.random_bool(0.5),
            latency_max_ms: pick(&[0, 1, 3, 10, 40], random),
            fsync_max_ms: pick(&[0, 1, 4, 20], random),
            stagger_ms: pick(&[50, 150], random),
            image_save_ms: pick(&[0, 2_000, 20_000], random),
            controller_search_ms: pick(&[0, 1_500], random),
            rest_after: pick(&[None, Some(40), Some(300), Some(1_000)], random)
                .map(Duration::from_millis),
            has_quiet_times: random.random_bool(0.5),
            wal_file_size_bytes: pick(&[16 << 10, 64 << 10, 1 << 20], random),
            disk_bytes: None,
            reserve_bytes: LARGE_RESERVE_BYTES,
            copy_from_bytes: pick(&[16 << 10, 64 << 20], random),
            pools: Pools::beside_log(log_bytes as usize),
            records_max: pick(&[1, 5], random),
            record_bytes_max: pick(&[10, 200, 2_000], random),
            large_share: pick(&[0.0, 0.01, 0.03], random),
            pace_ms: pick(&[10, 30, 100, 100], random),
            interrupted_election_share: match sabotage {
                // Nothing else shows a forgotten vote.
                Sabotage::ForgetVotes => 0.5,
                _ => pick(&[0.0, 0.0, 0.0, 0.15], random),
            },
        }
    }

    /// Makes the first group one that the opening of the focus can strike.
    fn prepare_for_focus(&mut self, random: &mut StdRng) {
        let cleanup = match self.focus {
            Focus::None | Focus::OldImages => return,
            Focus::Leaders => return self.prepare_for_leaders(random),
            Focus::Tier => CleanupPolicy::Tier {
                local_bytes: pick(&[16 << 10, 256 << 10], random),
            },
            Focus::Repairs => CleanupPolicy::Compaction,
            Focus::DivergentTails => CleanupPolicy::KeepAll,
        };
        // The weak broker leads, so that its damage blocks consumers, and a broker without a replica is not weak.
        let mut brokers = Vec::from_iter(self.weak_broker);
        let others = Vec::from_iter(self.brokers.iter().filter(|id| !brokers.contains(id)));
        brokers.extend(others.sample(random, 2).copied());
        let group = &mut self.groups[0];
        (group.brokers, group.cleanup, group.segment_bytes) = (brokers, cleanup, 8 << 10);
        group.min_insync_replicas = group.min_insync_replicas.min(3);
        self.fault_ms = self.fault_ms.max(match self.focus {
            Focus::Tier => TIER_FAULT_MS_MIN,
            _ => FOCUSED_FAULT_MS_MIN,
        });
        self.has_lasting_faults |= self.focus == Focus::Repairs;
        if self.focus == Focus::DivergentTails {
            // A log that has purged its first entry cannot overtake a copy.
            self.copy_from_bytes = 64 << 20;
        }
    }

    /// Gives the first group a replica in each rack. It takes writes with acks=all while one is cut off.
    fn prepare_for_leaders(&mut self, random: &mut StdRng) {
        let group = &mut self.groups[0];
        group.brokers = self.brokers[..RACKS.len()].to_vec();
        group.brokers.shuffle(random);
        group.min_insync_replicas = group.min_insync_replicas.min(2);
        self.rack_count = RACKS.len();
        self.fault_ms = self.fault_ms.max(FOCUSED_FAULT_MS_MIN);
        self.has_lasting_faults = true;
    }

    fn limit_load_and_disks(&mut self) {
        self.pace_ms = (self.pace_ms).max(PACE_MS_PER_GROUP * self.groups.len() as u64);
        while self.bytes_per_second() > BYTES_PER_SECOND_MAX {
            self.pace_ms *= 2;
        }
        let is_bounded = |group: &GroupPlan| {
            matches!(
                group.cleanup,
                CleanupPolicy::Retention { .. } | CleanupPolicy::Compaction
            )
        };
        if self.groups.iter().all(is_bounded) {
            self.reserve_bytes = (8 << 20) + 4 * self.wal_file_size_bytes;
            self.disk_bytes = Some(
                self.reserve_bytes
                    + ROOM_BYTES
                    + 4 * self.wal_file_size_bytes
                    + ROOM_SECONDS * self.bytes_per_second(),
            );
        }
    }

    /// About the most that all producers write.
    fn bytes_per_second(&self) -> u64 {
        let large_bytes = (self.large_share * 1.2 * TINY_LOG_BYTES as f64) as u64;
        let batch_bytes = (self.records_max * self.record_bytes_max / 2) as u64 + large_bytes;
        self.groups.len() as u64 * PRODUCERS_MAX * batch_bytes * 1_000 / self.pace_ms
    }

    pub fn group(&self, id: RaftGroupId) -> &GroupPlan {
        &self.groups[id.0 as usize - 1]
    }

    pub fn has_bucket(&self) -> bool {
        self.groups.iter().any(GroupPlan::is_tiered)
    }

    /// An assignment that outlasts the weak broker's disk without an operator.
    pub fn random_assignment(&self, random: &mut StdRng) -> Vec<BrokerId> {
        let mut brokers = self.brokers.clone();
        let count = pick(&[1, 3, 3, 3, 3, 4, 5, 5], random);
        if count == 1 {
            brokers.retain(|id| Some(*id) != self.weak_broker);
        }
        brokers.sample(random, count).copied().collect()
    }

    /// `None` in a cluster without racks.
    pub fn rack_of(&self, broker: BrokerId) -> Option<&'static str> {
        let racks = &RACKS[..self.rack_count];
        (!racks.is_empty()).then(|| racks[broker.0 as usize % racks.len()])
    }

    /// The brokers in the rack of this one. Without racks, it is alone.
    pub fn rack_mates(&self, broker: BrokerId) -> Vec<BrokerId> {
        let is_mate = |other: &BrokerId| {
            *other == broker
                || (self.rack_count > 0 && self.rack_of(*other) == self.rack_of(broker))
        };
        self.brokers.iter().copied().filter(is_mate).collect()
    }
}

pub fn pick<T: Copy>(values: &[T], random: &mut StdRng) -> T {
    *values.choose(random).unwrap()
}
