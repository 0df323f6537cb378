//! What the broker gives each of its replicas.

use std::sync::Arc;

use chronik_service::memory::{Pool, Waits};
use chronik_service::shards::Shards;
use chronik_telemetry::metrics;
use chronik_types::id::RaftGroupId;
use tokio::sync::{mpsc, watch};

use super::raft::history::Contradicted;
use super::raft::shard::ShardLoops;
use super::{Pace, PeerDisks, TierReader};
use crate::memory::producers::ProducerMemory;
use crate::metrics::TopicTraffic;

/// Where a replica runs, and how it requests upkeep from `log_life`, reads what has left its disk, and counts its work.
#[derive(Debug, Clone)]
pub struct ReplicaDependencies {
    pub shards: Shards,
    pub loops: ShardLoops,
    /// None: there is no upkeep (tests).
    pub wanted: Option<mpsc::UnboundedSender<RaftGroupId>>,
    /// A new replica copies the files of a larger log than this, and gets the entries of a smaller one from Raft.
    pub copy_from_bytes: u64,
    pub replay_memory: Pool,
    pub producer_memory: ProducerMemory,
    /// The appends that wait for the `log` pool.
    pub log_waits: Waits,
    /// None: there are no links to other brokers (tests).
    pub peer_disks: Option<Arc<dyn PeerDisks>>,
    /// None: the broker has no bucket.
    pub tier_reads: Option<Arc<dyn TierReader>>,
    pub metrics: Arc<metrics::RaftMetrics>,
    pub traffic: TopicTraffic,
    pub pace: Arc<Pace>,
    /// Set by `reconcile` while the process that is registered as this broker has the lock of another data folder.
    pub is_other_registered: watch::Sender<bool>,
    pub contradicted: Contradicted,
    /// Counts the memory of active replicas.
    pub active_memory: Pool,
}

impl Default for ReplicaDependencies {
    fn default() -> Self {
        ReplicaDependencies {
            shards: Shards::default(),
            loops: ShardLoops::default(),
            wanted: None,
            copy_from_bytes: 64 * 1024 * 1024,
            replay_memory: Pool::new(usize::MAX),
            producer_memory: ProducerMemory::new(usize::MAX / 2),
            log_waits: Waits::default(),
            peer_disks: None,
            tier_reads: None,
            metrics: Arc::default(),
            traffic: TopicTraffic::default(),
            pace: Arc::default(),
            is_other_registered: watch::Sender::new(false),
            contradicted: Contradicted::default(),
            active_memory: Pool::new(usize::MAX),
        }
    }
}
