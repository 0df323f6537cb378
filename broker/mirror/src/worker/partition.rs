//! A mirror partition that this broker leads, and the steps by which its log follows the image.
//!
//! Invariant: one job at a time writes to the log. It begins when the partition's queue is drained, and only the end of
//! the leadership cuts it short. So each job decides on a log whose end is known.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_broker_replication::replica::{
    AppendError, MirrorEntry, MirrorFailure, MirrorGoal, MirrorPhase, Replica,
};
use chronik_types::clock::now_ms;
use chronik_types::id::{PartitionIndex, TopicId};
use chronik_types::leadership::PartitionLeadership;
use chronik_types::mirror::MirrorState;
use chronik_types::offset::Offset;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::progress::MirrorCopyProgress;

const DRAIN_RETRY: Duration = Duration::from_millis(5);

/// What the image says about a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorAssignment {
    pub mirror: Arc<str>,
    pub topic: Arc<str>,
    pub source_topic_id: TopicId,
    pub partition: PartitionIndex,
    pub goal: MirrorGoal,
}

/// Replaced when the leadership or the image's state changes.
pub struct LedMirrorPartition {
    pub assignment: MirrorAssignment,
    pub replica: Arc<Replica>,
    pub leadership: PartitionLeadership,
    /// This and `job_lock` last as long as the leadership.
    pub progress: Arc<Mutex<MirrorCopyProgress>>,
    job_lock: Arc<tokio::sync::Mutex<()>>,
    is_reconciled: AtomicBool,
    /// The log says that the source lacks copied records, and an operator has requested a retry. The partition fetches,
    /// but copies nothing until the source has shown its last batch. A new leader leaves it failed.
    is_rechecking: AtomicBool,
}

impl LedMirrorPartition {
    /// `before` is the same replica in the same leadership.
    pub fn new(
        assignment: MirrorAssignment,
        replica: Arc<Replica>,
        leadership: PartitionLeadership,
        before: Option<&LedMirrorPartition>,
    ) -> LedMirrorPartition {
        let (progress, job_lock) = before
            .map(|partition| (partition.progress.clone(), partition.job_lock.clone()))
            .unwrap_or_default();
        LedMirrorPartition {
            assignment,
            replica,
            leadership,
            progress,
            job_lock,
            is_reconciled: AtomicBool::new(false),
            is_rechecking: AtomicBool::new(false),
        }
    }

    /// Whether the log has followed the image, and nothing from before that is in flight.
    pub fn is_reconciled(&self) -> bool {
        self.is_reconciled.load(Ordering::Acquire)
    }

    pub fn is_rechecking(&self) -> bool {
        self.is_rechecking.load(Ordering::Acquire)
    }

    pub fn end_recheck(&self) {
        self.is_rechecking.store(false, Ordering::Release);
    }

    pub fn has_running_job(&self) -> bool {
        self.job_lock.try_lock().is_err()
    }

    /// The committed entry and the log's end, if the partition copies from the source that the image names.
    pub fn copy_position(&self) -> Option<(MirrorEntry, Offset)> {
        let (entry, end) = self.replica.mirror_entry();
        let entry = entry.filter(|entry| {
            entry.epoch == self.assignment.goal.epoch
                && (entry.phase.is_fetching() || self.is_rechecking())
        })?;
        self.is_reconciled().then_some((entry, end))
    }

    /// Starts a job, unless one runs.
    pub fn try_spawn_job(
        self: &Arc<Self>,
        job: BoxFuture<'static, Result<(), AppendError>>,
    ) -> Option<JoinHandle<()>> {
        let (job_lock, partition) = (self.job_lock.clone().try_lock_owned().ok()?, self.clone());
        Some(tokio::spawn(async move {
            let mut leadership = partition.replica.watch_leadership();
            let lost = async {
                drop(
                    leadership
                        .wait_for(|now| *now != partition.leadership)
                        .await,
                )
            };
            let work = async {
                while !partition.replica.is_write_queue_idle() {
                    sleep(DRAIN_RETRY).await;
                }
                if let Err(error) = job.await {
                    let problem = format!("this cluster cannot append to the partition: {error}");
                    partition
                        .progress
                        .lock()
                        .record_error(problem, Instant::now());
                }
            };
            tokio::select! {
                biased;
                () = lost => {}
                () = work => {}
            }
            drop(job_lock);
        }))
    }

    /// Starts the steps that are due.
    pub fn reconcile_if_due(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        let is_due = !self.is_reconciled() || self.progress.lock().confirmed_failure.is_some();
        // Until the replica has the same image, it may take clients' records.
        if !is_due
            || self.replica.mirror_goal() != Some(self.assignment.goal)
            || self.replica.is_mounting()
        {
            return None;
        }
        self.try_spawn_job(self.clone().reconcile().boxed())
    }

    async fn reconcile(self: Arc<Self>) -> Result<(), AppendError> {
        let (goal, replica) = (self.assignment.goal, &self.replica);
        let partition = replica.log().name();
        loop {
            let (entry, end) = replica.mirror_entry();
            let is_copy = entry.is_some_and(|entry| entry.phase.has_source_producers());
            let next =
                if let Some(entry) = entry.filter(|entry| entry.phase == MirrorPhase::Stopping) {
                    replica.abort_source_transactions(&self.leadership).await?;
                    let (end_offset, aborted) = (entry.end_offset, entry.aborted_count);
                    info!(%partition, %end_offset, aborted, "mirror partition stops");
                    MirrorEntry {
                        phase: MirrorPhase::Stopped,
                        ..entry
                    }
                } else if goal.is_met_by(entry) {
                    break;
                } else if let Some(entry) = entry.filter(|entry| {
                    entry.phase == MirrorPhase::Stopped && goal.state >= MirrorState::Stopping
                }) {
                    // Restored controllers repeat a switch. What was written here since must not count as copied.
                    let epoch = goal.epoch;
                    MirrorEntry { epoch, ..entry }
                } else if !is_copy
                    && goal.state == MirrorState::Copying
                    && !replica.open_transactions().is_empty()
                {
                    self.progress.lock().last_error =
                        Some("a transaction of this cluster is still open".to_owned());
                    return Ok(());
                } else {
                    let mut seen = std::mem::take(&mut *self.progress.lock());
                    let copy = entry
                        .filter(|_| is_copy)
                        .map(|entry| seen.update_entry(entry, end));
                    let open_count = replica.open_transactions().len();
                    let mut next = next_entry_toward_goal(goal, copy, end, open_count);
                    // Records without an entry come from the bucket, which does not say when they were up to date.
                    if entry.is_none() && next.phase == MirrorPhase::Copying {
                        next.synced_ms = 0;
                    }
                    let is_truncated = next.phase == MirrorPhase::Failed(MirrorFailure::Truncated);
                    // A log of release 0.2 has a lost marker as a truncation, and no recheck shows that it is back.
                    self.is_rechecking
                        .store(is_truncated && open_count == 0, Ordering::Release);
                    next
                };
            replica.commit_mirror_entry(&self.leadership, next).await?;
        }
        self.is_reconciled.store(true, Ordering::Release);
        let confirmed_failure = self.progress.lock().confirmed_failure;
        if confirmed_failure.is_some() {
            // The log keeps its failure. With another one, the next retry would need no proof.
            self.end_recheck();
        }
        if let Some((failure, (entry, end))) = confirmed_failure.zip(self.copy_position()) {
            let failed = MirrorEntry {
                phase: MirrorPhase::Failed(failure),
                ..self.progress.lock().update_entry(entry, end)
            };
            replica
                .commit_mirror_entry(&self.leadership, failed)
                .await?;
            let (mirror, seen) = (
                &self.assignment.mirror,
                self.progress.lock().last_error.take(),
            );
            let reason = seen.unwrap_or_else(|| failure.to_string());
            warn!(%mirror, %partition, end_offset = %end, reason, "mirror partition failed; its records stay readable");
        }
        let mut progress = self.progress.lock();
        progress.confirmed_failure = None;
        progress.record_success(true);
        Ok(())
    }
}

/// The next step to a goal that is newer than the log. `copy` is the last entry, if the log is a copy.
fn next_entry_toward_goal(
    goal: MirrorGoal,
    copy: Option<MirrorEntry>,
    end: Offset,
    open_count: usize,
) -> MirrorEntry {
    let fresh = MirrorEntry {
        synced_ms: now_ms(),
        end_offset: end,
        ..MirrorEntry::default()
    };
    let mut next = MirrorEntry {
        epoch: goal.epoch,
        ..copy.unwrap_or(fresh)
    };
    next.phase = match (goal.state, copy) {
        (MirrorState::Copying, Some(copy)) if copy.phase.is_fetching() => copy.phase,
        // What showed a divergence may be deleted or compacted at the source by now, so only a recheck ends a
        // truncation. Tombstones do not come back, even if the source keeps later ones for longer.
        (MirrorState::Copying, Some(copy))
            if matches!(
                copy.phase,
                MirrorPhase::Failed(MirrorFailure::Truncated | MirrorFailure::Overtaken)
            ) =>
        {
            copy.phase
        }
        // Nothing shows that a marker is back. A copy that stopped before the transaction needs none.
        (MirrorState::Copying, Some(copy))
            if copy.phase == MirrorPhase::Failed(MirrorFailure::MarkerMissing)
                && open_count > 0 =>
        {
            copy.phase
        }
        (MirrorState::Copying, _) if end == Offset::ZERO => MirrorPhase::Starting,
        (MirrorState::Copying, _) => MirrorPhase::Copying,
        (MirrorState::Held, None) => MirrorPhase::Sealed,
        (MirrorState::Stopping | MirrorState::Stopped, None) => MirrorPhase::Stopped,
        (state, Some(copy)) => {
            // A copy has to end before it is sealed, so that goal stays unmet.
            if state == MirrorState::Held {
                next.epoch = copy.epoch;
            }
            (next.end_offset, next.aborted_count) =
                (end, open_count.try_into().unwrap_or(u16::MAX));
            MirrorPhase::Stopping
        }
    };
    next
}
