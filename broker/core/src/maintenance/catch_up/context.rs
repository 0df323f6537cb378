//! What all copies and repairs of a broker share, and how they fail.

use std::collections::HashSet;
use std::sync::Arc;

use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::metrics::BrokerMetrics;
use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replica::copy::LogCopyError;
use chronik_broker_replication::replica::copy_progress::{CopiesInProgress, InsufficientDiskSpace};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::throttle::ReplicationThrottle;
use chronik_client::ClusterView;
use chronik_storage::{Storage, StorageError, ThreadPool};
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::{BrokerId, RaftGroupId};
use tokio::sync::watch;
use tonic::Code;

use super::queue::CatchUpPriority;
use super::remote_segments::SegmentsConnector;
use super::source::{CatchUpSource, CatchUpSourceError};

/// Shared by all copies of this broker.
pub struct CatchUpContext {
    pub storage: Storage,
    pub replicas: ReplicaRegistry,
    pub view: watch::Receiver<ClusterView>,
    pub connector: Arc<dyn SegmentsConnector>,
    /// Counts all bytes, and holds back those of moves.
    pub move_throttle: ReplicationThrottle,
    /// Holds back all other bytes, which thus never wait behind those of moves. Kafka's throttle does not apply to it.
    pub urgent_throttle: ReplicationThrottle,
    /// Writes and verifies received data.
    pub background: ThreadPool,
    pub copies: CopiesInProgress,
    pub metrics: BrokerMetrics,
}

/// Why a copy or a repair has not finished.
#[derive(Debug, thiserror::Error)]
pub enum CatchUpError {
    #[error("the replica no longer runs on this broker")]
    NoReplica,
    #[error("no other replica in sync can be reached")]
    NoPeer,
    #[error("broker {0} has to compact its log first")]
    SourceMustCompact(BrokerId),
    #[error(transparent)]
    CatchUpSource(#[from] CatchUpSourceError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Copy(#[from] LogCopyError),
    #[error(transparent)]
    InsufficientSpace(#[from] InsufficientDiskSpace),
    #[error("a task was cancelled")]
    Cancelled,
}

impl CatchUpContext {
    /// The replica of the same partition on `broker`.
    pub fn source(
        &self,
        replica: &Replica,
        broker: BrokerId,
    ) -> Result<CatchUpSource, CatchUpSourceError> {
        let image = self.view.borrow().image.clone();
        CatchUpSource::new(broker, replica.group_id(), &image, &*self.connector)
    }

    /// The brokers to ask: first those of the leader and the in-sync replicas, and then the others of the assignment.
    /// The ISR is outdated while the partition has no leader.
    pub fn source_brokers_by_priority(&self, replica: &Replica) -> [Vec<BrokerId>; 2] {
        let leader = replica.watch_leadership().borrow().leader;
        let mut seen = HashSet::from([replica.replica_id().broker_id]);
        let in_sync = leader.iter().map(|id| id.broker_id).chain(replica.isr());
        let in_sync = in_sync.filter(|broker| seen.insert(*broker)).collect();
        let image = self.view.borrow().image.clone();
        let assigned = partition_of(&image, replica).into_iter();
        let assigned = assigned.flat_map(Partition::brokers);
        [
            in_sync,
            assigned.filter(|broker| seen.insert(*broker)).collect(),
        ]
    }

    /// How urgent a copy for the group's replica is.
    pub fn copy_priority(&self, group: RaftGroupId) -> CatchUpPriority {
        let Some(replica) = self.replicas.get(group) else {
            return CatchUpPriority::Move;
        };
        if replica.log().committed_index().is_some() {
            return CatchUpPriority::Returning;
        }
        let image = self.view.borrow().image.clone();
        let is_added = |partition: &Partition| {
            let adding = partition.adding_brokers();
            adding.contains(&replica.replica_id().broker_id)
        };
        match partition_of(&image, &replica).is_none_or(is_added) {
            true => CatchUpPriority::Move,
            false => CatchUpPriority::Refill,
        }
    }

    /// Counts bytes from another broker, and waits until the rate allows more.
    pub async fn count_and_throttle(&self, priority: CatchUpPriority, size_bytes: usize) {
        self.metrics.copied_bytes.inc_by(size_bytes as u64);
        self.move_throttle.charge(size_bytes);
        match priority {
            CatchUpPriority::Move => self.move_throttle.wait_until_paid().await,
            _ => self.urgent_throttle.charge_and_wait(size_bytes).await,
        }
    }
}

fn partition_of<'a>(image: &'a ClusterImage, replica: &Replica) -> Option<&'a Partition> {
    let topic_partition = replica.log_config().topic_partition;
    let topic = image.topic(topic_partition.topic_id)?;
    topic.partition(topic_partition.partition)
}

impl CatchUpError {
    /// Whether another replica has responded, but has deleted or compacted the entries that were asked for.
    pub(super) fn is_peer_missing_entries(&self) -> bool {
        matches!(
            self,
            CatchUpError::Storage(StorageError::NotRepaired { .. })
        ) || self.grpc_code() == Some(Code::OutOfRange)
    }

    /// Whether a source does not have a segment as it was asked for.
    pub(super) fn is_segment_unavailable(&self) -> bool {
        self.grpc_code() == Some(Code::FailedPrecondition)
    }

    /// Whether a source would fail for other segments too.
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(self, CatchUpError::CatchUpSource(_))
            && !matches!(
                self.grpc_code(),
                Some(Code::FailedPrecondition | Code::DataLoss)
            )
    }

    /// Whether this broker's storage has failed, and not because of the bytes that it was given.
    pub(super) fn is_local_storage_error(&self) -> bool {
        matches!(self, CatchUpError::Storage(error)
            if !matches!(error, StorageError::Corrupt { .. } | StorageError::InvalidManifest { .. }))
    }

    fn grpc_code(&self) -> Option<Code> {
        match self {
            CatchUpError::CatchUpSource(CatchUpSourceError::Status { status, .. }) => {
                Some(status.code())
            }
            _ => None,
        }
    }
}

/// Runs work that waits for the disk.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, CatchUpError> {
    let done = blocking::spawn(work).await;
    Ok(done.map_err(|_| CatchUpError::Cancelled)??)
}
