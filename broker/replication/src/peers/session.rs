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
use chronik_service::memory::{MemoryPool, PoolReservation};
use chronik_telemetry::metrics::RaftRpcKind;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::PeerTransport;
use super::codec::{self, InvalidPeerMessage};
use super::connection::ReplicationSession;
use super::link::PeerLink;
use super::session_window::SessionWindow;
use crate::replica::raft::entry::{PartitionAppendRequest, batch_bytes};
use crate::replica::raft::network::{OutboundSession, RaftNetworkError};
use crate::throttle::ThrottleTicket;
use crate::timer::LazyTimer;

pub struct LeaderSession {
    peers: PeerTransport,
    link: Arc<PeerLink>,
    wire: ReplicationSession,
    /// The link's, as of the last append.
    window: SessionWindow,
    /// Oldest first.
    in_flight: VecDeque<InFlightAppend>,
    in_flight_bytes: usize,
    unsent: Option<UnsentAppend>,
    pause: LazyTimer,
    /// The throttle's ticket for the last records that were sent to a learner.
    ticket: ThrottleTicket,
}

/// An append that waits for the window or for the link's budget.
struct UnsentAppend {
    append: v1::AppendEntries,
    size: usize,
    has_records: bool,
    /// When the session got it; `None` if it has no entries.
    since: Option<Instant>,
    budget: Option<BoxFuture<'static, OwnedSemaphorePermit>>,
    memory: Option<PoolReservation>,
}

struct InFlightAppend {
    size: usize,
    since: Option<Instant>,
    sent_at: Instant,
    /// Its share of the link's budget.
    _permit: Option<OwnedSemaphorePermit>,
    _catch_up_memory: Option<PoolReservation>,
}

impl LeaderSession {
    pub fn new(
        peers: PeerTransport,
        link: Arc<PeerLink>,
        wire: ReplicationSession,
    ) -> LeaderSession {
        LeaderSession {
            peers,
            window: link.session_window(),
            link,
            wire,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            unsent: None,
            pause: LazyTimer::default(),
            ticket: ThrottleTicket::default(),
        }
    }

    /// If it does not fit, the next response frees space in the window, and wakes the replica.
    fn fits_window(&self, size: usize) -> bool {
        self.window
            .allows(self.in_flight.len() + 1, self.in_flight_bytes + size)
    }

    /// Ready when no append waits to be sent.
    fn poll_flush(&mut self, context: &mut Context<'_>, is_voter: bool) -> Poll<()> {
        if (self.unsent.as_ref()).is_some_and(|unsent| !self.fits_window(unsent.size)) {
            return Poll::Pending;
        }
        let permit = match &mut self.unsent {
            Some(unsent) if unsent.has_records => {
                Some(ready!(unsent.poll_budget(&self.link, context)))
            }
            _ => None,
        };
        let Some(UnsentAppend {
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
            self.peers.metrics().record_append_sent(size);
        }
        if has_records && !is_voter {
            self.ticket = self.peers.inner.options.fill_throttle.charge(size);
        }
        self.in_flight_bytes += size;
        self.in_flight.push_back(InFlightAppend {
            size,
            since,
            sent_at: Instant::now(),
            _permit: permit,
            _catch_up_memory: memory.filter(|held| {
                held.pool().is_same_pool(&self.link.catch_up_memory) && self.window.is_near
            }),
        });
        Poll::Ready(())
    }

    /// How long the next append must wait for more entries, or a learner's for the throttle.
    fn send_delay(&self, is_voter: bool) -> Option<Duration> {
        let gathering = self.in_flight.back().and_then(|last| {
            let pause = self.window.linger(self.in_flight.len(), last.size)?;
            (pause.checked_sub(last.sent_at.elapsed())).filter(|left| !left.is_zero())
        });
        let throttle = (!is_voter).then_some(&self.peers.inner.options.fill_throttle);
        gathering.max(throttle.and_then(|throttle| throttle.ticket_delay(self.ticket)))
    }

    fn on_response(
        &mut self,
        wire_response: v1::AppendAnswer,
    ) -> Result<AppendResponse, RaftNetworkError> {
        let response = codec::outcome_from_wire(wire_response.outcome)?;
        let acked = self.in_flight.pop_front();
        let acked = acked.ok_or(InvalidPeerMessage::Missing("append"))?;
        self.in_flight_bytes -= acked.size;
        let metrics = &self.peers.inner.options.metrics;
        let is_match = matches!(response, AppendResponse::Matched(_));
        if !is_match {
            metrics.raft.appends_rejected.inc();
        }
        if let Some(since) = acked.since {
            let took = since.elapsed().as_secs_f64();
            metrics.raft.rpc(RaftRpcKind::Append).seconds.observe(took);
            if is_match {
                metrics.replication_seconds.observe(took);
            }
        }
        if !is_match {
            // The later appends share this rejection, which is no error.
            self.end_rpc_metrics();
        }
        Ok(response)
    }

    /// Ends the calls that have no response yet, as far as the metrics go. Returns their number.
    fn end_rpc_metrics(&mut self) -> u64 {
        let in_flight = self.in_flight.iter_mut().map(|append| &mut append.since);
        let open = in_flight.chain(self.unsent.iter_mut().map(|append| &mut append.since));
        open.filter_map(Option::take).count() as u64
    }

    fn record_failed_appends(&mut self) {
        let (count, appends) = (
            self.end_rpc_metrics(),
            self.peers.metrics().rpc(RaftRpcKind::Append),
        );
        appends.errors.inc_by(count);
    }
}

/// A leader that steps down, or removes the follower, abandons the appends in flight.
impl Drop for LeaderSession {
    fn drop(&mut self) {
        self.record_failed_appends();
    }
}

impl UnsentAppend {
    fn poll_budget(
        &mut self,
        link: &Arc<PeerLink>,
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

impl OutboundSession for LeaderSession {
    fn poll_ready(&mut self, context: &mut Context<'_>, is_voter: bool) -> Poll<()> {
        ready!(self.poll_flush(context, is_voter));
        if !self.fits_window(0) {
            return Poll::Pending;
        }
        while let Some(wait) = self.send_delay(is_voter) {
            ready!(self.pause.poll(context, || Instant::now() + wait));
        }
        self.pause = LazyTimer::default();
        Poll::Ready(())
    }

    fn send(&mut self, request: PartitionAppendRequest, memory: Option<PoolReservation>) {
        self.window = self.link.session_window();
        let since = (!request.entries.is_empty()).then(Instant::now);
        if since.is_some() {
            self.peers.metrics().rpc(RaftRpcKind::Append).calls.inc();
        }
        let has_records = request.entries.iter().find_map(batch_bytes).is_some();
        let (append, size) = codec::append_to_wire(self.wire.id(), request);
        let earlier = self.unsent.replace(UnsentAppend {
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
    ) -> Poll<Result<(AppendResponse, bool), RaftNetworkError>> {
        let received = ready!(self.wire.poll_response(context)).map_err(RaftNetworkError::from);
        let response =
            received.and_then(|received| Ok((self.on_response(received)?, received.has_readers)));
        Poll::Ready(response.inspect_err(|_| self.record_failed_appends()))
    }

    fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.unsent.is_none()
    }

    fn read_memory(&self) -> &MemoryPool {
        &self.link.read_memory
    }

    fn catch_up_memory(&self) -> &MemoryPool {
        &self.link.catch_up_memory
    }
}
