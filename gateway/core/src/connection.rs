//! One client connection: reads requests, and writes their answers in the same order.
//!
//! Invariants: produce requests go to the brokers in the order in which they came, without waiting for each other's
//! answers. As in Apache Kafka, any other request waits until all earlier ones are answered, and later produce
//! requests wait for it. Requests and bytes in flight are bounded. Malformed bytes end only this connection.
//! No request begins after the login under which it was sent has expired.

pub mod attempt;
mod end;
mod frames;
mod login;
mod stuck_offsets;
mod transport;
mod writer;

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_security::address::source_of_host;
use chronik_security::principal::{IdentitySource, Principal};
use chronik_tls::Stream;
use futures::future::{BoxFuture, OptionFuture, lazy, poll_immediate};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::policy::Policy;
use crate::dispatch;
use crate::handlers::produce::ProduceState;
use crate::memory::UNIT;
use crate::memory::ranked_pool::MemoryReservation;
use crate::protocol::{Api, MalformedRequest, RequestHeader};
use crate::quotas::QuotaGate;
use crate::reply::Reply;
use crate::services::{ClientConnection, RequestContext, Services};
use crate::shard_balancer::ShardAssignment;
use attempt::until_source_refused;
use frames::Frames;
use login::SaslSession;
use stuck_offsets::StuckOffsets;
use transport::WriteHalf;
use writer::Writer;

pub use end::End;

/// How long a producer has to read its last answers, and to close its side of the connection.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// A connection whose user is known.
pub struct Connection {
    frames: Frames,
    /// Cancelled if other logins need the memory of this one.
    evicted: CancellationToken,
    write: WriteHalf,
    services: Arc<Services>,
    origin: Arc<ClientConnection>,
    principal: Principal,
    sasl: Option<Box<SaslSession>>,
}

/// How far the writer is.
#[derive(Default)]
struct Progress {
    /// Requests without an answer.
    waiting: AtomicUsize,
    /// The request that is being handled may change the client's own password.
    is_altering_users: AtomicBool,
    /// The reader holds a large request, which may wait until the earlier answers are written.
    is_waiting_with_room: AtomicBool,
}

/// A request that was read and is not answered yet.
struct Taken {
    api: Api,
    since: Instant,
    reply: BoxFuture<'static, Reply>,
    memory: Memory,
}

/// A request's share of the memory for requests, held until its answer is written.
struct Memory {
    _of_connection: OwnedSemaphorePermit,
    /// `None` for the only request of a connection: each connection may always have one unanswered request, however
    /// much memory the queues of other connections use.
    of_gateway: Option<OwnedSemaphorePermit>,
    /// Instead, if that is a large produce request: the memory in which it has arrived.
    room: Option<MemoryReservation>,
}

impl Connection {
    pub fn new(
        stream: Stream,
        services: Arc<Services>,
        origin: Arc<ClientConnection>,
        principal: Principal,
    ) -> Self {
        let (read, write) = transport::split(stream);
        let evicted = CancellationToken::new();
        let frames = Frames::before_login(
            read,
            services.config.limits.sasl_max_receive_bytes,
            services
                .memory
                .logging_in
                .of(source_of_host(&origin.client_host)),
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

    /// For a listener with SASL. The caller limits the time.
    pub async fn log_in(
        stream: Stream,
        services: Arc<Services>,
        origin: Arc<ClientConnection>,
        policy: Arc<Policy>,
    ) -> Result<Self, End> {
        let mut sasl = Box::new(SaslSession::new(services.clone(), origin.clone(), policy));
        let mut this = Self::new(stream, services, origin, Principal::anonymous());
        this.principal = tokio::select! {
            biased;
            () = this.evicted.cancelled() => return Err(End::Evicted),
            principal = sasl.log_in(&mut this.frames, &mut this.write) => principal?,
        };
        this.sasl = Some(sasl);
        Ok(this)
    }

    /// Serves the client until the connection ends, or until `drain`.
    pub async fn serve(self, drain: CancellationToken) -> End {
        let cut = self.cut();
        let services = self.services;
        let limits = &services.config.limits;
        let (sender, taken) = mpsc::channel(limits.max_in_flight_requests);
        let progress = Arc::new(Progress::default());
        let idle = Duration::from_millis(limits.connections_max_idle_ms);
        let bytes_units = limits.max_in_flight_bytes.div_ceil(UNIT).max(1);
        let reader = Reader {
            frames: self.frames.after_login(
                limits.socket_request_max_bytes,
                services.memory.requests.clone(),
            ),
            services: services.clone(),
            origin: self.origin,
            principal: self.principal,
            sasl: self.sasl,
            producing: Arc::default(),
            shard_assignment: None,
            gate: QuotaGate::default(),
            taken: sender,
            bytes: Arc::new(Semaphore::new(bytes_units)),
            bytes_units,
            progress: progress.clone(),
            idle,
            stuck_offsets: StuckOffsets::default(),
            drain,
            drain_grace: limits.drain_grace(),
        };
        let closed = self.write.until_closed();
        let writer = Writer {
            write: self.write,
            services,
            progress: progress.clone(),
            idle,
        };
        let mut writer = pin!(writer.run(taken));
        let served = async {
            let end = tokio::select! {
                end = reader.run() => end,
                end = &mut writer => return end,
            };
            if end.is_orderly() {
                // The reader has ended, so the writer ends after the last answer. The owner of the listeners sets the
                // deadline.
                writer.as_mut().await;
            }
            if matches!(end, End::OutOfOrder) {
                let _ = timeout(CLOSE_WAIT, closed).await;
            }
            end
        };
        // Biased, so that no request begins after a revocation.
        let end = tokio::select! {
            biased;
            end = cut => end,
            end = served => return end,
        };
        // A client that changes its own password could not ask again for the outcome.
        if progress.is_altering_users.load(Ordering::Relaxed)
            && progress.waiting.load(Ordering::Relaxed) == 1
        {
            writer.await;
        }
        end
    }

    /// Completes when the client must no longer be served, even if it is idle or waits for an answer.
    fn cut(&self) -> impl Future<Output = End> + use<> {
        let revoked = OptionFuture::from(self.sasl.as_deref().map(SaslSession::revoked));
        let (services, principal) = (self.services.clone(), self.principal.clone());
        async move {
            let is_named_elsewhere = matches!(
                principal.source(),
                IdentitySource::Token | IdentitySource::Certificate
            );
            let has_age_limit = services.config.security.image_max_age_ms > 0;
            tokio::select! {
                Some(()) = revoked => End::Revoked,
                () = until_source_refused(&services, &principal), if is_named_elsewhere => End::Revoked,
                () = services.admission.until_fresh(false), if has_age_limit => End::NoImage,
                else => pending().await,
            }
        }
    }
}

/// Reads requests from the socket.
struct Reader {
    frames: Frames,
    services: Arc<Services>,
    origin: Arc<ClientConnection>,
    principal: Principal,
    sasl: Option<Box<SaslSession>>,
    producing: Arc<ProduceState>,
    /// From the first produce or fetch on.
    shard_assignment: Option<ShardAssignment>,
    gate: QuotaGate,
    taken: mpsc::Sender<Taken>,
    bytes: Arc<Semaphore>,
    bytes_units: usize,
    progress: Arc<Progress>,
    idle: Duration,
    stuck_offsets: StuckOffsets,
    drain: CancellationToken,
    /// Zero from the first request other than ApiVersions on.
    drain_grace: Duration,
}

impl Reader {
    async fn run(mut self) -> End {
        // Resolves when the latest request other than produce is answered.
        let mut barrier: Option<oneshot::Receiver<()>> = None;
        loop {
            let frame = match self.next_frame().await {
                Ok(Some(frame)) => frame,
                Ok(None) => {
                    self.before_large(&mut barrier).await;
                    continue;
                }
                Err(end) => return end,
            };
            if let Err(end) = self.take(frame, &mut barrier).await {
                return end;
            }
        }
    }

    /// Leaves a large request in the socket until it can begin. Behind a long poll or a quota's delay, it would hold
    /// shared memory for as long as its client likes.
    async fn before_large(&mut self, barrier: &mut Option<oneshot::Receiver<()>>) {
        let since = Instant::now();
        if self.wait_for_earlier(barrier).await {
            self.frames.paused_since(since);
            if self.gate.is_in_use() {
                self.gate.passed(since, true);
            }
        }
    }

    /// `None`: a large frame is next.
    async fn next_frame(&mut self) -> Result<Option<Bytes>, End> {
        loop {
            let patience = self.stuck_offsets.patience().unwrap_or(self.idle);
            let next = tokio::select! {
                next = timeout(patience, self.frames.next_or_pause()) => next,
                () = until_drained(&self.drain, self.drain_grace) => return Err(End::Drain),
                () = self.producing.end().cancelled() => return Err(End::OutOfOrder),
            };
            match next {
                Ok(frame) => return frame,
                // A client that waits for a broker is not idle.
                Err(_) if self.progress.waiting.load(Ordering::Relaxed) > 0 => {}
                Err(_) if self.stuck_offsets.waits_again() => {}
                Err(_) => return Err(End::Idle),
            }
        }
    }

    async fn take(
        &mut self,
        frame: Bytes,
        barrier: &mut Option<oneshot::Receiver<()>>,
    ) -> Result<(), End> {
        let (read, size_bytes) = (Instant::now(), frame.len());
        self.services.metrics.bytes_in.inc_by(size_bytes as u64);
        let room = self.frames.take_room();
        let awaited_since = room.as_ref().and_then(|room| room.awaited_since);
        let room = room.map(|room| room.held);
        // The wait of a held request does not count as latency.
        let (earliest, since) = if self.gate.is_in_use() {
            let earliest = Box::pin(self.hold(read, barrier)).await;
            (earliest, Instant::now())
        } else {
            (read, read)
        };
        let earliest = awaited_since.map_or(earliest, |since| since.min(earliest));
        let has_room = &self.progress.is_waiting_with_room;
        has_room.store(room.is_some(), Ordering::Relaxed);
        let mut memory = self.memory(size_bytes).await?;
        has_room.store(false, Ordering::Relaxed);
        let (header, body) = RequestHeader::decode(frame)?;
        let api =
            Api::from_key(header.api_key).ok_or(MalformedRequest::UnknownApi(header.api_key))?;
        if api != Api::ApiVersions {
            self.drain_grace = Duration::ZERO;
        }
        // Other requests, such as JoinGroup, may wait for those that still need memory.
        memory.room = room.filter(|_| api == Api::Produce && memory.of_gateway.is_none());
        if does_harm_late(api) && self.frames.is_abandoned().await {
            return Err(End::Eof);
        }
        if let Some(sasl) = &mut self.sasl
            && sasl.takes(api, header.api_version, read)?
        {
            let answer = Box::pin(sasl.answer(api, &header, body)).await?;
            let reply = Box::pin(ready(Reply::Send(answer.response)));
            self.enqueue(api, since, reply, memory).await?;
            return if answer.is_last {
                Err(End::LoginFailed)
            } else {
                Ok(())
            };
        }
        self.move_to_assigned_shard(api).await;
        self.stuck_offsets.see(api, &self.origin);
        let arrived = match api {
            Api::Produce if earliest < read => QuotaGate::produce_arrival(earliest, read),
            _ if does_harm_late(api) => earliest,
            _ => read,
        };
        let mut context = RequestContext::new(
            &self.services,
            &self.origin,
            self.principal.clone(),
            &header,
            arrived,
        );
        context.expires = self.sasl.as_deref().and_then(SaslSession::expires);
        context.throttle = self.gate.throttle(&context.for_quotas(), api, size_bytes);
        let reply = self.dispatch(api, context, body, barrier).await?;
        self.enqueue(api, since, reply, memory).await
    }

    /// At the first request for records, moves the connection to the shard with the fewest clients.
    async fn move_to_assigned_shard(&mut self, api: Api) {
        if self.shard_assignment.is_some() {
            return;
        }
        let before = self.origin.home.shard();
        self.shard_assignment = self.services.shard_balancer.assign(&self.origin.home, api);
        if self.origin.home.shard() != before {
            yield_now().await;
            self.frames.move_here();
            // The writer may have been waiting for the socket. It is polled again, and then waits on this shard.
            yield_now().await;
        }
    }

    /// Waits for the delay of earlier requests. Returns the earliest time at which this one can have arrived.
    async fn hold(
        &mut self,
        read: Instant,
        barrier: &mut Option<oneshot::Receiver<()>>,
    ) -> Instant {
        let was_held = self.wait_for_earlier(barrier).await;
        let has_backlog = (was_held || self.gate.has_backlog()) && self.frames.has_more().await;
        self.gate.passed(read, has_backlog)
    }

    /// Waits for the last request other than produce, and for the delay of quotas. Returns whether it had to.
    async fn wait_for_earlier(&self, barrier: &mut Option<oneshot::Receiver<()>>) -> bool {
        let mut wait = pin!(self.drain.run_until_cancelled(async {
            // What a request costs is known only when it is answered.
            if let Some(answered) = barrier {
                let _ = answered.await;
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
    ) -> Result<BoxFuture<'static, Reply>, End> {
        let (throttle, expires) = (context.throttle.clone(), context.expires);
        let reply = if api == Api::Produce {
            if let Some(answered) = barrier.take() {
                // Fails if the writer has dropped the request. The connection then ends anyway.
                let _ = answered.await;
            }
            if has_passed(expires) {
                return Err(End::Expired);
            }
            let begin = pin!(dispatch::produce(context, self.producing.clone(), body));
            let reply = throttle.timed(begin).await?;
            throttle.charged(reply)
        } else {
            let (answered, receiver) = oneshot::channel();
            *barrier = Some(receiver);
            let reply = throttle
                .timed(lazy(|_| dispatch::other(api, context, body)))
                .await;
            let reply = throttle.charged(reply);
            Box::pin(async move {
                // The writer polls this only when the request's turn has come.
                if has_passed(expires) {
                    return Reply::Expired;
                }
                let reply = reply.await;
                let _ = answered.send(());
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
        memory: Memory,
    ) -> Result<(), End> {
        self.progress.waiting.fetch_add(1, Ordering::Relaxed);
        let taken = Taken {
            api,
            since,
            reply,
            memory,
        };
        self.taken
            .send(taken)
            .await
            .map_err(|_| End::NoAnswer("the connection ended"))
    }

    /// Waits until there is memory for a request of this size.
    async fn memory(&self, size: usize) -> Result<Memory, End> {
        let in_32_bits = |units: usize| u32::try_from(units).unwrap_or(u32::MAX);
        let closed = |_| End::NoAnswer("the connection ended");
        let units = size.div_ceil(UNIT).clamp(1, self.bytes_units);
        let of_connection = self.bytes.clone().acquire_many_owned(in_32_bits(units));
        let of_connection = of_connection.await.map_err(closed)?;
        let others_answered = self
            .bytes
            .acquire_many(in_32_bits(self.bytes_units - units));
        let of_gateway = self.services.memory.queued.clone();
        let room = async {
            tokio::select! {
                biased;
                answered = others_answered => answered.map(|_| None),
                memory = of_gateway.acquire_many_owned(in_32_bits(units)) => memory.map(Some),
            }
        };
        let of_gateway = self.services.memory.queued_waits.during(room).await;
        Ok(Memory {
            _of_connection: of_connection,
            of_gateway: of_gateway.map_err(closed)?,
            room: None,
        })
    }
}

/// Waits until the gateway stops, and then for `grace`.
pub async fn until_drained(drain: &CancellationToken, grace: Duration) {
    drain.cancelled().await;
    if !grace.is_zero() {
        sleep(grace).await;
    }
}

fn has_passed(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() > deadline)
}

/// Whether a late copy of the request could do something to a later transaction of the client, or confirm a
/// revocation that has not happened. If this process was paused, a request may have waited in the socket for longer
/// than its client did. The client has then disconnected, and repeated it elsewhere.
fn does_harm_late(api: Api) -> bool {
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
