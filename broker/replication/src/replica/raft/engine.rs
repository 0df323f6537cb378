//! The host of one replica's Raft: owns it, and connects it to the log, the network and the state machine.
//!
//! Any task may pass input to Raft, under the engine's lock. All that follows from it happens in the engine's next
//! `step`, which the loop of its shard runs (`shard`).
//!
//! ```text
//!                       the log is read                 a copy is installed
//!   new --> Starting ------------------> Running ------------------------> Stopped --> Starting
//!               ^                           |
//!               +------- after a pause -----+  a read or a write has failed
//! ```
//!
//! Invariant: Raft starts only on a log whose writes are all durable, and nothing of an earlier Raft reaches a later
//! one. The published leadership is that of Raft whenever the lock is free. Lock order: the engine before the log, the
//! state and the network, and before a borrow of the leadership, the links or the cluster's view.

mod apply;
mod followers;
mod inbound;
mod running;
mod start;
mod writes;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chronik_broker_raft::{
    ProposeError, RaftRequest, RaftResponse, StoredRaftState, SurveyResult, Vote,
};
use chronik_service::memory::{MemoryPool, StallTracker};
use chronik_storage::{PartitionLog, WriteBatch};
use chronik_types::backoff::Backoff;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, ReplicaId};
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tracing::error;

pub(super) use self::followers::COPY_HOLD_MAX;
use self::inbound::Responder;
use self::running::RunningRaft;
use super::entry::{EntryData, PartitionAppendRequest};
use super::network::{InboundSession, RaftNetwork};
use super::shard::{ShardSlot, ShardTask};
use super::state_machine::ReplicaStateMachine;
use super::stored;
use crate::replica::{ElectionLatency, ReplicaDependencies, ReplicaStopped};
use crate::timing::RaftTiming;

pub type PartitionRaft = chronik_broker_raft::Raft<EntryData, Responder>;

/// Delay before Raft starts again after a failure; doubles with each further one.
const RESTART_MIN: Duration = Duration::from_secs(1);
const RESTART_MAX: Duration = Duration::from_secs(60);

/// The state of a replica's Raft, for metrics and health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EngineStatus {
    Active,
    /// Nothing has happened for `RaftTiming::idle_after`. The replica has no timer or session, and has saved its state.
    Idle,
    /// It has failed, and will start again.
    Failed,
    Closed,
}

/// Completes when its entry is applied. An error means that the outcome is unknown: the entry was truncated here, while
/// another leader may have it, or this replica has stopped waiting for it.
pub type AppliedReceiver = oneshot::Receiver<()>;

/// One per replica, with the same lifetime.
pub struct RaftEngine {
    pub(super) replica_id: ReplicaId,
    pub(super) log: PartitionLog,
    pub(super) state: Arc<ReplicaStateMachine>,
    network: Arc<dyn RaftNetwork>,
    timing: RaftTiming,
    pub(in crate::replica) election_latency: Arc<ElectionLatency>,
    replay_memory: MemoryPool,
    active_memory: MemoryPool,
    log_waits: StallTracker,
    slot: Arc<ShardSlot>,
    waker: Waker,
    inner: Mutex<EngineState>,
    /// Notified after each step and each change of the phase.
    stepped: Notify,
    /// Held while the log is purged or replaced, and while the engine closes.
    pub(super) log_change: tokio::sync::Mutex<()>,
}

struct EngineState {
    phase: EnginePhase,
    /// Raft has failed, and has not started since.
    has_failed: bool,
    restarts: Backoff,
    failed_at: Option<Instant>,
    /// The log's first damaged file at that time.
    damaged_file: Option<PathBuf>,
    /// The last survey of an incomplete log. It outlasts a Raft, since another replica may be unreachable by then.
    survey: Option<SurveyResult>,
}

enum EnginePhase {
    Starting(BoxFuture<'static, io::Result<StoredRaftState>>),
    Running(Box<RunningRaft>),
    Stopped,
    Closed,
}

impl RaftEngine {
    /// Raft runs at once if its unapplied entries are in memory, and otherwise once they are read.
    pub fn start(
        replica_id: ReplicaId,
        log: PartitionLog,
        state: Arc<ReplicaStateMachine>,
        network: Arc<dyn RaftNetwork>,
        timing: RaftTiming,
        dependencies: &ReplicaDependencies,
    ) -> Arc<RaftEngine> {
        let runtime = dependencies.shards.runtime_for_raft_group(log.group_id().0);
        let engine = Arc::new_cyclic(|engine: &Weak<RaftEngine>| {
            let (slot, waker) =
                ShardSlot::new(dependencies.loops.for_runtime(&runtime), engine.clone());
            RaftEngine {
                replica_id,
                log,
                state,
                network,
                timing,
                election_latency: dependencies.election_latency.clone(),
                replay_memory: dependencies.replay_memory.clone(),
                active_memory: dependencies.active_memory.clone(),
                log_waits: dependencies.log_waits.clone(),
                slot,
                waker,
                inner: Mutex::new(EngineState {
                    phase: EnginePhase::Stopped,
                    has_failed: false,
                    restarts: Backoff::new(RESTART_MIN, RESTART_MAX),
                    failed_at: None,
                    damaged_file: None,
                    survey: None,
                }),
                stepped: Notify::new(),
                log_change: tokio::sync::Mutex::default(),
            }
        });
        engine.enter_phase(
            &mut engine.inner.lock(),
            engine.starting_phase(Duration::ZERO),
        );
        let _on_its_shard = runtime.enter();
        engine.step();
        engine
    }

    /// The runtime of this replica's shard.
    pub fn runtime(&self) -> &Handle {
        self.slot.runtime()
    }

    pub fn network(&self) -> &dyn RaftNetwork {
        &*self.network
    }

    pub fn status(&self) -> EngineStatus {
        let inner = self.inner.lock();
        match &inner.phase {
            EnginePhase::Closed => EngineStatus::Closed,
            _ if inner.has_failed => EngineStatus::Failed,
            EnginePhase::Running(running) if running.is_idle() => EngineStatus::Idle,
            EnginePhase::Running(_) | EnginePhase::Starting(_) | EnginePhase::Stopped => {
                EngineStatus::Active
            }
        }
    }

    /// Reads Raft, if it runs.
    pub fn with_raft<T>(
        &self,
        read: impl FnOnce(&PartitionRaft) -> T,
    ) -> Result<T, ReplicaStopped> {
        Ok(read(&self.inner.lock().running()?.raft))
    }

    /// Passes a control message or a command to Raft.
    pub fn with_raft_mut<T>(
        &self,
        input: impl FnOnce(&mut PartitionRaft) -> T,
    ) -> Result<T, ReplicaStopped> {
        self.with_locked_raft_mut(&mut self.inner.lock(), |running| input(&mut running.raft))
    }

    fn with_locked_raft_mut<T>(
        &self,
        inner: &mut EngineState,
        input: impl FnOnce(&mut RunningRaft) -> T,
    ) -> Result<T, ReplicaStopped> {
        let running = inner.running()?;
        running.detect_incomplete_log(self);
        let output = input(running);
        running.publish_leadership(self);
        self.slot.wake_urgently();
        Ok(output)
    }

    /// Waits until `check` returns a value. It fails if Raft does not run, or stops.
    pub async fn wait_for<T>(
        &self,
        mut check: impl FnMut(&PartitionRaft) -> Option<T>,
    ) -> Result<T, ReplicaStopped> {
        loop {
            let stepped = self.wait_for_next_step();
            if let Some(found) = self.with_raft(&mut check)? {
                return Ok(found);
            }
            stepped.await;
        }
    }

    /// Completes after the next step. Call it before you read the state that you wait for.
    pub fn wait_for_next_step(&self) -> impl Future<Output = ()> {
        self.stepped.notified()
    }

    /// Waits while the log is read or replaced. It fails if Raft has failed, or the replica is closed.
    pub async fn wait_until_started(&self) -> Result<(), ReplicaStopped> {
        loop {
            let stepped = self.wait_for_next_step();
            match (self.with_raft(|_| ()), self.status()) {
                // It may have started between the two checks.
                (Err(_), EngineStatus::Active | EngineStatus::Idle) => stepped.await,
                (outcome, _) => return outcome,
            }
        }
    }

    /// The vote that this replica holds, whether its Raft runs or not.
    pub fn vote(&self) -> Vote {
        let vote = self.with_raft(PartitionRaft::vote);
        vote.unwrap_or_else(|_| stored::stored_vote(&self.log, self.replica_id))
    }

    /// Whether the replica takes no part in Raft, because it is incomplete and lacks survey responses from some of the
    /// others.
    pub fn awaits_survey(&self) -> bool {
        self.log.is_incomplete() && self.inner.lock().survey.is_none()
    }

    pub fn accept_survey(&self, survey: SurveyResult) {
        let mut inner = self.inner.lock();
        inner.survey = self.log.is_incomplete().then_some(survey);
        // A Raft that starts later gets it then.
        let _ = self.with_locked_raft_mut(&mut inner, |running| running.raft.accept_survey(survey));
    }

    /// Removes the log's mark if it has made up for all its losses. Returns whether the log is complete.
    pub fn try_mark_log_complete(&self) -> bool {
        let mut inner = self.inner.lock();
        let completes = |running: &mut RunningRaft| {
            !running.raft.is_log_complete() && running.raft.try_mark_log_complete()
        };
        if self.with_locked_raft_mut(&mut inner, completes) == Ok(true) {
            self.log.mark_complete();
            inner.survey = None;
        }
        !self.log.is_incomplete()
    }

    /// Appends an entry if this replica leads in `leader_epoch`.
    pub fn propose(
        &self,
        leader_epoch: LeaderEpoch,
        data: EntryData,
    ) -> Result<AppliedReceiver, ProposeError> {
        let mut inner = self.inner.lock();
        let running = inner.running().map_err(|_| ProposeError::NotLeader)?;
        if u64::try_from(leader_epoch.0) != Ok(running.raft.vote().term) {
            return Err(ProposeError::NotLeader);
        }
        let applied = running.propose(data)?;
        self.waker.wake_by_ref();
        Ok(applied)
    }

    /// The highest log start that this leader has proposed in its term, whether it is committed or not.
    pub fn proposed_log_start(&self) -> Option<Offset> {
        self.inner.lock().running().ok()?.proposed_log_start()
    }

    /// Takes the next append of a leader's session.
    pub fn handle_append(&self, session: Arc<dyn InboundSession>, request: PartitionAppendRequest) {
        match self.inner.lock().running() {
            Ok(running) => running.inbound.push(session, request),
            Err(stopped) => return session.fail(&stopped.0),
        }
        self.waker.wake_by_ref();
    }

    /// Takes any other request. `has_live_leader` means that the links show this replica's leader to be alive.
    pub fn handle_request(
        &self,
        request: RaftRequest,
        has_live_leader: bool,
    ) -> BoxFuture<'static, Result<RaftResponse, ReplicaStopped>> {
        let (reply, response) = Responder::for_request();
        let taken = self.with_raft_mut(|raft| raft.on_request(request, has_live_leader, reply));
        let taken =
            taken.and_then(|taken| taken.map_err(|error| inbound::report_refusal(self, error)));
        Box::pin(async move {
            taken?;
            response
                .await
                .map_err(|_| ReplicaStopped::with_cause("its raft was stopped"))
        })
    }

    /// As the leader, contacts the follower soon, and sends what it lacks.
    pub fn contact_follower(&self, follower: ReplicaId) {
        if let Ok(running) = self.inner.lock().running() {
            running.followers.contact(&mut running.raft, follower);
            self.waker.wake_by_ref();
        }
    }

    /// Steps down at once. The outcome of the proposals in flight is then unknown.
    pub fn step_down(&self) {
        // A replica whose Raft does not run does not lead.
        let _ = self.with_locked_raft_mut(&mut self.inner.lock(), RunningRaft::step_down);
    }

    /// Steps down if this replica leads in a term before `term`. It keeps its own term, so that it can still vote in
    /// the later one. The responses to its next pre-vote show it the new leader.
    pub fn step_down_before(&self, term: u64) {
        let is_replaced = |raft: &PartitionRaft| raft.is_leader() && raft.vote().term < term;
        let mut inner = self.inner.lock();
        if inner.running().is_ok_and(|it| is_replaced(&it.raft)) {
            // Raft runs, so this cannot fail.
            let _ = self.with_locked_raft_mut(&mut inner, |running| running.raft.step_down());
        }
    }

    /// The followers whose broker responds, but does not run them. They count for no majority.
    pub fn absent_followers(&self) -> Vec<ReplicaId> {
        let mut inner = self.inner.lock();
        let running = inner.running();
        running.map_or_else(
            |_| Vec::new(),
            |it| it.followers.absent_followers().collect(),
        )
    }

    /// Whether the replica has got records within this time.
    pub fn had_records_within(&self, time: Duration) -> bool {
        let mut inner = self.inner.lock();
        let used_at = inner
            .running()
            .ok()
            .and_then(|it| it.writes.records_appended_at);
        used_at.is_some_and(|at| at.elapsed() < time)
    }

    /// The highest index up to `target_index` that need not wait for a follower in the `isr` or for a new copy. If that
    /// is less, the replica requests log maintenance once the wait is over.
    pub(super) fn purgeable_index(
        &self,
        target_index: u64,
        isr: &[BrokerId],
        has_new_copy: bool,
    ) -> Option<u64> {
        let mut inner = self.inner.lock();
        let running = inner.running().ok()?;
        let limit =
            running
                .followers
                .purgeable_index(&running.raft, target_index, isr, has_new_copy);
        if limit < Some(target_index) {
            // The next step sets the timer.
            self.waker.wake_by_ref();
        }
        limit
    }

    /// Stops Raft, moves on to `term` if the replica has not reached it, runs `work`, and starts Raft on the log as it
    /// is then. A caller that is cancelled does not abort the work. The result is `None` if the replica is closed, or
    /// if its storage failed.
    pub(in crate::replica) async fn run_while_stopped<T: Send + 'static>(
        self: &Arc<Self>,
        term: u64,
        work: BoxFuture<'static, T>,
    ) -> Option<T> {
        let engine = self.clone();
        let run = async move {
            let _only = engine.log_change.lock().await;
            if engine.status() == EngineStatus::Closed {
                return None;
            }
            engine.enter_phase(&mut engine.inner.lock(), EnginePhase::Stopped);
            let vote = engine.vote().skipping_to(term, engine.replica_id);
            let outcome = match stored::save_vote(&engine.log, vote).await {
                Ok(()) => Some(work.await),
                Err(_) => None,
            };
            // The work may have removed what made Raft fail.
            let mut inner = engine.inner.lock();
            inner.has_failed = false;
            inner.restarts.reset();
            engine.enter_phase(&mut inner, engine.starting_phase(Duration::ZERO));
            engine.waker.wake_by_ref();
            outcome
        };
        tokio::spawn(run).await.ok().flatten()
    }

    /// Stops Raft for good. It waits for a copy that is being installed, but not for Raft's pending writes, which a
    /// full disk may hold up for ever.
    pub async fn close(&self) {
        let _only = self.log_change.lock().await;
        self.enter_phase(&mut self.inner.lock(), EnginePhase::Closed);
    }

    fn starting_phase(&self, delay: Duration) -> EnginePhase {
        let (log, state) = (self.log.clone(), self.state.clone());
        let memory = self.replay_memory.clone();
        EnginePhase::Starting(
            start::load_raft_state(delay, self.replica_id, log, state, memory).boxed(),
        )
    }

    /// Enters a phase in which Raft does not run.
    fn enter_phase(&self, inner: &mut EngineState, phase: EnginePhase) {
        inner.phase = phase;
        let leadership = match inner.has_failed || matches!(inner.phase, EnginePhase::Closed) {
            true => PartitionLeadership::default(),
            false => leadership_from_vote(
                stored::stored_vote(&self.log, self.replica_id),
                self.replica_id,
            ),
        };
        self.state.update_leadership(|now| *now = leadership);
        self.stepped.notify_waiters();
    }

    /// If the replica led, the driver asks the others to take over (`leadership::campaign::request_take_over`).
    fn fail(&self, inner: &mut EngineState, error: &io::Error) {
        // Earlier failures no longer count if Raft has run for long, or if their damage has been repaired.
        let damaged_file = self.log.damage().map(|damage| damage.file);
        let is_other_damage = std::mem::replace(&mut inner.damaged_file, damaged_file)
            .is_some_and(|before| Some(before) != inner.damaged_file);
        if is_other_damage
            || inner
                .failed_at
                .is_some_and(|at| at.elapsed() > RESTART_MAX * 3)
        {
            inner.restarts.reset();
        }
        let delay = inner.restarts.next_delay();
        (inner.has_failed, inner.failed_at) = (true, Some(Instant::now()));
        error!(
            partition = %self.log.name(),
            replica_id = %self.replica_id,
            reason = %error,
            reopened_in_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
            "replica's raft failed and will be reopened"
        );
        self.enter_phase(inner, self.starting_phase(delay));
        self.waker.wake_by_ref();
    }

    /// Makes Raft fail as after an error of its storage, for tests.
    #[cfg(any(test, feature = "testing"))]
    pub fn inject_failure(&self) {
        let mut inner = self.inner.lock();
        if inner.running().is_ok() {
            self.fail(&mut inner, &io::Error::other("the failure was injected"));
        }
    }

    fn try_step(&self, inner: &mut EngineState) -> io::Result<()> {
        let context = &mut Context::from_waker(&self.waker);
        if let EnginePhase::Starting(loading) = &mut inner.phase
            && let Poll::Ready(stored) = loading.poll_unpin(context)
        {
            let mut raft = PartitionRaft::new(self.replica_id, stored?);
            if let Some(survey) = inner.survey {
                raft.accept_survey(survey);
            }
            inner.phase = EnginePhase::Running(Box::new(RunningRaft::new(self, raft)));
            inner.has_failed = false;
            // Only now are the uncommitted memberships known.
            self.state.run_leadership_callback();
        }
        match &mut inner.phase {
            EnginePhase::Running(running) => running.step(self, context),
            EnginePhase::Starting(_) | EnginePhase::Stopped | EnginePhase::Closed => Ok(()),
        }
    }
}

impl ShardTask for RaftEngine {
    fn step(&self) {
        let mut inner = self.inner.lock();
        if let Err(error) = self.try_step(&mut inner) {
            self.fail(&mut inner, &error);
        }
        drop(inner);
        self.stepped.notify_waiters();
    }

    fn batch_writes(&self) -> WriteBatch {
        self.log.begin_write_batch()
    }
}

impl EngineState {
    fn running(&mut self) -> Result<&mut RunningRaft, ReplicaStopped> {
        match &mut self.phase {
            EnginePhase::Running(running) => Ok(running),
            EnginePhase::Closed => Err(ReplicaStopped::with_cause("it is closed")),
            _ if self.has_failed => Err(ReplicaStopped::with_cause(
                "its raft failed and will be reopened",
            )),
            EnginePhase::Starting(_) | EnginePhase::Stopped => {
                Err(ReplicaStopped::with_cause("its log is being read"))
            }
        }
    }
}

/// What the replica `own` publishes while it holds this vote. A term beyond the range of Kafka's leader epochs cannot
/// append records.
fn leadership_from_vote(vote: Vote, own: ReplicaId) -> PartitionLeadership {
    PartitionLeadership {
        leader: vote.leader(),
        leader_epoch: LeaderEpoch::try_from(vote.term).unwrap_or(LeaderEpoch(i32::MAX)),
        is_leader: vote.leader() == Some(own),
        ready: false,
    }
}
