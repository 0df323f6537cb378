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
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{PartitionIndex, TopicId};
use chronik_types::leadership::Leadership;
use chronik_types::mirror::MirrorState;
use chronik_types::offset::Offset;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::progress::Progress;

const DRAIN_RETRY: Duration = Duration::from_millis(5);

/// What the image says about a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assigned {
    pub mirror: Arc<str>,
    pub topic: Arc<str>,
    pub source_topic_id: TopicId,
    pub partition: PartitionIndex,
    pub goal: MirrorGoal,
}

/// Replaced when the leadership or the image's state changes.
pub struct Led {
    pub assigned: Assigned,
    pub replica: Arc<Replica>,
    pub leadership: Leadership,
    /// This and `turn` last as long as the leadership.
    pub progress: Arc<Mutex<Progress>>,
    turn: Arc<tokio::sync::Mutex<()>>,
    is_settled: AtomicBool,
    /// The log says that the source lacks copied records, and an operator has asked for a retry. The partition fetches,
    /// but takes nothing until the source has shown its last batch. A new leader leaves it failed.
    is_rechecking: AtomicBool,
}

impl Led {
    /// `before`: the same replica in the same leadership.
    pub fn new(
        assigned: Assigned,
        replica: Arc<Replica>,
        leadership: Leadership,
        before: Option<&Led>,
    ) -> Led {
        let (progress, turn) = before
            .map(|led| (led.progress.clone(), led.turn.clone()))
            .unwrap_or_default();
        Led {
            assigned,
            replica,
            leadership,
            progress,
            turn,
            is_settled: AtomicBool::new(false),
            is_rechecking: AtomicBool::new(false),
        }
    }

    /// Whether the log has followed the image, and nothing from before that is in flight.
    pub fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Acquire)
    }

    pub fn is_rechecking(&self) -> bool {
        self.is_rechecking.load(Ordering::Acquire)
    }

    pub fn end_recheck(&self) {
        self.is_rechecking.store(false, Ordering::Release);
    }

    pub fn is_busy(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    /// The committed entry and the log's end, if the partition copies from the source that the image names.
    pub fn copying(&self) -> Option<(MirrorEntry, Offset)> {
        let (entry, end) = self.replica.mirror_entry();
        let entry = entry.filter(|entry| {
            entry.epoch == self.assigned.goal.epoch
                && (entry.phase.fetches() || self.is_rechecking())
        })?;
        self.is_settled().then_some((entry, end))
    }

    /// Starts a job, unless one runs.
    pub fn spawn(
        self: &Arc<Self>,
        job: BoxFuture<'static, Result<(), AppendError>>,
    ) -> Option<JoinHandle<()>> {
        let (turn, led) = (self.turn.clone().try_lock_owned().ok()?, self.clone());
        Some(tokio::spawn(async move {
            let mut leadership = led.replica.leadership();
            let lost = async { drop(leadership.wait_for(|now| *now != led.leadership).await) };
            let work = async {
                while !led.replica.is_drained() {
                    sleep(DRAIN_RETRY).await;
                }
                if let Err(error) = job.await {
                    let problem = format!("this cluster cannot append to the partition: {error}");
                    led.progress.lock().postpone(problem, Instant::now());
                }
            };
            tokio::select! {
                biased;
                () = lost => {}
                () = work => {}
            }
            drop(turn);
        }))
    }

    /// Starts the steps that are due.
    pub fn follow(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        let is_due = !self.is_settled() || self.progress.lock().verdict.is_some();
        // Until the replica has the same image, it may take clients' records.
        if !is_due
            || self.replica.mirror_goal() != Some(self.assigned.goal)
            || self.replica.is_mounting()
        {
            return None;
        }
        self.spawn(self.clone().take_steps().boxed())
    }

    async fn take_steps(self: Arc<Self>) -> Result<(), AppendError> {
        let (goal, replica) = (self.assigned.goal, &self.replica);
        let partition = replica.log().name();
        loop {
            let (entry, end) = replica.mirror_entry();
            let is_copy = entry.is_some_and(|entry| entry.phase.is_copy());
            let next =
                if let Some(entry) = entry.filter(|entry| entry.phase == MirrorPhase::Stopping) {
                    replica.abort_mirrored(&self.leadership).await?;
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
                    self.progress.lock().problem =
                        Some("a transaction of this cluster is still open".to_owned());
                    return Ok(());
                } else {
                    let mut seen = std::mem::take(&mut *self.progress.lock());
                    let copy = entry
                        .filter(|_| is_copy)
                        .map(|entry| seen.update(entry, end));
                    let open_count = replica.open_transactions().len();
                    let mut next = next_entry(goal, copy, end, open_count);
                    // Records without an entry come from the bucket, which does not say when they were up to date.
                    if entry.is_none() && next.phase == MirrorPhase::Copying {
                        next.synced_ms = 0;
                    }
                    let is_truncated = next.phase == MirrorPhase::Failed(MirrorFailure::Truncated);
                    // Below level 3, a lost marker is stored as a truncation, and no recheck shows that it is back.
                    self.is_rechecking
                        .store(is_truncated && open_count == 0, Ordering::Release);
                    next
                };
            replica.publish_mirror(&self.leadership, next).await?;
        }
        self.is_settled.store(true, Ordering::Release);
        let verdict = self.progress.lock().verdict;
        if verdict.is_some() {
            // The log keeps its failure. With another one, the next retry would need no proof.
            self.end_recheck();
        }
        if let Some((failure, (entry, end))) = verdict.zip(self.copying()) {
            let is_finalized = replica.log().level().get() >= ClusterLevel::V0_3;
            let stored = match failure {
                // Release 0.2 cannot read it. A lost marker is a truncation too.
                MirrorFailure::MarkerMissing if !is_finalized => MirrorFailure::Truncated,
                other => other,
            };
            let failed = MirrorEntry {
                phase: MirrorPhase::Failed(stored),
                ..self.progress.lock().update(entry, end)
            };
            replica.publish_mirror(&self.leadership, failed).await?;
            let (mirror, seen) = (&self.assigned.mirror, self.progress.lock().problem.take());
            let reason = seen.unwrap_or_else(|| failure.to_string());
            warn!(%mirror, %partition, end_offset = %end, reason, "mirror partition failed; its records stay readable");
        }
        let mut progress = self.progress.lock();
        progress.verdict = None;
        progress.succeeded(true);
        Ok(())
    }
}

/// The next step to a goal that is newer than the log. `copy`: the last entry, if the log is a copy.
fn next_entry(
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
        (MirrorState::Copying, Some(copy)) if copy.phase.fetches() => copy.phase,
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
