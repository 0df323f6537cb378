//! The task of a coordinator: loads the state when the replica leads, runs requests and timers, appends batches, and
//! applies the transaction markers that other coordinators write into its partition.
//!
//! Invariant: the state is dropped whenever it may differ from the log: leadership ends, the log refuses a batch that
//! is not of a transaction, or another writer appends anything but markers. One round is appended at a time.
//! The task leaves its shard for heavy steps, timers and large batches, and to load or drop the state.

mod rounds;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chronik_types::epoch::LeaderEpoch;
use chronik_types::leadership::Leadership;
use chronik_types::offset::Offset;
use parking_lot::{MappedMutexGuard, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::rounds::Round;
use super::coordinator::{CoordinatorError, Lead, Leading, Request, Shared};
use super::load::load;
use super::log::{CoordinatorLog, led_epoch};
use super::state_machine::StateMachine;
use super::step::CoordinatorStep;
use super::writes::Writes;

/// Delay before the log is read again, and before what is due is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum sleep while nothing is due.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// After this much work, the task lets others run, and looks whether it still leads.
const SHARD_TURN_MAX: Duration = Duration::from_millis(1);
const THREAD_TURN_MAX: Duration = Duration::from_millis(10);
/// Queued requests. Further callers wait, each with its own.
const REQUESTS_MAX: usize = 1_024;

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
    /// Nothing of the round was appended.
    Refused,
    NotLeader,
    /// The log has records of another writer, or only a part of the round.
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
            // A load that is cut off is dropped, with its part of the state.
            self.shared.place.leave_shard().await;
        };
        tokio::pin!(lost);
        loop {
            *self.shared.requests.lock() = Err(CoordinatorError::Loading);
            let (queue, mut requests) = mpsc::channel(REQUESTS_MAX);
            let end = tokio::select! {
                biased;
                () = &mut lost => End::LeadershipLost,
                end = self.load_and_lead(epoch, queue, &mut requests) => end,
            };
            self.shared.place.leave_shard().await;
            self.drop_state(end);
            // Their callers now find the reason.
            drop(requests);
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
        *self.shared.requests.lock() = Err(CoordinatorError::NotCoordinator);
    }

    async fn load_and_lead(
        &self,
        epoch: LeaderEpoch,
        queue: mpsc::Sender<Request<M>>,
        requests: &mut mpsc::Receiver<Request<M>>,
    ) -> End {
        let partition = self.log.name();
        let began = Instant::now();
        let (clock, resources) = (self.shared.options.clock, &self.shared.options.resources);
        let (machine, next) = loop {
            let memory = resources.load_memory.clone();
            let loaded = load((self.new)(), self.log.clone(), memory, clock);
            match resources.load(loaded).await {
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
        *self.shared.leading.lock() = Some(Leading {
            machine,
            writes: Writes::new(next),
            unconfirmed: Vec::new(),
        });
        *self.shared.requests.lock() = Ok(queue);
        self.shared.progress.send_modify(|progress| {
            progress.lead = Some(Lead {
                leader_epoch: epoch,
                ended: CancellationToken::new(),
            });
            progress.committed = next;
        });
        self.lead(epoch, next, requests).await
    }

    /// `log_end`: the offset up to which the log was read.
    async fn lead(
        &self,
        epoch: LeaderEpoch,
        mut log_end: Offset,
        requests: &mut mpsc::Receiver<Request<M>>,
    ) -> End {
        let mut append: Running<'_, Round> = None;
        let mut confirm: Running<'_, ()> = None;
        let (mut received, mut worked) = (None, Duration::ZERO);
        loop {
            let began = Instant::now();
            let (idle, has_room) = {
                let leading = &mut *self.leading();
                let needs_thread = self.run_requests(leading, &mut received, requests);
                let idle = self.run_timers(leading);
                if let Some(batches) = leading.writes.take(self.log.batch_max_bytes()) {
                    append = Some(Box::pin(self.append(epoch, batches)));
                }
                if confirm.is_none() && !leading.unconfirmed.is_empty() {
                    let answers = std::mem::take(&mut leading.unconfirmed);
                    confirm = Some(Box::pin(self.confirm(epoch, answers)));
                }
                (
                    idle.filter(|_| !needs_thread),
                    self.shared.has_room(leading),
                )
            };
            worked += began.elapsed();
            let Some(idle) = idle else {
                self.shared.place.leave_shard().await;
                continue;
            };
            let is_appending = append.is_some();
            let went_on = tokio::select! {
                biased;
                round = outcome_of(&mut append) => self.appended(round, &mut log_end).await,
                // During an append, its outcome shows what else is in the log.
                () = self.log.committed_beyond(log_end), if !is_appending => {
                    self.read_only_markers(&mut log_end, self.log.high_watermark()).await
                }
                () = outcome_of(&mut confirm) => Ok(()),
                () = receive(requests, &mut received), if has_room => Ok(()),
                () = self.shared.wake.notified() => Ok(()),
                () = sleep(idle) => Ok(()),
            };
            if let Err(end) = went_on {
                return end;
            }
            if worked >= self.turn_max() {
                worked = Duration::ZERO;
                yield_now().await;
            }
        }
    }

    fn leading(&self) -> MappedMutexGuard<'_, Leading<M>> {
        MutexGuard::map(self.shared.leading.lock(), |leading| {
            leading.as_mut().expect("only this task drops the state")
        })
    }

    fn turn_max(&self) -> Duration {
        match self.shared.place.is_on_shard() {
            true => SHARD_TURN_MAX,
            false => THREAD_TURN_MAX,
        }
    }

    /// Runs requests for one turn, `received` first. Returns whether the next one, left there, needs a thread.
    fn run_requests(
        &self,
        leading: &mut Leading<M>,
        received: &mut Option<Request<M>>,
        requests: &mut mpsc::Receiver<Request<M>>,
    ) -> bool {
        let until = Instant::now() + self.turn_max();
        while self.shared.has_room(leading)
            && let Some(request) = received.take().or_else(|| requests.try_recv().ok())
        {
            if self.shared.place.is_on_shard() && !request.cost.is_light(&leading.machine) {
                *received = Some(request);
                return true;
            }
            (request.work)(leading, &*self.shared.environment);
            if Instant::now() >= until {
                break;
            }
        }
        false
    }

    /// Runs the timers that are due. Returns how long the task may sleep, or None if the timers need a thread.
    fn run_timers(&self, leading: &mut Leading<M>) -> Option<Duration> {
        let now = self.shared.environment.now();
        let left = |machine: &M| {
            let due = machine.next_deadline(now);
            due.map_or(SLEEP_MAX, |due| {
                due.saturating_sub(now.moment).min(SLEEP_MAX)
            })
        };
        let mut idle = left(&leading.machine);
        if idle.is_zero() {
            idle = RETRY_INTERVAL;
            if self.shared.has_room(leading) {
                if self.shared.place.is_on_shard() {
                    return None;
                }
                let mut step = CoordinatorStep::new(&mut leading.writes, &*self.shared.environment);
                leading.machine.on_time(&mut step);
                let left = left(&leading.machine);
                // If something is still due and nothing was written, the log takes nothing at the moment.
                if step.has_written() || !left.is_zero() {
                    idle = left;
                }
            }
        }
        Some(idle)
    }

    /// Releases the answers if a majority confirms the leadership.
    async fn confirm(&self, epoch: LeaderEpoch, answers: Vec<oneshot::Sender<()>>) {
        if self.log.leads_still(epoch).await {
            for answer in answers {
                // The caller may have stopped waiting.
                let _ = answer.send(());
            }
        }
    }

    /// Answers all waiting calls, and stops the tasks that work on the state.
    fn drop_state(&self, end: End) {
        use CoordinatorError::{Loading, NotCoordinator, Unavailable, Unknown};
        *self.shared.requests.lock() = Err(match end {
            End::LeadershipLost => NotCoordinator,
            _ => Loading,
        });
        let leading = self.shared.leading.lock().take();
        self.shared.progress.send_modify(|progress| {
            if let Some(lead) = progress.lead.take() {
                lead.ended.cancel();
            }
        });
        let Some(leading) = leading else {
            return;
        };
        let (in_flight, others) = match end {
            End::LeadershipLost | End::OutcomeUnknown => (Unknown, NotCoordinator),
            End::NotLeader => (NotCoordinator, NotCoordinator),
            End::Refused => (Unavailable, Unavailable),
            End::Diverged => (Unknown, Unavailable),
        };
        leading.writes.fail(in_flight, others);
        let partition = self.log.name();
        tracing::info!(%partition, reason = ?end, "coordinator is no longer active");
    }
}

/// Resolves once `received` has a request.
async fn receive<T>(requests: &mut mpsc::Receiver<T>, received: &mut Option<T>) {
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
