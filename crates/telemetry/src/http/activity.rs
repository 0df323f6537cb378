//! Tracks whether an HTTP connection waits for the server or for its client.
//!
//! Invariant: only time that the client takes counts: a connection is not idle while a handler works on an answer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::accepting::{Place, Silent};

type Polled = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// One per connection.
pub struct Activity {
    idle: Silent,
    /// Cancelled if the connection has to make room for others.
    pub close: CancellationToken,
    state: Mutex<State>,
}

struct State {
    /// With HTTP/2, there may be several.
    busy_count: usize,
    last_busy: Instant,
    /// `None` while the server is busy.
    place: Option<Place>,
}

/// Exists while the server works for the connection. It is also dropped if the client cancels its request.
pub struct Busy(Arc<Activity>);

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
    activity: Arc<Activity>,
    _busy: Option<Busy>,
}

impl Activity {
    /// The connection has a place in `new` until its first request, and in `idle` between requests.
    pub fn new(new: &Silent, idle: &Silent) -> Arc<Activity> {
        let close = CancellationToken::new();
        let state = Mutex::new(State {
            busy_count: 0,
            last_busy: Instant::now(),
            place: Some(new.add(&close)),
        });
        Arc::new(Activity {
            idle: idle.clone(),
            close,
            state,
        })
    }

    pub fn busy(self: &Arc<Self>) -> Busy {
        let mut state = self.state.lock();
        state.busy_count += 1;
        state.place = None;
        Busy(self.clone())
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

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.busy_count -= 1;
        state.last_busy = Instant::now();
        if state.busy_count == 0 {
            state.place = Some(self.0.idle.add(&self.0.close));
        }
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
    pub fn new(body: Body, activity: Arc<Activity>) -> Self {
        Self {
            body,
            activity,
            _busy: None,
        }
    }
}

impl HttpBody for AnswerBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let busy = self.activity.busy();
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
