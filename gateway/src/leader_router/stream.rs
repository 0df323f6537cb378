//! One ordered bidirectional stream to a broker, shared by all client connections.
//!
//! Invariants: requests leave in the order in which `begin` finished. A request that `begin` refused was certainly not
//! sent. When the stream breaks, every request that was sent and not answered ends with an unknown outcome. The
//! stream's window bounds in-flight data.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{self, Poll};
use std::time::Duration;

use chronik_client::rpc::Channel;
use chronik_proto::PRODUCE_WINDOW_HEADER;
use chronik_types::backoff::Backoff;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status, Streaming};
use tracing::{debug, info, warn};

use super::window::{Place, Room, Window};
use crate::error::CallError;
use crate::metrics::Metrics;

/// Most requests that wait for the socket. Their bytes are bounded by the window.
const QUEUE_MAX: usize = 1024;
/// Longest wait of a request for a stream that is being opened.
const OPENING_WAIT: Duration = Duration::from_millis(500);
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// A kind of requests that have a stream of their own.
pub trait Traffic: Sized + Send + Sync + 'static {
    type Request: Send + 'static;
    type Answer: Send + 'static;
    const NAME: &'static str;

    fn open(
        channel: Channel,
        requests: Requests<Self>,
    ) -> BoxFuture<'static, Result<Response<Streaming<Self::Answer>>, Status>>;
    fn request_id(answer: &Self::Answer) -> u64;
    /// The request that makes the broker answer `request_id` now, also if the answer is no longer needed.
    fn finish(request_id: u64) -> Option<Self::Request>;
}

/// Gets an answer when it arrives, which may be long before the client can be sent it.
pub type OnArrival<T> = Box<dyn FnOnce(&<T as Traffic>::Answer) + Send>;

struct Queued<T: Traffic> {
    request: T::Request,
    /// Released when the request goes to the socket. Only for requests without an answer.
    _place: Option<Place>,
}

/// The queue, as the stream of requests to the broker.
pub struct Requests<T: Traffic> {
    queued: mpsc::Receiver<Queued<T>>,
}

impl<T: Traffic> Stream for Requests<T> {
    type Item = T::Request;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
    ) -> Poll<Option<T::Request>> {
        self.queued
            .poll_recv(context)
            .map(|queued| queued.map(|queued| queued.request))
    }
}

/// A request that the broker has not answered.
struct Unanswered<T: Traffic> {
    answer: oneshot::Sender<T::Answer>,
    on_arrival: Option<OnArrival<T>>,
    /// Held until the broker has answered, and no longer: a client that does not read its
    /// answers must not hold up others.
    _place: Place,
}

/// One opened stream.
pub struct Session<T: Traffic> {
    /// No other stream of the gateway has the same number.
    number: u64,
    queue: mpsc::Sender<Queued<T>>,
    /// `None` once the stream has broken.
    unanswered: Mutex<Option<HashMap<u64, Unanswered<T>>>>,
    window: Window,
    /// Shared by all streams of the link, so that an id names only one request.
    next_request_id: Arc<AtomicU64>,
    /// The broker also answers requests with acks=0.
    has_receipts: bool,
    has_answered: AtomicBool,
}

enum State<T: Traffic> {
    Opening,
    Up(Arc<Session<T>>),
    Down,
}

impl<T: Traffic> Clone for State<T> {
    fn clone(&self) -> Self {
        match self {
            State::Opening => State::Opening,
            State::Up(session) => State::Up(session.clone()),
            State::Down => State::Down,
        }
    }
}

/// A stream to a broker that is reopened whenever it breaks.
pub struct Link<T: Traffic> {
    state: watch::Receiver<State<T>>,
}

/// A pending answer. Dropping it abandons the request.
pub struct Answer<T: Traffic> {
    request_id: u64,
    session: Arc<Session<T>>,
    answer: oneshot::Receiver<T::Answer>,
    answered: bool,
}

impl<T: Traffic> Link<T> {
    /// Starts the task that keeps the stream open until `stop`. `bytes_max`: most bytes
    /// under way, unless the broker allows less. `streams` numbers the streams of all links.
    pub fn start(
        broker_id: i32,
        channel: Channel,
        bytes_max: usize,
        streams: Arc<AtomicU64>,
        metrics: Arc<Metrics>,
        stop: CancellationToken,
    ) -> Self {
        let (sender, state) = watch::channel(State::Opening);
        let keeper = Keeper {
            broker_id,
            channel,
            bytes_max,
            streams,
            next_request_id: Arc::new(AtomicU64::new(1)),
            state: sender,
            metrics,
            warned: false,
        };
        tokio::spawn(keeper.run(stop));
        Self { state }
    }

    /// Whether a request can be sent now, or may be as soon as the first attempt to connect is over.
    pub fn is_usable(&self) -> bool {
        !matches!(*self.state.borrow(), State::Down)
    }

    /// Whether any answer has arrived since the last call.
    pub fn take_has_answered(&self) -> bool {
        match &*self.state.borrow() {
            State::Up(session) => session.has_answered.swap(false, Ordering::Relaxed),
            State::Opening | State::Down => false,
        }
    }

    /// The open stream. Waits while it is being opened.
    pub async fn session(&self) -> Result<Arc<Session<T>>, CallError> {
        let unreachable = CallError::Unreachable("broker");
        let mut state = self.state.clone();
        let settled = timeout(
            OPENING_WAIT,
            state.wait_for(|state| !matches!(state, State::Opening)),
        );
        match settled.await {
            Ok(Ok(state)) => match &*state {
                State::Up(session) => Ok(session.clone()),
                State::Opening | State::Down => Err(unreachable),
            },
            Ok(Err(_)) | Err(_) => Err(unreachable),
        }
    }

    /// Queues the request that `make` returns for a request id. Waits while the broker is behind.
    pub async fn begin(
        &self,
        size_bytes: usize,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<Answer<T>, CallError> {
        let session = self.session().await?;
        session.begin(size_bytes, Vec::new(), None, make).await
    }

    /// Makes the broker answer a request now, with what it has.
    pub fn finish(&self, request_id: u64) {
        let State::Up(session) = self.state.borrow().clone() else {
            return;
        };
        session.finish(request_id);
    }
}

impl<T: Traffic> Session<T> {
    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn has_receipts(&self) -> bool {
        self.has_receipts
    }

    /// Whether a partition has not answered for a while.
    pub fn is_slow(&self, raft_group_id: u64) -> bool {
        self.window.is_slow(raft_group_id)
    }

    /// Takes a partition's room for a request that also goes to others. `None`: send this partition's records alone.
    pub fn shared_room(&self, raft_group_id: u64, bytes: usize) -> Option<Room> {
        self.window.shared_room(raft_group_id, bytes)
    }

    /// A partition's room for a request that goes to no other. Waits while the partition is behind.
    pub async fn room(&self, raft_group_id: u64, bytes: usize) -> Result<Room, CallError> {
        let room = self.window.room(raft_group_id, bytes).await;
        room.map_err(|_| CallError::Unreachable("broker"))
    }

    /// Queues the request that `make` returns for a request id. `rooms`: what it has taken in its partitions. Waits
    /// while the broker is behind.
    pub async fn begin(
        self: Arc<Self>,
        size_bytes: usize,
        rooms: Vec<Room>,
        on_arrival: Option<OnArrival<T>>,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<Answer<T>, CallError> {
        let unreachable = CallError::Unreachable("broker");
        let entered = self.window.enter(size_bytes, rooms).await;
        let place = entered.map_err(|_| unreachable.clone())?;
        let slot = self.queue.reserve().await;
        let slot = slot.map_err(|_| unreachable.clone())?;
        let request_id = self.next_request_id();
        let (sender, answer) = oneshot::channel();
        {
            let mut unanswered = self.lock_unanswered();
            let Some(unanswered) = unanswered.as_mut() else {
                return Err(unreachable);
            };
            let request = Unanswered {
                answer: sender,
                on_arrival,
                _place: place,
            };
            unanswered.insert(request_id, request);
            slot.send(Queued {
                request: make(request_id),
                _place: None,
            });
        }
        Ok(Answer {
            request_id,
            session: self.clone(),
            answer,
            answered: false,
        })
    }

    /// Queues a request that gets no answer.
    pub async fn send_only(
        &self,
        size_bytes: usize,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<(), CallError> {
        let unreachable = CallError::Unreachable("broker");
        let entered = self.window.enter(size_bytes, Vec::new()).await;
        let place = entered.map_err(|_| unreachable.clone())?;
        let slot = self.queue.reserve().await.map_err(|_| unreachable)?;
        slot.send(Queued {
            request: make(self.next_request_id()),
            _place: Some(place),
        });
        Ok(())
    }

    fn finish(&self, request_id: u64) {
        if let Some(request) = T::finish(request_id) {
            // If the queue is full, the broker answers at its own deadline.
            let _ = self.queue.try_send(Queued {
                request,
                _place: None,
            });
        }
    }

    fn next_request_id(&self) -> u64 {
        self.next_request_id.fetch_add(1, Ordering::Relaxed)
    }

    fn lock_unanswered(&self) -> MutexGuard<'_, Option<HashMap<u64, Unanswered<T>>>> {
        self.unanswered.lock()
    }

    fn answered(&self, answer: T::Answer) {
        self.has_answered.store(true, Ordering::Relaxed);
        let request_id = T::request_id(&answer);
        let request = self
            .lock_unanswered()
            .as_mut()
            .and_then(|unanswered| unanswered.remove(&request_id));
        if let Some(request) = request {
            if let Some(on_arrival) = request.on_arrival {
                on_arrival(&answer);
            }
            // The client may have disconnected.
            let _ = request.answer.send(answer);
        }
    }
}

impl<T: Traffic> Answer<T> {
    pub async fn wait(&mut self) -> Result<T::Answer, CallError> {
        let answer = (&mut self.answer).await;
        self.answered = true;
        answer.map_err(|_| CallError::UnknownOutcome("the stream to the broker broke".to_owned()))
    }

    pub fn request_id(&self) -> u64 {
        self.request_id
    }
}

impl<T: Traffic> Drop for Answer<T> {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        self.session.finish(self.request_id);
    }
}

/// The task behind a link.
struct Keeper<T: Traffic> {
    broker_id: i32,
    channel: Channel,
    bytes_max: usize,
    /// Streams opened so far, over all links.
    streams: Arc<AtomicU64>,
    next_request_id: Arc<AtomicU64>,
    state: watch::Sender<State<T>>,
    metrics: Arc<Metrics>,
    warned: bool,
}

impl<T: Traffic> Keeper<T> {
    async fn run(mut self, stop: CancellationToken) {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let since = Instant::now();
            let opened = tokio::select! {
                opened = self.session() => opened,
                () = stop.cancelled() => break,
            };
            // Reopen a broken stream at once. If it did not open or did not last, pause first.
            if opened && since.elapsed() > BACKOFF_MAX {
                backoff.reset();
                self.state.send_replace(State::Opening);
                continue;
            }
            self.state.send_replace(State::Down);
            tokio::select! {
                () = sleep(backoff.next_delay()) => {}
                () = stop.cancelled() => break,
            }
        }
        self.close();
    }

    /// Opens the stream and serves it until it breaks. Returns whether it was open.
    async fn session(&mut self) -> bool {
        let (queue, queued) = mpsc::channel::<Queued<T>>(QUEUE_MAX);
        let requests = Requests { queued };
        let open = timeout(OPEN_TIMEOUT, T::open(self.channel.clone(), requests)).await;
        let (headers, mut answers) = match open {
            Ok(Ok(response)) => {
                let (headers, answers, _) = response.into_parts();
                (headers, answers)
            }
            Ok(Err(status)) => return self.failed(status.message()),
            Err(_) => return self.failed("not opened in time"),
        };
        // Brokers that announce their window also answer requests with acks=0.
        let announced = headers.get(PRODUCE_WINDOW_HEADER);
        let announced: Option<usize> =
            announced.and_then(|bytes| bytes.to_str().ok()?.parse().ok());
        let bytes_max = announced.map_or(self.bytes_max, |bytes| bytes.min(self.bytes_max));
        let session = Arc::new(Session {
            number: self.streams.fetch_add(1, Ordering::Relaxed),
            queue,
            unanswered: Mutex::new(Some(HashMap::new())),
            window: Window::new(bytes_max),
            next_request_id: self.next_request_id.clone(),
            has_receipts: announced.is_some(),
            has_answered: AtomicBool::new(false),
        });
        self.state.send_replace(State::Up(session.clone()));
        self.metrics.broker_links_up.inc();
        self.warned = false;
        debug!(
            broker_id = self.broker_id,
            stream = T::NAME,
            "stream to broker is open"
        );
        let guard = Ended {
            session: session.clone(),
            metrics: self.metrics.clone(),
        };
        let why = loop {
            match answers.message().await {
                Ok(Some(answer)) => session.answered(answer),
                Ok(None) => break "ended by the broker".to_owned(),
                Err(status) => break status.message().to_owned(),
            }
        };
        drop(guard);
        self.metrics.broker_link_failures.inc();
        info!(
            broker_id = self.broker_id,
            stream = T::NAME,
            why,
            "stream to broker ended"
        );
        true
    }

    fn failed(&mut self, why: &str) -> bool {
        self.metrics.broker_link_failures.inc();
        if !self.warned {
            warn!(
                broker_id = self.broker_id,
                stream = T::NAME,
                why,
                "broker cannot be reached"
            );
            self.warned = true;
        }
        false
    }

    fn close(&self) {
        self.state.send_replace(State::Down);
    }
}

/// Cleans up a session, however it ends, also if it is cancelled.
struct Ended<T: Traffic> {
    session: Arc<Session<T>>,
    metrics: Arc<Metrics>,
}

impl<T: Traffic> Drop for Ended<T> {
    fn drop(&mut self) {
        self.metrics.broker_links_up.dec();
        // Dropping the senders ends all sent requests with an unknown outcome.
        self.session.lock_unanswered().take();
        self.session.window.close();
    }
}
