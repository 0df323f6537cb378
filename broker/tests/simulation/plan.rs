//! The plan of a run: the cluster and its settings, which the seed decides, and the deliberate fault (`Sabotage`).

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, RaftGroupId, TopicId};
use chronik_types::topic_config as config;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use uuid::Uuid;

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

/// What removes a topic's records from the disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleanupPolicy {
    KeepAll,
    Retention { bytes: u64 },
    Compaction,
    Tier { local_bytes: u64 },
}

/// A topic with one partition.
#[derive(Debug, Clone)]
pub struct GroupPlan {
    /// The controllers count from 1, in the order in which the topics are created.
    pub id: RaftGroupId,
    /// The first assignment, with the preferred leader first.
    pub brokers: Vec<BrokerId>,
    pub min_insync_replicas: usize,
    pub segment_bytes: u64,
    pub cleanup: CleanupPolicy,
    pub created_at_ms: u64,
}

impl GroupPlan {
    pub fn new(
        id: u64,
        brokers: Vec<BrokerId>,
        min_insync_replicas: usize,
        segment_bytes: u64,
    ) -> GroupPlan {
        GroupPlan {
            id: RaftGroupId(id),
            brokers,
            min_insync_replicas,
            segment_bytes,
            cleanup: CleanupPolicy::KeepAll,
            created_at_ms: 0,
        }
    }

    pub fn topic_configs(&self) -> BTreeMap<String, String> {
        let mut configs = vec![
            (
                config::MIN_INSYNC_REPLICAS,
                self.min_insync_replicas.to_string(),
            ),
            (config::SEGMENT_BYTES, self.segment_bytes.to_string()),
            (config::RETENTION_MS, "-1".to_owned()),
        ];
        match self.cleanup {
            CleanupPolicy::KeepAll => {}
            CleanupPolicy::Retention { bytes } => {
                configs.push((config::RETENTION_BYTES, bytes.to_string()))
            }
            CleanupPolicy::Compaction => configs.extend([
                (config::CLEANUP_POLICY, "compact".to_owned()),
                (config::DELETE_RETENTION_MS, "1500".to_owned()),
                (
                    config::MIN_COMPACTION_LAG_MS,
                    if self.id.0.is_multiple_of(2) {
                        "700"
                    } else {
                        "0"
                    }
                    .to_owned(),
                ),
                // So that compaction does not wait for a replica that is behind.
                (config::MAX_COMPACTION_LAG_MS, "2000".to_owned()),
            ]),
            CleanupPolicy::Tier { local_bytes } => configs.extend([
                (config::REMOTE_STORAGE_ENABLE, "true".to_owned()),
                (config::LOCAL_RETENTION_BYTES, local_bytes.to_string()),
            ]),
        }
        let configs = configs.into_iter();
        configs
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    pub fn is_compacted(&self) -> bool {
        self.cleanup == CleanupPolicy::Compaction
    }

    pub fn is_tiered(&self) -> bool {
        matches!(self.cleanup, CleanupPolicy::Tier { .. })
    }
}

pub fn topic_of(group: RaftGroupId) -> TopicId {
    TopicId(Uuid::from_u128(group.0.into()))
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
    pub level: ClusterLevel,
    pub brokers: Vec<BrokerId>,
    /// The only broker whose disk loses what it has stored. It never has a partition's only replica.
    pub weak_broker: Option<BrokerId>,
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
    pub fn new(sabotage: Sabotage, random: &mut StdRng) -> Plan {
        let broker_count = pick(&[3, 3, 3, 4, 4, 5, 5, 5, 5, 1], random);
        let brokers: Vec<BrokerId> = (1..=broker_count).map(BrokerId).collect();
        let weak_broker = (broker_count > 1).then_some(pick(&brokers, random));
        let log_bytes = pick(&[TINY_LOG_BYTES, TINY_LOG_BYTES, 1 << 20, 64 << 20], random);
        let focus = Focus::select(sabotage, random);
        let mut plan = Plan {
            sabotage,
            level: ClusterLevel(ClusterLevel::TOP.0 - pick(&[0, 0, 0, 1], random)),
            brokers,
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
        };
        for id in 1..=random.random_range(1..=4) {
            plan.groups.push(plan.random_group(id, random));
        }
        let focused = match focus {
            Focus::Tier => Some(CleanupPolicy::Tier {
                local_bytes: 256 << 10,
            }),
            Focus::Repairs => Some(CleanupPolicy::Compaction),
            Focus::None | Focus::OldImages => None,
        };
        if let Some(cleanup) = focused {
            (plan.groups[0].cleanup, plan.groups[0].segment_bytes) = (cleanup, 8 << 10);
        }
        plan.pace_ms = plan
            .pace_ms
            .max(PACE_MS_PER_GROUP * plan.groups.len() as u64);
        while plan.bytes_per_second() > BYTES_PER_SECOND_MAX {
            plan.pace_ms *= 2;
        }
        if let [_, .., last] = &mut plan.groups[..] {
            last.created_at_ms = pick(&[0, 0, plan.fault_ms / 2], random);
        }
        let is_bounded = |group: &GroupPlan| {
            matches!(
                group.cleanup,
                CleanupPolicy::Retention { .. } | CleanupPolicy::Compaction
            )
        };
        if plan.groups.iter().all(is_bounded) {
            plan.reserve_bytes = (8 << 20) + 4 * plan.wal_file_size_bytes;
            plan.disk_bytes = Some(
                plan.reserve_bytes
                    + ROOM_BYTES
                    + 4 * plan.wal_file_size_bytes
                    + ROOM_SECONDS * plan.bytes_per_second(),
            );
        }
        plan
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

    fn random_group(&self, id: u64, random: &mut StdRng) -> GroupPlan {
        let brokers = self.random_assignment(random);
        // Usually what a majority has anyway, sometimes all replicas.
        let majority = brokers.len() / 2 + 1;
        let min_insync_replicas = pick(
            &[
                brokers.len(),
                1,
                1,
                1,
                majority,
                majority,
                majority,
                majority,
            ],
            random,
        );
        let bytes = pick(&[16 << 10, 256 << 10], random);
        let cleanup = match random.random_range(0..8) {
            // A lying disk would be found in other ways than the one that its test expects.
            _ if self.sabotage != Sabotage::None => CleanupPolicy::KeepAll,
            0..=2 => CleanupPolicy::Retention { bytes },
            3 | 4 => CleanupPolicy::Compaction,
            5 => CleanupPolicy::Tier { local_bytes: bytes },
            _ => CleanupPolicy::KeepAll,
        };
        let segment_bytes = match cleanup {
            CleanupPolicy::KeepAll => pick(&[8 << 10, 64 << 10, 1 << 20], random),
            _ => pick(&[8 << 10, 64 << 10], random),
        };
        GroupPlan {
            cleanup,
            ..GroupPlan::new(id, brokers, min_insync_replicas, segment_bytes)
        }
    }
}

pub fn pick<T: Copy>(values: &[T], random: &mut StdRng) -> T {
    *values.choose(random).unwrap()
}
