//! What the broker gives each of its replicas.

use std::sync::Arc;

use chronik_service::memory::{MemoryPool, StallTracker};
use chronik_service::shards::ShardRuntimes;
use chronik_telemetry::metrics;
use chronik_types::id::RaftGroupId;
use tokio::sync::{mpsc, watch};

use super::raft::history::ContradictedReplicas;
use super::raft::shard::ShardLoops;
use super::remnant::NewRemnants;
use super::{ElectionLatency, PeerDisks, TierReader};
use crate::memory::producers::ProducerStateMemory;
use crate::metrics::TopicTraffic;

/// Where a replica runs, and how it requests maintenance from `log_life`, reads what has left its disk, and counts its
/// work.
#[derive(Debug, Clone)]
pub struct ReplicaDependencies {
    pub shards: ShardRuntimes,
    pub loops: ShardLoops,
    /// `None` if no log maintenance runs, as in tests.
    pub maintenance_requests: Option<mpsc::UnboundedSender<RaftGroupId>>,
    /// A new replica copies the files of a larger log than this, and gets the entries of a smaller one from Raft.
    pub copy_from_bytes: u64,
    pub replay_memory: MemoryPool,
    pub producer_memory: ProducerStateMemory,
    /// The appends that wait for the `log` pool.
    pub log_waits: StallTracker,
    /// `None` if there are no links to other brokers, as in tests.
    pub peer_disks: Option<Arc<dyn PeerDisks>>,
    /// `None` if the broker has no bucket.
    pub tier_reads: Option<Arc<dyn TierReader>>,
    pub metrics: Arc<metrics::RaftMetrics>,
    pub traffic: TopicTraffic,
    pub election_latency: Arc<ElectionLatency>,
    /// Set by `reconcile` while the process that is registered as this broker has the lock of another data folder.
    pub is_other_registered: watch::Sender<bool>,
    pub contradicted: ContradictedReplicas,
    pub new_remnants: NewRemnants,
    /// Counts the memory of active replicas.
    pub active_memory: MemoryPool,
}

impl Default for ReplicaDependencies {
    fn default() -> Self {
        ReplicaDependencies {
            shards: ShardRuntimes::default(),
            loops: ShardLoops::default(),
            maintenance_requests: None,
            copy_from_bytes: 64 * 1024 * 1024,
            replay_memory: MemoryPool::new(usize::MAX),
            producer_memory: ProducerStateMemory::new(usize::MAX / 2),
            log_waits: StallTracker::default(),
            peer_disks: None,
            tier_reads: None,
            metrics: Arc::default(),
            traffic: TopicTraffic::default(),
            election_latency: Arc::default(),
            is_other_registered: watch::Sender::new(false),
            contradicted: ContradictedReplicas::default(),
            new_remnants: NewRemnants::default(),
            active_memory: MemoryPool::new(usize::MAX),
        }
    }
}
