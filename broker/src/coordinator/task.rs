//! The task of a coordinator: loads the state when the replica leads, appends batches, runs the timers, and applies
//! the transaction markers that other coordinators write into its partition.
//!
//! Invariant: the state is dropped whenever it may differ from the log: leadership ends, the log refuses a batch that
//! is already applied, or another writer appends anything but markers. One batch is appended at a time.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_storage::records::marker;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use tokio::sync::{OwnedRwLockWriteGuard, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::batch::{self, UnreadableBatch};
use super::log::{AppendError, CoordinatorLog, ReadError, led_epoch};
use super::reader::{for_each_batch, records_of};
use super::runtime::{CoordinatorError, Lead, Leading, Phase, Shared};
use super::state_machine::{Moment, StateMachine};
use super::step::Step;
use super::writes::{Batch, Outcome, Writes};
use crate::replica::Leadership;
use crate::replica::state_machine::now_ms;

/// Delay before the log is read again, and before what is due is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum sleep before the time is checked again: the clock may have been set.
const SLEEP_MAX: Duration = Duration::from_secs(60);

pub(super) struct Task<M, L, N> {
    pub shared: Arc<Shared<M>>,
    pub log: Arc<L>,
    pub new: N,
    pub stop: CancellationToken,
}

type Running<'a, T> = Option<Pin<Box<dyn Future<Output = T> + Send + 'a>>>;

/// Why the state has to be dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// Another broker leads, or the coordinator was stopped.
    LeadershipLost,
    /// The leadership is about to end.
    OutcomeUnknown,
    /// Nothing of the batch was appended.
    Refused,
    NotLeader,
    /// The log has records of another writer.
    Diverged,
}

impl<M, L, N> Task<M, L, N>
where
    M: StateMachine,
    L: CoordinatorLog,
    N: Fn() -> M + Send + Sync + 'static,
{
    pub async fn run(self) {
        let mut leadership = self.log.leadership();
        loop {
            let led = led_epoch(&leadership.borrow_and_update());
            match led {
                Some(epoch) => self.serve(epoch, leadership.clone()).await,
                None => tokio::select! {
                    () = self.stop.cancelled() => {}
                    _ = leadership.changed() => {}
                },
            }
            let replica_is_gone = leadership.has_changed().is_err();
            if self.stop.is_cancelled() || replica_is_gone {
                return;
            }
        }
    }

    /// Loads the state and serves requests until the leadership in `epoch` ends.
    async fn serve(&self, epoch: LeaderEpoch, mut leadership: watch::Receiver<Leadership>) {
        let lost = async {
            tokio::select! {
                () = self.stop.cancelled() => {}
                // An error means that the replica is gone, which ends its leadership as well.
                _ = leadership.wait_for(|now| led_epoch(now) != Some(epoch)) => {}
            }
        };
        tokio::pin!(lost);
        loop {
            *self.shared.lock() = Phase::Loading;
            let end = tokio::select! {
                biased;
                () = &mut lost => End::LeadershipLost,
                end = self.load_and_lead(epoch) => end,
            };
            self.drop_state(end);
            match end {
                End::LeadershipLost => break,
                End::OutcomeUnknown => {
                    (&mut lost).await;
                    break;
                }
                End::Refused | End::NotLeader | End::Diverged => tokio::select! {
                    biased;
                    () = &mut lost => break,
                    () = sleep(RETRY_INTERVAL) => {}
                },
            }
        }
        *self.shared.lock() = Phase::Following;
    }

    async fn load_and_lead(&self, epoch: LeaderEpoch) -> End {
        let partition = self.shared.options.partition;
        let began = Instant::now();
        let (machine, next) = loop {
            match self.load().await {
                Ok(loaded) => break loaded,
                Err(error) => {
                    tracing::error!(raft_group_id = %partition, %error, "coordinator cannot load its state");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        };
        tracing::info!(
            raft_group_id = %partition,
            leader_epoch = %epoch,
            elapsed_ms = began.elapsed().as_millis() as u64,
            "coordinator is active"
        );
        *self.shared.lock() = Phase::Leading(Leading {
            machine,
            writes: Writes::new(next),
            unconfirmed: Vec::new(),
            sleeps_until: Moment::ZERO,
        });
        self.shared.progress.send_modify(|progress| {
            progress.lead = Some(Lead {
                leader_epoch: epoch,
                ended: CancellationToken::new(),
            });
            progress.committed = next;
        });
        self.lead(epoch, next).await
    }

    /// Replays the log. Returns the state, and the end of the log.
    async fn load(&self) -> Result<(M, Offset), ReadError> {
        let mut machine = (self.new)();
        let (start, end) = (self.log.log_start_offset(), self.log.high_watermark());
        let replay = |batch: &_| replay(&mut machine, batch);
        let next = for_each_batch(&*self.log, start, end, replay).await?;
        machine.loaded(self.shared.now());
        Ok((machine, next.max(start)))
    }

    /// `log_end`: the offset up to which the log was read.
    async fn lead(&self, epoch: LeaderEpoch, mut log_end: Offset) -> End {
        let mut append: Running<'_, (Batch, Result<Offset, AppendError>)> = None;
        let mut confirm: Running<'_, ()> = None;
        let mut turn = None;
        loop {
            let idle = {
                let mut phase = self.shared.lock();
                let Ok(leading) = phase.leading() else {
                    return End::LeadershipLost;
                };
                let idle = self.run_timers(leading);
                // Only now, or a row of transactions could keep the timers from running.
                drop(turn.take());
                if let Some(batch) = leading.writes.take() {
                    append = Some(Box::pin(self.append(epoch, batch)));
                }
                if confirm.is_none() && !leading.unconfirmed.is_empty() {
                    let answers = std::mem::take(&mut leading.unconfirmed);
                    confirm = Some(Box::pin(async move {
                        if self.log.leads_still(epoch).await {
                            for answer in answers {
                                // The caller may have stopped waiting.
                                let _ = answer.send(());
                            }
                        }
                    }));
                }
                idle
            };
            let is_appending = append.is_some();
            let went_on = tokio::select! {
                (batch, appended) = outcome_of(&mut append) => {
                    self.appended(batch, appended, &mut log_end).await.map(|held| turn = held)
                }
                // During an append, its outcome shows what else is in the log.
                () = self.log.committed_beyond(log_end), if !is_appending => {
                    self.read_only_markers(&mut log_end, self.log.high_watermark()).await
                }
                () = outcome_of(&mut confirm) => Ok(()),
                () = self.shared.wake.notified() => Ok(()),
                () = sleep(idle) => Ok(()),
            };
            if let Err(end) = went_on {
                return end;
            }
        }
    }

    /// Runs the timers that are due. Returns how long the task may sleep.
    fn run_timers(&self, leading: &mut Leading<M>) -> Duration {
        let now = self.shared.now();
        let left = |machine: &M| {
            let due = machine.next_deadline(now);
            due.map_or(SLEEP_MAX, |due| {
                due.saturating_sub(now.moment).min(SLEEP_MAX)
            })
        };
        let mut idle = left(&leading.machine);
        if idle.is_zero() {
            idle = RETRY_INTERVAL;
            let writes = &mut leading.writes;
            let is_full = writes.waiting_bytes() > self.shared.options.waiting_max_bytes;
            if !is_full && !writes.has_transactional() {
                let mut step = Step::new(now, writes, &self.shared.is_writable);
                leading.machine.on_time(&mut step);
                let left = left(&leading.machine);
                // If something is still due and nothing was written, the log takes nothing at the moment.
                if step.has_written() || !left.is_zero() {
                    idle = left;
                }
            }
        }
        leading.sleeps_until = now.moment + idle;
        idle
    }

    async fn append(
        &self,
        epoch: LeaderEpoch,
        batch: Batch,
    ) -> (Batch, Result<Offset, AppendError>) {
        let transaction = batch.transactional.as_ref().map(|one| one.transaction);
        let producer = transaction.map(|one| (one.producer_id, one.producer_epoch));
        let bytes = batch::encode_from(producer, &batch.records, now_ms());
        let confirmation = transaction.and_then(|one| one.confirmation);
        let appended = self.log.append(epoch, bytes, confirmation).await;
        (batch, appended)
    }

    /// Releases the answers that waited for the batch. Returns the turn that a batch of a transaction holds, or why the
    /// state has to be dropped.
    async fn appended(
        &self,
        batch: Batch,
        appended: Result<Offset, AppendError>,
        log_end: &mut Offset,
    ) -> Result<Option<OwnedRwLockWriteGuard<()>>, End> {
        let (outcome, refusal) = match appended {
            Ok(base) => {
                self.read_only_markers(log_end, base).await?;
                (Outcome::Committed, None)
            }
            Err(AppendError::UnderReplicated) => {
                // The offset is not reported: the batch is the first that is no marker.
                let end = self.log.high_watermark();
                if self.read_markers(log_end, end).await? {
                    return Err(End::Diverged);
                }
                (Outcome::UnderReplicated, None)
            }
            // The state does not have these records, so it goes on without them.
            Err(AppendError::Transaction(refusal)) if batch.transactional.is_some() => {
                (Outcome::Committed, Some(refusal))
            }
            Err(AppendError::NotLeader) => return Err(End::NotLeader),
            Err(AppendError::Unknown) => return Err(End::OutcomeUnknown),
            Err(error) => {
                let partition = self.shared.options.partition;
                tracing::warn!(raft_group_id = %partition, %error, "log rejected the coordinator's records");
                return Err(End::Refused);
            }
        };
        if refusal.is_none() {
            *log_end = log_end.plus(batch.records.len() as i64);
        }
        let mut phase = self.shared.lock();
        let leading = phase.leading().map_err(|_| End::LeadershipLost)?;
        let turn = batch.transactional.map(|transactional| {
            match refusal {
                // Sending fails if the caller has stopped waiting.
                Some(refusal) => _ = transactional.refused.send(refusal),
                None => {
                    let producer = transactional.transaction.producer_id;
                    for (delta, record) in (0..).zip(&batch.records) {
                        let offset = leading.writes.committed().plus(delta);
                        leading
                            .machine
                            .replay_in_transaction(record, offset, producer);
                    }
                }
            }
            transactional.turn
        });
        leading.writes.appended(outcome);
        let committed = leading.writes.committed();
        drop(phase);
        self.shared
            .progress
            .send_modify(|progress| progress.committed = committed);
        Ok(turn)
    }

    /// Like `read_markers`, where nothing else is expected.
    async fn read_only_markers(&self, log_end: &mut Offset, until: Offset) -> Result<(), End> {
        if self.read_markers(log_end, until).await? {
            return Ok(());
        }
        tracing::warn!(
            raft_group_id = %self.shared.options.partition,
            offset = %log_end,
            "coordinator reloads its state: its partition has records of another writer"
        );
        Err(End::Diverged)
    }

    /// Applies the transaction markers from `log_end` on, and moves it along. Returns whether `until` was reached;
    /// otherwise `log_end` is at a batch that is no marker.
    async fn read_markers(&self, log_end: &mut Offset, until: Offset) -> Result<bool, End> {
        let mut other = None;
        let apply = |bytes: &Bytes| {
            let (header, _) = records_of(bytes)?;
            if !header.is_control() {
                other = other.or(Some(header.base_offset));
            } else if other.is_none()
                && let Some(end) = marker::transaction_end(&header, bytes)
                && let Ok(leading) = self.shared.lock().leading()
            {
                leading.machine.end_transaction(&end);
            }
            Ok(header.next_offset())
        };
        let read = for_each_batch(&*self.log, *log_end, until, apply).await;
        let reached = read.map_err(|error| {
            let partition = self.shared.options.partition;
            tracing::error!(raft_group_id = %partition, %error, "coordinator cannot read transaction markers");
            End::Diverged
        })?;
        *log_end = other.unwrap_or(reached);
        Ok(other.is_none())
    }

    /// Answers all waiting calls, and stops the tasks that work on the state.
    fn drop_state(&self, end: End) {
        let phase = std::mem::replace(&mut *self.shared.lock(), Phase::Loading);
        self.shared.progress.send_modify(|progress| {
            if let Some(lead) = progress.lead.take() {
                lead.ended.cancel();
            }
        });
        let Phase::Leading(leading) = phase else {
            return;
        };
        use CoordinatorError::{NotCoordinator, Unavailable, Unknown};
        let (in_flight, others) = match end {
            End::LeadershipLost | End::OutcomeUnknown => (Unknown, NotCoordinator),
            End::NotLeader => (NotCoordinator, NotCoordinator),
            End::Refused => (Unavailable, Unavailable),
            End::Diverged => (Unknown, Unavailable),
        };
        leading.writes.fail(in_flight, others);
        let partition = self.shared.options.partition;
        tracing::info!(raft_group_id = %partition, reason = ?end, "coordinator is no longer active");
    }
}

fn replay<M: StateMachine>(machine: &mut M, batch: &Bytes) -> Result<Offset, UnreadableBatch> {
    let (header, records) = records_of(batch)?;
    if let Some(end) = marker::transaction_end(&header, batch) {
        machine.end_transaction(&end);
    }
    for (offset, record) in &records {
        match header.is_transactional() {
            true => machine.replay_in_transaction(record, *offset, header.producer_id),
            false => machine.replay(record, *offset),
        }
    }
    Ok(header.next_offset())
}

/// Waits for the running future, and clears it. Never resolves if there is none.
async fn outcome_of<T>(running: &mut Running<'_, T>) -> T {
    match running {
        Some(future) => {
            let outcome = future.as_mut().await;
            *running = None;
            outcome
        }
        None => std::future::pending().await,
    }
}
