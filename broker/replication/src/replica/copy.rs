//! Copies a partition's whole log to another replica: the segment files, and the replica state as of their end.
//!
//! Invariant: a copy contains only committed entries, and its state is as of its last entry. It replaces a log only if
//! that lacks this entry, so the receiver loses no entry that can be committed. Records that the copy leaves to the
//! bucket pass the gate in `deletion` first.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_raft::LogId;
use chronik_storage::versioned::VersionedDecodeError;
use chronik_storage::{LogCopyInstaller, LogManifest, StorageError};
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Replica;
use super::deletion::ReleasedLog;
use super::raft::applied::AppliedState;
use super::raft::stored;
use crate::disk::blocking;

/// Attempts to get a matching state and log while the log start moves.
const DESCRIBE_ATTEMPTS: usize = 8;

/// Why a copy could not be provided or installed.
#[derive(Debug, thiserror::Error)]
pub enum LogCopyError {
    #[error("the replica has not applied any entry yet")]
    Empty,
    #[error("the log start offset keeps moving")]
    Unsteady,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the replica's state is not readable: {0}")]
    State(#[from] VersionedDecodeError),
    #[error("the copy ends at entry {manifest}, its state at {state:?}")]
    Mismatch { manifest: u64, state: Option<u64> },
    #[error("cannot purge the log: {0}")]
    Purge(std::io::Error),
    #[error("cannot keep the records that the bucket may lack: {0}")]
    Remnant(std::io::Error),
    #[error("the replica has refused the entries that it had missed: {0}")]
    NotAppended(String),
    #[error("a task was cancelled")]
    Cancelled,
    #[error("the copy is of another history than this replica's log")]
    OtherHistory,
    #[error("the replica is closed")]
    Closed,
}

/// What a copy of this replica's log consists of.
pub struct LogCopyDescription {
    pub manifest: LogManifest,
    /// The replica's state as of the manifest's last entry.
    pub state: Bytes,
}

/// Complete and verified files of another replica's log, with the state as of their end.
pub struct FetchedLogCopy {
    installer: LogCopyInstaller,
    applied: AppliedState,
    last_log_id: LogId,
}

impl FetchedLogCopy {
    /// `state` was sent with the manifest of the copy, which ends at `last_index`.
    pub fn new(
        installer: LogCopyInstaller,
        state: &[u8],
        last_index: u64,
    ) -> Result<FetchedLogCopy, LogCopyError> {
        let applied = AppliedState::decode(state)?;
        match applied.log_id {
            Some(last_log_id) if last_log_id.index == last_index => Ok(FetchedLogCopy {
                installer,
                applied,
                last_log_id,
            }),
            other => Err(LogCopyError::Mismatch {
                manifest: last_index,
                state: other.map(|log_id| log_id.index),
            }),
        }
    }
}

/// When other replicas last asked for this one's log.
#[derive(Default)]
pub struct CopyActivity {
    described_at: Mutex<Option<Instant>>,
    read_at: Mutex<Option<Instant>>,
}

fn happened_within(at: &Mutex<Option<Instant>>, time: Duration) -> bool {
    at.lock().is_some_and(|at| at.elapsed() < time)
}

impl Replica {
    /// Describes a copy of all applied entries, with segments that begin at the sorted entries `split_at`. Waits until
    /// the entries in memory are written to segments.
    pub fn describe_copy(
        &self,
        split_at: Vec<u64>,
    ) -> BoxFuture<'_, Result<LogCopyDescription, LogCopyError>> {
        Box::pin(async move {
            let present_end = self.verified_upload_end().await;
            *self.state.copies.described_at.lock() = Some(Instant::now());
            for _ in 0..DESCRIBE_ATTEMPTS {
                let applied = self.state.snapshot();
                let last_index = applied.log_id.ok_or(LogCopyError::Empty)?.index;
                // The receiver reads the rest from the bucket.
                let tier = applied.tier.filter(|tier| !tier.is_closed);
                let from = tier.map_or(Offset::ZERO, |tier| tier.end_offset.min(present_end));
                let split_at = split_at.clone();
                let described = blocking::run_with_log(self.log(), move |log| {
                    log.build_manifest(from, last_index, &split_at)
                });
                match described.await.map_err(|_| LogCopyError::Cancelled)? {
                    // Retention has purged or deleted entries meanwhile.
                    Err(StorageError::Unavailable) => {}
                    Err(StorageError::IndexOutOfRange { first_index, .. }) if first_index > 0 => {}
                    // A log start that was applied in between may be above the end of this copy.
                    Ok(manifest) if manifest.log_start_offset > applied.high_watermark => {}
                    described => {
                        let (manifest, state) =
                            (described?, applied.encode(self.log.cluster_level().get()));
                        return Ok(LogCopyDescription { manifest, state });
                    }
                }
            }
            Err(LogCopyError::Unsteady)
        })
    }

    /// Call this whenever another replica reads a piece of this log's files.
    pub fn record_copy_read(&self) {
        *self.state.copies.read_at.lock() = Some(Instant::now());
    }

    pub fn was_copy_read_within(&self, time: Duration) -> bool {
        happened_within(&self.state.copies.read_at, time)
    }

    pub fn was_copy_described_within(&self, time: Duration) -> bool {
        happened_within(&self.state.copies.described_at, time)
    }

    /// Fails if the described log, whose replica has seen `term`, contradicts the entries that are committed here.
    pub fn check_same_history(
        &self,
        term: u64,
        manifest: &LogManifest,
    ) -> Result<(), LogCopyError> {
        let committed = self.log().committed_index();
        let theirs = committed.and_then(|index| Some(LogId::new(manifest.term_at(index)?, index)));
        match theirs.is_some_and(|theirs| self.conflicts_with_committed(term, theirs)) {
            true => Err(LogCopyError::OtherHistory),
            false => Ok(()),
        }
    }

    /// Whether the log lacks the entry with which a copy ends, so that the copy may replace it.
    pub fn needs_copy(&self, end: &LogId) -> bool {
        let log = self.log();
        log.committed_index() < Some(end.index)
            && log.term_at(end.index).ok().flatten() != Some(end.term)
    }

    /// Fails unless `state`, which came with a copy, is of this replica's group. A partition's recovery gives all
    /// replicas new ids, and a log from before it must not be changed.
    pub fn check_copy_membership(&self, state: &[u8]) -> Result<(), LogCopyError> {
        let membership = AppliedState::decode(state)?.membership;
        let own = membership.members().get(&self.replica_id);
        own.map(drop).ok_or(LogCopyError::OtherHistory)
    }

    /// Adopts the `state` of a copy whose entries this log has, and purges those. Raft then never has to apply them, so
    /// they may be damaged. Returns false if the log lacks them, or is past them. See `install_copy` for `term`.
    pub fn install_state<'a>(
        self: &'a Arc<Self>,
        term: u64,
        state: &'a [u8],
    ) -> BoxFuture<'a, Result<bool, LogCopyError>> {
        Box::pin(async move {
            let applied = AppliedState::decode(state)?;
            let end = applied.log_id.ok_or(LogCopyError::Empty)?;
            let replica = self.clone();
            let install = async move {
                let log = replica.log();
                let has_end = log.term_at(end.index)? == Some(end.term);
                let is_purged = stored::last_purged_id(log) >= Some(end);
                if !has_end || is_purged || replica.state.applied_index() > Some(end.index) {
                    return Ok(false);
                }
                let next_offset = Some(applied.high_watermark);
                log.set_committed(end.index);
                replica.state.install(applied)?;
                let purge = stored::write_durably(|done| {
                    log.purge_with_offset(end.index, next_offset, done)
                });
                purge.await.map_err(LogCopyError::Purge)?;
                let (partition, index) = (log.name(), end.index);
                tracing::info!(%partition, index, "replica took over another replica's state, to pass damaged entries");
                Ok(true)
            };
            self.install_while_stopped(term, install).await
        })
    }

    /// Replaces the log and the state with a copy from a replica that has seen `term`. Returns false if the log no
    /// longer needs the copy, or has changed since `release_for_copy`.
    ///
    /// Raft takes no part in that, because it cannot start over a log whose unapplied entries are damaged. Its rule for
    /// snapshots still holds: the replica first moves to the sender's term, and so refuses every leader whose log may
    /// lack the copied entries.
    pub fn install_copy(
        self: &Arc<Self>,
        term: u64,
        fetched: FetchedLogCopy,
        released: ReleasedLog,
    ) -> BoxFuture<'_, Result<bool, LogCopyError>> {
        Box::pin(async move {
            if !self.needs_copy(&fetched.last_log_id) {
                return Ok(false);
            }
            let term = term.max(fetched.last_log_id.term);
            self.install_while_stopped(term, self.clone().replace_log(fetched, released))
                .await
        })
    }

    async fn install_while_stopped(
        &self,
        term: u64,
        work: impl Future<Output = Result<bool, LogCopyError>> + Send + 'static,
    ) -> Result<bool, LogCopyError> {
        let installed = self.engine.run_while_stopped(term, Box::pin(work)).await;
        let is_installed = installed.ok_or(LogCopyError::Closed)??;
        // If Raft fails to start, it reports that itself and tries again.
        drop(self.engine.wait_until_started().await);
        Ok(is_installed)
    }

    async fn replace_log(
        self: Arc<Self>,
        fetched: FetchedLogCopy,
        released: ReleasedLog,
    ) -> Result<bool, LogCopyError> {
        let FetchedLogCopy {
            installer,
            applied,
            last_log_id,
        } = fetched;
        // The log may have grown until Raft was stopped.
        if !self.needs_copy(&last_log_id) || !released.covers(self.log()) {
            return Ok(false);
        }
        let began = Instant::now();
        let state = applied.encode(self.log.cluster_level().get());
        let committed = blocking::run_with_log(self.log(), move |_| installer.commit(state)).await;
        committed.map_err(|_| LogCopyError::Cancelled)??;
        self.state.install(applied)?;
        let took = began.elapsed().as_secs_f64();
        self.state.metrics.snapshot_install_seconds.observe(took);
        Ok(true)
    }
}
