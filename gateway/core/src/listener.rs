//! Accepts client connections, and takes each through its listener's steps: PROXY header, TLS, login.
//!
//! Invariant: until a connection has passed them, it has one deadline, and does not count towards `max-connections`.

mod broker_ports;
mod limits;
mod pending_logins;
mod proxy;

use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use chronik_security::principal::Principal;
use chronik_service::tls::warn_if_exposed;
use chronik_service::wake_filter::WakeFiltered;
use chronik_telemetry::log_limit::LogLimit;
use chronik_tls::{HandshakeFailureReason, MaybeTlsStream};
use chronik_types::cluster_image::GatewayEndpoint;
use chronik_types::connection_limits::ConnectionLimits;
use chronik_types::id::BrokerId;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::addresses::AddressForm;
use crate::config::policy::{ListenerPolicies, ListenerPolicy};
use crate::config::{AclMode, Config};
use crate::connection::attempt::KafkaLoginAttempt;
use crate::connection::{AuthenticatedConnection, DisconnectReason, until_drain_grace_ends};
use crate::quotas;
use crate::services::{ClientConnection, GatewayServices};
use crate::shard_balancer::HomeShard;
use limits::{ConnectionLimiter, ExceededLimit};
use pending_logins::{PendingLoginSlot, PendingLogins};

pub use broker_ports::BrokerPorts;

/// What a socket holds beyond the bytes that are in the network.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// A bound socket, and the endpoint that clients use for its listener.
pub struct KafkaListener {
    socket: TcpListener,
    pub bound: SocketAddr,
    pub endpoint: GatewayEndpoint,
    form: AddressForm,
    /// The id that has this port.
    broker_id: Option<BrokerId>,
    policy: Arc<ListenerPolicy>,
}

/// What all listeners of a gateway share.
pub struct ConnectionAcceptor {
    services: Arc<GatewayServices>,
    limits: ConnectionLimiter,
    pending_logins: PendingLogins,
    tracker: TaskTracker,
    /// Makes connections respond to the requests that they have read, and then end.
    drain: CancellationToken,
    /// Ends connections at once.
    stop: CancellationToken,
    refused_log: LogLimit,
}

/// A connection that was just accepted.
struct AcceptedConnection {
    /// The TCP peer, until a PROXY header names another address.
    client: SocketAddr,
    home: HomeShard,
    endpoint: GatewayEndpoint,
    form: AddressForm,
    broker_id: Option<BrokerId>,
    policy: Arc<ListenerPolicy>,
}

pub async fn bind_listeners(
    config: &Config,
    policies: &ListenerPolicies,
) -> anyhow::Result<Vec<KafkaListener>> {
    let forms = config.address_forms().map_err(|why| anyhow!(why))?;
    let mut listeners = Vec::with_capacity(config.listeners.len());
    for entry in config.listener_addresses().map_err(|why| anyhow!(why))? {
        let socket = TcpListener::bind(entry.listen)
            .await
            .with_context(|| format!("cannot listen on {}", entry.listen))?;
        let bound = socket.local_addr()?;
        if !entry.authenticates() {
            warn_if_exposed(
                "listeners",
                bound,
                "use a named listener with the protocol SASL_SSL",
            );
        }
        let mut endpoint = entry.endpoint;
        if endpoint.port == 0 {
            endpoint.port = bound.port();
        }
        let policy = policies.for_endpoint(&endpoint);
        listeners.push(KafkaListener {
            socket,
            bound,
            form: forms[endpoint.listener_name()].clone(),
            broker_id: None,
            endpoint,
            policy,
        });
    }
    Ok(listeners)
}

impl ConnectionAcceptor {
    pub fn new(
        services: Arc<GatewayServices>,
        tracker: TaskTracker,
        drain: CancellationToken,
        stop: CancellationToken,
    ) -> Self {
        let limits = &services.config.limits;
        Self {
            limits: ConnectionLimiter::new(limits.max_connections),
            pending_logins: PendingLogins::new(
                limits.max_pending_logins,
                services.metrics.listeners.pending_logins.clone(),
            ),
            services,
            tracker,
            drain,
            stop,
            refused_log: LogLimit::default(),
        }
    }

    /// Accepts connections until `drain`.
    pub async fn run_accept_loop(self: Arc<Self>, listener: KafkaListener) {
        let listener_gauge = self
            .services
            .metrics
            .listeners
            .connections(listener.endpoint.listener_name());
        while let Some(accepted) = self
            .drain
            .run_until_cancelled(listener.socket.accept())
            .await
        {
            // The connection's shard registers the socket again.
            let accepted = accepted.and_then(|(socket, client)| Ok((socket.into_std()?, client)));
            let (socket, client) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Usually the process has run out of file descriptors. That passes when connections close.
                    warn!(%error, "cannot accept a connection");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            if self
                .check_limits(client.ip(), |set| self.limits.check(set, None))
                .is_err()
            {
                continue;
            }
            self.throttle_accept_rate().await;
            let (this, listener_gauge) = (self.clone(), listener_gauge.clone());
            let home = self.services.shard_balancer.next_home_shard();
            let mut arrival = AcceptedConnection {
                client,
                home: home.clone(),
                endpoint: listener.endpoint.clone(),
                form: listener.form.clone(),
                broker_id: listener.broker_id,
                policy: listener.policy.clone(),
            };
            let connection = self.tracker.track_future(async move {
                this.services.metrics.connections.inc();
                listener_gauge.inc();
                let stopped = pin!(this.stop.cancelled());
                let end = tokio::select! {
                    end = this.serve(socket, &mut arrival) => end,
                    () = WakeFiltered::new(stopped) => DisconnectReason::Drain,
                };
                end.log_and_count(
                    &this.services,
                    arrival.endpoint.listener_name(),
                    arrival.client.ip(),
                );
                listener_gauge.dec();
                this.services.metrics.connections.dec();
            });
            self.services
                .shard_balancer
                .spawn(home, Box::pin(connection));
        }
    }

    /// Further connections wait in the listener's backlog meanwhile.
    async fn throttle_accept_rate(&self) {
        let delay = {
            let snapshot = self.services.cache.load();
            let set = ConnectionLimits::from_configs(&snapshot.image.resource_configs);
            self.limits.reserve_rate_slot(set, Instant::now())
        };
        if !delay.is_zero() {
            self.drain.run_until_cancelled(sleep(delay)).await;
        }
    }

    /// Runs a check with the current limits, and reports a refusal.
    fn check_limits<T>(
        &self,
        client: IpAddr,
        check: impl FnOnce(ConnectionLimits<'_>) -> Result<T, ExceededLimit>,
    ) -> Result<T, DisconnectReason> {
        let snapshot = self.services.cache.load();
        check(ConnectionLimits::from_configs(
            &snapshot.image.resource_configs,
        ))
        .map_err(|limit| {
            self.services.metrics.connections_refused.inc();
            if let Some(left_out) = self.refused_log.admit(Instant::now()) {
                warn!(left_out, limit, %client, "too many connections");
            }
            DisconnectReason::NoResponse("too many connections")
        })
    }

    /// Both stages are boxed, so that a connection holds only the memory of its present one.
    async fn serve(
        &self,
        socket: std::net::TcpStream,
        arrival: &mut AcceptedConnection,
    ) -> DisconnectReason {
        let connection = match Box::pin(self.admit_with_timeout(socket, arrival)).await {
            Ok(connection) => connection,
            Err(end) => return end,
        };
        let client = arrival.client.ip();
        let _permit = match self.check_limits(client, |set| self.limits.acquire(set, client)) {
            Ok(permit) => permit,
            Err(end) => return end,
        };
        Box::pin(connection.serve(self.drain.clone())).await
    }

    async fn admit_with_timeout(
        &self,
        socket: std::net::TcpStream,
        arrival: &mut AcceptedConnection,
    ) -> Result<AuthenticatedConnection, DisconnectReason> {
        let socket = TcpStream::from_std(socket)?;
        // Otherwise small responses wait for the client's delayed acknowledgements.
        socket.set_nodelay(true)?;
        // Otherwise the socket takes bytes in steps of over 1 MB, and a slow consumer looks stuck.
        chronik_os::limit_unsent(socket.as_fd(), UNSENT_BYTES_MAX)?;
        let (mut slot, evicted) = self.pending_logins.register(arrival.client.ip());
        let drained = until_drain_grace_ends(
            self.drain.cancelled(),
            self.services.config.limits.drain_grace(),
        );
        tokio::select! {
            biased;
            admitted = self.admit(socket, arrival, &mut slot) => admitted,
            _ = evicted => Err(DisconnectReason::Evicted),
            () = sleep(Duration::from_millis(self.services.config.limits.login_timeout_ms)) => {
                Err(if self.lacks_image(&arrival.policy) { DisconnectReason::NoImage } else { DisconnectReason::LoginTimeout })
            }
            () = drained => Err(DisconnectReason::Drain),
        }
    }

    async fn admit(
        &self,
        mut socket: TcpStream,
        arrival: &mut AcceptedConnection,
        slot: &mut PendingLoginSlot<'_>,
    ) -> Result<AuthenticatedConnection, DisconnectReason> {
        let (services, policy) = (&self.services, &arrival.policy);
        let mut host = None;
        if !policy.proxies.is_empty() {
            (arrival.client, host) =
                proxy::read_proxy_header(&mut socket, arrival.client, &policy.proxies).await?;
            slot.update_eviction_rank(arrival.client.ip(), false);
        }
        let client = arrival.client.ip();
        self.check_limits(client, |set| self.limits.check(set, Some(client)))?;
        if !quotas::try_admit_connection(&services.quotas, client.to_canonical()).await {
            return Err(DisconnectReason::NoResponse(
                "connection_creation_rate is exceeded",
            ));
        }
        if policy.tls.is_some() || policy.has_sasl() {
            // Not `readable`: tokio assumes that of every socket that it has just accepted.
            if socket.peek(&mut [0]).await? == 0 {
                return Err(DisconnectReason::Eof);
            }
            slot.update_eviction_rank(arrival.client.ip(), true);
        }
        // Clients take a denial as final, so none is decided without users and ACLs.
        if self.lacks_image(policy) {
            services.admission.until_image_fresh(true).await;
            services
                .cache
                .wait_until(|snapshot| snapshot.has_image())
                .await;
        }
        let origin = Arc::new(ClientConnection {
            home_shard: arrival.home.clone(),
            form: arrival.form.clone(),
            broker_id: arrival.broker_id.map_or_else(OnceLock::new, OnceLock::from),
            ..ClientConnection::new(arrival.endpoint.clone(), arrival.client)
        });
        origin.record_server_name(host.as_deref());
        Box::pin(self.authenticate(socket, origin, policy)).await
    }

    fn lacks_image(&self, policy: &ListenerPolicy) -> bool {
        let services = &self.services;
        let is_needed = policy.has_sasl() || services.acl_mode == AclMode::Enforce;
        !services.admission.is_image_fresh() || is_needed && !services.cache.load().has_image()
    }

    async fn authenticate(
        &self,
        socket: TcpStream,
        origin: Arc<ClientConnection>,
        policy: &Arc<ListenerPolicy>,
    ) -> Result<AuthenticatedConnection, DisconnectReason> {
        let services = &self.services;
        let attempt = |mechanism| KafkaLoginAttempt {
            services,
            origin: &origin,
            mechanism,
        };
        let refuse_certificate = |why: String| {
            attempt("certificate").record_refusal(None, &why);
            DisconnectReason::LoginFailed
        };
        let stream = match &policy.tls {
            None => MaybeTlsStream::Plain(socket),
            Some(tls) => tls
                .accept(socket)
                .await
                .map_err(|error| match error.reason {
                    HandshakeFailureReason::NoCertificate
                    | HandshakeFailureReason::Expired
                    | HandshakeFailureReason::UnknownCa
                    | HandshakeFailureReason::BadCertificate => {
                        refuse_certificate(error.to_string())
                    }
                    _ => DisconnectReason::NoResponse("the TLS handshake failed"),
                })?,
        };
        origin.record_server_name(stream.server_name());
        if policy.has_sasl() {
            return AuthenticatedConnection::log_in(
                stream,
                services.clone(),
                origin,
                policy.clone(),
            )
            .await;
        }
        let (principal, attempt) = match stream.peer_certificate() {
            Some(certificate) => (
                policy.principal(certificate).map_err(refuse_certificate)?,
                attempt("certificate"),
            ),
            None => (Principal::anonymous(), attempt("none")),
        };
        if attempt.admit(&principal, false).is_err() {
            return Err(DisconnectReason::LoginFailed);
        }
        Ok(AuthenticatedConnection::new(
            stream,
            services.clone(),
            origin,
            principal,
        ))
    }
}
