//! Tracks whether an HTTP connection waits for the server or for its client, and how much memory it may hold.
//!
//! Invariants: only time that the client takes counts: a connection is not idle while a handler works on an answer. A
//! connection counts against its port's bound at all times, except while a request that has logged in is in progress.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use chronik_tls::Stream;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::accepting::{PLACE_BYTES, Place, Silent};

/// The largest buffer for reads. Also the limit for the head of a request.
pub const BUFFER_BYTES_MAX: usize = 128 * 1024;
/// A request's bytes are in the buffer for reads, which grows by doubling, and in what a handler makes of them.
const COPIES: usize = 3;

type Polled = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// One per connection.
pub struct Activity {
    used: Silent,
    /// Cancelled if the connection has to make room for others.
    pub close: CancellationToken,
    state: Mutex<State>,
}

struct State {
    /// With HTTP/2, there may be several.
    busy_count: usize,
    /// Requests that have logged in, and whose answers are not complete.
    admitted_count: usize,
    last_busy: Instant,
    /// Read since the server was last done with all requests.
    received_bytes: usize,
    /// What earlier requests have made the buffer grow to.
    kept_bytes: usize,
    /// `None` while `admitted_count` is above 0.
    place: Option<Place>,
}

/// One request, among whose extensions it is. Clones share it.
#[derive(Clone)]
pub struct Visit(Arc<Visited>);

struct Visited {
    activity: Arc<Activity>,
    is_admitted: AtomicBool,
}

/// Exists while the server works for a request. It is also dropped if the client cancels its request.
pub struct Busy(Arc<Activity>);

/// A connection's stream, which counts what is read from it.
pub struct CountedStream {
    stream: Stream,
    activity: Arc<Activity>,
    has_grown: bool,
}

/// The body of a request, which has a deadline from the first wait for it on.
pub struct RequestBody {
    body: Body,
    timeout: Duration,
    deadline: Option<Pin<Box<Sleep>>>,
    late: CancellationToken,
}

/// The body of an answer. Each part that the client takes counts as activity.
pub struct AnswerBody {
    body: Body,
    visit: Visit,
    _busy: Option<Busy>,
}

impl Activity {
    /// The connection has a place in `new` until its first request, and in `used` from then on.
    pub fn new(new: &Silent, used: &Silent) -> Arc<Activity> {
        let close = CancellationToken::new();
        let state = Mutex::new(State {
            busy_count: 0,
            admitted_count: 0,
            last_busy: Instant::now(),
            received_bytes: 0,
            kept_bytes: 0,
            place: Some(new.add(&close)),
        });
        Arc::new(Activity {
            used: used.clone(),
            close,
            state,
        })
    }

    pub fn busy(self: &Arc<Self>) -> Busy {
        self.change(|state| state.busy_count += 1);
        Busy(self.clone())
    }

    /// Also makes the connection the newest of its port.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.place = None;
        if state.admitted_count == 0 {
            state.place = Some(self.used.add(&self.close));
            state.weigh();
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

impl State {
    /// Returns whether the connection's size has changed.
    fn weigh(&mut self) -> bool {
        let of_requests = self.busy_count * PLACE_BYTES + self.received_bytes * COPIES;
        let bytes = self.kept_bytes + of_requests;
        self.place.as_mut().is_some_and(|place| place.weigh(bytes))
    }

    fn forget_requests(&mut self) {
        let buffered = std::mem::take(&mut self.received_bytes).min(BUFFER_BYTES_MAX);
        self.kept_bytes = self.kept_bytes.max(buffered);
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.change(|state| {
            state.busy_count -= 1;
            state.last_busy = Instant::now();
            if state.busy_count == 0 {
                state.forget_requests();
            }
        });
    }
}

impl Visit {
    pub(super) fn new(activity: Arc<Activity>) -> Self {
        Self(Arc::new(Visited {
            activity,
            is_admitted: AtomicBool::new(false),
        }))
    }

    /// Call this once the request has logged in, or may do everything without a login. Until it is answered, its
    /// connection is not closed to make room, and its route has to bound its memory.
    pub fn admit(&self) {
        if !self.0.is_admitted.swap(true, Ordering::Relaxed) {
            self.0.activity.change(|state| state.admitted_count += 1);
        }
    }

    /// Cancelling the result closes the connection.
    pub fn closer(&self) -> CancellationToken {
        self.0.activity.close.clone()
    }
}

impl Drop for Visited {
    fn drop(&mut self) {
        if *self.is_admitted.get_mut() {
            self.activity.change(|state| {
                state.admitted_count -= 1;
                state.forget_requests();
            });
        }
    }
}

impl CountedStream {
    pub fn new(stream: Stream, activity: Arc<Activity>) -> Self {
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
        // The connections that have lost their places to this one free their memory only when their tasks run.
        if std::mem::take(&mut self.has_grown) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = out.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, out))?;
        self.has_grown = {
            let mut state = self.activity.state.lock();
            state.received_bytes += out.filled().len() - before;
            state.weigh()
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

impl RequestBody {
    /// At the deadline, `late` is cancelled and the body fails.
    pub fn new(body: Body, timeout: Duration, late: CancellationToken) -> Self {
        Self {
            body,
            timeout,
            deadline: None,
            late,
        }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.body).poll_frame(context);
        if polled.is_ready() {
            return polled;
        }
        let deadline = this
            .deadline
            .get_or_insert_with(|| Box::pin(sleep(this.timeout)));
        ready!(deadline.as_mut().poll(context));
        this.late.cancel();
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

impl AnswerBody {
    pub fn new(body: Body, visit: Visit) -> Self {
        Self {
            body,
            visit,
            _busy: None,
        }
    }
}

impl HttpBody for AnswerBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let busy = self.visit.0.activity.busy();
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
