//! Tracks whether an HTTP connection waits for the server or for its client, and how much memory it may hold.
//!
//! Invariants: only time that the client takes counts: a connection is not idle while a handler works on a response. A
//! connection counts against its port's bound at all times, except while a request that has logged in is in progress.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use chronik_tls::MaybeTlsStream;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::accepting::{ConnectionSlot, EvictableConnections, SLOT_BYTES};

/// The largest buffer for reads. Also the limit for the head of a request.
pub const BUFFER_BYTES_MAX: usize = 128 * 1024;
/// A request's bytes are in the buffer for reads, which grows by doubling, and in what a handler makes of them.
const REQUEST_COPY_COUNT: usize = 3;

type PolledFrame = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// The activity and memory of one HTTP connection.
pub struct ConnectionActivity {
    active_connections: EvictableConnections,
    /// Cancelled if the connection is evicted to free memory for others.
    pub close: CancellationToken,
    state: Mutex<ActivityState>,
}

struct ActivityState {
    /// With HTTP/2, there may be several.
    busy_count: usize,
    /// Requests that have logged in, and whose responses are not complete.
    admitted_count: usize,
    last_busy: Instant,
    /// Read since the server was last done with all requests.
    received_bytes: usize,
    /// What earlier requests have made the buffer grow to.
    kept_bytes: usize,
    /// `None` while `admitted_count` is above 0.
    slot: Option<ConnectionSlot>,
}

/// Lets a handler admit its request, and is among that request's extensions. Clones share it.
#[derive(Clone)]
pub struct RequestAdmission(Arc<AdmissionState>);

struct AdmissionState {
    activity: Arc<ConnectionActivity>,
    is_admitted: AtomicBool,
}

/// Exists while the server works for a request. It is also dropped if the client cancels its request.
pub struct BusyGuard(Arc<ConnectionActivity>);

/// A connection's stream, which counts what is read from it.
pub struct CountedStream {
    stream: MaybeTlsStream,
    activity: Arc<ConnectionActivity>,
    has_grown: bool,
}

/// The body of a request, which has a deadline from the first wait for it on.
pub struct TimedRequestBody {
    body: Body,
    timeout: Duration,
    deadline: Option<Pin<Box<Sleep>>>,
    timed_out: CancellationToken,
}

/// The body of a response. Each part that the client takes counts as activity.
pub struct TrackedResponseBody {
    body: Body,
    admission: RequestAdmission,
    _busy: Option<BusyGuard>,
}

impl ConnectionActivity {
    /// The connection has a slot in `new` until its first request, and in `used` from then on.
    pub fn new(new: &EvictableConnections, used: &EvictableConnections) -> Arc<ConnectionActivity> {
        let close = CancellationToken::new();
        let state = Mutex::new(ActivityState {
            busy_count: 0,
            admitted_count: 0,
            last_busy: Instant::now(),
            received_bytes: 0,
            kept_bytes: 0,
            slot: Some(new.add(&close)),
        });
        Arc::new(ConnectionActivity {
            active_connections: used.clone(),
            close,
            state,
        })
    }

    pub fn mark_busy(self: &Arc<Self>) -> BusyGuard {
        self.update_state(|state| state.busy_count += 1);
        BusyGuard(self.clone())
    }

    /// Also makes the connection the newest of its port.
    fn update_state(&self, change: impl FnOnce(&mut ActivityState)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.slot = None;
        if state.admitted_count == 0 {
            state.slot = Some(self.active_connections.add(&self.close));
            state.update_slot_size();
        }
    }

    pub async fn until_idle_for(&self, timeout: Duration) {
        while self.last_busy().elapsed() < timeout {
            sleep_until(self.last_busy() + timeout).await;
        }
    }

    fn last_busy(&self) -> Instant {
        let state = self.state.lock();
        if state.busy_count > 0 {
            Instant::now()
        } else {
            state.last_busy
        }
    }
}

impl ActivityState {
    /// Returns whether the connection's size has changed.
    fn update_slot_size(&mut self) -> bool {
        let of_requests = self.busy_count * SLOT_BYTES + self.received_bytes * REQUEST_COPY_COUNT;
        let bytes = self.kept_bytes + of_requests;
        self.slot
            .as_mut()
            .is_some_and(|slot| slot.resize_and_evict(bytes))
    }

    fn reset_request_bytes(&mut self) {
        let buffered = std::mem::take(&mut self.received_bytes).min(BUFFER_BYTES_MAX);
        self.kept_bytes = self.kept_bytes.max(buffered);
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.update_state(|state| {
            state.busy_count -= 1;
            state.last_busy = Instant::now();
            if state.busy_count == 0 {
                state.reset_request_bytes();
            }
        });
    }
}

impl RequestAdmission {
    pub(super) fn new(activity: Arc<ConnectionActivity>) -> Self {
        Self(Arc::new(AdmissionState {
            activity,
            is_admitted: AtomicBool::new(false),
        }))
    }

    /// Call this once the request has logged in, or may do everything without a login. Until its response is complete,
    /// its connection is not evicted, and its route has to bound its memory.
    pub fn admit(&self) {
        if !self.0.is_admitted.swap(true, Ordering::Relaxed) {
            self.0
                .activity
                .update_state(|state| state.admitted_count += 1);
        }
    }

    /// Cancelling the result closes the connection.
    pub fn close_token(&self) -> CancellationToken {
        self.0.activity.close.clone()
    }
}

impl Drop for AdmissionState {
    fn drop(&mut self) {
        if *self.is_admitted.get_mut() {
            self.activity.update_state(|state| {
                state.admitted_count -= 1;
                state.reset_request_bytes();
            });
        }
    }
}

impl CountedStream {
    pub fn new(stream: MaybeTlsStream, activity: Arc<ConnectionActivity>) -> Self {
        Self {
            stream,
            activity,
            has_grown: false,
        }
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The connections that were evicted for this one free their memory only when their tasks run.
        if std::mem::take(&mut self.has_grown) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = out.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, out))?;
        self.has_grown = {
            let mut state = self.activity.state.lock();
            state.received_bytes += out.filled().len() - before;
            state.update_slot_size()
        };
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl TimedRequestBody {
    /// At the deadline, `timed_out` is cancelled and the body fails.
    pub fn new(body: Body, timeout: Duration, timed_out: CancellationToken) -> Self {
        Self {
            body,
            timeout,
            deadline: None,
            timed_out,
        }
    }
}

impl HttpBody for TimedRequestBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> PolledFrame {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.body).poll_frame(context);
        if polled.is_ready() {
            return polled;
        }
        let deadline = this
            .deadline
            .get_or_insert_with(|| Box::pin(sleep(this.timeout)));
        ready!(deadline.as_mut().poll(context));
        this.timed_out.cancel();
        Poll::Ready(Some(Err(axum::Error::new(
            "the body did not arrive in time",
        ))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl TrackedResponseBody {
    pub fn new(body: Body, admission: RequestAdmission) -> Self {
        Self {
            body,
            admission,
            _busy: None,
        }
    }
}

impl HttpBody for TrackedResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> PolledFrame {
        let busy = self.admission.0.activity.mark_busy();
        let polled = Pin::new(&mut self.body).poll_frame(context);
        self._busy = polled.is_pending().then_some(busy);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
