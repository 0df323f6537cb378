//! One ordered bidirectional stream to a broker, shared by many client connections.
//!
//! Invariants: requests leave in the order in which `begin_request` finished. A request that `begin_request` refused
//! was certainly not sent. When the stream breaks, every request that was sent and has no response ends with an unknown
//! outcome. The bundle's window bounds in-flight data.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{self, Poll, ready};
use std::time::Duration;

use chronik_client::rpc::ServiceChannel;
use chronik_proto::PRODUCE_WINDOW_HEADER;
use chronik_types::id_map::IdMap;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::Stream;
use tonic::{Response, Status, Streaming};
use tracing::{debug, info};
use uuid::Uuid;

use super::link::BrokerStreamTarget;
use super::window::{InFlightWindow, PartitionPermit, WindowPermit};
use crate::error::CallError;

/// Most requests that wait for the socket. Their bytes are bounded by the window.
const QUEUE_MAX: usize = 1024;
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// A kind of requests that have streams of their own.
pub trait StreamProtocol: Sized + Send + Sync + 'static {
    type Request: Send + 'static;
    type Response: Send + 'static;
    /// Collects the messages of unfinished responses.
    type Joiner: Default + Send;
    const NAME: &'static str;
    /// Only the links for records are counted as up, since each broker always has them.
    const CARRIES_RECORDS: bool = true;

    fn open(
        channel: ServiceChannel,
        link_id: Uuid,
        requests: OutgoingRequests<Self>,
    ) -> BoxFuture<'static, Result<Response<Streaming<Self::Response>>, Status>>;
    /// The whole response, if this is its last message.
    fn reassemble_response(
        joiner: &mut Self::Joiner,
        message: Self::Response,
    ) -> Option<Self::Response>;
    fn request_id(response: &Self::Response) -> u64;
    /// The request that makes the broker respond to `request_id` now, also if the response is no longer needed.
    fn early_finish_message(request_id: u64) -> Option<Self::Request>;
}

struct QueuedRequest<T: StreamProtocol> {
    request: T::Request,
    /// Released when the request goes to the socket. Only for requests without a response.
    _permit: Option<WindowPermit>,
}

/// The queue, as the stream of requests to the broker.
pub struct OutgoingRequests<T: StreamProtocol> {
    queued: mpsc::Receiver<QueuedRequest<T>>,
}

impl<T: StreamProtocol> Stream for OutgoingRequests<T> {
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

/// A request that the broker has not responded to.
struct AwaitedResponse<T: StreamProtocol> {
    sender: oneshot::Sender<T::Response>,
    /// Held until the broker has responded, and no longer: a client that does not read its responses must not hold up
    /// others.
    _permit: WindowPermit,
}

/// One opened stream.
pub struct BrokerStream<T: StreamProtocol> {
    /// No other stream of the gateway has the same number.
    number: u64,
    queue: mpsc::Sender<QueuedRequest<T>>,
    /// `None` once the stream has broken.
    in_flight: Mutex<Option<IdMap<u64, AwaitedResponse<T>>>>,
    pub(super) shared: Arc<SharedStreamState>,
    next_request_id: AtomicU64,
    requests: Counter,
}

/// What the streams of a bundle share.
pub(super) struct SharedStreamState {
    pub window: InFlightWindow,
    /// Whether the broker also responds to requests with acks=0.
    has_receipts: bool,
    pub has_responded: AtomicBool,
}

/// A pending response. Dropping it abandons the request.
pub struct PendingResponse<T: StreamProtocol> {
    request_id: u64,
    stream: Arc<BrokerStream<T>>,
    receiver: oneshot::Receiver<T::Response>,
    is_complete: bool,
}

impl<T: StreamProtocol> BrokerStream<T> {
    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn has_receipts(&self) -> bool {
        self.shared.has_receipts
    }

    /// Whether a partition has not responded for a while.
    pub fn is_partition_slow(&self, raft_group_id: u64) -> bool {
        self.shared.window.is_partition_slow(raft_group_id)
    }

    /// Takes a partition's permit for a request that also goes to other partitions. With `None`, send this partition's
    /// records alone.
    pub fn try_acquire_shared_permit(
        &self,
        raft_group_id: u64,
        bytes: usize,
    ) -> Option<PartitionPermit> {
        self.shared
            .window
            .try_acquire_shared_permit(raft_group_id, bytes)
    }

    /// Takes a partition's permit for a request that goes to no other partition. Waits while the partition is behind.
    pub async fn acquire_partition_permit(
        &self,
        raft_group_id: u64,
        bytes: usize,
    ) -> Result<PartitionPermit, CallError> {
        let permit = self
            .shared
            .window
            .acquire_partition_permit(raft_group_id, bytes)
            .await;
        permit.map_err(|_| CallError::Unreachable("broker"))
    }

    /// Queues the request that `make` returns for a request id. `partition_permits` are its shares of its partitions'
    /// windows. Waits while the broker is behind.
    pub async fn begin_request(
        self: Arc<Self>,
        size_bytes: usize,
        partition_permits: Vec<PartitionPermit>,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<PendingResponse<T>, CallError> {
        let unreachable = CallError::Unreachable("broker");
        let entered = self
            .shared
            .window
            .acquire(size_bytes, partition_permits)
            .await;
        let permit = entered.map_err(|_| unreachable.clone())?;
        let slot = self.queue.reserve().await;
        let slot = slot.map_err(|_| unreachable.clone())?;
        let request_id = self.next_request_id();
        let (sender, receiver) = oneshot::channel();
        {
            let mut in_flight = self.lock_in_flight();
            let Some(in_flight) = in_flight.as_mut() else {
                return Err(unreachable);
            };
            let request = AwaitedResponse {
                sender,
                _permit: permit,
            };
            in_flight.insert(request_id, request);
            slot.send(QueuedRequest {
                request: make(request_id),
                _permit: None,
            });
        }
        Ok(PendingResponse {
            request_id,
            stream: self.clone(),
            receiver,
            is_complete: false,
        })
    }

    /// Queues a request that gets no response.
    pub async fn send_without_response(
        &self,
        size_bytes: usize,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<(), CallError> {
        let unreachable = CallError::Unreachable("broker");
        let entered = self.shared.window.acquire(size_bytes, Vec::new()).await;
        let permit = entered.map_err(|_| unreachable.clone())?;
        let slot = self.queue.reserve().await.map_err(|_| unreachable)?;
        slot.send(QueuedRequest {
            request: make(self.next_request_id()),
            _permit: Some(permit),
        });
        Ok(())
    }

    fn finish_early(&self, request_id: u64) {
        if let Some(request) = T::early_finish_message(request_id) {
            // If the queue is full, the broker responds at its own deadline.
            let _ = self.queue.try_send(QueuedRequest {
                request,
                _permit: None,
            });
        }
    }

    /// A number that rises with each request. `None` while one is in flight.
    pub(super) fn request_count_if_idle(&self) -> Option<u64> {
        let is_idle = self.lock_in_flight().as_ref().is_none_or(IdMap::is_empty);
        is_idle.then(|| self.next_request_id.load(Ordering::Relaxed))
    }

    fn next_request_id(&self) -> u64 {
        self.requests.inc();
        self.next_request_id.fetch_add(1, Ordering::Relaxed)
    }

    fn lock_in_flight(&self) -> MutexGuard<'_, Option<IdMap<u64, AwaitedResponse<T>>>> {
        self.in_flight.lock()
    }

    fn deliver_response(&self, response: T::Response) {
        self.shared.has_responded.store(true, Ordering::Relaxed);
        let request_id = T::request_id(&response);
        let request = self
            .lock_in_flight()
            .as_mut()
            .and_then(|in_flight| in_flight.remove(&request_id));
        if let Some(request) = request {
            // The client may have disconnected.
            let _ = request.sender.send(response);
        }
    }
}

impl<T: StreamProtocol> PendingResponse<T> {
    pub async fn wait(&mut self) -> Result<T::Response, CallError> {
        poll_fn(|context| self.poll_response(context)).await
    }

    pub fn poll_response(
        &mut self,
        context: &mut task::Context<'_>,
    ) -> Poll<Result<T::Response, CallError>> {
        let response = ready!(Pin::new(&mut self.receiver).poll(context));
        self.is_complete = true;
        let broken = |_| CallError::UnknownOutcome("the stream to the broker broke".to_owned());
        Poll::Ready(response.map_err(broken))
    }

    /// Makes the broker respond now, with what it has.
    pub fn finish_early(&self) {
        if self.receiver.is_empty() {
            self.stream.finish_early(self.request_id);
        }
    }
}

impl<T: StreamProtocol> Drop for PendingResponse<T> {
    fn drop(&mut self) {
        if !self.is_complete {
            self.finish_early();
        }
    }
}

/// A stream that the broker has accepted.
pub(super) struct OpenedStream<T: StreamProtocol> {
    queue: mpsc::Sender<QueuedRequest<T>>,
    response: Response<Streaming<T::Response>>,
}

/// Receives the responses of a stream, and ends it when dropped.
pub(super) struct ResponseReader<'a, T: StreamProtocol> {
    pub stream: Arc<BrokerStream<T>>,
    responses: Streaming<T::Response>,
    peer: &'a BrokerStreamTarget,
}

impl<T: StreamProtocol> OpenedStream<T> {
    pub async fn open(peer: &BrokerStreamTarget, channel: ServiceChannel) -> Result<Self, String> {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let open = T::open(channel, peer.link_id, OutgoingRequests { queued });
        let why = match timeout(OPEN_TIMEOUT, open).await {
            Ok(Ok(response)) => return Ok(OpenedStream { queue, response }),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => "not opened in time".to_owned(),
        };
        peer.metrics.broker_link_failures.inc();
        Err(why)
    }

    /// The shared state for a bundle that begins with this stream.
    pub fn new_shared_state(&self, bytes_max: usize) -> Arc<SharedStreamState> {
        let announced = self.response.metadata().get(PRODUCE_WINDOW_HEADER);
        let announced: Option<usize> =
            announced.and_then(|bytes| bytes.to_str().ok()?.parse().ok());
        Arc::new(SharedStreamState {
            window: InFlightWindow::new(announced.map_or(bytes_max, |bytes| bytes.min(bytes_max))),
            has_receipts: announced.is_some(),
            has_responded: AtomicBool::new(false),
        })
    }

    pub fn start(
        self,
        peer: &BrokerStreamTarget,
        shared: Arc<SharedStreamState>,
        is_bulk: bool,
    ) -> ResponseReader<'_, T> {
        peer.metrics.streams.open.inc();
        debug!(
            broker_id = peer.broker_id,
            stream = T::NAME,
            "stream to broker is open"
        );
        let broker_stream = Arc::new(BrokerStream {
            number: peer.stream_counter.fetch_add(1, Ordering::Relaxed),
            queue: self.queue,
            in_flight: Mutex::new(Some(IdMap::default())),
            shared,
            next_request_id: AtomicU64::new(1),
            requests: peer.metrics.streams.requests(T::NAME, is_bulk),
        });
        ResponseReader {
            stream: broker_stream,
            responses: self.response.into_inner(),
            peer,
        }
    }
}

impl<T: StreamProtocol> ResponseReader<'_, T> {
    /// Returns when the stream breaks.
    pub async fn run(&mut self) {
        let (metrics, mut joiner) = (&self.peer.metrics, T::Joiner::default());
        let why = loop {
            let message = match self.responses.message().await {
                Ok(Some(message)) => message,
                Ok(None) => break "ended by the broker".to_owned(),
                Err(status) => break status.message().to_owned(),
            };
            if let Some(response) = T::reassemble_response(&mut joiner, message) {
                self.stream.deliver_response(response);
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

impl<T: StreamProtocol> Drop for ResponseReader<'_, T> {
    fn drop(&mut self) {
        self.peer.metrics.streams.open.dec();
        // Dropping the senders ends all sent requests with an unknown outcome.
        self.stream.lock_in_flight().take();
    }
}

impl<T: StreamProtocol> fmt::Debug for BrokerStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} stream {}", T::NAME, self.number)
    }
}
