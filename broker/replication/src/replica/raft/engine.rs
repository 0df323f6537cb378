//! Opens a replica's Raft instance on demand, and closes it while the replica rests.
//!
//! Invariant: a replica has at most one instance at a time. Open and close never overlap, and the next instance starts
//! only after the state machine of the previous one is dropped. An instance is closed for rest only when the replica's
//! vote and all its entries are on disk.

mod candidate;
mod follower;
mod handle;
mod history;
mod incomplete;
mod leader;
mod reopening;
mod rest;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_service::memory::Held;
use chronik_storage::PartitionLog;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, ReplicaId};
use futures::future::BoxFuture;
use openraft::raft::VoteRequest;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use self::leader::RestingLeader;
use self::reopening::Reopening;
use self::watch::watch_leadership;
use super::config::Raft;
use super::state_machine::ReplicaState;
use crate::memory::instances::Instances;
use crate::replica::OpenError;

pub use candidate::Candidacy;
pub use handle::RaftHandle;
pub use history::Contradicted;
pub use incomplete::Survey;

/// Starts an instance over the replica's log and state.
pub type Start =
    Box<dyn Fn(Beginning) -> BoxFuture<'static, Result<Raft, OpenError>> + Send + Sync>;

/// How an instance starts.
pub struct Beginning {
    /// Dropped together with the instance's state machine.
    pub ended: DropGuard,
    /// Cancelled when the instance is being closed.
    pub closing: CancellationToken,
}

/// Why there is no instance.
#[derive(Debug, thiserror::Error)]
pub enum WakeError {
    #[error("the replica is closed")]
    Closed,
    #[error("the replica's raft failed and will be reopened")]
    Failed,
    #[error("the replica's log is incomplete, and not all other replicas were heard")]
    Incomplete,
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// State of a replica's Raft instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EngineStatus {
    Open,
    /// There is no instance, or it is being closed.
    AtRest,
    /// The instance failed and is waiting to be reopened.
    Failed,
    Closed,
}

struct OpenRaft {
    raft: Raft,
    /// Sequence number of this instance within the replica.
    number: u64,
    watcher: JoinHandle<()>,
    /// Cancelled when this instance accepts no more work: ends the feeds of append sessions, and appends that wait for
    /// memory.
    closing: CancellationToken,
    /// Cancelled when the state machine is dropped.
    ended: CancellationToken,
    /// For an instance that started as the leader: the followers' progress known before it was opened.
    floor: Option<RestingLeader>,
    _memory: Held,
}

/// ```text
///          wake                    close_if_idle, step_down, or the instance failed
///  Empty --------> Open ---------------------------------> Closing --------> Empty
///
///  shut_down, from any state: Closed, for good
/// ```
enum Seat {
    Empty,
    Open(OpenRaft),
    Closing,
    Closed,
}

struct Inner {
    seat: Seat,
    opened: u64,
    /// Operations in flight; the instance stays open while there are any.
    users: usize,
    last_used: Instant,
    reopening: Reopening,
    /// What an incomplete replica has heard from all others.
    survey: Option<Survey>,
}

/// One per replica, with the same lifetime.
pub struct Engine {
    replica_id: ReplicaId,
    log: PartitionLog,
    state: Arc<ReplicaState>,
    start: Start,
    /// Runs the instance and the proposer.
    pub(in crate::replica) shard: Handle,
    pub(in crate::replica) instances: Instances,
    inner: Mutex<Inner>,
    /// Set while this process leads without an instance. Lock order: `inner` before `leads`.
    leads: Mutex<Option<RestingLeader>>,
    /// Held while an instance is opened or closed, and while a resting replica writes.
    turn: tokio::sync::Mutex<()>,
}

impl Engine {
    pub(in crate::replica) fn log(&self) -> &PartitionLog {
        &self.log
    }

    pub fn new(
        replica_id: ReplicaId,
        log: PartitionLog,
        state: Arc<ReplicaState>,
        start: Start,
        shard: Handle,
        instances: Instances,
    ) -> Arc<Engine> {
        let inner = Inner {
            seat: Seat::Empty,
            opened: 0,
            users: 0,
            last_used: Instant::now(),
            reopening: Reopening::new(),
            survey: None,
        };
        let engine = Engine {
            replica_id,
            log,
            state,
            start,
            shard,
            instances,
            inner: Mutex::new(inner),
            leads: Mutex::new(None),
            turn: tokio::sync::Mutex::new(()),
        };
        let at_rest = engine.leadership_at_rest();
        engine
            .state
            .update_leadership(|leadership| *leadership = at_rest);
        Arc::new(engine)
    }

    /// Returns the instance, opening it if there is none. Concurrent callers share one opening, and a caller that is
    /// cancelled does not abort it.
    pub async fn wake(self: &Arc<Self>) -> Result<RaftHandle, WakeError> {
        if let Some(handle) = self.running() {
            return Ok(handle);
        }
        match self.shard.spawn(self.clone().open()).await {
            Ok(result) => result,
            // The runtime is shutting down.
            Err(_) => Err(WakeError::Closed),
        }
    }

    async fn open(self: Arc<Self>) -> Result<RaftHandle, WakeError> {
        let _turn = self.turn.lock().await;
        if let Some(handle) = self.running() {
            return Ok(handle);
        }
        {
            let inner = self.lock();
            if matches!(inner.seat, Seat::Closed) {
                return Err(WakeError::Closed);
            }
            if inner.reopening.is_waiting() {
                return Err(WakeError::Failed);
            }
        }
        if self.awaits_survey() {
            return Err(WakeError::Incomplete);
        }
        if let Err(error) = self.wait_until_durable().await {
            self.not_opened();
            return Err(OpenError::Raft(error.to_string()).into());
        }
        let (closing, ended) = (CancellationToken::new(), CancellationToken::new());
        let beginning = Beginning {
            ended: ended.clone().drop_guard(),
            closing: closing.clone(),
        };
        let raft = match (self.start)(beginning).await {
            Ok(raft) => raft,
            Err(error) => {
                ended.cancelled().await;
                self.not_opened();
                return Err(error.into());
            }
        };
        if let Err(error) = self.resume(&raft).await {
            stop(raft, &ended, &self.log).await;
            self.not_opened();
            return Err(error.into());
        }
        let mut inner = self.lock();
        inner.opened += 1;
        inner.users += 1;
        inner.last_used = Instant::now();
        let watch = watch_leadership(
            &raft,
            self.state.clone(),
            Arc::downgrade(&self),
            inner.opened,
        );
        inner.seat = Seat::Open(OpenRaft {
            raft: raft.clone(),
            number: inner.opened,
            watcher: tokio::spawn(watch),
            closing,
            ended,
            // From here on the instance itself reports whether it leads.
            floor: self.leads().take(),
            _memory: self.instances.count(),
        });
        drop(inner);
        Ok(RaftHandle {
            raft,
            engine: self.clone(),
        })
    }

    /// Brings a new instance to the state that the replica had at rest, and waits until its metrics show that state.
    /// What they show earlier must not be published as this replica's leadership.
    ///
    /// openraft starts a former leader as a follower, since a crash may have taken entries from its log that it had
    /// sent. A resting leader has lost none. So it grants itself its committed vote again, which makes openraft lead in
    /// the same term and append a blank entry (decision 0029).
    async fn resume(&self, raft: &Raft) -> Result<(), OpenError> {
        let failed = |error: &dyn std::error::Error| OpenError::Raft(error.to_string());
        if !self.leads_at_rest() {
            return raft
                .is_initialized()
                .await
                .map(drop)
                .map_err(|fatal| failed(&fatal));
        }
        let vote = self.held_at_rest();
        let granted = raft.vote(VoteRequest::new(vote, self.last_log_id())).await;
        if !granted.map_err(|fatal| failed(&fatal))?.vote_granted {
            return Err(OpenError::Raft(
                "the leader's own vote was refused".to_owned(),
            ));
        }
        let wait = raft.wait(None);
        let resumed = wait.metrics(
            |now| now.state.is_leader() || now.vote > vote,
            "the end of a rest",
        );
        resumed.await.map(drop).map_err(|error| failed(&error))
    }

    /// Waits for appends that the previous instance left in flight. openraft takes every entry that it finds at its
    /// start for durable, and would confirm it to a leader at once.
    async fn wait_until_durable(&self) -> std::io::Result<()> {
        let last = self.last_log_id().map(|log_id| log_id.index);
        match self.stored_vote() {
            // The writes of one log become durable in order.
            Some(vote) if self.log.durable_index() != last => self.save_vote(&vote).await,
            _ => Ok(()),
        }
    }

    /// Closes the instance if it was not used for `idle` and the group is settled: all entries of this replica are
    /// durable, committed and applied, and it follows a known leader or leads followers that have all entries too.
    /// Followers on the unreachable brokers in `away` may lack entries; the leader contacts them when they are
    /// reachable again. False: the instance is still needed, or there is none.
    pub async fn close_if_idle(
        self: &Arc<Self>,
        idle: Duration,
        away: &Arc<BTreeSet<BrokerId>>,
    ) -> bool {
        let (engine, away) = (self.clone(), away.clone());
        let close = async move {
            let _turn = engine.turn.lock().await;
            let Some(running) = engine.take_if_idle(idle, &away) else {
                return false;
            };
            engine.finish(running).await;
            engine.state.save();
            // A request may have arrived while the instance was closing.
            if !engine.leads_applied_log() {
                engine.lead_no_more_at_rest();
            }
            engine.publish_at_rest();
            engine.vacate();
            true
        };
        tokio::spawn(close).await.unwrap_or(false)
    }

    /// Closes the instance even if it is in use, so that the replica steps down. It is reopened on demand.
    pub async fn step_down(self: &Arc<Self>) {
        let engine = self.clone();
        let close = async move {
            let _turn = engine.turn.lock().await;
            engine.lead_no_more_at_rest();
            if let Some(running) = engine.take(Seat::Closing) {
                engine.finish(running).await;
                engine.state.save();
            }
            if engine.status() != EngineStatus::Closed {
                engine.publish_at_rest();
            }
            engine.vacate();
        };
        // This fails only while the runtime is shutting down.
        let _ = tokio::spawn(close).await;
    }

    /// Closes the instance for good.
    pub async fn shut_down(self: &Arc<Self>) {
        let engine = self.clone();
        let close = async move {
            let _turn = engine.turn.lock().await;
            engine.lead_no_more_at_rest();
            if let Some(running) = engine.take(Seat::Closed) {
                engine.finish(running).await;
            }
        };
        let _ = tokio::spawn(close).await;
    }

    pub fn status(&self) -> EngineStatus {
        let inner = self.lock();
        match inner.seat {
            Seat::Open(_) => EngineStatus::Open,
            Seat::Empty | Seat::Closing if inner.reopening.is_waiting() => EngineStatus::Failed,
            Seat::Empty | Seat::Closing => EngineStatus::AtRest,
            Seat::Closed => EngineStatus::Closed,
        }
    }

    /// Number of instances opened so far.
    pub fn opened(&self) -> u64 {
        self.lock().opened
    }

    fn take_if_idle(&self, idle: Duration, away: &BTreeSet<BrokerId>) -> Option<OpenRaft> {
        let mut inner = self.lock();
        let Seat::Open(running) = &inner.seat else {
            return None;
        };
        if inner.users > 0 || inner.last_used.elapsed() < idle {
            return None;
        }
        if !self.is_settled(&running.raft) && !self.rest_as_leader(running, away) {
            return None;
        }
        match std::mem::replace(&mut inner.seat, Seat::Closing) {
            Seat::Open(running) => Some(running),
            _ => None,
        }
    }

    /// Takes the open instance out. The seat becomes `seat` if there was one, otherwise `Empty`; `Closed` is final.
    fn take(&self, seat: Seat) -> Option<OpenRaft> {
        let mut inner = self.lock();
        match std::mem::replace(&mut inner.seat, Seat::Closed) {
            Seat::Closed => None,
            Seat::Open(running) => {
                inner.seat = seat;
                Some(running)
            }
            Seat::Empty | Seat::Closing => {
                inner.seat = match seat {
                    Seat::Closed => Seat::Closed,
                    _ => Seat::Empty,
                };
                None
            }
        }
    }

    async fn finish(&self, running: OpenRaft) {
        running.watcher.abort();
        // The watcher may be in the middle of publishing. The error only reports that it was aborted.
        let _ = running.watcher.await;
        running.closing.cancel();
        stop(running.raft, &running.ended, &self.log).await;
    }

    /// Records that an instance did not start. A resting leader steps down, since it cannot serve without one.
    fn not_opened(&self) {
        self.lock().reopening.count_failure();
        self.lead_no_more_at_rest();
        self.publish_at_rest();
    }

    /// Marks the seat as empty, so that an instance can be opened again.
    fn vacate(&self) {
        let mut inner = self.lock();
        if !matches!(inner.seat, Seat::Closed) {
            inner.seat = Seat::Empty;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

/// Shuts the instance down and waits until its state machine is dropped.
async fn stop(raft: Raft, ended: &CancellationToken, log: &PartitionLog) {
    if let Err(error) = raft.shutdown().await {
        warn!(partition = %log.name(), %error, "replica's raft stopped with an error");
    }
    drop(raft);
    ended.cancelled().await;
}

/// The term as a leader epoch. A term beyond Kafka's range cannot append: the log store refuses it.
fn epoch(term: u64) -> LeaderEpoch {
    LeaderEpoch::try_from(term).unwrap_or(LeaderEpoch(i32::MAX))
}
