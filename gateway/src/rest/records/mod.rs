//! The routes that search, download, produce and delete records, and show their schemas.
//!
//! Invariants: the caller's ACLs and quotas decide, as for Fetch and Produce. Records are parsed on at most `THREADS`
//! blocking threads, never on those that serve Kafka's clients. Nothing is kept between requests but schemas and
//! producer ids.

mod deletion;
mod download;
mod group;
mod produce;
mod schemas;
mod search;
mod topics;

mod condition;
mod cursor;
mod encoding;
mod filter;
mod formats;
mod locate;
mod packed;
mod partitioner;
mod preview;
mod producers;
mod reader;
mod scan;
mod writer;

#[cfg(test)]
mod scan_test;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::DefaultBodyLimit;
use bytes::Bytes;
use chronik_rest::Caller;
use chronik_rest::error::ApiError;
use chronik_rest_types::NEW_RECORDS_BYTES_MAX;
use chronik_schemas::Registry;
use chronik_security::principal::Principal;
use chronik_service::http::Visit;
use chronik_types::cluster_image::{Endpoint, Partition, Topic};
use chronik_types::listener::{NamedListener, SecurityProtocol};
use chronik_types::topic_config::{MAX_MESSAGE_BYTES, effective_number};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use self::deletion::DELETION_ROUTE;
use self::preview::Decoder;
use self::producers::Producers;
use self::reader::CHUNK_BYTES;
use crate::authorization::needs::Need;
use crate::fetch_memory::{ASKED_MIN_BYTES, FetchShare, QueuePlace};
use crate::metadata_cache::Snapshot;
use crate::quotas::{Gate, Throttle};
use crate::ranked_pool::TRANSFER_MAX;
use crate::services::{Context, Origin, Services};

/// Quotas for this client id apply to the routes.
const CLIENT_ID: &str = "chronik-rest";
const THREADS: usize = 2;
/// Most requests that hold records at a time. A search that waits for new records does not count.
const READS_MAX: usize = 8;
const WRITES_MAX: usize = 4;
const TURN_WAIT: Duration = Duration::from_secs(10);

/// What the routes share.
struct Records {
    services: Arc<Services>,
    decoder: Decoder,
    producers: Producers,
    threads: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
}

/// A request that has passed ACLs and quotas.
struct Admitted {
    shared: Arc<Records>,
    topic: Arc<Topic>,
    throttle: Throttle,
}

/// The body of an answer, which counts as fetched records until the client has taken it.
struct CountedBody {
    bytes: Vec<u8>,
    _memory: FetchShare,
    _taken: DropGuard,
}

pub fn router(services: &Arc<Services>) -> anyhow::Result<OpenApiRouter> {
    let client = services
        .config
        .schema_registry
        .client()
        .map_err(anyhow::Error::msg)?;
    let registry = client.map(|client| Arc::new(Registry::new(client, Handle::current())));
    let [threads, reads, writes] =
        [THREADS, READS_MAX, WRITES_MAX].map(|count| Arc::new(Semaphore::new(count)));
    let decoder = Decoder {
        registry,
        metrics: services.metrics.clone(),
    };
    Ok(OpenApiRouter::default()
        .routes(routes!(produce::produce_records))
        .layer(DefaultBodyLimit::max(NEW_RECORDS_BYTES_MAX))
        .routes(routes!(search::search_records))
        .routes(routes!(group::commit_records))
        .routes(routes!(topics::list_readable_topics))
        .routes(routes!(download::download_record))
        .routes(routes!(deletion::delete_records))
        .routes(routes!(schemas::describe_topic_schemas))
        .with_state(Arc::new(Records {
            services: services.clone(),
            decoder,
            producers: Producers::default(),
            threads,
            reads,
            writes,
        })))
}

impl Records {
    async fn admit(
        self: Arc<Self>,
        caller: Caller,
        need: Need,
        name: &str,
    ) -> Result<Admitted, ApiError> {
        let services = &self.services;
        let context = context(services, caller);
        if context.authorize(need, name).is_err() {
            let (user, operation) = (context.principal.as_str(), need.right().operation.name());
            return Err(ApiError::forbidden(format!(
                "ACLs do not give {user} the right {operation} on the topic '{name}'"
            )));
        }
        // HTTP has no connection that could be paused, so a request above a quota is refused.
        let throttle = Gate::default().throttle(&context.for_quotas(), need.api(), 0);
        if throttle.time_ms() > 0 {
            return Err(over_quota(&context.principal, &throttle));
        }
        // A controller may just have created the topic.
        let find = |snapshot: &Snapshot| snapshot.image.topic_by_name(name).cloned();
        services
            .wait_for_image(|snapshot| find(snapshot).is_some_and(|topic| topic.was_led()))
            .await;
        let snapshot = services.cache.load();
        if !snapshot.is_known() {
            return Err(ApiError::unavailable(
                "this gateway has not reached a controller yet",
            ));
        }
        let topic = find(&snapshot).ok_or_else(|| ApiError::unknown_topic(name))?;
        Ok(Admitted {
            shared: self,
            topic,
            throttle,
        })
    }
}

impl Admitted {
    /// Runs `work` on a blocking thread, and charges its time to the caller's quota.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (thread, throttle) = (
            self.shared.threads.clone().acquire_owned().await,
            self.throttle.clone(),
        );
        let (sender, result) = tokio::sync::oneshot::channel();
        // Boxed, so that the runtime's task code is compiled only once.
        let job: Box<dyn FnOnce() + Send> = Box::new(move || {
            // The work goes on if the client disconnects, and so must its permit.
            let (_thread, began) = (thread, Instant::now());
            let _ = sender.send(work());
            throttle.charge_time(began.elapsed());
        });
        tokio::task::spawn_blocking(job);
        result
            .await
            .map_err(|_| ApiError::unavailable("the gateway is stopping"))
    }

    /// The partition in the latest image. `None` once the topic is deleted.
    fn current(&self, index: i32) -> Option<Partition> {
        let snapshot = self.shared.services.cache.load();
        snapshot
            .image
            .topic(self.topic.topic_id)?
            .partition(index.into())
            .cloned()
    }

    /// What one read of a partition reserves, by the topic's present config.
    fn read_bytes_max(&self) -> usize {
        /// A topic may allow gigabytes. Larger batches are rare, and few reads run at the same time.
        const RESERVED_MAX_BYTES: usize = 16 << 20;
        let snapshot = self.shared.services.cache.load();
        let configs = snapshot.image.configs_of(&self.topic, None);
        let allowed = effective_number(&configs, MAX_MESSAGE_BYTES) as usize;
        allowed.clamp(CHUNK_BYTES, RESERVED_MAX_BYTES)
    }

    /// Waits for memory in the same queue as consumers. The request must hold none yet.
    async fn memory(&self, bytes: usize) -> Result<FetchShare, ApiError> {
        let mut memory = FetchShare::new(&self.shared.services.memory.fetch);
        let deadline = (Instant::now() + TURN_WAIT).into();
        let has_it = memory
            .wait_for(bytes, &QueuePlace::default(), deadline)
            .await;
        has_it.then_some(memory).ok_or_else(busy)
    }

    /// Counts `bytes` in `memory` until the client has taken them. One that is slow while others wait is disconnected.
    fn body(&self, bytes: Vec<u8>, mut memory: FetchShare, visit: &Visit) -> Bytes {
        memory.set(bytes.len());
        let taken = CancellationToken::new();
        if bytes.len() > ASKED_MIN_BYTES {
            let (pool, close) = (self.shared.services.memory.fetch.clone(), visit.closer());
            tokio::spawn(taken.clone().run_until_cancelled_owned(async move {
                pool.until_awaited_after(TRANSFER_MAX).await;
                close.cancel();
            }));
        }
        Bytes::from_owner(CountedBody {
            bytes,
            _memory: memory,
            _taken: taken.drop_guard(),
        })
    }
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn turn(of: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ApiError> {
    let permit = timeout(TURN_WAIT, of.clone().acquire_owned())
        .await
        .ok()
        .and_then(Result::ok);
    permit.ok_or_else(busy)
}

fn over_quota(principal: &Principal, throttle: &Throttle) -> ApiError {
    let (user, delay_ms) = (principal.as_str(), throttle.time_ms());
    let detail = format!("a quota of {user} is used up; try again in {delay_ms} ms");
    Status::resource_exhausted(detail).into()
}

fn busy() -> ApiError {
    ApiError::unavailable("this gateway is busy with other requests for records; try again")
}

fn check_partition(topic: &Topic, index: i32) -> Result<(), String> {
    let (name, count) = (&topic.name, topic.partitions.len());
    let found = topic.partition(index.into()).map(drop);
    found.ok_or_else(|| {
        format!("the topic '{name}' has no partition {index}; it has {count}, numbered from 0")
    })
}

/// The caller as a Kafka client of a listener named `rest`.
fn context(services: &Arc<Services>, caller: Caller) -> Context {
    let listener = Some(NamedListener {
        name: "rest".to_owned(),
        protocol: SecurityProtocol::Plaintext,
    });
    let endpoint = Endpoint {
        host: String::new(),
        port: 0,
        listener,
    };
    let mut origin = Origin::new(endpoint, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
    origin.client_host = caller.host.into();
    Context {
        services: services.clone(),
        origin: Arc::new(origin),
        principal: caller.principal,
        client_id: CLIENT_ID.to_owned(),
        arrived: Instant::now(),
        expires: None,
        version: 0,
        correlation_id: 0,
        throttle: Throttle::default(),
    }
}
