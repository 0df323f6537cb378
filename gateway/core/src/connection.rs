//! One client connection: reads requests, and writes their responses in the same order.
//!
//! Invariants: produce requests go to the brokers in the order in which they came, without waiting for each other's
//! responses. As in Apache Kafka, any other request waits until all earlier ones have their responses, and later
//! produce requests wait for it. Requests and bytes in flight are bounded. Malformed bytes end only this connection. No
//! request begins after the login under which it was sent has expired.

pub mod attempt;
mod end;
mod frames;
mod login;
mod stuck_offsets;
mod transport;
mod writer;

use std::future::{pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_security::address::rate_limit_address_of_host;
use chronik_security::principal::{IdentitySource, Principal};
use chronik_service::wake_filter::WakeFiltered;
use chronik_tls::MaybeTlsStream;
use futures::future::{BoxFuture, OptionFuture, lazy, poll_immediate};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::config::policy::ListenerPolicy;
use crate::dispatch;
use crate::handlers::produce::ProduceConnectionState;
use crate::memory::UNIT;
use crate::memory::ranked_pool::MemoryReservation;
use crate::protocol::{Api, MalformedRequest, RequestHeader};
use crate::quotas::QuotaGate;
use crate::reply::Reply;
use crate::services::{ClientConnection, GatewayServices, RequestContext};
use crate::shard_balancer::ShardAssignment;
use attempt::until_identity_source_refused;
use frames::RequestFrameReader;
use login::SaslSession;
use stuck_offsets::StuckProducerDetector;
use transport::WriteHalf;
use writer::ResponseWriter;

pub use end::DisconnectReason;

/// How long a producer has to read its last responses, and to close its side of the connection.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// A connection whose user is known.
pub struct AuthenticatedConnection {
    frames: RequestFrameReader,
    /// Cancelled if other logins need the memory of this one.
    evicted: CancellationToken,
    write: WriteHalf,
    services: Arc<GatewayServices>,
    origin: Arc<ClientConnection>,
    principal: Principal,
    sasl: Option<Box<SaslSession>>,
}

/// The state that the reader and the writer of a connection share.
#[derive(Default)]
struct ConnectionProgress {
    /// Requests without a response.
    in_flight_count: AtomicUsize,
    /// The request that is being handled may change the client's own password.
    is_altering_users: AtomicBool,
    /// The reader holds a large request, which may wait until the earlier responses are written.
    is_waiting_with_large_frame: AtomicBool,
}

/// A request that was read and has no response yet.
struct InFlightRequest {
    api: Api,
    since: Instant,
    reply: BoxFuture<'static, Reply>,
    memory: RequestMemory,
}

/// A request's share of the memory for requests, held until its response is written.
struct RequestMemory {
    _connection_permit: OwnedSemaphorePermit,
    /// `None` for the only request of a connection: each connection may always have one request in flight, however much
    /// memory the queues of other connections use.
    gateway_permit: Option<OwnedSemaphorePermit>,
    /// For a large produce request without such a permit: the memory into which its frame was read.
    frame_reservation: Option<MemoryReservation>,
}

impl AuthenticatedConnection {
    pub fn new(
        stream: MaybeTlsStream,
        services: Arc<GatewayServices>,
        origin: Arc<ClientConnection>,
        principal: Principal,
    ) -> Self {
        let (read, write) = transport::split(stream);
        let evicted = CancellationToken::new();
        let frames = RequestFrameReader::before_login(
            read,
            services.config.limits.sasl_max_receive_bytes,
            services
                .memory
                .logging_in
                .for_client(rate_limit_address_of_host(&origin.client_host)),
            evicted.clone(),
        );
        Self {
            frames,
            evicted,
            write,
            services,
            origin,
            principal,
            sasl: None,
        }
    }

    /// Runs the login on a listener with SASL. The caller limits the time.
    pub async fn log_in(
        stream: MaybeTlsStream,
        services: Arc<GatewayServices>,
        origin: Arc<ClientConnection>,
        policy: Arc<ListenerPolicy>,
    ) -> Result<Self, DisconnectReason> {
        let mut sasl = Box::new(SaslSession::new(services.clone(), origin.clone(), policy));
        let mut this = Self::new(stream, services, origin, Principal::anonymous());
        this.principal = tokio::select! {
            biased;
            () = this.evicted.cancelled() => return Err(DisconnectReason::Evicted),
            principal = sasl.log_in(&mut this.frames, &mut this.write) => principal?,
        };
        this.sasl = Some(sasl);
        Ok(this)
    }

    /// Serves the client until the connection ends, or until `drain`.
    pub async fn serve(self, drain: CancellationToken) -> DisconnectReason {
        let access_ended = pin!(self.until_access_ends());
        let services = self.services;
        let limits = &services.config.limits;
        let (sender, from_reader) = mpsc::channel(limits.max_in_flight_requests);
        let progress = Arc::new(ConnectionProgress::default());
        let idle = Duration::from_millis(limits.connections_max_idle_ms);
        let bytes_units = limits.max_in_flight_bytes.div_ceil(UNIT).max(1);
        let produce_state = Arc::<ProduceConnectionState>::default();
        let reader = RequestReader {
            frames: self.frames.after_login(
                limits.socket_request_max_bytes,
                services.memory.requests.clone(),
            ),
            services: services.clone(),
            origin: self.origin,
            principal: self.principal,
            sasl: self.sasl,
            shard_assignment: None,
            gate: QuotaGate::default(),
            to_writer: sender,
            in_flight_bytes: Arc::new(Semaphore::new(bytes_units)),
            in_flight_units_max: bytes_units,
            progress: progress.clone(),
            idle_timeout: idle,
            read_timer: Box::pin(sleep(idle)),
            stuck_offsets: StuckProducerDetector::default(),
            drained: watch_cancellation(&drain),
            closing: watch_cancellation(produce_state.close_token()),
            produce_state,
            drain,
            drain_grace: limits.drain_grace(),
        };
        let closed = self.write.discard_input_until_closed();
        let writer = ResponseWriter {
            write: self.write,
            services,
            progress: progress.clone(),
            idle_timeout: idle,
        };
        let mut writer = pin!(writer.run(from_reader));
        let served = async {
            let reader = pin!(reader.run());
            // Biased, because the writer looks for new requests only when it is polled.
            let end = tokio::select! {
                biased;
                end = WakeFiltered::new(reader) => end,
                end = &mut writer => return end,
            };
            if end.is_orderly() {
                // The reader has ended, so the writer ends after the last response. The owner of the listeners sets the
                // deadline.
                writer.as_mut().await;
            }
            if matches!(end, DisconnectReason::OutOfOrder) {
                let _ = timeout(CLOSE_WAIT, closed).await;
            }
            end
        };
        // Biased, so that no request begins after a revocation.
        let end = tokio::select! {
            biased;
            end = WakeFiltered::new(access_ended) => end,
            end = served => return end,
        };
        // A client that changes its own password could not ask again for the outcome.
        if progress.is_altering_users.load(Ordering::Relaxed)
            && progress.in_flight_count.load(Ordering::Relaxed) == 1
        {
            writer.await;
        }
        end
    }

    /// Completes when the client must no longer be served, even if it is idle or waits for a response.
    fn until_access_ends(&self) -> impl Future<Output = DisconnectReason> + use<> {
        let revoked = OptionFuture::from(self.sasl.as_deref().map(SaslSession::until_revoked));
        let (services, principal) = (self.services.clone(), self.principal.clone());
        async move {
            let is_named_elsewhere = matches!(
                principal.source(),
                IdentitySource::Token | IdentitySource::Certificate
            );
            let has_age_limit = services.config.security.image_max_age_ms > 0;
            tokio::select! {
                Some(()) = revoked => DisconnectReason::Revoked,
                () = until_identity_source_refused(&services, &principal), if is_named_elsewhere => DisconnectReason::Revoked,
                () = services.admission.until_image_fresh(false), if has_age_limit => DisconnectReason::NoImage,
                else => pending().await,
            }
        }
    }
}

/// Reads requests from the socket.
struct RequestReader {
    frames: RequestFrameReader,
    services: Arc<GatewayServices>,
    origin: Arc<ClientConnection>,
    principal: Principal,
    sasl: Option<Box<SaslSession>>,
    produce_state: Arc<ProduceConnectionState>,
    /// Set at the first produce or fetch request.
    shard_assignment: Option<ShardAssignment>,
    gate: QuotaGate,
    to_writer: mpsc::Sender<InFlightRequest>,
    in_flight_bytes: Arc<Semaphore>,
    in_flight_units_max: usize,
    progress: Arc<ConnectionProgress>,
    idle_timeout: Duration,
    /// Kept between requests, like `drained` and `closing`, so that a request does not set up and remove three waits.
    read_timer: Pin<Box<Sleep>>,
    stuck_offsets: StuckProducerDetector,
    drain: CancellationToken,
    drained: CancellationWatch,
    /// See `ProduceConnectionState::close_token`.
    closing: CancellationWatch,
    /// Zero from the first request other than ApiVersions on.
    drain_grace: Duration,
}

/// Ready at every poll once its token is cancelled.
type CancellationWatch = WakeFiltered<Pin<Box<WaitForCancellationFutureOwned>>>;

fn watch_cancellation(token: &CancellationToken) -> CancellationWatch {
    WakeFiltered::new(Box::pin(token.clone().cancelled_owned()))
}

impl RequestReader {
    async fn run(mut self) -> DisconnectReason {
        // Resolves when the latest request other than produce has its response.
        let mut barrier: Option<oneshot::Receiver<()>> = None;
        loop {
            let frame = match self.next_frame().await {
                Ok(Some(frame)) => frame,
                Ok(None) => {
                    self.wait_before_large_frame(&mut barrier).await;
                    continue;
                }
                Err(end) => return end,
            };
            if let Err(end) = self.accept_request(frame, &mut barrier).await {
                return end;
            }
        }
    }

    /// Leaves a large request in the socket until it can begin. Behind a long poll or a quota's delay, it would hold
    /// shared memory for as long as its client likes.
    async fn wait_before_large_frame(&mut self, barrier: &mut Option<oneshot::Receiver<()>>) {
        let since = Instant::now();
        if self.wait_for_earlier_requests(barrier).await {
            self.frames.set_waiting_since(since);
            if self.gate.is_in_use() {
                self.gate.record_request_passed(since, true);
            }
        }
    }

    /// Returns `None` if a large frame is next.
    async fn next_frame(&mut self) -> Result<Option<Bytes>, DisconnectReason> {
        loop {
            let read_timeout = self
                .stuck_offsets
                .read_timeout()
                .unwrap_or(self.idle_timeout);
            let deadline = tokio::time::Instant::now() + read_timeout;
            self.read_timer.as_mut().reset(deadline);
            tokio::select! {
                biased;
                () = until_drain_grace_ends(&mut self.drained, self.drain_grace) => return Err(DisconnectReason::Drain),
                () = &mut self.closing => return Err(DisconnectReason::OutOfOrder),
                next = self.frames.next_or_pause() => return next,
                () = &mut self.read_timer => {}
            }
            // A client that waits for a broker is not idle.
            if self.progress.in_flight_count.load(Ordering::Relaxed) == 0
                && !self.stuck_offsets.record_read_timeout()
            {
                return Err(DisconnectReason::Idle);
            }
        }
    }

    async fn accept_request(
        &mut self,
        frame: Bytes,
        barrier: &mut Option<oneshot::Receiver<()>>,
    ) -> Result<(), DisconnectReason> {
        let (read, size_bytes) = (Instant::now(), frame.len());
        self.services.metrics.bytes_in.inc_by(size_bytes as u64);
        let frame_memory = self.frames.take_frame_memory();
        let awaited_since = frame_memory
            .as_ref()
            .and_then(|frame_memory| frame_memory.waiting_since);
        let frame_memory = frame_memory.map(|frame_memory| frame_memory.reservation);
        // The wait of a held request does not count as latency.
        let (earliest, since) = if self.gate.is_in_use() {
            let earliest = Box::pin(self.wait_for_quota_delay(read, barrier)).await;
            (earliest, Instant::now())
        } else {
            (read, read)
        };
        let earliest = awaited_since.map_or(earliest, |since| since.min(earliest));
        let has_large_frame = &self.progress.is_waiting_with_large_frame;
        has_large_frame.store(frame_memory.is_some(), Ordering::Relaxed);
        let mut memory = self.reserve_memory(size_bytes).await?;
        has_large_frame.store(false, Ordering::Relaxed);
        let (header, body) = RequestHeader::decode(frame)?;
        let api =
            Api::from_key(header.api_key).ok_or(MalformedRequest::UnknownApi(header.api_key))?;
        if api != Api::ApiVersions {
            self.drain_grace = Duration::ZERO;
        }
        // Other requests, such as JoinGroup, may wait for those that still need memory.
        memory.frame_reservation =
            frame_memory.filter(|_| api == Api::Produce && memory.gateway_permit.is_none());
        if is_harmful_if_late(api) && self.frames.has_client_disconnected().await {
            return Err(DisconnectReason::Eof);
        }
        if let Some(sasl) = &mut self.sasl
            && sasl.should_handle_request(api, header.api_version, read)?
        {
            let response = Box::pin(sasl.respond(api, &header, body)).await?;
            let reply = Box::pin(ready(Reply::Send(response.response)));
            self.enqueue(api, since, reply, memory).await?;
            return if response.is_last {
                Err(DisconnectReason::LoginFailed)
            } else {
                Ok(())
            };
        }
        self.move_to_assigned_shard(api).await;
        self.stuck_offsets.record_request(api, &self.origin);
        let arrived = match api {
            Api::Produce if earliest < read => QuotaGate::produce_arrival(earliest, read),
            _ if is_harmful_if_late(api) => earliest,
            _ => read,
        };
        let mut context = RequestContext::new(
            &self.services,
            &self.origin,
            self.principal.clone(),
            &header,
            arrived,
        );
        context.expires = self.sasl.as_deref().and_then(SaslSession::expires_at);
        context.throttle = self
            .gate
            .start_metering(&context.quota_request(), api, size_bytes);
        let reply = self.dispatch(api, context, body, barrier).await?;
        self.enqueue(api, since, reply, memory).await
    }

    /// At the first request for records, moves the connection to the shard with the fewest clients.
    async fn move_to_assigned_shard(&mut self, api: Api) {
        if self.shard_assignment.is_some() {
            return;
        }
        let before = self.origin.home_shard.shard();
        self.shard_assignment = self
            .services
            .shard_balancer
            .assign(&self.origin.home_shard, api);
        if self.origin.home_shard.shard() != before {
            yield_now().await;
            self.frames.move_to_current_shard();
            self.read_timer = Box::pin(sleep(self.idle_timeout));
            // The writer may have been waiting for the socket. It is polled again, and then waits on this shard.
            yield_now().await;
        }
    }

    /// Waits for the delay of earlier requests. Returns the earliest time at which this one can have arrived.
    async fn wait_for_quota_delay(
        &mut self,
        read: Instant,
        barrier: &mut Option<oneshot::Receiver<()>>,
    ) -> Instant {
        let was_held = self.wait_for_earlier_requests(barrier).await;
        let has_backlog =
            (was_held || self.gate.has_backlog()) && self.frames.has_pending_bytes().await;
        self.gate.record_request_passed(read, has_backlog)
    }

    /// Waits for the last request other than produce, and for the delay of quotas. Returns whether it had to.
    async fn wait_for_earlier_requests(&self, barrier: &mut Option<oneshot::Receiver<()>>) -> bool {
        let mut wait = pin!(self.drain.run_until_cancelled(async {
            // The cost of a request is known only when it has its response.
            if let Some(completed) = barrier {
                let _ = completed.await;
            }
            *barrier = None;
            self.gate.wait(&self.services.quotas).await;
        }));
        let is_pending = poll_immediate(&mut wait).await.is_none();
        if is_pending {
            wait.await;
        }
        is_pending
    }

    async fn dispatch(
        &self,
        api: Api,
        context: RequestContext,
        body: Bytes,
        barrier: &mut Option<oneshot::Receiver<()>>,
    ) -> Result<BoxFuture<'static, Reply>, DisconnectReason> {
        let (throttle, expires) = (context.throttle.clone(), context.expires);
        let reply = if api == Api::Produce {
            if let Some(completed) = barrier.take() {
                // Fails if the writer has dropped the request. The connection then ends anyway.
                let _ = completed.await;
            }
            if has_deadline_passed(expires) {
                return Err(DisconnectReason::Expired);
            }
            let begin = pin!(dispatch::dispatch_produce(
                context,
                self.produce_state.clone(),
                body
            ));
            let reply = throttle.run_and_charge_time(begin).await?;
            throttle.charge_reply(reply)
        } else {
            let (completed, receiver) = oneshot::channel();
            *barrier = Some(receiver);
            let reply = throttle
                .run_and_charge_time(lazy(|_| dispatch::dispatch_non_produce(api, context, body)))
                .await;
            let reply = throttle.charge_reply(reply);
            Box::pin(async move {
                // The writer polls this only when the request's turn has come.
                if has_deadline_passed(expires) {
                    return Reply::Expired;
                }
                let reply = reply.await;
                let _ = completed.send(());
                reply
            })
        };
        Ok(reply)
    }

    async fn enqueue(
        &self,
        api: Api,
        since: Instant,
        reply: BoxFuture<'static, Reply>,
        memory: RequestMemory,
    ) -> Result<(), DisconnectReason> {
        self.progress
            .in_flight_count
            .fetch_add(1, Ordering::Relaxed);
        let request = InFlightRequest {
            api,
            since,
            reply,
            memory,
        };
        self.to_writer
            .send(request)
            .await
            .map_err(|_| DisconnectReason::NoResponse("the connection ended"))
    }

    /// Waits until there is memory for a request of this size.
    async fn reserve_memory(&self, size: usize) -> Result<RequestMemory, DisconnectReason> {
        let in_32_bits = |units: usize| u32::try_from(units).unwrap_or(u32::MAX);
        let closed = |_| DisconnectReason::NoResponse("the connection ended");
        let units = size.div_ceil(UNIT).clamp(1, self.in_flight_units_max);
        let connection_permit = self
            .in_flight_bytes
            .clone()
            .acquire_many_owned(in_32_bits(units));
        let connection_permit = connection_permit.await.map_err(closed)?;
        let others_completed = self
            .in_flight_bytes
            .acquire_many(in_32_bits(self.in_flight_units_max - units));
        let gateway_permit = self.services.memory.queued.clone();
        let acquire = async {
            tokio::select! {
                biased;
                completed = others_completed => completed.map(|_| None),
                memory = gateway_permit.acquire_many_owned(in_32_bits(units)) => memory.map(Some),
            }
        };
        let gateway_permit = self.services.memory.queued_waits.track(acquire).await;
        Ok(RequestMemory {
            _connection_permit: connection_permit,
            gateway_permit: gateway_permit.map_err(closed)?,
            frame_reservation: None,
        })
    }
}

/// Waits until the gateway stops, and then for `grace`.
pub async fn until_drain_grace_ends(drained: impl Future<Output = ()>, grace: Duration) {
    drained.await;
    if !grace.is_zero() {
        sleep(grace).await;
    }
}

fn has_deadline_passed(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() > deadline)
}

/// Whether a late copy of the request could do something to a later transaction of the client, or confirm a
/// revocation that has not happened. If this process was paused, a request may have waited in the socket for longer
/// than its client did. The client has then disconnected, and repeated it elsewhere.
fn is_harmful_if_late(api: Api) -> bool {
    matches!(
        api,
        Api::InitProducerId
            | Api::AddPartitionsToTxn
            | Api::AddOffsetsToTxn
            | Api::EndTxn
            | Api::TxnOffsetCommit
            | Api::ConsumerGroupHeartbeat
    )
}
