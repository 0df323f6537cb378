//! Decides how far Raft may purge its log. Purged records stay in the segments for consumers.
//!
//! Invariant: an entry is purged only after it is applied and saved in the replica's state, and never past the end of a
//! copy that another replica is reading. A follower that misses purged entries has to copy the log, so nothing is
//! purged unless it frees disk space.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_types::id::RaftGroupId;
use futures::future::BoxFuture;
use openraft::RaftMetrics;
use openraft::errors::Fatal;
use parking_lot::{Mutex, MutexGuard};

use super::config::{Raft, TypeConfig};
use super::log_store;
use crate::replica::{Replica, ReplicaDependencies};

/// Bytes between two marks.
const MARK_BYTES: u64 = 4 * 1024 * 1024;
/// How long openraft may take to register a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// A purge takes longer if a follower still reads the entries. Compaction then starts with the next upkeep.
const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// How many entries a resting leader may keep in its Raft log. Its next instance has to find the position of a
/// follower that lags among them; with so few, it simply sends them all.
const REMEMBERED_AT_REST_MAX: u64 = 16;

/// Why the log was not purged. The next upkeep tries again.
#[derive(Debug, thiserror::Error)]
pub enum PurgeError {
    #[error("the replica's raft is not running: {0}")]
    Stopped(String),
    #[error("raft did not take the snapshot or purge in time")]
    TimedOut,
}

impl From<Fatal<TypeConfig>> for PurgeError {
    fn from(fatal: Fatal<TypeConfig>) -> Self {
        PurgeError::Stopped(fatal.to_string())
    }
}

/// Log indexes at certain sizes of the log since the replica was opened.
#[derive(Debug)]
pub struct PurgeMarks {
    group: RaftGroupId,
    dependencies: ReplicaDependencies,
    /// Upkeep was requested and has not started yet.
    is_asked: AtomicBool,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Bytes applied, with an overhead for each entry.
    applied_bytes: u64,
    /// Pairs of a log index and the bytes applied up to it, oldest first.
    marks: VecDeque<(u64, u64)>,
    /// Bytes applied up to the last purge target.
    purged_bytes: u64,
}

impl PurgeMarks {
    pub fn new(group: RaftGroupId, dependencies: ReplicaDependencies) -> PurgeMarks {
        PurgeMarks {
            group,
            dependencies,
            is_asked: AtomicBool::new(false),
            inner: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Counts an applied entry.
    pub fn applied(&self, index: u64, size_bytes: usize) {
        let mut inner = self.lock();
        inner.applied_bytes = inner.applied_bytes.saturating_add(size_bytes as u64);
        let applied_bytes = inner.applied_bytes;
        let last = inner.marks.back().map_or(0, |(_, bytes)| *bytes);
        if applied_bytes.saturating_sub(last) < MARK_BYTES {
            return;
        }
        inner.marks.push_back((index, applied_bytes));
        let kept = applied_bytes.saturating_sub(inner.purged_bytes);
        drop(inner);
        // Twice the size to keep, so that purging is rare.
        if kept >= self.dependencies.keep_bytes.saturating_mul(2) {
            self.ask();
        }
    }

    pub fn keep_bytes(&self) -> u64 {
        self.dependencies.keep_bytes
    }

    /// Requests upkeep of the replica from `log_life`.
    pub fn ask(&self) {
        if let Some(wanted) = &self.dependencies.wanted
            && !self.is_asked.swap(true, Ordering::SeqCst)
        {
            // Sending fails only at shutdown, when `log_life` ends before the replicas.
            let _ = wanted.send(self.group);
        }
    }

    /// Called when upkeep starts: later changes send a new request.
    pub fn heard(&self) {
        self.is_asked.store(false, Ordering::SeqCst);
    }

    /// The last marked index that is at least `keep_bytes` behind the last applied one. Drops the marks up to it, since
    /// the caller purges up to there.
    pub fn take_target(&self) -> Option<u64> {
        let mut inner = self.lock();
        let limit = inner
            .applied_bytes
            .checked_sub(self.dependencies.keep_bytes)?;
        let mut target = None;
        while let Some((index, bytes)) = inner.marks.front().copied()
            && bytes <= limit
        {
            inner.marks.pop_front();
            inner.purged_bytes = bytes;
            target = Some(index);
        }
        target
    }
}

async fn await_purge(raft: &Raft, index: u64, timeout: Duration) -> Result<(), PurgeError> {
    let is_purged = |metrics: &RaftMetrics<TypeConfig>| {
        let purged = metrics.purged.as_ref();
        purged.is_some_and(|purged| purged.index >= index)
    };
    let purged = raft.wait(Some(timeout)).metrics(is_purged, "a purge").await;
    purged.map(drop).map_err(|_| PurgeError::TimedOut)
}

impl Replica {
    /// Requests upkeep of this replica from `log_life`.
    pub fn ask_upkeep(&self) {
        self.state.marks.ask();
    }

    /// `log_life` calls this before it examines the replica, so that later changes send a new request.
    pub fn upkeep_begins(&self) {
        self.state.marks.heard();
    }

    /// The last index that Raft need not keep for followers that are slightly behind.
    pub fn purge_target(&self) -> Option<u64> {
        self.state.marks.take_target()
    }

    /// Called before a new replica is added. If Raft keeps more than slightly lagging followers need, it purges all it
    /// may, so that the new replica copies the log's files instead of receiving every entry.
    pub async fn purge_for_new_replica(&self) -> Result<(), PurgeError> {
        let purged = log_store::purged(self.log()).map(|purged| purged.index);
        let segments = self.log().segments();
        let remembered = segments
            .iter()
            .filter(|segment| Some(segment.last_index) > purged)
            .fold(0u64, |sum, segment| sum.saturating_add(segment.size_bytes));
        match self.state.applied_index() {
            Some(applied) if remembered > self.state.marks.keep_bytes() => {
                self.purge_awake(applied).await
            }
            _ => Ok(()),
        }
    }

    /// Purges Raft's entries up to `index`, as far as allowed. On a leader, this takes effect once no connected
    /// follower reads them any more. A resting follower is not purged.
    pub fn purge(&self, index: u64) -> BoxFuture<'_, Result<(), PurgeError>> {
        Box::pin(async move {
            let Some(index) = self.purge_limit(index).filter(|_| self.has_records()) else {
                return Ok(());
            };
            match self.leading_raft().await {
                Some(raft) => self.purge_upto(&raft, index).await,
                None => Ok(()),
            }
        })
    }

    /// Like `purge`, but also opens a resting replica: entries that Raft keeps are not compacted.
    pub fn purge_awake(&self, index: u64) -> BoxFuture<'_, Result<(), PurgeError>> {
        Box::pin(async move {
            let Some(index) = self.purge_limit(index).filter(|_| self.has_records()) else {
                return Ok(());
            };
            let raft = self.wake().await;
            let raft = raft.map_err(|error| PurgeError::Stopped(error.to_string()))?;
            self.purge_upto(&raft, index).await
        })
    }

    /// Called before the Raft of a leader that may rest is closed. The leader's next instance has to find its
    /// followers' positions among the entries that Raft keeps. Since all followers have all entries, the last one is
    /// enough.
    pub async fn purge_before_rest(&self, idle: Duration) -> Result<(), PurgeError> {
        let last = self.log().last_entry_id().map_or(0, |(index, _)| index);
        if last.saturating_sub(self.log().first_index()) <= REMEMBERED_AT_REST_MAX {
            return Ok(());
        }
        let Some(raft) = self.engine().about_to_rest(idle) else {
            return Ok(());
        };
        let Some(index) = self.purge_limit(last - 1) else {
            return Ok(());
        };
        self.purge_upto(&raft, index).await?;
        await_purge(&raft, index, SNAPSHOT_TIMEOUT).await
    }

    /// Like `purge_awake`, and waits a moment for the purge to be durable, since compaction can start only then.
    pub fn purge_for_compaction(&self, index: u64) -> BoxFuture<'_, Result<(), PurgeError>> {
        Box::pin(async move {
            let limit = self.purge_limit(index).filter(|_| self.has_records());
            self.purge_awake(index).await?;
            match (limit, self.raft()) {
                (Some(index), Some(raft)) => await_purge(&raft, index, COMPACTION_WAIT_MAX).await,
                _ => Ok(()),
            }
        })
    }

    /// Whether the log has records, so that a purge can free disk space.
    fn has_records(&self) -> bool {
        self.log().size_bytes() > 0
    }

    /// The last index up to `index` that may be purged now. None: there is nothing to purge.
    fn purge_limit(&self, index: u64) -> Option<u64> {
        let applied = self.state.applied_index();
        let pinned = self.state.copies.offered().map(|log_id| log_id.index);
        let limits = applied.into_iter().chain(pinned);
        let index = limits.min()?.min(index);
        let purged = log_store::purged(self.log());
        purged
            .is_none_or(|purged| purged.index < index)
            .then_some(index)
    }

    async fn purge_upto(&self, raft: &Raft, index: u64) -> Result<(), PurgeError> {
        let saved = self.log().replica_state().map(|(saved, _)| saved);
        if saved.is_none_or(|saved| saved < index) {
            self.state.save();
        }
        raft.trigger().snapshot().await?;
        let wait = raft.wait(Some(SNAPSHOT_TIMEOUT));
        let noted = wait.metrics(
            |metrics| {
                metrics
                    .snapshot
                    .as_ref()
                    .is_some_and(|snapshot| snapshot.index >= index)
            },
            "snapshot for a purge",
        );
        noted.await.map_err(|_| PurgeError::TimedOut)?;
        raft.trigger().purge_log(index).await?;
        self.metrics().log_purges.inc();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    const MIB: usize = 1024 * 1024;

    fn marks() -> (PurgeMarks, mpsc::UnboundedReceiver<RaftGroupId>) {
        let (wanted, asked) = mpsc::unbounded_channel();
        let dependencies = ReplicaDependencies {
            wanted: Some(wanted),
            keep_bytes: 16 * MIB as u64,
            ..ReplicaDependencies::default()
        };
        (PurgeMarks::new(RaftGroupId(7), dependencies), asked)
    }

    #[test]
    fn entries_within_keep_bytes_are_never_purged() {
        let (marks, _asked) = marks();
        for index in 0..16 {
            marks.applied(index, MIB);
        }
        assert_eq!(marks.take_target(), None);
        for index in 16..32 {
            marks.applied(index, MIB);
        }
        // 32 MiB are applied: the first 16 MiB may be purged, which end with entry 15.
        assert_eq!(marks.take_target(), Some(15));
        assert_eq!(marks.take_target(), None);
    }

    #[test]
    fn upkeep_is_requested_once_until_it_starts() {
        let (marks, mut asked) = marks();
        for index in 0..64 {
            marks.applied(index, MIB);
        }
        assert_eq!(asked.try_recv(), Ok(RaftGroupId(7)));
        assert!(asked.try_recv().is_err());
        marks.heard();
        assert_eq!(marks.take_target(), Some(47));
        marks.applied(64, MIB);
        assert!(asked.try_recv().is_err(), "just purged");
        for index in 65..100 {
            marks.applied(index, MIB);
        }
        assert_eq!(asked.try_recv(), Ok(RaftGroupId(7)));
    }
}
