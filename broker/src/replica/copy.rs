//! Copies a partition's whole log to another replica: the segment files, and the replica state as of their end.
//!
//! Invariant: a copy contains only committed entries, and its state is as of its last entry. The receiver installs it
//! only through Raft's `install_snapshot`, and only if its own log ends before the copy. So it loses no entry that it
//! acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_storage::versioned::DecodeError;
use chronik_storage::{Export, Installer, PartitionLog, StorageError};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Replica;
use super::raft::applied::Applied;
use super::raft::config::{LogId, PartitionSnapshot, SnapshotMeta, Vote};
use super::raft::{codec, log_store};
use crate::disk::blocking;

/// A copy that was not read for this long is released, and Raft may purge past it.
const OFFER_TTL: Duration = Duration::from_secs(60);
/// Attempts to get a matching state and log while the log start moves.
const OFFER_ATTEMPTS: usize = 8;

/// Why a copy could not be provided or installed.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("the replica has not applied any entry yet")]
    Empty,
    #[error("the log start offset keeps moving")]
    Unsteady,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the replica's state is not readable: {0}")]
    State(#[from] DecodeError),
    #[error("the copy ends at entry {manifest}, its state at {state:?}")]
    Mismatch { manifest: u64, state: Option<u64> },
    #[error("a task was cancelled")]
    Cancelled,
    #[error("raft refused the copy: {0}")]
    Raft(String),
}

/// A copy of this replica's log that other replicas can read.
pub struct Offer {
    pub last_log_id: LogId,
    pub export: Export,
    /// The replica's state as of `last_log_id`.
    pub state: Bytes,
    created: Instant,
    /// When it was last read, in milliseconds after `created`.
    used_ms: AtomicU64,
}

impl Offer {
    /// Extends the lifetime of the copy.
    pub fn touch(&self) {
        let since = u64::try_from(self.created.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.used_ms.fetch_max(since, Ordering::Relaxed);
    }

    fn expires_at(&self) -> Instant {
        let used = Duration::from_millis(self.used_ms.load(Ordering::Relaxed));
        self.created + used + OFFER_TTL
    }
}

/// Complete and verified files of another replica's log, with the state as of their end.
pub struct Fetched {
    installer: Installer,
    applied: Applied,
}

impl Fetched {
    /// `state` was sent with the manifest of the copy, which ends at `last_index`.
    pub fn new(installer: Installer, state: &[u8], last_index: u64) -> Result<Fetched, CopyError> {
        let applied = Applied::decode(state)?;
        let state = applied.log_id.map(|log_id| log_id.index);
        if state != Some(last_index) {
            return Err(CopyError::Mismatch {
                manifest: last_index,
                state,
            });
        }
        Ok(Fetched { installer, applied })
    }

    /// Replaces the log with the copy. Blocks until the change is durable.
    pub(super) fn install(self, log: &PartitionLog) -> Result<Applied, StorageError> {
        let last_index = self.applied.log_id.map_or(0, |log_id| log_id.index);
        if log
            .last_entry_id()
            .is_some_and(|(last, _)| last >= last_index)
        {
            // The log has reached the copy's end by itself, so keep it. Up to there it matches the copy, or Raft would
            // have truncated it, and the entries after it were acknowledged.
            log.set_committed(last_index);
        } else {
            self.installer
                .commit(self.applied.encode(log.level().get()))?;
        }
        Ok(self.applied)
    }
}

impl std::fmt::Debug for Fetched {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "copy up to {:?}", self.applied.log_id)
    }
}

/// A copy that was not installed.
pub struct Refused {
    pub error: CopyError,
    /// The copy's files, unless the log has taken them over.
    pub installer: Option<Installer>,
}

impl Refused {
    fn of(error: CopyError, fetched: Option<Fetched>) -> Refused {
        let installer = fetched.map(|fetched| fetched.installer);
        Refused { error, installer }
    }
}

/// The copies that this replica provides or has fetched.
#[derive(Default)]
pub struct Copies {
    offer: Mutex<Option<Arc<Offer>>>,
    /// Held while a copy is made.
    making: tokio::sync::Mutex<()>,
    fetched: Mutex<Option<Fetched>>,
}

impl Copies {
    /// The end of the copy that other replicas may be reading now.
    pub fn offered(&self) -> Option<LogId> {
        self.current().map(|offer| offer.last_log_id)
    }

    fn current(&self) -> Option<Arc<Offer>> {
        let offer = self.offer.lock();
        let offer = offer.as_ref()?;
        (Instant::now() < offer.expires_at()).then(|| offer.clone())
    }

    /// The fetched copy that Raft is installing, if it ends at `last_log_id`.
    pub(super) fn take_fetched(&self, last_log_id: Option<LogId>) -> Option<Fetched> {
        let fetched = self.fetched.lock().take();
        fetched.filter(|fetched| fetched.applied.log_id == last_log_id)
    }

    /// Releases the copy once it was not read for `OFFER_TTL`. Runs as a task until then.
    async fn expire(
        state: std::sync::Weak<super::raft::state_machine::ReplicaState>,
        partition: String,
    ) {
        loop {
            let Some(at) = state.upgrade().and_then(|state| {
                let mut offer = state.copies.offer.lock();
                let at = offer.as_ref()?.expires_at();
                if at <= Instant::now() {
                    *offer = None;
                    return None;
                }
                Some(at)
            }) else {
                tracing::debug!(%partition, "copy of the replica's log released");
                return;
            };
            tokio::time::sleep_until(at).await;
        }
    }
}

impl Replica {
    /// Returns the copy that other replicas are already reading, or a new one of all applied entries. A new one has to
    /// wait until entries in memory are written to segments.
    pub async fn offer_copy(&self) -> Result<Arc<Offer>, CopyError> {
        let _one = self.state.copies.making.lock().await;
        // An offer falls behind the purge point when this replica installs a later copy itself. A receiver could not
        // continue from its end, and would keep it alive by asking again.
        let purged = log_store::purged(self.log());
        let is_usable = |offer: &Arc<Offer>| Some(offer.last_log_id) >= purged;
        if let Some(offer) = self.state.copies.current().filter(is_usable) {
            offer.touch();
            return Ok(offer);
        }
        for _ in 0..OFFER_ATTEMPTS {
            let applied = self.state.snapshot();
            let last_log_id = applied.log_id.ok_or(CopyError::Empty)?;
            // The receiver reads the rest from the bucket.
            let from = applied
                .tier
                .filter(|tier| !tier.is_closed)
                .map(|tier| tier.end_offset)
                .unwrap_or_default();
            let export = blocking::run(self.log(), move |log| {
                log.export_from(from, last_log_id.index)
            })
            .await;
            let export = export.map_err(|_| CopyError::Cancelled)??;
            // A log start that was applied in between may be above the end of this copy.
            if export.manifest().log_start_offset > applied.high_watermark {
                continue;
            }
            let offer = Arc::new(Offer {
                last_log_id,
                export,
                state: applied.encode(self.log.level().get()),
                created: Instant::now(),
                used_ms: AtomicU64::new(0),
            });
            let before = self.state.copies.offer.lock().replace(offer.clone());
            if before.is_none() {
                let state = Arc::downgrade(&self.state);
                tokio::spawn(Copies::expire(state, self.log().name().to_string()));
            }
            return Ok(offer);
        }
        Err(CopyError::Unsteady)
    }

    /// Whether this replica has the leader's entry on disk, and thus all entries before it.
    pub fn has_entry(&self, log_id: &LogId) -> bool {
        let log = self.log();
        if log.durable_index().is_none_or(|last| last < log_id.index) {
            return false;
        }
        match log_store::purged(log) {
            Some(purged) if purged.index > log_id.index => true,
            _ => {
                let term = log.term_at(log_id.index).ok().flatten();
                term == Some(codec::term(log_id))
            }
        }
    }

    /// Has Raft install a copy on behalf of the leader with `vote`. Afterwards the replica's log is the copy, or had
    /// already reached its end by itself.
    pub async fn install_copy(&self, vote: Vote, fetched: Fetched) -> Result<(), Refused> {
        let Some(last_log_id) = fetched.applied.log_id else {
            return Err(Refused::of(CopyError::Empty, None));
        };
        // openraft panics if the copy ends in a newer term than the leader's.
        if codec::term(&last_log_id) > vote.leader_id.term {
            let error = CopyError::Raft("there is a newer leader".to_owned());
            return Err(Refused::of(error, Some(fetched)));
        }
        let meta = SnapshotMeta {
            last_log_id: Some(last_log_id),
            last_membership: fetched.applied.membership.clone(),
        };
        let raft = match self.engine().wake().await {
            Ok(raft) => raft,
            Err(error) => {
                let error = CopyError::Raft(error.to_string());
                return Err(Refused::of(error, Some(fetched)));
            }
        };
        *self.state.copies.fetched.lock() = Some(fetched);
        let snapshot = PartitionSnapshot {
            meta,
            snapshot: Bytes::new(),
        };
        let response = raft.install_full_snapshot(vote, snapshot).await;
        let left = self.state.copies.fetched.lock().take();
        let error = match response {
            Ok(response) if response.vote <= vote => return Ok(()),
            Ok(_) => CopyError::Raft("there is another leader".to_owned()),
            Err(fatal) => CopyError::Raft(fatal.to_string()),
        };
        Err(Refused::of(error, left))
    }
}

/// Term and index of a log id, for the wire.
pub fn parts(log_id: &LogId) -> (u64, u64) {
    (codec::term(log_id), log_id.index)
}
