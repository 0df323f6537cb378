//! The plan of one topic: its first replicas and its configs, and how an operator may change those.

use std::collections::BTreeMap;

use chronik_types::id::{BrokerId, RaftGroupId, TopicId};
use chronik_types::topic_config as config;
use rand::RngExt;
use rand::rngs::StdRng;
use uuid::Uuid;

use super::{Plan, Sabotage, pick};

const RETENTIONS_BYTES: [u64; 2] = [16 << 10, 256 << 10];
const SEGMENTS_BYTES: [u64; 2] = [8 << 10, 64 << 10];
const DELETE_RETENTIONS_MS: [u64; 3] = [200, 1_500, 4_000];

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
    /// How long compaction keeps tombstones and markers.
    pub delete_retention_ms: u64,
    pub leader_rack: Option<&'static str>,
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
            delete_retention_ms: DELETE_RETENTIONS_MS[1],
            leader_rack: None,
            created_at_ms: 0,
        }
    }

    pub(super) fn random(id: u64, plan: &Plan, random: &mut StdRng) -> GroupPlan {
        let brokers = plan.random_assignment(random);
        let min_insync_replicas = random_min_insync_replicas(brokers.len(), random);
        let bytes = pick(&RETENTIONS_BYTES, random);
        let cleanup = match random.random_range(0..8) {
            // A lying disk would be found in other ways than the one that its test expects.
            _ if plan.sabotage != Sabotage::None => CleanupPolicy::KeepAll,
            0..=2 => CleanupPolicy::Retention { bytes },
            3 | 4 => CleanupPolicy::Compaction,
            5 => CleanupPolicy::Tier { local_bytes: bytes },
            _ => CleanupPolicy::KeepAll,
        };
        let segment_bytes = match cleanup {
            CleanupPolicy::KeepAll => pick(&[8 << 10, 64 << 10, 1 << 20], random),
            _ => pick(&SEGMENTS_BYTES, random),
        };
        GroupPlan {
            cleanup,
            delete_retention_ms: pick(&DELETE_RETENTIONS_MS, random),
            ..GroupPlan::new(id, brokers, min_insync_replicas, segment_bytes)
        }
    }

    /// Changes one config, for a partition with so many replicas. The kind of cleanup stays.
    pub fn change_at_random(&mut self, replica_count: usize, plan: &Plan, random: &mut StdRng) {
        match (random.random_range(0..6), &mut self.cleanup) {
            (0, _) => self.segment_bytes = pick(&SEGMENTS_BYTES, random),
            (1, _) if plan.rack_count > 0 => {
                self.leader_rack = plan.rack_of(pick(&plan.brokers, random));
            }
            (
                2 | 3,
                CleanupPolicy::Retention { bytes } | CleanupPolicy::Tier { local_bytes: bytes },
            ) => *bytes = RETENTIONS_BYTES[usize::from(*bytes == RETENTIONS_BYTES[0])],
            (2, CleanupPolicy::Compaction) => {
                self.delete_retention_ms = pick(&DELETE_RETENTIONS_MS, random);
            }
            _ => self.min_insync_replicas = random_min_insync_replicas(replica_count, random),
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
        configs.extend((self.leader_rack).map(|rack| (config::LEADER_RACKS, rack.to_owned())));
        let min_lag_ms = if self.id.0.is_multiple_of(2) { 700 } else { 0 };
        match self.cleanup {
            CleanupPolicy::KeepAll => {}
            CleanupPolicy::Retention { bytes } => {
                configs.push((config::RETENTION_BYTES, bytes.to_string()))
            }
            CleanupPolicy::Compaction => configs.extend([
                (config::CLEANUP_POLICY, "compact".to_owned()),
                (
                    config::DELETE_RETENTION_MS,
                    self.delete_retention_ms.to_string(),
                ),
                (config::MIN_COMPACTION_LAG_MS, min_lag_ms.to_string()),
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

/// In a third of the cases all replicas, and otherwise no more than a majority has anyway.
fn random_min_insync_replicas(replica_count: usize, random: &mut StdRng) -> usize {
    pick(&[1, replica_count / 2 + 1, replica_count], random)
}
