//! One step of a replica whose Raft runs: passes it what has arrived, and carries out what it asks for.
//!
//! Invariant: Raft's actions are carried out in order. While the log has no memory for an append, the later ones wait.

use std::io;
use std::task::{Context, Poll};

use chronik_broker_raft::{Action, ProposeError, Request, Response, Vote, Write};
use chronik_service::memory::Held;
use chronik_types::id::ReplicaId;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;
use tracing::error;

use super::apply::Applier;
use super::followers::Followers;
use super::inbound::Inbound;
use super::writes::Writes;
use super::{AppliedReceiver, Engine, Raft, leadership_with};
use crate::replica::raft::entry::EntryData;
use crate::timer::Timer;

/// What an active replica takes beyond an idle one, for its sessions, timers and queues.
const ACTIVE_BYTES: usize = 4 << 10;

type Sent = BoxFuture<'static, (ReplicaId, Request, Option<Response>)>;

pub struct Running {
    pub raft: Raft,
    pub inbound: Inbound,
    pub writes: Writes,
    pub followers: Followers,
    applier: Applier,
    /// The requests that wait for their responses.
    requests: Option<FuturesUnordered<Sent>>,
    /// The vote that the published leadership is of.
    published: Option<Vote>,
    /// `None` while the replica is idle.
    activity: Option<Activity>,
}

struct Activity {
    last: Instant,
    timer: Timer,
    _memory: Held,
}

impl Running {
    pub fn new(engine: &Engine, raft: Raft) -> Running {
        Running {
            raft,
            inbound: Inbound::default(),
            writes: Writes::new(engine.waker.clone()),
            followers: Followers::default(),
            applier: Applier::new(engine),
            requests: None,
            published: None,
            activity: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.activity.is_none()
    }

    pub fn propose(&mut self, data: EntryData) -> Result<AppliedReceiver, ProposeError> {
        let log_id = self.raft.propose(data)?;
        Ok(self.applier.when_applied(log_id.index))
    }

    pub fn step_down(&mut self) {
        self.raft.step_down();
        self.applier.give_up_from(0);
    }

    /// The log may be marked as incomplete at any time, when a peer shows that the data folder has lost writes.
    pub fn check_complete(&mut self, engine: &Engine) {
        if self.raft.is_complete() && engine.log.is_incomplete() {
            self.step_down();
            self.raft.mark_incomplete();
        }
    }

    pub fn publish(&mut self, engine: &Engine) {
        let vote = self.raft.vote();
        if self.published.replace(vote) != Some(vote) {
            let now = leadership_with(vote, engine.replica_id);
            engine.state.update_leadership(|published| *published = now);
        }
    }

    pub fn step(&mut self, engine: &Engine, context: &mut Context<'_>) -> io::Result<()> {
        self.check_complete(engine);
        self.inbound.deliver(engine, &mut self.raft, context);
        self.receive_responses(context);
        self.followers.receive(engine, &mut self.raft, context);
        let has_lease = |raft: &Raft| self.followers.have_granted_lease(engine, raft);
        self.writes.report_durable(&mut self.raft, has_lease)?;
        self.publish(engine);

        self.carry_out_actions(engine, context)?;
        let has_sent = self.followers.send(engine, &mut self.raft, context);
        let has_applied = self.applier.apply(engine, context)?;

        if self.raft.vote().is_committed && self.requests.is_none() {
            engine.slot.end_urgency();
        }
        self.track_activity(engine, has_sent || has_applied, context);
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

    fn carry_out_actions(&mut self, engine: &Engine, context: &mut Context<'_>) -> io::Result<()> {
        while self.writes.poll_ready(context)?.is_ready()
            && let Some(action) = self.raft.next_action()
        {
            match action {
                Action::Write(write) => {
                    if let Write::Truncate(index) = write {
                        self.applier.give_up_from(index);
                    }
                    self.writes.start(engine, write)?;
                }
                Action::Commit(index) => {
                    engine.log.set_committed(index);
                    self.applier.commit(index);
                }
                Action::Send(to, request) => {
                    self.requests
                        .get_or_insert_default()
                        .push(send(engine, to, request));
                    // The next step polls it.
                    context.waker().wake_by_ref();
                }
                Action::Respond(reply, response) => reply.send(engine, response),
                Action::ReportLostEntries { follower, index } => {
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

    /// Once nothing has happened for a while, gives up the sessions and saves the state, so that a restart has nothing
    /// to apply.
    fn track_activity(&mut self, engine: &Engine, is_busy: bool, context: &mut Context<'_>) {
        if is_busy {
            let now = Instant::now();
            let new = || Activity {
                last: now,
                timer: Timer::default(),
                _memory: engine.active_memory.count(ACTIVE_BYTES),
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
            if self.followers.close_sessions(&self.raft) && self.raft.is_durable() {
                self.activity = None;
                self.raft.shrink();
                self.inbound.shrink();
                return self.applier.save(engine);
            }
            activity.last = Instant::now();
        }
    }
}

fn send(engine: &Engine, to: ReplicaId, request: Request) -> Sent {
    let (response, pace) = (engine.network.request(to, request), engine.pace.clone());
    Box::pin(async move {
        let began = Instant::now();
        let response = response.await.ok();
        // A pre-vote writes nothing, so it says little about the other steps of an election.
        if let (Request::Vote(_), Some(_)) = (request, response) {
            pace.observe(began, Instant::now());
        }
        (to, request, response)
    })
}
