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

use chronik_broker_raft::{AppendResponse, Due, Request, Response, SnapshotResponse};
use chronik_service::memory::Held;
use chronik_storage::LogEntry;
use chronik_types::backoff::Backoff;
use chronik_types::id::{BrokerId, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, Sleep, sleep};
use tracing::debug;

use super::{Engine, Raft};
use crate::replica::raft::entry::{Entry, batch_bytes};
use crate::replica::raft::network::{NetworkError, OutboundSession};
use crate::replica::raft::stored;
use crate::timer::Timer;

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
pub struct Followers {
    term: u64,
    /// In the order of `Raft::followers`.
    all: Vec<Follower>,
    held_purge: Option<HeldPurge>,
    /// No follower holds back a purge up to this index any more.
    released_purge: Option<u64>,
}

/// A purge up to `index` waits, at most until the timer is ready.
struct HeldPurge {
    index: u64,
    is_for_copy: bool,
    timer: Timer,
}

struct Follower {
    id: ReplicaId,
    link: Link,
    retries: Backoff,
    /// The last session ended with `NetworkError::Absent`, and no later one has had a response.
    is_absent: bool,
    /// When it last accepted an append, unless a session has failed since.
    matched_at: Option<Instant>,
}

enum Link {
    Closed,
    Pausing(Pin<Box<Sleep>>),
    Opening(BoxFuture<'static, Box<dyn OutboundSession>>),
    Open(Session),
    /// It follows an open session, so that nothing is repeated while the broker is not connected.
    AskingForSnapshot(Request, BoxFuture<'static, Result<Response, NetworkError>>),
}

struct Session {
    network: Box<dyn OutboundSession>,
    reading: Option<stored::Reading>,
    commit_timer: Timer,
    /// The last entries that were sent have a few records each.
    is_after_small_entries: bool,
    /// Consumers wait for records at the follower.
    has_readers: bool,
}

impl Followers {
    pub fn receive(&mut self, engine: &Engine, raft: &mut Raft, context: &mut Context<'_>) {
        self.track(raft);
        for follower in &mut self.all {
            let was_absent = follower.is_absent;
            follower.receive(engine, raft, context);
            if follower.is_absent != was_absent {
                engine.state.notify_observer();
            }
        }
        if let Some(mut held) = self.held_purge.take() {
            let (index, is_for_copy) = (held.index, held.is_for_copy);
            let deadline = || {
                Instant::now()
                    + if is_for_copy {
                        COPY_HOLD_MAX
                    } else {
                        FOLLOWER_HOLD_MAX
                    }
            };
            let is_needed = is_for_copy || self.least_matched(raft, index, |_| true) < Some(index);
            if is_needed && held.timer.poll(context, deadline).is_pending() {
                self.held_purge = Some(held);
            } else {
                self.released_purge = Some(index);
                engine.state.upkeep.request();
            }
        }
    }

    /// Returns whether anything was sent.
    pub fn send(&mut self, engine: &Engine, raft: &mut Raft, context: &mut Context<'_>) -> bool {
        self.track(raft);
        let mut has_sent = false;
        for follower in &mut self.all {
            while follower.poll_send(engine, raft, context).is_ready() {
                has_sent = true;
            }
        }
        has_sent
    }

    /// Makes the followers those of Raft.
    fn track(&mut self, raft: &Raft) {
        if std::mem::replace(&mut self.term, raft.vote().term) != self.term {
            self.all.clear();
        }
        let wanted = || raft.followers().map(|follower| follower.replica);
        if !wanted().eq(self.all.iter().map(|follower| follower.id)) {
            let mut before = std::mem::take(&mut self.all);
            let follower = |id| match before.iter().position(|known| known.id == id) {
                Some(position) => before.swap_remove(position),
                None => Follower::new(id),
            };
            self.all = wanted().map(follower).collect();
        }
    }

    /// Appends that are under way make contact by themselves, or fail.
    pub fn contact(&mut self, raft: &mut Raft, id: ReplicaId) {
        self.track(raft);
        let Some(follower) = self.all.iter_mut().find(|follower| follower.id == id) else {
            return;
        };
        match &follower.link {
            Link::Open(session) if !session.is_idle() => return,
            Link::Pausing(_) => follower.link = Link::Closed,
            _ => {}
        }
        raft.probe(id);
    }

    /// Closes the sessions that have nothing under way and nothing due. Returns whether none is left open.
    pub fn close_sessions(&mut self, raft: &Raft) -> bool {
        for follower in &mut self.all {
            let is_idle = matches!(&follower.link, Link::Open(session) if session.is_idle());
            if is_idle && raft.due(follower.id).is_none() {
                follower.link = Link::Closed;
            }
        }
        !self.all.iter().any(Follower::is_open)
    }

    /// Whether a majority has accepted an append of this leader, and their brokers have answered pings ever since. They
    /// have then had no reason to elect another one. No promise for acks=all rests on this.
    pub fn have_granted_lease(&self, engine: &Engine, raft: &Raft) -> bool {
        let follows = |follower: &Follower| {
            let since =
                (engine.network).answering_since(follower.id.broker_id, engine.timing.lease);
            since.is_some() && follower.matched_at >= since
        };
        raft.is_leader()
            && raft.membership().has_quorum(|voter| {
                voter == engine.replica_id
                    || self.all.iter().any(|it| it.id == voter && follows(it))
            })
    }

    pub fn absent(&self) -> impl Iterator<Item = ReplicaId> {
        let absent = self.all.iter().filter(|follower| follower.is_absent);
        absent.map(|follower| follower.id)
    }

    /// Retention may delete up to the high watermark, which any follower can be a moment behind. Without a short wait,
    /// that follower would have to stop its Raft for a copy.
    pub fn purgeable(
        &mut self,
        raft: &Raft,
        wanted: u64,
        isr: &[BrokerId],
        has_new_copy: bool,
    ) -> Option<u64> {
        self.track(raft);
        let matched = self.least_matched(raft, wanted, |id| isr.contains(&id.broker_id));
        let limit = (matched.filter(|_| !has_new_copy)).max(self.released_purge.min(Some(wanted)));
        if limit < Some(wanted) {
            self.held_purge.get_or_insert(HeldPurge {
                index: wanted,
                is_for_copy: has_new_copy,
                timer: Timer::default(),
            });
        }
        limit
    }

    /// The last entry up to `index` that all followers have which count and are being served.
    fn least_matched(
        &self,
        raft: &Raft,
        index: u64,
        counts: impl Fn(ReplicaId) -> bool,
    ) -> Option<u64> {
        let followers = raft.followers().zip(&self.all);
        let served = followers.filter(|(_, it)| it.is_open() && counts(it.id));
        let matched = served.map(|(progress, _)| progress.matched);
        matched.fold(Some(index), Option::min)
    }
}

impl Follower {
    fn new(id: ReplicaId) -> Follower {
        Follower {
            id,
            link: Link::Closed,
            retries: Backoff::new(RETRY_MIN, RETRY_MAX),
            is_absent: false,
            matched_at: None,
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.link, Link::Open(_))
    }

    fn receive(&mut self, engine: &Engine, raft: &mut Raft, context: &mut Context<'_>) {
        while let Link::Open(session) = &mut self.link
            && let Poll::Ready(result) = session.network.poll_response(context)
        {
            self.is_absent = result == Err(NetworkError::Absent);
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
                    if !is_repeat || !matches!(raft.due(self.id), Some(Due::Entries(_))) {
                        self.retries.reset();
                    }
                    self.matched_at = Some(Instant::now());
                }
                AppendResponse::Conflict(_) => self.link = Link::Closed,
                AppendResponse::HigherVote(_) => self.pause(),
            }
        }
        if let Link::AskingForSnapshot(request, response) = &mut self.link
            && let Poll::Ready(response) = response.poll_unpin(context)
        {
            self.is_absent = response == Err(NetworkError::Absent);
            raft.on_response(self.id, *request, response.clone().ok());
            match response {
                Ok(Response::Snapshot(SnapshotResponse::NotNeeded(_))) => self.link = Link::Closed,
                _ => self.pause(),
            }
        }
    }

    /// Ready after it has sent something.
    fn poll_send(
        &mut self,
        engine: &Engine,
        raft: &mut Raft,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            match &mut self.link {
                Link::Closed if raft.due(self.id).is_none() => return Poll::Pending,
                Link::Closed => self.link = Link::Opening(engine.network.open_session(self.id)),
                Link::Pausing(pause) => {
                    ready!(pause.as_mut().poll(context));
                    self.link = Link::Closed;
                }
                Link::Opening(opening) => {
                    let session = Session::new(ready!(opening.poll_unpin(context)));
                    self.link = Link::Open(session);
                    // `receive` has to poll it.
                    context.waker().wake_by_ref();
                }
                Link::Open(session) if session.is_idle() && raft.due(self.id).is_none() => {
                    return Poll::Pending;
                }
                Link::Open(session) => {
                    let is_voter = raft.membership().is_voter(self.id);
                    ready!(session.network.poll_ready(context, is_voter));
                    let (entries, memory) = match raft.due(self.id) {
                        None => return Poll::Pending,
                        Some(Due::Probe) => (Vec::new(), None),
                        Some(Due::CommitIndex) => {
                            ready!(session.poll_commit_delay(engine, context));
                            (Vec::new(), None)
                        }
                        Some(Due::Entries(range)) => {
                            match ready!(session.poll_read(engine, range, context)) {
                                Ok(read) => read,
                                Err(error) => {
                                    self.fail(engine, raft, &error);
                                    continue;
                                }
                            }
                        }
                        Some(Due::Snapshot(request)) => {
                            self.ask_for_snapshot(engine, raft, Request::Snapshot(request));
                            context.waker().wake_by_ref();
                            continue;
                        }
                    };
                    (session.network).send(raft.send_append(self.id, entries), memory);
                    return Poll::Ready(());
                }
                Link::AskingForSnapshot(..) => return Poll::Pending,
            }
        }
    }

    fn ask_for_snapshot(&mut self, engine: &Engine, raft: &mut Raft, request: Request) {
        raft.probe(self.id);
        self.link = Link::AskingForSnapshot(request, engine.network.request(self.id, request));
    }

    fn fail(&mut self, engine: &Engine, raft: &mut Raft, error: &dyn std::error::Error) {
        debug!(partition = %engine.log.name(), follower = %self.id, %error, "replication failed, will retry");
        raft.probe(self.id);
        self.pause();
    }

    fn pause(&mut self) {
        self.matched_at = None;
        self.link = Link::Pausing(Box::pin(sleep(self.retries.next_delay())));
    }
}

impl Session {
    fn new(network: Box<dyn OutboundSession>) -> Session {
        Session {
            network,
            reading: None,
            commit_timer: Timer::default(),
            is_after_small_entries: false,
            has_readers: false,
        }
    }

    fn is_idle(&self) -> bool {
        self.network.is_idle() && self.reading.is_none()
    }

    fn poll_commit_delay(&mut self, engine: &Engine, context: &mut Context<'_>) -> Poll<()> {
        if self.has_readers || !self.is_after_small_entries {
            return Poll::Ready(());
        }
        let deadline = || engine.slot.shared_deadline(COMMIT_DELAY_MAX);
        self.commit_timer.poll(context, deadline)
    }

    /// The first entries of `range`.
    fn poll_read(
        &mut self,
        engine: &Engine,
        range: Range<u64>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(Vec<Entry>, Option<Held>)>> {
        let first_index = range.start;
        let (entries, memory) = ready!(self.poll_stored(engine, range, context))?;
        if entries.first().map(|entry| entry.index) != Some(first_index) {
            return Poll::Ready(Err(stored::invalid(
                "the follower confirmed entries that were not sent",
            )));
        }
        let decode = |entry| stored::decode(entry, &engine.state.traces);
        let entries: Vec<Entry> = entries.into_iter().map(decode).collect::<io::Result<_>>()?;
        let is_small = |entry| batch_bytes(entry).is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
        self.is_after_small_entries = entries.iter().all(is_small);
        // These entries carry the commit index.
        self.commit_timer = Timer::default();
        Poll::Ready(Ok((entries, memory)))
    }

    /// Entries from memory count too: the log may evict them while they wait to be sent.
    fn poll_stored(
        &mut self,
        engine: &Engine,
        range: Range<u64>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(Vec<LogEntry>, Option<Held>)>> {
        let mut pool = self.network.read_memory();
        if self.reading.is_none() {
            match stored::read_cached(&engine.log, &range) {
                // Their append waits for memory, and wakes the replica when the log has them.
                Some(entries) if entries.is_empty() => return Poll::Pending,
                Some(entries) => {
                    let bytes = stored::size_bytes(&entries);
                    if bytes <= SMALL_BYTES_MAX {
                        return Poll::Ready(Ok((entries, None)));
                    } else if let Some(memory) = pool.try_take(bytes) {
                        return Poll::Ready(Ok((entries, Some(memory))));
                    }
                }
                None => pool = self.network.catch_up_memory(),
            }
        }
        let read = || stored::read(engine.log.clone(), pool.clone(), range).boxed();
        let read = ready!(self.reading.get_or_insert_with(read).poll_unpin(context));
        self.reading = None;
        Poll::Ready(read.map(|(entries, memory)| (entries, Some(memory))))
    }
}
