//! The task of a coordinator: loads the state when the replica leads, runs requests and timers, appends batches, and
//! applies the transaction markers that other coordinators write into its partition.
//!
//! Invariant: the state is dropped whenever it may differ from the log: leadership ends, the log refuses a batch that
//! is not of a transaction, or another writer appends anything but markers. One round is appended at a time.
//! The task leaves its shard for heavy steps, timers and large batches, and to load or drop the state.

mod rounds;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use chronik_service::wake_filter::WakeFiltered;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use parking_lot::{MappedMutexGuard, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::rounds::AppendedRound;
use super::coordinator::{
    ActiveState, CoordinatorError, CoordinatorLeadership, CoordinatorShared, QueuedStep,
};
use super::load::load_state;
use super::log::{CoordinatorLog, ready_leader_epoch};
use super::state_machine::CoordinatorStateMachine;
use super::step::CoordinatorStep;
use super::writes::CoordinatorWriteQueue;

/// Delay before the log is read again, and before what is due is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum sleep while nothing is due.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// After this much work, the task yields, and checks whether it still leads.
const SHARD_TURN_MAX: Duration = Duration::from_millis(1);
const THREAD_TURN_MAX: Duration = Duration::from_millis(10);
/// Maximum number of queued requests. Further callers wait, and each holds its own request.
const REQUESTS_MAX: usize = 1_024;

pub(super) struct CoordinatorTask<M, L, N> {
    pub shared: Arc<CoordinatorShared<M>>,
    pub log: Arc<L>,
    pub new_machine: N,
    pub stop: CancellationToken,
}

type OptionalFuture<'a, T> = Option<Pin<Box<dyn Future<Output = T> + Send + 'a>>>;

/// Why the state has to be dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnloadReason {
    /// Another broker leads, or the coordinator was stopped.
    LeadershipLost,
    /// The leadership is about to end.
    OutcomeUnknown,
    /// Nothing of the round was appended.
    Refused,
    NotLeader,
    /// The log has records of another writer, or only a part of the round.
    Diverged,
}

impl<M, L, N> CoordinatorTask<M, L, N>
where
    M: CoordinatorStateMachine,
    L: CoordinatorLog,
    N: Fn() -> M + Send + Sync + 'static,
{
    pub async fn run(self) {
        let mut leadership = self.log.leadership();
        loop {
            let led = ready_leader_epoch(&leadership.borrow_and_update());
            match led {
                Some(epoch) => self.load_and_serve_epoch(epoch, leadership.clone()).await,
                None => tokio::select! {
                    () = self.stop.cancelled() => {}
                    _ = leadership.changed() => {}
                },
            }
            let is_replica_closed = leadership.has_changed().is_err();
            if self.stop.is_cancelled() || is_replica_closed {
                return;
            }
        }
    }

    /// Loads the state and serves requests until the leadership in `epoch` ends.
    async fn load_and_serve_epoch(
        &self,
        epoch: LeaderEpoch,
        mut leadership: watch::Receiver<PartitionLeadership>,
    ) {
        let lost = async {
            tokio::select! {
                () = self.stop.cancelled() => {}
                // An error means that the replica is closed, which ends its leadership as well.
                _ = leadership.wait_for(|now| ready_leader_epoch(now) != Some(epoch)) => {}
            }
            // A load that is cut off is dropped, with its part of the state.
            self.shared.affinity.move_off_shard().await;
        };
        let lost = pin!(lost);
        let mut lost = WakeFiltered::new(lost);
        loop {
            *self.shared.requests.lock() = Err(CoordinatorError::Loading);
            let (queue, mut requests) = mpsc::channel(REQUESTS_MAX);
            let reason = tokio::select! {
                biased;
                () = &mut lost => UnloadReason::LeadershipLost,
                reason = self.load_and_lead(epoch, queue, &mut requests) => reason,
            };
            self.shared.affinity.move_off_shard().await;
            self.drop_state(reason);
            // This wakes the callers of the queued requests, which then read the error.
            drop(requests);
            match reason {
                UnloadReason::LeadershipLost => break,
                UnloadReason::OutcomeUnknown => {
                    (&mut lost).await;
                    break;
                }
                UnloadReason::Refused | UnloadReason::NotLeader | UnloadReason::Diverged => {
                    tokio::select! {
                        biased;
                        () = &mut lost => break,
                        () = sleep(RETRY_INTERVAL) => {}
                    }
                }
            }
        }
        *self.shared.requests.lock() = Err(CoordinatorError::NotCoordinator);
    }

    async fn load_and_lead(
        &self,
        epoch: LeaderEpoch,
        queue: mpsc::Sender<QueuedStep<M>>,
        requests: &mut mpsc::Receiver<QueuedStep<M>>,
    ) -> UnloadReason {
        let partition = self.log.name();
        let began = Instant::now();
        let (clock, resources) = (self.shared.options.clock, &self.shared.options.resources);
        let (machine, next) = loop {
            let memory = resources.load_memory.clone();
            let loaded = load_state((self.new_machine)(), self.log.clone(), memory, clock);
            match resources.run_in_loading_pool(loaded).await {
                Ok(loaded) => break loaded,
                Err(error) => {
                    tracing::error!(%partition, %error, "coordinator cannot load its state");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        };
        tracing::info!(
            %partition,
            leader_epoch = %epoch,
            elapsed_ms = began.elapsed().as_millis() as u64,
            "coordinator is active"
        );
        *self.shared.active.lock() = Some(ActiveState {
            machine,
            writes: CoordinatorWriteQueue::new(next),
            unconfirmed: Vec::new(),
        });
        *self.shared.requests.lock() = Ok(queue);
        self.shared.progress.send_modify(|progress| {
            progress.leadership = Some(CoordinatorLeadership {
                leader_epoch: epoch,
                ended: CancellationToken::new(),
            });
            progress.committed = next;
        });
        self.run_as_leader(epoch, next, requests).await
    }

    /// `log_end`: the offset up to which the log was read.
    async fn run_as_leader(
        &self,
        epoch: LeaderEpoch,
        mut log_end: Offset,
        requests: &mut mpsc::Receiver<QueuedStep<M>>,
    ) -> UnloadReason {
        let mut append: OptionalFuture<'_, AppendedRound> = None;
        let mut confirm: OptionalFuture<'_, ()> = None;
        let (mut received, mut worked) = (None, Duration::ZERO);
        // Moving a timer to a later time costs much less than a new one.
        let mut timer = pin!(sleep(SLEEP_MAX));
        loop {
            let began = Instant::now();
            let (idle, has_capacity) = {
                let active = &mut *self.lock_active();
                let needs_thread = self.run_requests(active, &mut received, requests);
                let idle = self.run_timers(active);
                if let Some(batches) = active.writes.take_round(self.log.batch_max_bytes()) {
                    append = Some(Box::pin(self.append_round(epoch, batches)));
                }
                if confirm.is_none() && !active.unconfirmed.is_empty() {
                    let responses = std::mem::take(&mut active.unconfirmed);
                    confirm = Some(Box::pin(self.confirm_leadership(epoch, responses)));
                }
                (
                    idle.filter(|_| !needs_thread),
                    self.shared.has_capacity(active),
                )
            };
            worked += began.elapsed();
            let Some(idle) = idle else {
                self.shared.affinity.move_off_shard().await;
                continue;
            };
            let is_appending = append.is_some();
            timer.as_mut().reset(Instant::now() + idle);
            let result = tokio::select! {
                biased;
                round = await_if_running(&mut append) => self.complete_round(round, &mut log_end).await,
                // During an append, its outcome shows what else is in the log.
                () = self.log.wait_committed_beyond(log_end), if !is_appending => {
                    self.expect_only_markers(&mut log_end, self.log.high_watermark()).await
                }
                () = await_if_running(&mut confirm) => Ok(()),
                () = wait_for_request(requests, &mut received), if has_capacity => Ok(()),
                () = self.shared.wake.notified() => Ok(()),
                () = &mut timer => Ok(()),
            };
            if let Err(reason) = result {
                return reason;
            }
            if worked >= self.time_slice_max() {
                worked = Duration::ZERO;
                yield_now().await;
            }
        }
    }

    fn lock_active(&self) -> MappedMutexGuard<'_, ActiveState<M>> {
        MutexGuard::map(self.shared.active.lock(), |active| {
            active.as_mut().expect("only this task drops the state")
        })
    }

    fn time_slice_max(&self) -> Duration {
        match self.shared.affinity.is_on_shard() {
            true => SHARD_TURN_MAX,
            false => THREAD_TURN_MAX,
        }
    }

    /// Runs requests for one turn, starting with `received`. Returns whether the next one needs a thread; it is then
    /// left in `received`.
    fn run_requests(
        &self,
        active: &mut ActiveState<M>,
        received: &mut Option<QueuedStep<M>>,
        requests: &mut mpsc::Receiver<QueuedStep<M>>,
    ) -> bool {
        let until = Instant::now() + self.time_slice_max();
        while self.shared.has_capacity(active)
            && let Some(request) = received.take().or_else(|| requests.try_recv().ok())
        {
            if self.shared.affinity.is_on_shard() && !request.cost.is_light(&active.machine) {
                *received = Some(request);
                return true;
            }
            (request.work)(active, &*self.shared.environment);
            if Instant::now() >= until {
                break;
            }
        }
        false
    }

    /// Runs the timers that are due. Returns how long the task may sleep, or None if the timers need a thread.
    fn run_timers(&self, active: &mut ActiveState<M>) -> Option<Duration> {
        let now = self.shared.environment.now();
        let left = |machine: &M| {
            let due = machine.next_deadline(now);
            due.map_or(SLEEP_MAX, |due| {
                due.saturating_sub(now.monotonic).min(SLEEP_MAX)
            })
        };
        let mut idle = left(&active.machine);
        if idle.is_zero() {
            idle = RETRY_INTERVAL;
            if self.shared.has_capacity(active) {
                if self.shared.affinity.is_on_shard() {
                    return None;
                }
                let mut step = CoordinatorStep::new(&mut active.writes, &*self.shared.environment);
                active.machine.handle_deadlines(&mut step);
                let left = left(&active.machine);
                // If something is still due and nothing was written, the log accepts no records at the moment.
                if step.has_written() || !left.is_zero() {
                    idle = left;
                }
            }
        }
        Some(idle)
    }

    /// Releases the responses if a majority confirms the leadership.
    async fn confirm_leadership(&self, epoch: LeaderEpoch, responses: Vec<oneshot::Sender<()>>) {
        if self.log.confirm_leadership(epoch).await {
            for response in responses {
                // The caller may have stopped waiting.
                let _ = response.send(());
            }
        }
    }

    /// Fails all waiting calls, and stops the tasks that work on the state.
    fn drop_state(&self, end: UnloadReason) {
        use CoordinatorError::{Loading, NotCoordinator, Unavailable, Unknown};
        *self.shared.requests.lock() = Err(match end {
            UnloadReason::LeadershipLost => NotCoordinator,
            _ => Loading,
        });
        let active = self.shared.active.lock().take();
        self.shared.progress.send_modify(|progress| {
            if let Some(leadership) = progress.leadership.take() {
                leadership.ended.cancel();
            }
        });
        let Some(active) = active else {
            return;
        };
        let (in_flight, others) = match end {
            UnloadReason::LeadershipLost | UnloadReason::OutcomeUnknown => {
                (Unknown, NotCoordinator)
            }
            UnloadReason::NotLeader => (NotCoordinator, NotCoordinator),
            UnloadReason::Refused => (Unavailable, Unavailable),
            UnloadReason::Diverged => (Unknown, Unavailable),
        };
        active.writes.fail_waiters(in_flight, others);
        let partition = self.log.name();
        tracing::info!(%partition, reason = ?end, "coordinator is no longer active");
    }
}

/// Resolves once `received` has a request.
async fn wait_for_request<T>(requests: &mut mpsc::Receiver<T>, received: &mut Option<T>) {
    if received.is_none() {
        *received = Some(
            requests
                .recv()
                .await
                .expect("the task keeps a sender while it leads"),
        );
    }
}

/// Waits for the running future, and clears it. Never resolves if there is none.
async fn await_if_running<T>(running: &mut OptionalFuture<'_, T>) -> T {
    match running {
        Some(future) => {
            let outcome = future.as_mut().await;
            *running = None;
            outcome
        }
        None => std::future::pending().await,
    }
}
