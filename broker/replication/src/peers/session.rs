//! The leader's end of a replication session: sends appends while the session's window, the link's budget and the
//! throttle allow it, and returns the responses in order.
//!
//! Invariant: at most one append waits to be sent. Appends without records bypass the budget, which followers with a
//! full disk may have used up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chronik_broker_raft::AppendResponse;
use chronik_proto::v1;
use chronik_service::memory::{Held, Pool};
use chronik_telemetry::metrics::RpcKind;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::Peers;
use super::codec::{self, InvalidPeerMessage};
use super::connection::ReplicationSession;
use super::link::Link;
use crate::replica::raft::entry::{AppendRequest, batch_bytes};
use crate::replica::raft::network::{NetworkError, OutboundSession};
use crate::throttle::Ticket;
use crate::timer::Timer;

pub struct Session {
    peers: Peers,
    link: Arc<Link>,
    wire: ReplicationSession,
    /// Oldest first.
    unanswered: VecDeque<Unanswered>,
    unanswered_bytes: usize,
    unsent: Option<Unsent>,
    pause: Timer,
    /// The throttle's ticket for the last records that were sent to a learner.
    ticket: Ticket,
}

/// An append that waits for the window or for the link's budget.
struct Unsent {
    append: v1::AppendEntries,
    size: usize,
    has_records: bool,
    /// When the session got it; `None` if it has no entries.
    since: Option<Instant>,
    budget: Option<BoxFuture<'static, OwnedSemaphorePermit>>,
    memory: Option<Held>,
}

struct Unanswered {
    size: usize,
    since: Option<Instant>,
    sent_at: Instant,
    /// Its share of the link's budget.
    _permit: Option<OwnedSemaphorePermit>,
    _catch_up_memory: Option<Held>,
}

impl Session {
    pub fn new(peers: Peers, link: Arc<Link>, wire: ReplicationSession) -> Session {
        Session {
            peers,
            link,
            wire,
            unanswered: VecDeque::new(),
            unanswered_bytes: 0,
            unsent: None,
            pause: Timer::default(),
            ticket: Ticket::default(),
        }
    }

    /// If not, the next response makes room, and wakes the replica.
    fn has_room(&self, size: usize) -> bool {
        let window = self.link.session_window();
        window.holds(self.unanswered.len() + 1, self.unanswered_bytes + size)
    }

    /// Ready when no append waits to be sent.
    fn poll_flush(&mut self, context: &mut Context<'_>, is_voter: bool) -> Poll<()> {
        if (self.unsent.as_ref()).is_some_and(|unsent| !self.has_room(unsent.size)) {
            return Poll::Pending;
        }
        let permit = match &mut self.unsent {
            Some(unsent) if unsent.has_records => {
                Some(ready!(unsent.poll_budget(&self.link, context)))
            }
            _ => None,
        };
        let Some(Unsent {
            append,
            size,
            has_records,
            since,
            memory,
            ..
        }) = self.unsent.take()
        else {
            return Poll::Ready(());
        };
        // This fails only if the connection closes, and then `poll_response` reports that.
        let _ = self.wire.send(append, size);
        if since.is_some() {
            self.peers.metrics().append_sent(size);
        }
        if has_records && !is_voter {
            self.ticket = self.peers.inner.options.fill_throttle.charge(size);
        }
        self.unanswered_bytes += size;
        self.unanswered.push_back(Unanswered {
            size,
            since,
            sent_at: Instant::now(),
            _permit: permit,
            _catch_up_memory: memory.filter(|held| {
                held.pool().is(&self.link.catch_up) && self.link.session_window().is_near
            }),
        });
        Poll::Ready(())
    }

    /// How long the next append must wait for more entries, or a learner's for the throttle.
    fn wait(&self, is_voter: bool) -> Option<Duration> {
        let gathering = self.unanswered.back().and_then(|last| {
            let pause = (self.link.session_window()).pause(self.unanswered.len(), last.size)?;
            (pause.checked_sub(last.sent_at.elapsed())).filter(|left| !left.is_zero())
        });
        let throttle = (!is_voter).then_some(&self.peers.inner.options.fill_throttle);
        gathering.max(throttle.and_then(|throttle| throttle.wait(self.ticket)))
    }

    fn answered(&mut self, answer: v1::AppendAnswer) -> Result<AppendResponse, NetworkError> {
        let response = codec::outcome_from_wire(answer.outcome)?;
        let answered = self.unanswered.pop_front();
        let answered = answered.ok_or(InvalidPeerMessage::Missing("append"))?;
        self.unanswered_bytes -= answered.size;
        let metrics = &self.peers.inner.options.metrics;
        let is_match = matches!(response, AppendResponse::Matched(_));
        if !is_match {
            metrics.raft.appends_rejected.inc();
        }
        if let Some(since) = answered.since {
            let took = since.elapsed().as_secs_f64();
            metrics.raft.rpc(RpcKind::Append).seconds.observe(took);
            if is_match {
                metrics.replication_seconds.observe(took);
            }
        }
        if !is_match {
            // The later appends share this rejection, which is no error.
            self.end_calls();
        }
        Ok(response)
    }

    /// Ends the calls that have no response yet, as far as the metrics go. Returns their number.
    fn end_calls(&mut self) -> u64 {
        let unanswered = self.unanswered.iter_mut().map(|append| &mut append.since);
        let open = unanswered.chain(self.unsent.iter_mut().map(|append| &mut append.since));
        open.filter_map(Option::take).count() as u64
    }

    fn count_errors(&mut self) {
        let (count, appends) = (self.end_calls(), self.peers.metrics().rpc(RpcKind::Append));
        appends.errors.inc_by(count);
    }
}

/// A leader that steps down, or removes the follower, gives up on the appends in flight.
impl Drop for Session {
    fn drop(&mut self) {
        self.count_errors();
    }
}

impl Unsent {
    fn poll_budget(
        &mut self,
        link: &Arc<Link>,
        context: &mut Context<'_>,
    ) -> Poll<OwnedSemaphorePermit> {
        if self.budget.is_none()
            && let Some(permit) = link.budget.try_take(self.size)
        {
            return Poll::Ready(permit);
        }
        let (link, size) = (link.clone(), self.size);
        let take = || async move { link.budget.take(size).await }.boxed();
        self.budget.get_or_insert_with(take).poll_unpin(context)
    }
}

impl OutboundSession for Session {
    fn poll_ready(&mut self, context: &mut Context<'_>, is_voter: bool) -> Poll<()> {
        ready!(self.poll_flush(context, is_voter));
        if !self.has_room(0) {
            return Poll::Pending;
        }
        while let Some(wait) = self.wait(is_voter) {
            ready!(self.pause.poll(context, || Instant::now() + wait));
        }
        self.pause = Timer::default();
        Poll::Ready(())
    }

    fn send(&mut self, request: AppendRequest, memory: Option<Held>) {
        let since = (!request.entries.is_empty()).then(Instant::now);
        if since.is_some() {
            self.peers.metrics().rpc(RpcKind::Append).calls.inc();
        }
        let has_records = request.entries.iter().find_map(batch_bytes).is_some();
        let (append, size) = codec::append_to_wire(self.wire.id(), request);
        let earlier = self.unsent.replace(Unsent {
            append,
            size,
            has_records,
            since,
            budget: None,
            memory,
        });
        assert!(earlier.is_none(), "the session was not ready");
    }

    fn poll_response(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<(AppendResponse, bool), NetworkError>> {
        let answer = ready!(self.wire.poll_answer(context)).map_err(NetworkError::from);
        let response = answer.and_then(|answer| Ok((self.answered(answer)?, answer.has_readers)));
        Poll::Ready(response.inspect_err(|_| self.count_errors()))
    }

    fn is_idle(&self) -> bool {
        self.unanswered.is_empty() && self.unsent.is_none()
    }

    fn read_memory(&self) -> &Pool {
        &self.link.reads
    }

    fn catch_up_memory(&self) -> &Pool {
        &self.link.catch_up
    }
}
