//! Implements openraft's network traits over the links between brokers.
//!
//! Invariants, each required by the way openraft works:
//! - a session that lost a message ends with an error, because openraft waits for answers with no timeout;
//! - a session ends when its leader steps down or its follower leaves the group. openraft would wait for the last
//!   answer, which a follower with a full disk never gives, while the session holds memory and delays purges;
//! - a heartbeat client takes one request, answers it and ends.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_service::memory::Held;
use chronik_telemetry::metrics::RpcKind;
use chronik_types::backoff::Backoff;
use chronik_types::id::{RaftGroupId, ReplicaId};
use futures::stream::{BoxStream, StreamExt, unfold};
use futures::{Stream, future::BoxFuture};
use openraft::OptionalSend;
use openraft::alias::SnapshotOf;
use openraft::entry::EntryPayload;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use v1::peer_answer::Answer;
use v1::peer_request::Request;

use super::Peers;
use super::codec::{self, Route};
use super::connection::{ReplicationSession, SessionEvent};
use super::link::{Link, LinkError};
use super::notices::Notices;
use crate::replica::raft::config::{AppendAnswer, EntryData, TypeConfig, Vote};
use crate::replica::raft::read_memory::poll_session;
use crate::replica::raft::voting::SURVEY_TERM;
use crate::throttle::Ticket;

/// Delay between two attempts to replicate to a replica that does not answer, and its upper limit.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// openraft does not report that it has closed a session, so the session checks that itself, this long after a change
/// of its group. The last answers may arrive meanwhile.
const OBSOLETE_CHECK_DELAY: Duration = Duration::from_secs(1);

type AppendResult = Result<AppendAnswer, RPCError<TypeConfig>>;

/// Creates the clients with which one replica reaches the others of its group.
#[derive(Clone)]
pub struct GroupNetwork {
    pub(super) peers: Peers,
    group: RaftGroupId,
    from: ReplicaId,
}

impl GroupNetwork {
    pub(super) fn new(peers: Peers, group: RaftGroupId, from: ReplicaId) -> Self {
        Self { peers, group, from }
    }

    pub(crate) fn client(&self, to: ReplicaId, heartbeat: bool) -> ReplicaClient {
        let route = Route {
            group: self.group,
            from: self.from,
            to,
        };
        ReplicaClient {
            peers: self.peers.clone(),
            link: self.peers.link(to.broker_id),
            route,
            heartbeat,
            filled: Ticket::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for GroupNetwork {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: ReplicaId, _node: &()) -> ReplicaClient {
        self.client(target, false)
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, _node: &()) -> ReplicaClient {
        self.client(target, true)
    }
}

/// Sends messages from one replica to another of its group.
pub struct ReplicaClient {
    peers: Peers,
    link: Arc<Link>,
    route: Route,
    /// Used for heartbeats only: they are control messages, coalesced with all others.
    heartbeat: bool,
    /// Throttle ticket of the last records sent to a replica that does not vote yet. Kept across sessions, because Raft
    /// opens one for each part of the log that it reads.
    filled: Ticket,
}

fn unreachable(error: &LinkError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

fn invalid(error: &codec::InvalidPeerMessage) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

/// The outcome of an append or a heartbeat. An error if it shows that the follower has lost entries.
fn checked(
    peers: &Peers,
    route: Route,
    outcome: Option<v1::AppendOutcome>,
    confirmed: impl FnOnce() -> Option<u64>,
) -> AppendResult {
    let outcome = codec::outcome_from_wire(outcome).map_err(|error| invalid(&error))?;
    if outcome.is_err() {
        peers.metrics().appends_rejected.inc();
    }
    let checked = peers.check_outcome(route, &outcome, confirmed);
    checked.map_err(|error| unreachable(&error))?;
    Ok(outcome)
}

impl NetStreamAppend<TypeConfig> for ReplicaClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let output: BoxStream<'s, AppendResult> = if self.heartbeat {
            Box::pin(heartbeat(self, input))
        } else {
            let replication = Replication {
                peers: &self.peers,
                link: &self.link,
                route: self.route,
                input,
                input_open: true,
                session: None,
                window: VecDeque::new(),
                window_bytes: 0,
                open_calls: 0,
                blocked: None,
                read_memory: None,
                notices: Notices::default(),
                filled: &mut self.filled,
            };
            let obsolete = Box::pin(until_obsolete(&self.peers, self.route));
            Box::pin(unfold(Some((replication, obsolete)), |state| async move {
                let (mut replication, mut obsolete) = state?;
                let result = tokio::select! {
                    biased;
                    result = replication.next() => result?,
                    () = &mut obsolete => {
                        let error = Unreachable::from_string("the session is obsolete");
                        Err(RPCError::Unreachable(error))
                    }
                };
                if result.is_err() {
                    let appends = replication.peers.metrics().rpc(RpcKind::Append);
                    appends.errors.inc_by(replication.open_calls);
                }
                let goes_on = matches!(result, Ok(Ok(_)));
                Some((result, goes_on.then_some((replication, obsolete))))
            }))
        };
        Box::pin(async move { Ok(output) })
    }
}

/// Waits until the sender no longer replicates to the receiver in the current term. A stable group needs no timer.
async fn until_obsolete(peers: &Peers, route: Route) {
    let sender = || peers.groups().replica(route.group);
    let Some(began) = sender().map(|own| own.vote().leader_id) else {
        return std::future::pending().await;
    };
    loop {
        sleep(OBSOLETE_CHECK_DELAY).await;
        // Before the check, so that no change is missed.
        let Some(change) = sender().map(|own| own.engine().next_role_change()) else {
            return;
        };
        let replicates = sender()
            .filter(|own| own.vote().leader_id == began)
            .and_then(|own| own.engine().progress())
            .is_some_and(|progress| progress.followers.iter().any(|one| one.replica == route.to));
        if !replicates {
            return;
        }
        change.await;
    }
}

fn heartbeat<'s, S>(
    client: &'s ReplicaClient,
    mut input: S,
) -> impl Stream<Item = AppendResult> + 's
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin + 'static,
{
    futures::stream::once(async move {
        let request = input.next().await?;
        let wire = Request::Heartbeat(codec::heartbeat_to_wire(&request));
        let (peers, route) = (&client.peers, client.route);
        // Read before the request, because an append may overtake its answer.
        let confirmed = peers.confirmed(route);
        let answer = client.request(RpcKind::Heartbeat, wire).await;
        peers.note_answer(route, answer.as_ref().err());
        Some(match answer {
            Ok(Answer::Heartbeat(outcome)) => checked(peers, route, Some(outcome), || confirmed),
            Ok(_) => Err(invalid(&codec::InvalidPeerMessage::Missing("heartbeat"))),
            Err(error) => Err(unreachable(&error)),
        })
    })
    .filter_map(std::future::ready)
}

/// One pipelined replication session: sends appends while the window has room, and returns the answers in order.
struct Replication<'s, S> {
    peers: &'s Peers,
    link: &'s Arc<Link>,
    route: Route,
    input: S,
    input_open: bool,
    /// Opened when there is something to send.
    session: Option<ReplicationSession>,
    /// Unanswered appends, oldest first.
    window: VecDeque<Unanswered>,
    window_bytes: usize,
    /// Appends with entries that are accepted and not answered yet.
    open_calls: u64,
    /// An append that waits for the window or for the link's budget.
    blocked: Option<Blocked>,
    /// Its share of the link's memory for reads.
    read_memory: Option<Held>,
    /// Holds no notice while an append is blocked.
    notices: Notices,
    filled: &'s mut Ticket,
}

struct Blocked {
    append: v1::AppendEntries,
    size: usize,
    has_records: bool,
    /// When Raft passed it to this session; `None` if it has no entries.
    since: Option<Instant>,
}

struct Unanswered {
    size: usize,
    since: Option<Instant>,
    sent_at: Instant,
    /// Its share of the link's budget.
    _permit: Option<OwnedSemaphorePermit>,
}

impl<S> Replication<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    /// The next answer; `None` once all input is answered.
    async fn next(&mut self) -> Option<AppendResult> {
        loop {
            if let Some(Blocked {
                size, has_records, ..
            }) = self.blocked
                && self.has_room(size)
            {
                // Appends without records are small and bypass the budget, which followers with a full disk may have
                // used up.
                let reserve = async {
                    if has_records {
                        Some(self.link.budget.take(size).await)
                    } else {
                        None
                    }
                };
                let permit = tokio::select! {
                    biased;
                    event = receive(&mut self.session) => return Some(self.answered(event)),
                    permit = reserve => permit,
                };
                if let Err(error) = self.send(permit) {
                    return Some(Err(unreachable(&error)));
                }
                continue;
            }
            let mut may_read = self.input_open && self.blocked.is_none();
            if !may_read && self.window.is_empty() {
                return None;
            }
            // Wait before reading the input, so that Raft reads the log as it is then.
            let wait = if may_read { self.wait() } else { None };
            may_read &= wait.is_none();
            let input = poll_fn(|context| {
                let (polled, held) =
                    poll_session(&self.link.reads, || self.input.poll_next_unpin(context));
                self.read_memory = held;
                polled
            });
            let request = tokio::select! {
                biased;
                event = receive(&mut self.session) => return Some(self.answered(event)),
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => None,
                request = input, if may_read => match request {
                    Some(request) => self.notices.pass(request),
                    None => {
                        self.input_open = false;
                        self.notices.take()
                    }
                },
                notice = self.notices.due() => Some(notice),
            };
            if let Some(Err(error)) = request.map(|request| self.accept(request)) {
                return Some(Err(unreachable(&error)));
            }
        }
    }

    fn has_room(&self, size: usize) -> bool {
        let limits = self.link.session_window();
        limits.holds(self.window.len() + 1, self.window_bytes + size)
    }

    /// How long the next append must wait for the throttle, or for more entries.
    fn wait(&self) -> Option<Duration> {
        let pause = self.window.back().and_then(|last| {
            let pause = self
                .link
                .session_window()
                .pause(self.window.len(), last.size)?;
            pause
                .checked_sub(last.sent_at.elapsed())
                .filter(|left| !left.is_zero())
        });
        pause.max(self.peers.fill_wait(self.route, *self.filled))
    }

    fn accept(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Result<(), LinkError> {
        if !request.entries.is_empty() {
            self.open_calls += 1;
            self.peers.metrics().rpc(RpcKind::Append).calls.inc();
        }
        let session = match &self.session {
            Some(session) => session,
            None => self.session.insert(self.link.open_session(self.route)?),
        };
        let since = (!request.entries.is_empty()).then(Instant::now);
        let has_records = request
            .entries
            .iter()
            .any(|entry| matches!(&entry.payload, EntryPayload::Normal(EntryData::Batches(_))));
        let (append, size) = codec::append_to_wire(session.id(), request);
        self.blocked = Some(Blocked {
            append,
            size,
            has_records,
            since,
        });
        Ok(())
    }

    fn send(&mut self, permit: Option<OwnedSemaphorePermit>) -> Result<(), LinkError> {
        let broken = LinkError::Broken(self.route.to.broker_id);
        let session = self.session.as_ref().ok_or(broken.clone())?;
        let blocked = self.blocked.take().ok_or(broken)?;
        self.read_memory = None;
        session.send(blocked.append, blocked.size)?;
        if blocked.since.is_some() {
            self.peers.metrics().append_sent(blocked.size);
        }
        if blocked.has_records {
            *self.filled = self.peers.charge_fill(self.route, blocked.size);
        }
        self.window_bytes = self.window_bytes.saturating_add(blocked.size);
        self.window.push_back(Unanswered {
            size: blocked.size,
            since: blocked.since,
            sent_at: Instant::now(),
            _permit: permit,
        });
        Ok(())
    }

    fn answered(&mut self, event: SessionEvent) -> AppendResult {
        let (peers, route) = (self.peers, self.route);
        match event {
            SessionEvent::Error(error) => {
                peers.note_answer(route, Some(&error));
                Err(unreachable(&error))
            }
            SessionEvent::Answer(answer) => {
                peers.note_answer(route, None);
                self.notices.set_has_readers(answer.has_readers);
                let Some(answered) = self.window.pop_front() else {
                    return Err(invalid(&codec::InvalidPeerMessage::Missing("append")));
                };
                self.window_bytes -= answered.size;
                let outcome = checked(peers, route, answer.outcome, || peers.confirmed(route))?;
                if let Some(since) = answered.since {
                    self.open_calls -= 1;
                    let (metrics, took) =
                        (&peers.inner.options.metrics, since.elapsed().as_secs_f64());
                    metrics.raft.rpc(RpcKind::Append).seconds.observe(took);
                    if outcome.is_ok() {
                        metrics.replication_seconds.observe(took);
                    }
                }
                Ok(outcome)
            }
        }
    }
}

/// The session's next event; waits forever while there is no session.
async fn receive(session: &mut Option<ReplicationSession>) -> SessionEvent {
    match session {
        Some(session) => session.receive().await,
        None => std::future::pending().await,
    }
}

impl NetVote<TypeConfig> for ReplicaClient {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let kind = if rpc.vote.leader_id.term == SURVEY_TERM {
            RpcKind::Survey
        } else {
            RpcKind::Vote
        };
        self.ask_vote(kind, Request::Vote(codec::vote_request_to_wire(&rpc)))
            .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(
            RpcKind::PreVote,
            Request::PreVote(codec::vote_request_to_wire(&rpc)),
        )
        .await
    }
}

impl ReplicaClient {
    async fn request(&self, kind: RpcKind, request: Request) -> Result<Answer, LinkError> {
        let call = self.link.request(self.route, request);
        self.peers.metrics().rpc(kind).count(call).await
    }

    async fn ask_vote(
        &self,
        kind: RpcKind,
        request: Request,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.request(kind, request).await {
            Ok(Answer::Vote(answer)) => {
                let answer =
                    codec::vote_answer_from_wire(answer).map_err(|error| invalid(&error))?;
                if kind != RpcKind::Survey {
                    self.peers
                        .metrics()
                        .vote_received(kind, answer.vote_granted);
                }
                Ok(answer)
            }
            Ok(_) => Err(invalid(&codec::InvalidPeerMessage::Missing("vote"))),
            Err(error) => Err(unreachable(&error)),
        }
    }
}

impl NetTransferLeader<TypeConfig> for ReplicaClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let wire = Request::TransferLeader(codec::transfer_to_wire(&request));
        match self.request(RpcKind::TransferLeader, wire).await {
            Ok(Answer::TransferLeader(answer)) => {
                codec::transfer_answer_from_wire(&request, answer).map_err(|error| invalid(&error))
            }
            Ok(_) => Err(invalid(&codec::InvalidPeerMessage::Missing(
                "transfer_leader",
            ))),
            Err(error) => Err(unreachable(&error)),
        }
    }
}

/// Sends no data, only the log id after which this log begins. A replica that lacks earlier entries answers with an
/// error and fetches a copy by itself. openraft then repeats the request.
impl NetSnapshot<TypeConfig> for ReplicaClient {
    type SnapshotData = bytes::Bytes;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, bytes::Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            StreamingError::Unreachable(Unreachable::from_string(error.to_string()))
        };
        let Some(last_log_id) = snapshot.meta.last_log_id else {
            return Err(failed(&codec::InvalidPeerMessage::Missing("last_log_id")));
        };
        let request = codec::SnapshotRequest { vote, last_log_id };
        let request = Request::Snapshot(codec::snapshot_to_wire(&request));
        // Wait for a disconnected peer instead of failing: openraft's delay after an error cannot be cut short.
        let ask = async {
            self.link.connection().await;
            self.request(RpcKind::Snapshot, request).await
        };
        let answer = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = ask => answer,
        };
        match answer {
            Ok(Answer::Snapshot(answer)) => match codec::vote_from_wire(answer.vote) {
                Ok(vote) => Ok(SnapshotResponse { vote }),
                Err(error) => Err(failed(&error)),
            },
            Ok(_) => Err(failed(&codec::InvalidPeerMessage::Missing("snapshot"))),
            Err(error) => Err(failed(&error)),
        }
    }
}

/// Retries a disconnected peer less and less often, since every partition retries on its own.
/// `contact::contact_follower` ends the delay when the peer is reachable again.
impl NetBackoff<TypeConfig> for ReplicaClient {
    fn backoff(&self) -> Option<openraft::network::Backoff> {
        let link = self.link.clone();
        let mut backoff = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX);
        Some(openraft::network::Backoff::new(std::iter::from_fn(
            move || {
                if link.is_connected() {
                    backoff.reset();
                }
                Some(backoff.next_delay())
            },
        )))
    }
}
