//! One ordered bidirectional stream to a broker, shared by many client connections.
//!
//! Invariants: requests leave in the order in which `begin` finished. A request that `begin` refused was certainly not
//! sent. When the stream breaks, every request that was sent and not answered ends with an unknown outcome. The
//! bundle's window bounds in-flight data.

use std::collections::HashMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{self, Poll};
use std::time::Duration;

use chronik_client::rpc::Channel;
use chronik_proto::PRODUCE_WINDOW_HEADER;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::Stream;
use tonic::{Response, Status, Streaming};
use tracing::{debug, info};
use uuid::Uuid;

use super::link::Peer;
use super::window::{InFlightWindow, PartitionPermit, WindowPermit};
use crate::error::CallError;

/// Most requests that wait for the socket. Their bytes are bounded by the window.
const QUEUE_MAX: usize = 1024;
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// A kind of requests that have streams of their own.
pub trait Traffic: Sized + Send + Sync + 'static {
    type Request: Send + 'static;
    type Response: Send + 'static;
    /// Collects the messages of unfinished answers.
    type Joiner: Default + Send;
    const NAME: &'static str;

    fn open(
        channel: Channel,
        link_id: Uuid,
        requests: Requests<Self>,
    ) -> BoxFuture<'static, Result<Response<Streaming<Self::Response>>, Status>>;
    /// The whole answer, if this is its last message.
    fn join(joiner: &mut Self::Joiner, message: Self::Response) -> Option<Self::Response>;
    fn request_id(answer: &Self::Response) -> u64;
    /// The request that makes the broker answer `request_id` now, also if the answer is no longer needed.
    fn finish(request_id: u64) -> Option<Self::Request>;
}

struct Queued<T: Traffic> {
    request: T::Request,
    /// Released when the request goes to the socket. Only for requests without an answer.
    _place: Option<WindowPermit>,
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
    answer: oneshot::Sender<T::Response>,
    /// Held until the broker has answered, and no longer: a client that does not read its
    /// answers must not hold up others.
    _place: WindowPermit,
}

/// One opened stream.
pub struct BrokerStream<T: Traffic> {
    /// No other stream of the gateway has the same number.
    number: u64,
    queue: mpsc::Sender<Queued<T>>,
    /// `None` once the stream has broken.
    unanswered: Mutex<Option<HashMap<u64, Unanswered<T>>>>,
    pub(super) common: Arc<Common>,
    next_request_id: AtomicU64,
    requests: Counter,
}

/// What the streams of a bundle share.
pub(super) struct Common {
    pub window: InFlightWindow,
    /// The broker also answers requests with acks=0.
    has_receipts: bool,
    pub has_answered: AtomicBool,
}

/// A pending answer. Dropping it abandons the request.
pub struct PendingResponse<T: Traffic> {
    request_id: u64,
    session: Arc<BrokerStream<T>>,
    answer: oneshot::Receiver<T::Response>,
    answered: bool,
}

impl<T: Traffic> BrokerStream<T> {
    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn has_receipts(&self) -> bool {
        self.common.has_receipts
    }

    /// Whether a partition has not answered for a while.
    pub fn is_slow(&self, raft_group_id: u64) -> bool {
        self.common.window.is_slow(raft_group_id)
    }

    /// Takes a partition's room for a request that also goes to others. `None`: send this partition's records alone.
    pub fn shared_room(&self, raft_group_id: u64, bytes: usize) -> Option<PartitionPermit> {
        self.common.window.shared_room(raft_group_id, bytes)
    }

    /// A partition's room for a request that goes to no other. Waits while the partition is behind.
    pub async fn room(
        &self,
        raft_group_id: u64,
        bytes: usize,
    ) -> Result<PartitionPermit, CallError> {
        let room = self.common.window.room(raft_group_id, bytes).await;
        room.map_err(|_| CallError::Unreachable("broker"))
    }

    /// Queues the request that `make` returns for a request id. `rooms`: what it has taken in its partitions. Waits
    /// while the broker is behind.
    pub async fn begin(
        self: Arc<Self>,
        size_bytes: usize,
        rooms: Vec<PartitionPermit>,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<PendingResponse<T>, CallError> {
        let unreachable = CallError::Unreachable("broker");
        let entered = self.common.window.enter(size_bytes, rooms).await;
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
                _place: place,
            };
            unanswered.insert(request_id, request);
            slot.send(Queued {
                request: make(request_id),
                _place: None,
            });
        }
        Ok(PendingResponse {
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
        let entered = self.common.window.enter(size_bytes, Vec::new()).await;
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

    /// A number that rises with each request. `None` while one is unanswered.
    pub(super) fn requests_if_idle(&self) -> Option<u64> {
        let is_idle = self
            .lock_unanswered()
            .as_ref()
            .is_none_or(HashMap::is_empty);
        is_idle.then(|| self.next_request_id.load(Ordering::Relaxed))
    }

    fn next_request_id(&self) -> u64 {
        self.requests.inc();
        self.next_request_id.fetch_add(1, Ordering::Relaxed)
    }

    fn lock_unanswered(&self) -> MutexGuard<'_, Option<HashMap<u64, Unanswered<T>>>> {
        self.unanswered.lock()
    }

    fn answered(&self, answer: T::Response) {
        self.common.has_answered.store(true, Ordering::Relaxed);
        let request_id = T::request_id(&answer);
        let request = self
            .lock_unanswered()
            .as_mut()
            .and_then(|unanswered| unanswered.remove(&request_id));
        if let Some(request) = request {
            // The client may have disconnected.
            let _ = request.answer.send(answer);
        }
    }
}

impl<T: Traffic> PendingResponse<T> {
    pub async fn wait(&mut self) -> Result<T::Response, CallError> {
        let answer = (&mut self.answer).await;
        self.answered = true;
        answer.map_err(|_| CallError::UnknownOutcome("the stream to the broker broke".to_owned()))
    }

    /// Calling the result makes the broker answer now, with what it has.
    pub fn finisher(&self) -> impl Fn() + use<T> {
        let (session, request_id) = (self.session.clone(), self.request_id);
        move || session.finish(request_id)
    }
}

impl<T: Traffic> Drop for PendingResponse<T> {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        self.session.finish(self.request_id);
    }
}

/// A stream that the broker has accepted.
pub(super) struct Opened<T: Traffic> {
    queue: mpsc::Sender<Queued<T>>,
    response: Response<Streaming<T::Response>>,
}

/// Receives the answers of a session, and ends it when dropped.
pub(super) struct Reader<'a, T: Traffic> {
    pub session: Arc<BrokerStream<T>>,
    answers: Streaming<T::Response>,
    peer: &'a Peer,
}

impl<T: Traffic> Opened<T> {
    pub async fn open(peer: &Peer, channel: Channel) -> Result<Self, String> {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let open = T::open(channel, peer.link_id, Requests { queued });
        let why = match timeout(OPEN_TIMEOUT, open).await {
            Ok(Ok(response)) => return Ok(Opened { queue, response }),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => "not opened in time".to_owned(),
        };
        peer.metrics.broker_link_failures.inc();
        Err(why)
    }

    /// For a bundle that begins with this stream.
    pub fn common(&self, bytes_max: usize) -> Arc<Common> {
        let announced = self.response.metadata().get(PRODUCE_WINDOW_HEADER);
        let announced: Option<usize> =
            announced.and_then(|bytes| bytes.to_str().ok()?.parse().ok());
        Arc::new(Common {
            window: InFlightWindow::new(announced.map_or(bytes_max, |bytes| bytes.min(bytes_max))),
            has_receipts: announced.is_some(),
            has_answered: AtomicBool::new(false),
        })
    }

    pub fn start(self, peer: &Peer, common: Arc<Common>, is_bulk: bool) -> Reader<'_, T> {
        peer.metrics.streams.open.inc();
        debug!(
            broker_id = peer.broker_id,
            stream = T::NAME,
            "stream to broker is open"
        );
        let session = Arc::new(BrokerStream {
            number: peer.streams.fetch_add(1, Ordering::Relaxed),
            queue: self.queue,
            unanswered: Mutex::new(Some(HashMap::new())),
            common,
            next_request_id: AtomicU64::new(1),
            requests: peer.metrics.streams.requests(T::NAME, is_bulk),
        });
        Reader {
            session,
            answers: self.response.into_inner(),
            peer,
        }
    }
}

impl<T: Traffic> Reader<'_, T> {
    /// Returns when the stream breaks.
    pub async fn run(&mut self) {
        let (metrics, mut joiner) = (&self.peer.metrics, T::Joiner::default());
        let why = loop {
            let message = match self.answers.message().await {
                Ok(Some(message)) => message,
                Ok(None) => break "ended by the broker".to_owned(),
                Err(status) => break status.message().to_owned(),
            };
            if let Some(answer) = T::join(&mut joiner, message) {
                self.session.answered(answer);
            } else {
                metrics.streams.pieces.inc();
            }
        };
        metrics.broker_link_failures.inc();
        info!(
            broker_id = self.peer.broker_id,
            stream = T::NAME,
            why,
            "stream to broker ended"
        );
    }
}

impl<T: Traffic> Drop for Reader<'_, T> {
    fn drop(&mut self) {
        self.peer.metrics.streams.open.dec();
        // Dropping the senders ends all sent requests with an unknown outcome.
        self.session.lock_unanswered().take();
    }
}

impl<T: Traffic> fmt::Debug for BrokerStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} stream {}", T::NAME, self.number)
    }
}
