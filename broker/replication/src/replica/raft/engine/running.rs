//! One step of a replica whose Raft runs: passes it what has arrived, and carries out what it asks for.
//!
//! Invariant: Raft's actions are carried out in order. While the log has no memory for an append, the later ones wait.

use std::io;
use std::task::{Context, Poll};

use chronik_broker_raft::{
    DurableWrite, ProposeError, RaftAction, RaftRequest, RaftResponse, Vote,
};
use chronik_service::memory::PoolReservation;
use chronik_types::id::ReplicaId;
use chronik_types::offset::Offset;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;
use tracing::error;

use super::apply::EntryApplier;
use super::followers::FollowerSessions;
use super::inbound::InboundAppends;
use super::writes::RaftLogWriter;
use super::{AppliedReceiver, PartitionRaft, RaftEngine, leadership_from_vote};
use crate::replica::raft::entry::{ControlEntry, EntryData};
use crate::timer::LazyTimer;

/// What an active replica takes beyond an idle one, for its sessions, timers and queues.
const ACTIVE_BYTES: usize = 4 << 10;

type PendingRequest = BoxFuture<'static, (ReplicaId, RaftRequest, Option<RaftResponse>)>;

pub struct RunningRaft {
    pub raft: PartitionRaft,
    pub inbound: InboundAppends,
    pub writes: RaftLogWriter,
    pub followers: FollowerSessions,
    applier: EntryApplier,
    /// The requests that wait for their responses.
    requests: Option<FuturesUnordered<PendingRequest>>,
    /// The vote on which the published leadership is based.
    published: Option<Vote>,
    /// The last term in which this replica has proposed a log start, and the highest one of that term.
    proposed_log_start: (u64, Offset),
    /// `None` while the replica is idle.
    activity: Option<IdleTracker>,
}

struct IdleTracker {
    last: Instant,
    timer: LazyTimer,
    _memory: PoolReservation,
}

impl RunningRaft {
    pub fn new(engine: &RaftEngine, raft: PartitionRaft) -> RunningRaft {
        RunningRaft {
            raft,
            inbound: InboundAppends::default(),
            writes: RaftLogWriter::new(engine.waker.clone()),
            followers: FollowerSessions::default(),
            applier: EntryApplier::new(engine),
            requests: None,
            published: None,
            proposed_log_start: (0, Offset::ZERO),
            activity: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.activity.is_none()
    }

    pub fn propose(&mut self, data: EntryData) -> Result<AppliedReceiver, ProposeError> {
        let log_start = match data {
            EntryData::Control(ControlEntry::LogStart(offset)) => Some(offset),
            _ => None,
        };
        let log_id = self.raft.propose(data)?;
        if let Some(offset) = log_start {
            self.proposed_log_start = self.proposed_log_start.max((log_id.term, offset));
        }
        Ok(self.applier.register_proposer(log_id.index))
    }

    /// `None` unless this replica still leads in the term of the proposal. Another leader may have dropped the entry.
    pub fn proposed_log_start(&self) -> Option<Offset> {
        let (term, offset) = self.proposed_log_start;
        (self.raft.is_leader() && self.raft.vote().term == term).then_some(offset)
    }

    pub fn step_down(&mut self) {
        self.raft.step_down();
        self.applier.abandon_proposals_from(0);
    }

    /// The log may be marked as incomplete at any time, when a peer shows that the data folder has lost writes.
    pub fn detect_incomplete_log(&mut self, engine: &RaftEngine) {
        if self.raft.is_log_complete() && engine.log.is_incomplete() {
            self.step_down();
            self.raft.mark_incomplete();
        }
    }

    pub fn publish_leadership(&mut self, engine: &RaftEngine) {
        let vote = self.raft.vote();
        if self.published.replace(vote) != Some(vote) {
            let now = leadership_from_vote(vote, engine.replica_id);
            engine.state.update_leadership(|published| *published = now);
        }
    }

    pub fn step(&mut self, engine: &RaftEngine, context: &mut Context<'_>) -> io::Result<()> {
        self.detect_incomplete_log(engine);
        self.inbound.deliver(engine, &mut self.raft, context);
        self.receive_responses(context);
        self.followers
            .receive_responses(engine, &mut self.raft, context);
        let has_lease = |raft: &PartitionRaft| self.followers.have_granted_lease(engine, raft);
        self.writes.report_durable(&mut self.raft, has_lease)?;
        self.publish_leadership(engine);

        self.execute_actions(engine, context)?;
        let has_sent = self.followers.send_appends(engine, &mut self.raft, context);
        let has_applied = self.applier.apply(engine, context)?;
        self.writes.wake_when_durable_if_awaited(&self.raft);

        if self.raft.vote().is_committed && self.requests.is_none() {
            engine.slot.clear_urgent_flag();
        }
        self.quiesce_if_idle(engine, has_sent || has_applied, context);
        Ok(())
    }

    fn receive_responses(&mut self, context: &mut Context<'_>) {
        while let Some(requests) = &mut self.requests
            && let Poll::Ready(sent) = requests.poll_next_unpin(context)
        {
            match sent {
                Some((to, request, response)) => self.raft.on_response(to, request, response),
                None => self.requests = None,
            }
        }
    }

    fn execute_actions(
        &mut self,
        engine: &RaftEngine,
        context: &mut Context<'_>,
    ) -> io::Result<()> {
        while self.writes.poll_ready(context)?.is_ready()
            && let Some(action) = self.raft.next_action()
        {
            match action {
                RaftAction::Write(write) => {
                    if let DurableWrite::Truncate(index) = write {
                        self.applier.abandon_proposals_from(index);
                    }
                    self.writes.start(engine, write)?;
                }
                RaftAction::Commit(index) => {
                    engine.log.set_committed(index);
                    self.applier.advance_commit_index(index);
                }
                RaftAction::Send(to, request) => {
                    self.requests
                        .get_or_insert_default()
                        .push(send_request(engine, to, request));
                    // The next step polls it.
                    context.waker().wake_by_ref();
                }
                RaftAction::Respond(reply, response) => reply.send(engine, response),
                RaftAction::ReportLostEntries { follower, index } => {
                    error!(
                        partition = %engine.log.name(),
                        follower = follower.broker_id.0,
                        index,
                        "follower lost entries that it had confirmed: it is refilled; check its disk"
                    );
                    engine.network.report_lost_entries(follower);
                }
            }
        }
        Ok(())
    }

    /// Once nothing has happened for a while, closes the sessions and saves the state, so that a restart has nothing to
    /// apply.
    fn quiesce_if_idle(&mut self, engine: &RaftEngine, is_busy: bool, context: &mut Context<'_>) {
        if is_busy {
            let now = Instant::now();
            let new = || IdleTracker {
                last: now,
                timer: LazyTimer::default(),
                _memory: engine.active_memory.force_reserve(ACTIVE_BYTES),
            };
            self.activity.get_or_insert_with(new).last = now;
        }
        let (Some(activity), Some(idle_after)) = (&mut self.activity, engine.timing.idle_after)
        else {
            return;
        };
        while (activity.timer.poll(context, || activity.last + idle_after)).is_ready() {
            if activity.last.elapsed() < idle_after {
                continue;
            }
            if self.followers.close_idle_sessions(&self.raft) && self.raft.is_durable() {
                self.activity = None;
                self.raft.shrink();
                self.inbound.shrink();
                return self.applier.save_applied_state(engine);
            }
            activity.last = Instant::now();
        }
    }
}

fn send_request(engine: &RaftEngine, to: ReplicaId, request: RaftRequest) -> PendingRequest {
    let (response, latency) = (
        engine.network.request(to, request),
        engine.election_latency.clone(),
    );
    Box::pin(async move {
        let began = Instant::now();
        let response = response.await.ok();
        // A pre-vote writes nothing, so it says little about the other steps of an election.
        if let (RaftRequest::Vote(_), Some(_)) = (request, response) {
            latency.record_round_trip(began, Instant::now());
        }
        (to, request, response)
    })
}
