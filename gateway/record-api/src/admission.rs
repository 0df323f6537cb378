//! What the routes share, and how a request is admitted: by ACLs, quotas, a concurrency permit and memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_gateway_core::feature::rights::DESCRIBE_TOPIC;
use chronik_gateway_core::feature::{ClientContext, GatewayHandle};
use chronik_gateway_core::{FetchMemory, QuotaThrottle, RequiredRight};
use chronik_rest::RestCaller;
use chronik_rest::error::ApiError;
use chronik_schemas::CachedRegistry;
use chronik_security::principal::Principal;
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::schema_subject::qualified_name;
use chronik_types::topic_config::schema_context;
use chronik_types::topic_config::{MAX_MESSAGE_BYTES, effective_number};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use crate::metrics::RecordMetrics;
use crate::preview::RegistryDecoder;
use crate::producers::ProducerIdPool;

/// Most bytes of one fetch, unless its first batch is larger.
pub const CHUNK_BYTES: usize = 1 << 20;
/// Quotas for this client id apply to the routes.
const CLIENT_ID: &str = "chronik-rest";
const THREADS: usize = 2;
/// Most requests that hold records at a time. A search that waits for new records does not count.
const READS_MAX: usize = 8;
const WRITES_MAX: usize = 4;
/// A search for the keys of tombstones can take seconds, so it gets only some of the permits for writes.
const KEY_SEARCHES_MAX: usize = WRITES_MAX / 2;
/// One at a time, so that a second run sees the progress of the first.
const RESENDS_MAX: usize = 1;
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// What the routes share.
pub struct RecordRouteState {
    pub gateway: GatewayHandle,
    pub metrics: Arc<RecordMetrics>,
    registry: Option<Arc<CachedRegistry>>,
    pub producers: ProducerIdPool,
    threads: Arc<Semaphore>,
    pub reads: Arc<Semaphore>,
    pub writes: Arc<Semaphore>,
    pub key_searches: Semaphore,
    pub resends: Arc<Semaphore>,
}

/// A request that has passed ACLs and quotas.
pub struct AdmittedRequest {
    pub shared: Arc<RecordRouteState>,
    pub topic: Arc<Topic>,
    pub throttle: QuotaThrottle,
    pub decoder: RegistryDecoder,
}

impl RecordRouteState {
    pub fn new(
        gateway: &GatewayHandle,
        metrics: Arc<RecordMetrics>,
        registry: Option<CachedRegistry>,
    ) -> Self {
        let [threads, reads, writes, resends] = [THREADS, READS_MAX, WRITES_MAX, RESENDS_MAX]
            .map(|count| Arc::new(Semaphore::new(count)));
        Self {
            gateway: gateway.clone(),
            metrics,
            registry: registry.map(Arc::new),
            producers: ProducerIdPool::default(),
            threads,
            reads,
            writes,
            key_searches: Semaphore::new(KEY_SEARCHES_MAX),
            resends,
        }
    }

    pub fn context(&self, caller: RestCaller) -> ClientContext {
        ClientContext::new(&self.gateway, caller, CLIENT_ID)
    }

    pub async fn admit(
        self: Arc<Self>,
        caller: RestCaller,
        need: RequiredRight,
        name: &str,
    ) -> Result<AdmittedRequest, ApiError> {
        let principal = caller.principal.clone();
        let admitted = self.admit_without_quota_check(caller, need, name).await?;
        // HTTP has no connection that could be paused, so a request above a quota is refused.
        match admitted.throttle.time_ms() {
            0 => Ok(admitted),
            _ => Err(over_quota_error(&principal, &admitted.throttle)),
        }
    }

    /// For a further topic of an admitted request, whose own work may have used a quota up.
    pub async fn admit_without_quota_check(
        self: Arc<Self>,
        caller: RestCaller,
        need: RequiredRight,
        name: &str,
    ) -> Result<AdmittedRequest, ApiError> {
        let context = self.context(caller);
        if context.authorize(need, name).is_err() {
            let (user, operation) = (context.principal().as_str(), need.right().operation.name());
            return Err(ApiError::forbidden(format!(
                "ACLs do not give {user} the right {operation} on the topic '{name}'"
            )));
        }
        let throttle = context.quota_throttle(need);
        // A controller may just have created the topic.
        self.gateway.wait_for_topic(name).await;
        if !self.gateway.has_image() {
            return Err(ApiError::unavailable(
                "this gateway has not reached a controller yet",
            ));
        }
        let topic = self.gateway.image().topic_by_name(name).cloned();
        let topic = topic.ok_or_else(|| ApiError::unknown_topic(name))?;
        let subject =
            |part| qualified_name(schema_context(&topic.configs), &format!("{name}-{part}")).into();
        Ok(AdmittedRequest {
            decoder: RegistryDecoder {
                registry: self.registry.clone(),
                key_subject: subject("key"),
                value_subject: subject("value"),
                metrics: self.metrics.clone(),
                may_describe: Arc::new(move |topic| context.is_allowed(DESCRIBE_TOPIC, topic)),
            },
            shared: self,
            topic,
            throttle,
        })
    }
}

impl AdmittedRequest {
    /// Runs `work` on a blocking thread, and charges its time to the caller's quota.
    pub async fn run_blocking<T: Send + 'static>(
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
    pub fn current_partition(&self, index: i32) -> Option<Partition> {
        let image = self.shared.gateway.image();
        image
            .topic(self.topic.topic_id)?
            .partition(index.into())
            .cloned()
    }

    /// Fails if the request was planned for an earlier topic of the same name.
    pub fn check_topic_id(&self, expected: Option<&str>) -> Result<(), ApiError> {
        match expected {
            Some(id) if id != self.topic.topic_id.0.to_string() => {
                Err(ApiError::not_found(format!(
                    "there is no topic '{}' with the id {id}; it was deleted and created again",
                    self.topic.name
                )))
            }
            _ => Ok(()),
        }
    }

    /// What one read of a partition reserves, by the topic's present config.
    pub fn read_bytes_max(&self) -> usize {
        /// A topic may allow gigabytes. Larger batches are rare, and few reads run at the same time.
        const RESERVED_MAX_BYTES: usize = 16 << 20;
        let image = self.shared.gateway.image();
        let configs = image.configs_with_defaults(&self.topic, None);
        let allowed = effective_number(&configs, MAX_MESSAGE_BYTES) as usize;
        allowed.clamp(CHUNK_BYTES, RESERVED_MAX_BYTES)
    }

    /// Waits for memory in the same queue as consumers. The request must hold none yet.
    pub async fn reserve_memory(&self, bytes: usize) -> Result<FetchMemory, ApiError> {
        let deadline = (Instant::now() + PERMIT_WAIT_MAX).into();
        let memory = self.shared.gateway.reserve_fetch_memory(bytes, deadline);
        memory.await.ok_or_else(busy_error)
    }
}

pub async fn acquire_permit(semaphore: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ApiError> {
    let permit = timeout(PERMIT_WAIT_MAX, semaphore.clone().acquire_owned())
        .await
        .ok()
        .and_then(Result::ok);
    permit.ok_or_else(busy_error)
}

pub fn over_quota_error(principal: &Principal, throttle: &QuotaThrottle) -> ApiError {
    let (user, delay_ms) = (principal.as_str(), throttle.time_ms());
    let detail = format!("a quota of {user} is used up; try again in {delay_ms} ms");
    Status::resource_exhausted(detail).into()
}

fn busy_error() -> ApiError {
    ApiError::unavailable("this gateway is busy with other requests for records; try again")
}

pub fn check_partition_exists(topic: &Topic, index: i32) -> Result<(), String> {
    let (name, count) = (&topic.name, topic.partitions.len());
    let found = topic.partition(index.into()).map(drop);
    found.ok_or_else(|| {
        format!("the topic '{name}' has no partition {index}; it has {count}, numbered from 0")
    })
}
