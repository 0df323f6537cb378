//! The components that all handlers share (`GatewayServices`), and the request that a handler serves, without its body
//! (`RequestContext`).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use chronik_oauth::OauthVerifier;
use chronik_proto::v1;
use chronik_security::audit::AuditLog;
use chronik_security::host::host_text;
use chronik_security::principal::Principal;
use chronik_service::login_limit::LoginLimit;
use chronik_service::shards::ShardRuntimes;
use chronik_service::worker_pool::WorkerPool;
use chronik_telemetry::log_limit::LogLimit;
use chronik_telemetry::trace::RequestSampler;
use chronik_types::cluster_image::GatewayEndpoint;
use chronik_types::id::BrokerId;
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{debug, info};

use crate::addresses::unbound_ports::UnboundPorts;
use crate::addresses::{AddressForm, AddressView};
use crate::admission::ClientAdmission;
use crate::audit_trail::AclAuditLimiter;
use crate::client_metrics::exporter::ClientMetricsExporter;
use crate::client_metrics::instance::ClientMetricsInstance;
use crate::config::{AclMode, Config};
use crate::controller_availability::ControllerAvailability;
use crate::controllers::ControllerClient;
use crate::controllers::producer_ids::ProducerIdAllocator;
use crate::error::{CallError, ErrorCode, admin_call_error, admin_error};
use crate::fetch_sessions::FetchSessions;
use crate::fetch_sessions::open_poll::OpenPolls;
use crate::leader_router::LeaderRouter;
use crate::memory::GatewayMemory;
use crate::memory::fetch::MemoryQueuePosition;
use crate::metadata_cache::first_leaders::FirstLeaderWaiter;
use crate::metadata_cache::{CachedMetadata, MetadataCache};
use crate::metrics::Metrics;
use crate::protocol::RequestHeader;
use crate::protocol::client_library::drops_unlisted_brokers;
use crate::quotas::{self, ClientQuotas, QuotaThrottle};
use crate::record_check::RecordChecker;
use crate::sasl::SaslAuthenticator;
use crate::shard_balancer::{HomeShard, ShardBalancer};
use crate::share_sessions::ShareSessions;

/// The same as Apache Kafka's offsets.topic.segment.bytes and transaction.state.log.segment.bytes: small, because only
/// sealed segments are compacted.
pub const COORDINATOR_SEGMENT_BYTES: &str = "104857600";
/// The same as Apache Kafka's transaction.state.log.min.isr.
pub const TRANSACTIONS_MIN_ISR: &str = "2";
/// Most topics that are created for clients at the same time.
const CREATIONS_MAX: usize = 16;
/// Longest wait of a client for a topic that is created automatically.
pub const CREATION_WAIT: Duration = Duration::from_secs(5);
/// Longest wait for the first leaders of a new topic. Elections take some milliseconds.
const FIRST_LEADERS_WAIT: Duration = Duration::from_secs(2);
/// Longest wait until the image shows what a controller has confirmed. That takes some milliseconds.
const IMAGE_WAIT: Duration = Duration::from_secs(2);

/// The components that all handlers share. There is one per process.
pub struct GatewayServices {
    pub config: Config,
    pub cache: Arc<MetadataCache>,
    pub router: Arc<LeaderRouter>,
    pub controllers: Arc<ControllerClient>,
    pub controller_availability: ControllerAvailability,
    pub producer_ids: ProducerIdAllocator,
    pub fetch_sessions: FetchSessions,
    /// Numbers the share sessions of all connections.
    pub share_session_ids: AtomicU64,
    pub memory: GatewayMemory,
    pub shard_balancer: ShardBalancer,
    pub first_leaders: FirstLeaderWaiter,
    /// For the requests of `dispatch::all_topics`. With one thread, only one such response is built at a time.
    pub all_topics_pool: WorkerPool,
    pub unbound_ports: UnboundPorts,
    pub quotas: Arc<ClientQuotas>,
    pub sampler: RequestSampler,
    pub metrics: Arc<Metrics>,
    pub client_metrics: ClientMetricsExporter,
    pub admission: ClientAdmission,
    pub authenticator: SaslAuthenticator,
    /// All SASL listeners share this limit.
    pub login_limit: LoginLimit,
    pub audit: AuditLog,
    /// `Config::acl_mode`, which is asked for with every topic of a request.
    pub acl_mode: AclMode,
    pub audit_limiter: AclAuditLimiter,
    pub malformed_log: LogLimit,
    pub record_check: RecordChecker,
    topic_creations: Semaphore,
}

/// The connection that a request came from.
#[derive(Debug)]
pub struct ClientConnection {
    /// The advertised address of the listener.
    pub endpoint: GatewayEndpoint,
    pub form: AddressForm,
    /// The id in the port or the host name that the client connected to. It may belong to no broker.
    pub broker_id: OnceLock<BrokerId>,
    /// The IP address as Java prints it, because ACLs compare it as text.
    pub client_host: Arc<str>,
    pub client_port: u16,
    pub home_shard: HomeShard,
    /// Name and version of the client's software, once it has sent them.
    pub software: OnceLock<(String, String)>,
    /// How the client pushes metrics.
    pub metrics_instance: Mutex<ClientMetricsInstance>,
    /// How many bytes of records its last fetch got from one broker. The next one asks for more (`handlers::fetch`).
    pub last_fetched_bytes: AtomicUsize,
    /// Whether that fetch met a batch that was larger than its broker's share.
    pub fetched_large_batches: AtomicBool,
    pub memory_queue_position: MemoryQueuePosition,
    pub open_polls: OpenPolls,
    pub share_sessions: ShareSessions,
    /// What the audit log names in place of the Kafka API.
    pub audited_action: Option<&'static str>,
}

/// A request without its body.
#[derive(Clone)]
pub struct RequestContext {
    pub services: Arc<GatewayServices>,
    pub origin: Arc<ClientConnection>,
    pub principal: Principal,
    pub client_id: String,
    /// When the request was read from the client's connection; earlier if a quota kept it waiting there.
    pub arrived: Instant,
    /// When the login of its connection ends.
    pub expires: Option<Instant>,
    pub version: i16,
    pub correlation_id: i32,
    pub throttle: QuotaThrottle,
}

impl RequestContext {
    pub fn new(
        services: &Arc<GatewayServices>,
        origin: &Arc<ClientConnection>,
        principal: Principal,
        header: &RequestHeader,
        arrived: Instant,
    ) -> Self {
        Self {
            services: services.clone(),
            origin: origin.clone(),
            principal,
            client_id: header.client_id.as_deref().unwrap_or_default().to_owned(),
            arrived,
            expires: None,
            version: header.api_version,
            correlation_id: header.correlation_id,
            throttle: QuotaThrottle::default(),
        }
    }

    pub fn quota_request(&self) -> quotas::QuotaRequest<'_> {
        quotas::QuotaRequest {
            quotas: &self.services.quotas,
            principal: &self.principal,
            client_id: &self.client_id,
            version: self.version,
            arrived: self.arrived,
        }
    }

    /// How long a fetch waits for records: as long as it asks, but not beyond the end of its login.
    pub fn long_poll_timeout(&self, max_wait_ms: i32) -> Duration {
        let requested = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0));
        // Brokers get whole milliseconds, rounded down.
        let left =
            |at: Instant| at.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
        self.expires.map_or(requested, |at| requested.min(left(at)))
    }
}

impl ClientConnection {
    pub fn new(endpoint: GatewayEndpoint, client: SocketAddr) -> Self {
        Self {
            endpoint,
            form: AddressForm::default(),
            broker_id: OnceLock::new(),
            client_host: host_text(client.ip()).into(),
            client_port: client.port(),
            home_shard: HomeShard::default(),
            software: OnceLock::new(),
            metrics_instance: Mutex::default(),
            last_fetched_bytes: AtomicUsize::new(0),
            fetched_large_batches: AtomicBool::new(false),
            memory_queue_position: MemoryQueuePosition::default(),
            open_polls: OpenPolls::default(),
            share_sessions: ShareSessions::default(),
            audited_action: None,
        }
    }

    pub fn listener_name(&self) -> &str {
        self.endpoint.listener_name()
    }

    /// Notes the host name that the client connected to, if it is known.
    pub fn record_server_name(&self, host: Option<&str>) {
        if let (AddressForm::Names(template), Some(host)) = (&self.form, host)
            && let Some(broker_id) = template.broker_id_from_host(host)
        {
            self.broker_id.get_or_init(|| broker_id);
        }
    }

    pub fn address_view<'a>(&'a self, snapshot: &'a CachedMetadata) -> AddressView<'a> {
        AddressView::new(&snapshot.image, &self.form, &self.endpoint, &self.broker_id)
    }

    /// Whether the client is librdkafka 2.10 or later.
    pub fn drops_unlisted_brokers(&self) -> bool {
        let software = self.software.get();
        software.is_some_and(|(name, version)| drops_unlisted_brokers(name, version))
    }
}

impl GatewayServices {
    pub fn new(
        config: Config,
        cache: Arc<MetadataCache>,
        router: Arc<LeaderRouter>,
        controllers: Arc<ControllerClient>,
        metrics: Arc<Metrics>,
        client_metrics: ClientMetricsExporter,
        shards: ShardRuntimes,
    ) -> anyhow::Result<Self> {
        let sampler = RequestSampler::new(config.telemetry.trace_sample_ratio);
        let memory = GatewayMemory::new(&config);
        let quotas = Arc::new(ClientQuotas::new(&config, cache.clone(), metrics.clone()));
        Ok(Self {
            acl_mode: config.acl_mode(),
            audit_limiter: AclAuditLimiter::default(),
            admission: ClientAdmission::new(&config.security),
            authenticator: SaslAuthenticator::new(OauthVerifier::open(
                &config.oauth,
                &config.provider,
            )?),
            login_limit: LoginLimit::new(metrics.listeners.limited_logins.clone()),
            audit: AuditLog::open(config.security.audit_log.as_deref())?,
            config,
            cache,
            controller_availability: router.controller_availability().clone(),
            router,
            controllers,
            producer_ids: ProducerIdAllocator::default(),
            fetch_sessions: FetchSessions::within(memory.budget),
            share_session_ids: AtomicU64::new(0),
            memory,
            shard_balancer: ShardBalancer::new(shards, &metrics),
            first_leaders: FirstLeaderWaiter::new(FIRST_LEADERS_WAIT),
            all_topics_pool: WorkerPool::new(1),
            unbound_ports: UnboundPorts::default(),
            quotas,
            sampler,
            metrics,
            client_metrics,
            malformed_log: LogLimit::default(),
            record_check: RecordChecker::default(),
            topic_creations: Semaphore::new(CREATIONS_MAX),
        })
    }

    /// Creates a topic that a client requested by name, with the cluster's defaults. Waits
    /// until the image shows the topic with its leaders.
    pub async fn auto_create_topic(&self, name: &str) -> Result<Arc<CachedMetadata>, ErrorCode> {
        let topic = v1::NewTopic {
            name: name.to_owned(),
            partition_count: -1,
            replication_factor: -1,
            ..Default::default()
        };
        self.create_topic_and_wait(topic).await
    }

    /// Creates `__consumer_offsets` if it does not exist yet.
    pub async fn ensure_offsets_topic(&self) -> Result<Arc<CachedMetadata>, ErrorCode> {
        let settings = &self.config.offsets_topic;
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.bytes", COORDINATOR_SEGMENT_BYTES),
        ];
        let size = (settings.partitions, settings.replication_factor);
        self.ensure_topic(CONSUMER_OFFSETS, size, &configs).await
    }

    /// Creates `__transaction_state` if it does not exist yet.
    pub async fn ensure_transactions_topic(&self) -> Result<Arc<CachedMetadata>, ErrorCode> {
        let settings = &self.config.transactions_topic;
        let configs = [
            ("cleanup.policy", "compact"),
            ("compression.type", "uncompressed"),
            ("min.insync.replicas", TRANSACTIONS_MIN_ISR),
            ("segment.bytes", COORDINATOR_SEGMENT_BYTES),
            ("unclean.leader.election.enable", "false"),
        ];
        let size = (settings.partitions, settings.replication_factor);
        self.ensure_topic(TRANSACTION_STATE, size, &configs).await
    }

    async fn ensure_topic(
        &self,
        name: &str,
        (partition_count, replication_factor): (i32, i32),
        configs: &[(&str, &str)],
    ) -> Result<Arc<CachedMetadata>, ErrorCode> {
        let snapshot = self.cache.load();
        if snapshot.image.topic_by_name(name).is_some() {
            return Ok(snapshot);
        }
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let topic = v1::NewTopic {
            name: name.to_owned(),
            partition_count,
            replication_factor,
            configs: configs.iter().map(own).collect(),
            ..Default::default()
        };
        self.create_topic_and_wait(topic).await
    }

    /// Waits, within bounds, until the image shows a state that a controller already has, such as a change that it has
    /// confirmed.
    pub async fn wait_for_image(&self, condition: impl Fn(&CachedMetadata) -> bool + Sync) {
        self.wait_for_condition(&condition).await;
    }

    /// This is separate from `wait_for_image`, which is compiled for each caller.
    async fn wait_for_condition(&self, condition: &(dyn Fn(&CachedMetadata) -> bool + Sync)) {
        if timeout(IMAGE_WAIT, self.cache.wait_until(condition))
            .await
            .is_err()
        {
            debug!("the image does not show yet what a request waits for");
        }
    }

    async fn create_topic_and_wait(
        &self,
        topic: v1::NewTopic,
    ) -> Result<Arc<CachedMetadata>, ErrorCode> {
        let name = topic.name.clone();
        let is_led = |s: &CachedMetadata| {
            s.image
                .topic_by_name(&name)
                .is_some_and(|t| t.has_had_leaders())
        };
        let work = async {
            let turn = self.topic_creations.acquire().await;
            // Another request may have created the topic in the meantime.
            if self.cache.load().image.topic_by_name(&name).is_none() {
                self.request_topic_creation(topic).await?;
            }
            drop(turn);
            Ok(self.cache.wait_until(is_led).await)
        };
        let created = timeout(
            CREATION_WAIT,
            self.controller_availability.run_while_available(work),
        )
        .await;
        created
            .ok()
            .flatten()
            .unwrap_or(Err(ErrorCode::LeaderNotAvailable))
    }

    async fn request_topic_creation(&self, topic: v1::NewTopic) -> Result<(), ErrorCode> {
        let name = topic.name.clone();
        let timeout_ms = u32::try_from(CREATION_WAIT.as_millis()).unwrap_or(u32::MAX);
        let request = v1::CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms,
            validate_only: false,
        };
        let response = match self.controllers.create_topics(request).await {
            Ok(response) => response,
            // The client tries again, whether the topic was created or not.
            Err(CallError::Unreachable(_) | CallError::UnknownOutcome(_)) => {
                return Err(ErrorCode::LeaderNotAvailable);
            }
            Err(error @ CallError::Refused(_)) => return Err(admin_call_error(&error)),
        };
        let Some(created) = response.topics.first() else {
            return Err(ErrorCode::UnknownServerError);
        };
        match created.error() {
            v1::AdminError::None => info!(topic = name, "created a topic automatically"),
            // Another request was faster, or leaders are still being elected.
            v1::AdminError::TopicAlreadyExists | v1::AdminError::TimedOut => {}
            error => {
                debug!(
                    topic = name,
                    error = created.error_message,
                    "cannot create a topic automatically"
                );
                return Err(admin_error(error));
            }
        }
        Ok(())
    }
}
