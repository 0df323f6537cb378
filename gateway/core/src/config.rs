//! The gateway's settings. A flag takes precedence over an environment variable, then come the TOML file and the
//! default.
//!
//! Invariant: a `Config` that passed `validate` can be started. Mistakes are reported before any port is bound.

mod listeners;
pub(crate) mod policy;
mod principal_rules;
mod rest;
mod schema_registry;
mod security;
mod sso;
mod validation;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chronik_service::config::{TelemetryConfig, main_settings_help, settings_help};
use chronik_service::memory::{MIB, MemoryNeeds};
use chronik_service::settings;
use chronik_service::tls::{HttpTlsConfig, ServiceTlsConfig};
use chronik_telemetry::build::version_and_commit;
use clap::Parser;

pub use chronik_oauth::OauthConfig;
pub use chronik_service::config::ConfigError;
pub use listeners::{ClientAuthMode, ListenerAddress, ListenerConfig, PrincipalFrom};
pub use schema_registry::SchemaRegistryConfig;
pub use security::{AclMode, SecurityConfig};
pub use sso::SsoConfig;

pub(crate) const ENV_PREFIX: &str = "CHRONIK_GATEWAY_";
pub const MEMORY_NEEDS: MemoryNeeds = MemoryNeeds {
    least_bytes: 128 * MIB,
    base_bytes: 48 * MIB,
};

settings! {
    /// Configuration of a gateway.
    pub struct Config {
        /// Id of this gateway, unique in the cluster.
        gateway_id: String = "gateway-1".to_owned(), name;
        /// Addresses to listen on for Kafka clients. `host:port` is plaintext; `NAME://host:port` follows the table
        /// `listener.NAME`.
        listeners: Vec<String> = vec!["127.0.0.1:9092".to_owned()];
        /// Advertised address (`host:port`) of each listener, in the same order. Empty: the listeners themselves.
        advertised_listeners: Vec<String> = Vec::new();
        /// Where clients find the brokers, with `NAME://` for a named listener: `host:{9100+id}` for a port for each
        /// broker, `broker-{id}.example.com:9093` for a name for each, or `one-node`. A listener without an entry
        /// has `one-node`.
        broker_addresses: Vec<String> = Vec::new();
        /// Rack of this gateway. Fetches read from replicas there.
        rack: Option<String> = None, name;
        /// Has no effect. A gateway names no other gateway's address, so clients stay in their site.
        advertise_own_rack: bool = false;
        /// `host:port` of the controllers' gRPC services, or `srv:NAME`. One is enough: the others are learned.
        controllers: Vec<String> = Vec::new(), required;
        /// `IP:port` of the name servers for the names of other services. Empty: those of the system.
        name_servers: Vec<SocketAddr> = Vec::new();
        /// Folder for the last cluster image. It lets the gateway start while no controller responds.
        data_dir: PathBuf = PathBuf::from("data/gateway-1"), folder;
        /// Address to listen on for `/metrics`, `/healthz` and `/readyz`.
        http_listen: String = "127.0.0.1:9644".to_owned();
        /// Address to listen on for the web console and the REST API, with the routes for records. Not set: off.
        rest_listen: Option<String> = None;
        /// Advertised URL of that port, such as `https://host:8090`. Not set: made from `rest-listen`.
        advertised_rest: Option<String> = None;
        /// Folder with the three files of the web console, served instead of those in the program.
        console_dir: Option<PathBuf> = None;
        /// Memory of this process, at least 128 MiB. Pools and caches get shares of it. Not set: three quarters of the
        /// container's limit, or of the machine's memory.
        memory_budget_bytes: Option<usize> = None;
        /// Number of shards: threads that each serve a part of the clients. 0: one per core, within the container's CPU
        /// limit.
        worker_threads: usize = 0, at_most 1024;
        /// Create missing topics when clients request them: `auto.create.topics.enable` of Apache Kafka.
        auto_create_topics_enable: bool = true;
        /// Honour the `traceparent` header of a producer's first record even if `telemetry.trace-sample-ratio` is 0.
        honour_client_traceparent: bool = false;
    }
    tables {
        offsets_topic: OffsetsTopic = OffsetsTopic::default();
        transactions_topic: TransactionsTopic = TransactionsTopic::default();
        oauth: OauthConfig = OauthConfig::default();
        security: SecurityConfig = SecurityConfig::default();
        sso: SsoConfig = SsoConfig::default();
        schema_registry: SchemaRegistryConfig = SchemaRegistryConfig::default();
        limits: Limits = Limits::default();
        service_tls: ServiceTlsConfig = ServiceTlsConfig::default();
        http_tls: HttpTlsConfig = HttpTlsConfig::default();
        telemetry: TelemetryConfig = TelemetryConfig::default();
    }
    named_tables {
        listener: ListenerConfig;
        provider: OauthConfig;
    }
}

settings! {
    /// The topic `__consumer_offsets`, which is created when the first client looks for a group coordinator.
    pub struct OffsetsTopic {
        /// Kafka's `offsets.topic.num.partitions`; -1: the controllers' default.
        partitions: i32 = -1;
        /// Kafka's `offsets.topic.replication.factor`; -1: the controllers' default.
        replication_factor: i32 = -1;
    }
}

impl OffsetsTopic {
    pub(crate) fn to_wire(&self) -> chronik_proto::v1::OffsetsTopic {
        chronik_proto::v1::OffsetsTopic {
            partition_count: self.partitions,
            replication_factor: self.replication_factor,
        }
    }
}

settings! {
    /// The topic `__transaction_state`, which is created when the first client looks for a transaction coordinator.
    pub struct TransactionsTopic {
        /// Kafka's `transaction.state.log.num.partitions`; -1: the controllers' default.
        partitions: i32 = -1;
        /// Kafka's `transaction.state.log.replication.factor`; -1: the controllers' default.
        replication_factor: i32 = -1;
    }
}

settings! {
    /// Limits on the resources that clients can use.
    pub struct Limits {
        /// Largest request: `socket.request.max.bytes` of Apache Kafka.
        socket_request_max_bytes: usize = 100 * 1024 * 1024;
        /// Maximum number of connections. Further ones are closed at once.
        max_connections: usize = 10_000, at_least 1;
        /// Maximum number of connections that have not logged in yet, in addition. A further one replaces one from the
        /// address that has the most.
        max_pending_logins: usize = 1000, at_least 1;
        /// Time that a new connection has for its PROXY header, TLS handshake and SASL login together.
        login_timeout_ms: u64 = 10_000, at_least 1;
        /// Largest request during a login: `sasl.server.max.receive.size` of Apache Kafka.
        sasl_max_receive_bytes: usize = 64 * 1024, at_least 1024;
        /// Idle connections are closed after this time: `connections.max.idle.ms` of Apache Kafka.
        connections_max_idle_ms: u64 = 600_000;
        /// Maximum number of unanswered requests per connection.
        max_in_flight_requests: usize = 100, at_least 1;
        /// Maximum size of the unanswered requests of one connection, in bytes. A larger request is served alone.
        max_in_flight_bytes: usize = 64 * 1024 * 1024, at_least 1;
        /// Maximum size of the unanswered requests of all connections, in bytes: `queued.max.request.bytes` of Apache
        /// Kafka. Above it, each connection is read again only after the response to its last request. Not set: a share
        /// of `memory-budget-bytes`, at most 512 MiB.
        queued_max_request_bytes: Option<usize> = None, at_least 1;
        /// Maximum size of the unanswered produce requests to one broker, over all connections, in bytes.
        broker_in_flight_bytes: usize = 256 * 1024 * 1024;
        /// Maximum size of a fetch response, in bytes: `fetch.max.bytes` of an Apache Kafka broker.
        fetch_max_bytes: usize = 55 * 1024 * 1024, at_least 1;
        /// Maximum size of the records that all connections are fetching or have not been sent yet, in bytes. Near it,
        /// fetch responses get smaller, and batches above 64 KiB wait. Not set: a share of `memory-budget-bytes`, at
        /// most 512 MiB.
        fetched_max_bytes: Option<usize> = None, at_least 1;
        /// How long a stopping gateway waits for open requests.
        drain_timeout_ms: u64 = 5_000;
    }
}

impl Limits {
    /// How long a stopping gateway waits for a new connection's login, and for its first request after ApiVersions.
    /// Some clients take an earlier close for a wrong password, or for missing TLS or SASL.
    pub(crate) fn drain_grace(&self) -> Duration {
        Duration::from_millis(self.drain_timeout_ms) / 5
    }
}

/// Serves the Kafka protocol for a Chronik cluster.
#[derive(Debug, Clone, Default, Parser)]
#[command(name = "chronik-gateway", version = version_and_commit())]
#[command(after_long_help = settings_help::<Config>(ENV_PREFIX))]
#[command(after_help = main_settings_help::<Config>(ENV_PREFIX))]
pub struct Args {
    /// Configuration file (TOML). Its settings are listed below.
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Id of this gateway, unique in the cluster.
    #[arg(long)]
    pub gateway_id: Option<String>,
    /// Address (host:port or name://host:port) to listen on for Kafka clients. Can be repeated.
    #[arg(long = "listener")]
    pub listeners: Vec<String>,
    /// Advertised address (host:port) of each listener, in the same order. Can be repeated.
    #[arg(long = "advertised-listener")]
    pub advertised_listeners: Vec<String>,
    /// Where clients find the brokers, such as host:{9100+id}. Can be repeated, once for each listener name.
    #[arg(long = "broker-address")]
    pub broker_addresses: Vec<String>,
    /// Address (host:port) of a controller's gRPC services. Can be repeated.
    #[arg(long = "controller")]
    pub controllers: Vec<String>,
    /// Folder for the last cluster image.
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// Address (host:port) to listen on for /metrics, /healthz and /readyz.
    #[arg(long)]
    pub http_listen: Option<String>,
    /// Only check the configuration. Exit code 0: valid; 64: invalid.
    #[arg(long)]
    pub check_config: bool,
}

impl Args {
    /// Reads the settings from all sources, without validating them.
    pub(crate) fn read(self) -> Result<Config, ConfigError> {
        let mut config: Config = chronik_service::config::load(self.config.as_deref(), ENV_PREFIX)?;
        if let Some(gateway_id) = self.gateway_id {
            config.gateway_id = gateway_id;
        }
        if !self.listeners.is_empty() {
            config.listeners = self.listeners;
        }
        if !self.advertised_listeners.is_empty() {
            config.advertised_listeners = self.advertised_listeners;
        }
        if !self.broker_addresses.is_empty() {
            config.broker_addresses = self.broker_addresses;
        }
        if !self.controllers.is_empty() {
            config.controllers = self.controllers;
        }
        if let Some(data_dir) = self.data_dir {
            config.data_dir = data_dir;
        }
        if let Some(http_listen) = self.http_listen {
            config.http_listen = http_listen;
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_file_is_valid() {
        let file = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../deploy/config/gateway.toml"
        );
        let args = Args {
            config: Some(file.into()),
            ..Args::default()
        };
        let config = args.load(&[]).unwrap();
        assert_eq!(config.address_forms().unwrap()["default"].name(), "ports");
    }

    #[test]
    fn brackets_are_removed_from_ipv6_endpoints() {
        let config = Config {
            listeners: vec!["[::1]:9092".to_owned()],
            ..Config::default()
        };
        let endpoint = &config.listener_addresses().unwrap()[0].endpoint;
        assert_eq!((endpoint.host.as_str(), endpoint.port), ("::1", 9092));
    }
}
