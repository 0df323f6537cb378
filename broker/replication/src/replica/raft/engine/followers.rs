//! A leader's sessions with its followers: sends what Raft has due as fast as each session takes it, and passes the
//! responses back.
//!
//! Invariant: a session lasts no longer than the leader's term or the follower's membership. One that ends with appends
//! in flight is reported to Raft. A follower that has everything needs no timer, and neither does one whose broker is
//! not connected.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chronik_broker_raft::{
    AppendResponse, DueMessage, RaftRequest, RaftResponse, SnapshotResponse,
};
use chronik_service::memory::PoolReservation;
use chronik_storage::LogEntry;
use chronik_types::backoff::Backoff;
use chronik_types::id::{BrokerId, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, Sleep, sleep};
use tracing::debug;

use super::{PartitionRaft, RaftEngine};
use crate::replica::raft::entry::{PartitionEntry, batch_bytes};
use crate::replica::raft::network::{OutboundSession, RaftNetworkError};
use crate::replica::raft::stored;
use crate::timer::LazyTimer;

/// Delay before the next session after one has failed; doubles while they fail. A follower that needs a copy relies on
/// being asked this often.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// How long the commit of a small entry waits for an append that carries it. An append of its own doubles the messages
/// between the two brokers, and no producer waits for it.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(50);
/// A follower can free the memory of an entry only once it is committed, so that of a larger one is sent at once. Reads
/// up to this size are not counted either, so they never wait behind bulk.
const SMALL_BYTES_MAX: usize = 64 * 1024;
/// How long a purge waits for a follower in the ISR. The ISR cannot be the only limit: it does not change while the
/// controllers are down.
const FOLLOWER_HOLD_MAX: Duration = Duration::from_secs(2);
/// How long a purge waits after another replica has begun a copy. A log that keeps only a few seconds would otherwise
/// pass the end of each copy before that is installed.
pub const COPY_HOLD_MAX: Duration = Duration::from_secs(10);

/// Empty unless the replica leads.
#[derive(Default)]
pub struct FollowerSessions {
    term: u64,
    /// In the order of `PartitionRaft::followers`.
    all: Vec<FollowerReplication>,
    deferred_purge: Option<DeferredPurge>,
    /// No follower holds back a purge up to this index any more.
    released_purge: Option<u64>,
}

/// A purge up to `index` waits, at most until the timer is ready.
struct DeferredPurge {
    index: u64,
    is_for_copy: bool,
    timer: LazyTimer,
}

struct FollowerReplication {
    id: ReplicaId,
    state: SessionState,
    retries: Backoff,
    /// The last session ended with `RaftNetworkError::Absent`, and no later one has had a response.
    is_absent: bool,
    /// When it last accepted an append, unless a session has failed since.
    matched_at: Option<Instant>,
}

enum SessionState {
    Closed,
    Pausing(Pin<Box<Sleep>>),
    Opening(BoxFuture<'static, Box<dyn OutboundSession>>),
    Open(OpenSession),
    /// It follows an open session, so that nothing is repeated while the broker is not connected.
    RequestingSnapshot(
        RaftRequest,
        BoxFuture<'static, Result<RaftResponse, RaftNetworkError>>,
    ),
}

struct OpenSession {
    network: Box<dyn OutboundSession>,
    reading: Option<stored::PendingRead>,
    commit_timer: LazyTimer,
    /// The last entries that were sent have a few records each.
    is_after_small_entries: bool,
    /// Consumers wait for records at the follower.
    has_readers: bool,
}

impl FollowerSessions {
    pub fn receive_responses(
        &mut self,
        engine: &RaftEngine,
        raft: &mut PartitionRaft,
        context: &mut Context<'_>,
    ) {
        self.sync_with_raft(raft);
        for follower in &mut self.all {
            let was_absent = follower.is_absent;
            follower.receive_responses(engine, raft, context);
            if follower.is_absent != was_absent {
                engine.state.run_leadership_callback();
            }
        }
        if let Some(mut deferred) = self.deferred_purge.take() {
            let (index, is_for_copy) = (deferred.index, deferred.is_for_copy);
            let deadline = || {
                Instant::now()
                    + if is_for_copy {
                        COPY_HOLD_MAX
                    } else {
                        FOLLOWER_HOLD_MAX
                    }
            };
            let is_needed =
                is_for_copy || self.min_match_index(raft, index, |_| true) < Some(index);
            if is_needed && deferred.timer.poll(context, deadline).is_pending() {
                self.deferred_purge = Some(deferred);
            } else {
                self.released_purge = Some(index);
                engine.state.maintenance.request();
            }
        }
    }

    /// Returns whether anything was sent.
    pub fn send_appends(
        &mut self,
        engine: &RaftEngine,
        raft: &mut PartitionRaft,
        context: &mut Context<'_>,
    ) -> bool {
        self.sync_with_raft(raft);
        let mut has_sent = false;
        for follower in &mut self.all {
            while follower.poll_send(engine, raft, context).is_ready() {
                has_sent = true;
            }
        }
        has_sent
    }

    /// Adds and removes followers to match Raft's.
    fn sync_with_raft(&mut self, raft: &PartitionRaft) {
        if std::mem::replace(&mut self.term, raft.vote().term) != self.term {
            self.all.clear();
        }
        let desired = || raft.followers().map(|follower| follower.replica);
        if !desired().eq(self.all.iter().map(|follower| follower.id)) {
            let mut before = std::mem::take(&mut self.all);
            let follower = |id| match before.iter().position(|known| known.id == id) {
                Some(position) => before.swap_remove(position),
                None => FollowerReplication::new(id),
            };
            self.all = desired().map(follower).collect();
        }
    }

    /// Appends that are under way make contact by themselves, or fail.
    pub fn contact(&mut self, raft: &mut PartitionRaft, id: ReplicaId) {
        self.sync_with_raft(raft);
        let Some(follower) = self.all.iter_mut().find(|follower| follower.id == id) else {
            return;
        };
        match &follower.state {
            SessionState::Open(session) if !session.is_idle() => return,
            SessionState::Pausing(_) => follower.state = SessionState::Closed,
            _ => {}
        }
        raft.restart_probing(id);
    }

    /// Closes the sessions that have nothing under way and nothing due. Returns whether none is left open.
    pub fn close_idle_sessions(&mut self, raft: &PartitionRaft) -> bool {
        for follower in &mut self.all {
            let is_idle =
                matches!(&follower.state, SessionState::Open(session) if session.is_idle());
            if is_idle && raft.due_message(follower.id).is_none() {
                follower.state = SessionState::Closed;
            }
        }
        !self.all.iter().any(FollowerReplication::is_open)
    }

    /// Whether a majority has accepted an append of this leader, and their brokers have responded to pings ever since.
    /// They have then had no reason to elect another one. No promise for acks=all rests on this.
    pub fn have_granted_lease(&self, engine: &RaftEngine, raft: &PartitionRaft) -> bool {
        let follows = |follower: &FollowerReplication| {
            let since =
                (engine.network).responsive_since(follower.id.broker_id, engine.timing.lease);
            since.is_some() && follower.matched_at >= since
        };
        raft.is_leader()
            && raft.membership().has_quorum(|voter| {
                voter == engine.replica_id
                    || self.all.iter().any(|it| it.id == voter && follows(it))
            })
    }

    pub fn absent_followers(&self) -> impl Iterator<Item = ReplicaId> {
        let absent = self.all.iter().filter(|follower| follower.is_absent);
        absent.map(|follower| follower.id)
    }

    /// Retention may delete up to the high watermark, which any follower can be a moment behind. Without a short wait,
    /// that follower would have to stop its Raft for a copy.
    pub fn purgeable_index(
        &mut self,
        raft: &PartitionRaft,
        target_index: u64,
        isr: &[BrokerId],
        has_new_copy: bool,
    ) -> Option<u64> {
        self.sync_with_raft(raft);
        let matched = self.min_match_index(raft, target_index, |id| isr.contains(&id.broker_id));
        let limit =
            (matched.filter(|_| !has_new_copy)).max(self.released_purge.min(Some(target_index)));
        if limit < Some(target_index) {
            self.deferred_purge.get_or_insert(DeferredPurge {
                index: target_index,
                is_for_copy: has_new_copy,
                timer: LazyTimer::default(),
            });
        }
        limit
    }

    /// The highest index up to `index` that every follower has which passes `counts` and has an open session.
    fn min_match_index(
        &self,
        raft: &PartitionRaft,
        index: u64,
        counts: impl Fn(ReplicaId) -> bool,
    ) -> Option<u64> {
        let followers = raft.followers().zip(&self.all);
        let served = followers.filter(|(_, it)| it.is_open() && counts(it.id));
        let matched = served.map(|(progress, _)| progress.matched);
        matched.fold(Some(index), Option::min)
    }
}

impl FollowerReplication {
    fn new(id: ReplicaId) -> FollowerReplication {
        FollowerReplication {
            id,
            state: SessionState::Closed,
            retries: Backoff::new(RETRY_MIN, RETRY_MAX),
            is_absent: false,
            matched_at: None,
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.state, SessionState::Open(_))
    }

    fn receive_responses(
        &mut self,
        engine: &RaftEngine,
        raft: &mut PartitionRaft,
        context: &mut Context<'_>,
    ) {
        while let SessionState::Open(session) = &mut self.state
            && let Poll::Ready(result) = session.network.poll_response(context)
        {
            self.is_absent = result == Err(RaftNetworkError::Absent);
            let response;
            (response, session.has_readers) = match result {
                Ok(received) => received,
                Err(error) => return self.fail(engine, raft, &error),
            };
            let before = raft.followers().find(|it| it.replica == self.id);
            raft.on_append_response(self.id, response);
            match response {
                AppendResponse::Matched(_) => {
                    // A probe that only finds the same end again may lead to the same failure.
                    let is_repeat = before == raft.followers().find(|it| it.replica == self.id);
                    if !is_repeat
                        || !matches!(raft.due_message(self.id), Some(DueMessage::Entries(_)))
                    {
                        self.retries.reset();
                    }
                    self.matched_at = Some(Instant::now());
                }
                AppendResponse::Conflict(_) => self.state = SessionState::Closed,
                AppendResponse::HigherVote(_) => self.start_backoff(),
            }
        }
        if let SessionState::RequestingSnapshot(request, response) = &mut self.state
            && let Poll::Ready(response) = response.poll_unpin(context)
        {
            self.is_absent = response == Err(RaftNetworkError::Absent);
            raft.on_response(self.id, *request, response.clone().ok());
            match response {
                Ok(RaftResponse::Snapshot(SnapshotResponse::NotNeeded(_))) => {
                    self.state = SessionState::Closed
                }
                _ => self.start_backoff(),
            }
        }
    }

    /// Ready after it has sent something.
    fn poll_send(
        &mut self,
        engine: &RaftEngine,
        raft: &mut PartitionRaft,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            match &mut self.state {
                SessionState::Closed if raft.due_message(self.id).is_none() => {
                    return Poll::Pending;
                }
                SessionState::Closed => {
                    self.state = SessionState::Opening(engine.network.open_session(self.id))
                }
                SessionState::Pausing(pause) => {
                    ready!(pause.as_mut().poll(context));
                    self.state = SessionState::Closed;
                }
                SessionState::Opening(opening) => {
                    let session = OpenSession::new(ready!(opening.poll_unpin(context)));
                    self.state = SessionState::Open(session);
                    // `receive_responses` has to poll it.
                    context.waker().wake_by_ref();
                }
                SessionState::Open(session)
                    if session.is_idle() && raft.due_message(self.id).is_none() =>
                {
                    return Poll::Pending;
                }
                SessionState::Open(session) => {
                    let is_voter = raft.membership().is_voter(self.id);
                    ready!(session.network.poll_ready(context, is_voter));
                    let (entries, memory) = match raft.due_message(self.id) {
                        None => return Poll::Pending,
                        Some(DueMessage::Probe) => (Vec::new(), None),
                        Some(DueMessage::CommitIndex) => {
                            ready!(session.poll_commit_delay(engine, context));
                            (Vec::new(), None)
                        }
                        Some(DueMessage::Entries(range)) => {
                            match ready!(session.poll_read(engine, range, context)) {
                                Ok(read) => read,
                                Err(error) => {
                                    self.fail(engine, raft, &error);
                                    continue;
                                }
                            }
                        }
                        Some(DueMessage::Snapshot(request)) => {
                            self.send_snapshot_request(
                                engine,
                                raft,
                                RaftRequest::Snapshot(request),
                            );
                            context.waker().wake_by_ref();
                            continue;
                        }
                    };
                    (session.network).send(raft.send_append(self.id, entries), memory);
                    return Poll::Ready(());
                }
                SessionState::RequestingSnapshot(..) => return Poll::Pending,
            }
        }
    }

    fn send_snapshot_request(
        &mut self,
        engine: &RaftEngine,
        raft: &mut PartitionRaft,
        request: RaftRequest,
    ) {
        raft.restart_probing(self.id);
        self.state =
            SessionState::RequestingSnapshot(request, engine.network.request(self.id, request));
    }

    fn fail(
        &mut self,
        engine: &RaftEngine,
        raft: &mut PartitionRaft,
        error: &dyn std::error::Error,
    ) {
        debug!(partition = %engine.log.name(), follower = %self.id, %error, "replication failed, will retry");
        raft.restart_probing(self.id);
        self.start_backoff();
    }

    fn start_backoff(&mut self) {
        self.matched_at = None;
        self.state = SessionState::Pausing(Box::pin(sleep(self.retries.next_delay())));
    }
}

impl OpenSession {
    fn new(network: Box<dyn OutboundSession>) -> OpenSession {
        OpenSession {
            network,
            reading: None,
            commit_timer: LazyTimer::default(),
            is_after_small_entries: false,
            has_readers: false,
        }
    }

    fn is_idle(&self) -> bool {
        self.network.is_idle() && self.reading.is_none()
    }

    fn poll_commit_delay(&mut self, engine: &RaftEngine, context: &mut Context<'_>) -> Poll<()> {
        if self.has_readers || !self.is_after_small_entries {
            return Poll::Ready(());
        }
        let deadline = || engine.slot.shared_deadline(COMMIT_DELAY_MAX);
        self.commit_timer.poll(context, deadline)
    }

    /// The first entries of `range`.
    fn poll_read(
        &mut self,
        engine: &RaftEngine,
        range: Range<u64>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(Vec<PartitionEntry>, Option<PoolReservation>)>> {
        let first_index = range.start;
        let (entries, memory) = ready!(self.poll_stored_entries(engine, range, context))?;
        if entries.first().map(|entry| entry.index) != Some(first_index) {
            return Poll::Ready(Err(stored::invalid_data(
                "the follower confirmed entries that were not sent",
            )));
        }
        let decode = |entry| stored::decode_entry(entry, &engine.state.traces);
        let entries: Vec<PartitionEntry> =
            entries.into_iter().map(decode).collect::<io::Result<_>>()?;
        let is_small = |entry| batch_bytes(entry).is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
        self.is_after_small_entries = entries.iter().all(is_small);
        // These entries carry the commit index.
        self.commit_timer.clear();
        Poll::Ready(Ok((entries, memory)))
    }

    /// Entries from memory count too: the log may evict them while they wait to be sent.
    fn poll_stored_entries(
        &mut self,
        engine: &RaftEngine,
        range: Range<u64>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(Vec<LogEntry>, Option<PoolReservation>)>> {
        let mut pool = self.network.read_memory();
        if self.reading.is_none() {
            match stored::read_cached(&engine.log, &range) {
                // Their append waits for memory, and wakes the replica when the log has them.
                Some(entries) if entries.is_empty() => return Poll::Pending,
                Some(entries) => {
                    let bytes = stored::size_bytes(&entries);
                    if bytes <= SMALL_BYTES_MAX {
                        return Poll::Ready(Ok((entries, None)));
                    } else if let Some(memory) = pool.try_reserve(bytes) {
                        return Poll::Ready(Ok((entries, Some(memory))));
                    }
                }
                None => pool = self.network.catch_up_memory(),
            }
        }
        let read = || stored::read_entries(engine.log.clone(), pool.clone(), range).boxed();
        let read = ready!(self.reading.get_or_insert_with(read).poll_unpin(context));
        self.reading = None;
        Poll::Ready(read.map(|(entries, memory)| (entries, Some(memory))))
    }
}
