//! The core of the gateway: serves Kafka clients, and forwards their requests to brokers and controllers over gRPC.
//!
//! Invariants: a gateway keeps no state that must survive. The core reads nothing inside a record except the
//! `traceparent` header of a sampled request. Only the gateway contains Kafka's versions and error codes.

#[macro_use]
pub mod protocol;

mod addresses;
mod client_metrics;
pub mod config;
mod error;
mod metrics;
mod sasl;

mod admission;
mod audit_trail;
mod controller_availability;
mod controllers;
mod fetch_sessions;
mod leader_router;
mod memory;
mod metadata_cache;
mod quotas;
mod record_check;
mod reply;
mod shard_balancer;
mod share_sessions;

mod services;

mod authorization;
mod handlers;

mod dispatch;
pub mod feature;

mod connection;
mod listener;
mod rest;

mod program;

#[cfg(test)]
mod testing;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use chronik_client::names::NameResolver;
use chronik_client::rpc::OwnCluster;
use chronik_client::{ControllerClientOptions, JoinPolicy, SessionHandle};
use chronik_rest::console::ConsoleAssets;
use chronik_security::audit::AuditLog;
use chronik_service::http::{ServiceReadiness, serve, serve_http};
use chronik_service::http_guard::HttpGuard;
use chronik_service::shards::{ShardRuntimes, ShardThreads};
use chronik_types::cluster_image::{Gateway, TRANSACTION_VERSION};
use futures::FutureExt;
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};
use uuid::Uuid;

use client_metrics::exporter::ClientMetricsExporter;
use config::Config;
use config::policy::ListenerPolicies;
use controller_availability::{AvailabilityTrackingMember, ControllerAvailability};
use controllers::{
    ControllerClient, GatewayMember, address_report, keep_cached_image_current, sample,
    security_report, store_image,
};
use feature::{GatewayFeature, GatewayHandle, RecordValidator};
use leader_router::LeaderRouter;
use listener::{BrokerPorts, ConnectionAcceptor, bind_listeners};
use metadata_cache::MetadataCache;
use metrics::Metrics;
use services::GatewayServices;

pub use addresses::broker_address;
pub use authorization::needs::RequiredRight;
pub use client_metrics::METRICS_PUSH_BYTES_MAX;
pub use error::ErrorCode;
pub use handlers::coordinator::COORDINATOR_TIMEOUT;
pub use leader_router::PartitionRequest;
pub use memory::fetch::FetchMemory;
pub use memory::ranked_pool::MemoryReservation;
#[cfg(feature = "testing")]
pub use metrics::metric_examples;
pub use program::run;
pub use quotas::QuotaThrottle;

/// Longest wait for a controller to remove the stopping gateway from the image.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a gateway: binds its ports and spawns its tasks, without waiting for other services. `/readyz` reports
/// when clients can be served. Boxed, so that its code is compiled with this crate, not with every caller.
pub fn start(
    config: Config,
    console: ConsoleAssets,
    features: Vec<Arc<dyn GatewayFeature>>,
) -> BoxFuture<'static, anyhow::Result<RunningGateway>> {
    Box::pin(start_components(config, console, features))
}

async fn start_components(
    config: Config,
    console: ConsoleAssets,
    features: Vec<Arc<dyn GatewayFeature>>,
) -> anyhow::Result<RunningGateway> {
    feature::validate_core_and_features(&config, &features)?;
    let tls = config.load_tls()?;
    std::fs::create_dir_all(&config.data_dir)
        .with_context(|| format!("cannot create data-dir {}", config.data_dir.display()))?;

    // 1. Ports.
    let policies = ListenerPolicies::load(&config).map_err(|why| anyhow!(why))?;
    let mut listeners = bind_listeners(&config, &policies).await?;
    let broker_ports = BrokerPorts::for_listeners(&mut listeners);
    let kafka_addresses: Vec<_> = listeners.iter().map(|listener| listener.bound).collect();
    let http = TcpListener::bind(&config.http_listen)
        .await
        .with_context(|| format!("cannot listen on http-listen {}", config.http_listen))?;
    let http_address = http.local_addr()?;
    let rest = rest::RestPort::bind(&config).await?;
    let rest_address = rest.as_ref().map(|port| port.address);

    // 2. Components.
    let mut registry = Registry::default();
    let metrics = Metrics::new(&mut registry);
    for feature in &features {
        feature.register_metrics(&mut registry);
    }
    let (shards, shard_threads) =
        ShardRuntimes::start(config.worker_threads).context("cannot start worker-threads")?;
    shards.register_metrics(&mut registry);
    tls.register_metrics(&mut registry, policies.tls_contexts().cloned().collect());
    let own = Gateway {
        gateway_id: config.gateway_id.clone(),
        incarnation_id: Uuid::new_v4(),
        rack: config.rack.clone(),
        endpoints: listeners.iter().map(|l| l.endpoint.clone()).collect(),
        transaction_version: TRANSACTION_VERSION,
    };
    let cache = Arc::new(MetadataCache::default());
    let (drain, stop) = (CancellationToken::new(), CancellationToken::new());
    let controllers = ControllerClient::open(ControllerClientOptions {
        controllers: config.controllers.clone(),
        data_dir: config.data_dir.clone(),
        join_policy: JoinPolicy::AnyCluster,
        level: Default::default(),
        cluster: OwnCluster::default()
            .with_tls(tls.clone())
            .with_name_resolver(NameResolver::new(&config.name_servers)),
        stop: stop.clone(),
    })?;
    controllers
        .cluster()
        .name_resolver()
        .register_metrics(&mut registry);
    let view = controllers.watch_view();
    store_image(&view.borrow(), &cache, &metrics);
    let in_flight_max = config.limits.broker_in_flight_bytes;
    let router = Arc::new(LeaderRouter::new(
        controllers.cluster().clone(),
        shards.clone(),
        ControllerAvailability::default(),
        in_flight_max,
        metrics.clone(),
    ));
    let drain_timeout = Duration::from_millis(config.limits.drain_timeout_ms);
    let (exporter, export_task) = ClientMetricsExporter::new(&config.telemetry, metrics.clone())
        .context("telemetry.otlp-endpoint is not an address")?;
    let services = Arc::new(GatewayServices::new(
        config,
        cache.clone(),
        router.clone(),
        Arc::new(controllers.clone()),
        metrics.clone(),
        exporter,
        shards,
    )?);
    controllers
        .cluster()
        .limit_http2_windows(services.memory.budget);
    let memory = services.memory.clone().register_metrics(&mut registry);
    metrics::register_audit_log_metrics(&mut registry, services.audit.clone());
    let provider = services.authenticator.provider().cloned();
    chronik_oauth::register_metrics(&mut registry, provider.clone());

    // 3. Tasks. `drain` stops what brings new work, `stop` what the remaining work needs.
    let tracker = TaskTracker::new();
    let health = ServiceReadiness::new();
    let mut tasks = JoinSet::new();
    let session = SessionHandle::default();
    let availability = services.controller_availability.clone();
    let gateway = GatewayHandle::new(services.clone());
    let mut rest_url = String::new();
    let feature_routes = rest
        .as_ref()
        .map(|_| feature::rest_routes(&gateway, &features));
    let feature_routes = feature_routes.transpose().map_err(|error| anyhow!(error))?;
    let record_validator = feature::install_validator(&gateway, &features);
    if let Some((port, feature_routes)) = rest.zip(feature_routes) {
        let routes = port.router(&services, feature_routes, health.clone(), console)?;
        tasks.spawn(tracker.track_future(serve(
            port.socket,
            routes,
            tls.http.clone(),
            drain.clone(),
        )));
        rest_url = port.url;
    }
    let member = GatewayMember {
        sampler: sample::GatewaySampler::new(metrics.clone(), services.memory.budget),
        memory,
        offsets_topic: services.config.offsets_topic.to_wire(),
        own,
        rest_url,
        addresses: address_report::AddressReporter::new(
            &services.config,
            services.unbound_ports.clone(),
            router.clone(),
        ),
        security: security_report::build_reporter(&services.config, &tls, policies.tls_contexts()),
        provider,
        cache: cache.clone(),
    };
    controllers.start_session(
        AvailabilityTrackingMember(member, availability.clone()),
        &session,
    );
    let probe = availability.clone().run_probes(controllers.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(probe).map(drop));
    tasks.spawn(availability.mark_available_on_images(cache.subscribe(), stop.clone()));
    let refill = services
        .producer_ids
        .clone()
        .run_block_prefetch(controllers.clone(), cache.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(refill).map(drop));
    tasks.spawn(keep_cached_image_current(
        view,
        cache.clone(),
        metrics,
        stop.clone(),
    ));
    tasks.spawn(router.clone().run_leader_probes(stop.clone()));
    tasks.spawn(router.apply_cached_images(cache.clone(), stop.clone()));
    spawn_login_maintenance(&mut tasks, services.clone(), &policies, &stop);
    tasks.spawn(report_readiness(
        services.clone(),
        health.clone(),
        drain.clone(),
    ));
    if let Some(export_task) = export_task {
        tasks.spawn(export_task.run(stop.clone()));
    }
    for task in features.iter().flat_map(|feature| feature.tasks(&gateway)) {
        tasks.spawn(stop.clone().run_until_cancelled_owned(task).map(drop));
    }
    tasks.spawn(tls.clone().run_certificate_reloader(stop.clone()));
    let guard = HttpGuard::new(&services.config.telemetry, http_address)?
        .with_advertised_hosts(&services.config.advertised_listeners)
        .closing_metrics_if(tls.is_required() || services.config.requires_rest_login());
    tasks.spawn(serve_http(
        http,
        Arc::new(registry),
        health,
        guard,
        tls.http,
        stop.clone(),
    ));
    let connections = Arc::new(ConnectionAcceptor::new(
        services.clone(),
        tracker.clone(),
        drain.clone(),
        stop.clone(),
    ));
    for listener in listeners {
        tasks.spawn(connections.clone().run_accept_loop(listener));
    }
    for ports in broker_ports {
        let follow = ports.sync_ports_with_brokers(connections.clone());
        tasks.spawn(drain.clone().run_until_cancelled_owned(follow).map(drop));
    }
    info!(?kafka_addresses, %http_address, ?rest_address, "gateway started");
    Ok(RunningGateway {
        kafka_addresses,
        http_address,
        rest_address,
        controllers,
        session,
        tasks,
        tracker,
        drain,
        stop,
        drain_timeout,
        audit: services.audit.clone(),
        _record_validator: record_validator,
        _shard_threads: shard_threads,
    })
}

/// A started gateway. Dropping it is not an orderly stop; call `run_until` or `shut_down`.
pub struct RunningGateway {
    /// Bound addresses of the listeners, in the order of the configuration.
    pub kafka_addresses: Vec<SocketAddr>,
    pub http_address: SocketAddr,
    pub rest_address: Option<SocketAddr>,
    controllers: ControllerClient,
    session: SessionHandle<()>,
    tasks: JoinSet<()>,
    tracker: TaskTracker,
    drain: CancellationToken,
    stop: CancellationToken,
    drain_timeout: Duration,
    audit: AuditLog,
    _record_validator: Option<Arc<dyn RecordValidator>>,
    _shard_threads: ShardThreads,
}

impl RunningGateway {
    /// Runs until `stop`, or until a task ends that should never end.
    pub async fn run_until(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        // A gateway that has missed `finalize` cannot read the whole image, which has the rights of clients.
        let unsupported = self.controllers.wait_for_unsupported_level();
        let ended = tokio::select! {
            () = stop.cancelled() => None,
            error = unsupported => {
                self.shut_down().await;
                return Err(error.into());
            }
            ended = self.tasks.join_next() => ended,
        };
        self.shut_down().await;
        match ended {
            None => Ok(()),
            Some(Ok(())) => Err(anyhow!("a task of the gateway ended early")),
            Some(Err(error)) => Err(error).context("a task of the gateway failed"),
        }
    }

    /// Leaves the cluster first, so that other gateways do not send its clients back to it. Then accepts no new
    /// connections, lets open ones respond to the requests that they have read, and stops.
    pub async fn shut_down(mut self) {
        // If no controller responds in time, the session expires by itself.
        self.session.leave(LEAVE_TIMEOUT).await;
        self.drain.cancel();
        self.tracker.close();
        let drained = timeout(self.drain_timeout, self.tracker.wait()).await;
        if drained.is_err() {
            warn!(
                connections = self.tracker.len(),
                "drain deadline passed; closing connections"
            );
        }
        self.stop.cancel();
        let all = async {
            while self.tasks.join_next().await.is_some() {}
            self.controllers.wait_stopped().await;
        };
        if timeout(Duration::from_secs(3), all).await.is_err() {
            warn!("some tasks did not stop in time");
        }
        let _ = tokio::task::spawn_blocking(move || self.audit.flush()).await;
    }
}

/// Spawns what keeps logins up to date: certificates, the identity provider's keys, and the age of the image.
fn spawn_login_maintenance(
    tasks: &mut JoinSet<()>,
    services: Arc<GatewayServices>,
    policies: &ListenerPolicies,
    stop: &CancellationToken,
) {
    for tls in policies.tls_contexts() {
        tasks.spawn(tls.clone().reload_until_stopped(stop.clone()));
    }
    let (shared, view) = (services.clone(), services.controllers.watch_view());
    let contact = async move {
        let (security, availability) = (&shared.config.security, &shared.controller_availability);
        admission::track_image_age(
            &shared.admission,
            security,
            availability,
            &shared.metrics,
            view,
        )
        .await;
    };
    tasks.spawn(stop.clone().run_until_cancelled_owned(contact).map(drop));
    let keys = async move { services.authenticator.refresh_keys().await };
    tasks.spawn(stop.clone().run_until_cancelled_owned(keys).map(drop));
}

/// Reports the gateway as ready while it has an image that is not too old: with the last one from disk, produce and
/// fetch work even while no controller responds.
async fn report_readiness(
    services: Arc<GatewayServices>,
    health: ServiceReadiness,
    drain: CancellationToken,
) {
    health.set_ready(false, "no cluster image yet; no controller has answered");
    let follow = async {
        services
            .cache
            .wait_until(|snapshot| snapshot.has_image())
            .await;
        loop {
            services.admission.until_image_fresh(true).await;
            health.set_ready(true, "");
            services.admission.until_image_fresh(false).await;
            health.set_ready(
                false,
                "no contact to a controller for security.image-max-age-ms",
            );
        }
    };
    drain.run_until_cancelled(follow).await;
    health.set_ready(false, "stopping");
}
