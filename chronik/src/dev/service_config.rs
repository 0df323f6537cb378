//! Generates the configuration files of the local cluster's services.
//!
//! Invariant: the structs here use the keys of the services' own configuration (`config.rs` of each service). The
//! services reject unknown keys, so a mismatch shows at the first start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chronik_service::shards::thread_count;
use serde::Serialize;

use super::addresses::{GatewayAddresses, LOOPBACK};
use super::budgets::RoleMemoryBudgets;
use super::layout::LocalClusterLayout;
use super::process::ProcessRole;

/// The name of a secured gateway's first listener, and of the certificate of all its listeners.
pub const LISTENER: &str = "clients";
const ONE_NODE: &str = "one-node";

/// What the flags ask of the services, besides the layout.
pub struct CommonServiceSettings {
    pub addresses: GatewayAddresses,
    pub budgets: RoleMemoryBudgets,
    pub telemetry: TelemetrySection,
    pub bucket: Option<BucketSection>,
    /// Whether gateways with a REST port serve the built-in schema registry.
    pub serves_registry: bool,
}

/// Where the services send traces, and what guards their metrics. All other telemetry settings keep their defaults.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct TelemetrySection {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp_endpoint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_sample_ratio: Option<f64>,
    pub metrics_password_file: Option<PathBuf>,
}

#[derive(Serialize)]
pub struct BucketSection {
    pub url: String,
    pub endpoint: Option<String>,
}

/// One service process, with its files and addresses.
#[derive(Debug, Clone)]
pub struct LocalService {
    pub name: String,
    pub role: ProcessRole,
    pub id: String,
    pub config: PathBuf,
    pub log: PathBuf,
    /// The gRPC address. `None` for gateways.
    pub rpc_address: Option<String>,
    /// Serves `/healthz`, `/readyz` and `/metrics`; on controllers also the REST API.
    pub http_address: String,
    /// The advertised addresses of a gateway's listeners, at which clients bootstrap.
    pub bootstrap_addresses: Vec<String>,
    /// These, and then the addresses of the brokers if they have ports of their own.
    pub kafka_addresses: Vec<String>,
    /// The Kafka addresses for other networks.
    pub extra_listener_addresses: Vec<String>,
    /// The URL of a gateway's REST port.
    pub console: Option<String>,
    /// The same with the address on which it listens. The advertised host may not lead to it from this machine.
    pub local_console: Option<String>,
    /// The address on which a gateway's first Kafka listener listens.
    pub local_kafka: Option<String>,
    /// The URL of a gateway's built-in schema registry.
    pub registry: Option<String>,
    /// The certificate of `http_address`, in a secured cluster.
    pub cert_file: Option<PathBuf>,
    /// The content of the file `config`.
    pub toml: String,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct ControllerAddress {
    id: u64,
    rpc_address: String,
    rest_address: String,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct ControllerConfig<'a> {
    controller_id: u64,
    data_dir: PathBuf,
    rpc_listen: String,
    rest_listen: String,
    controllers: &'a [ControllerAddress],
    memory_budget_bytes: usize,
    topic_defaults: TopicDefaults,
    bucket: Option<&'a BucketSection>,
    telemetry: &'a TelemetrySection,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct TopicDefaults {
    replication_factor: usize,
}

/// The default replication factor of new topics. Lower if there are fewer brokers.
const REPLICATION_FACTOR: usize = 3;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct BrokerConfig<'a> {
    broker_id: i32,
    data_dir: PathBuf,
    rpc_listen: String,
    rpc_advertised: String,
    http_listen: String,
    controllers: Vec<String>,
    memory_budget_bytes: usize,
    worker_threads: usize,
    consumer_groups: ConsumerGroups,
    bucket: Option<&'a BucketSection>,
    telemetry: &'a TelemetrySection,
}

/// Without the initial delay, a first consumer gets its partitions at once.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct ConsumerGroups {
    initial_rebalance_delay_ms: u64,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "kebab-case")]
struct GatewayConfig<'a> {
    gateway_id: String,
    data_dir: PathBuf,
    listeners: Vec<String>,
    advertised_listeners: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    broker_addresses: Option<Vec<String>>,
    http_listen: String,
    rest_listen: Option<String>,
    advertised_rest: Option<String>,
    controllers: Vec<String>,
    memory_budget_bytes: usize,
    worker_threads: usize,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    listener: BTreeMap<String, UnsecuredListener>,
    schema_registry: Option<SchemaRegistry>,
    telemetry: Option<&'a TelemetrySection>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct SchemaRegistry {
    built_in: bool,
}

/// A secured cluster gets its listeners' tables from `Secrets`.
#[derive(Serialize)]
struct UnsecuredListener {
    protocol: &'static str,
}

/// All services of the cluster, controllers first. `data_dir` must be absolute.
pub fn build_services(
    layout: &LocalClusterLayout,
    consoles: &[u16],
    data_dir: &Path,
    shared: &CommonServiceSettings,
) -> anyhow::Result<Vec<LocalService>> {
    let (telemetry, bucket) = (&shared.telemetry, shared.bucket.as_ref());
    let controllers: Vec<ControllerAddress> = (1..)
        .zip(&layout.controllers)
        .map(|(id, ports)| ControllerAddress {
            id,
            rpc_address: loopback_address(ports.rpc),
            rest_address: loopback_address(ports.rest),
        })
        .collect();
    let controller_rpc: Vec<String> = controllers
        .iter()
        .map(|controller| controller.rpc_address.clone())
        .collect();
    let mut services = Vec::new();
    for (id, ports) in (1..).zip(&layout.controllers) {
        let mut service = new_service(
            data_dir,
            ProcessRole::Controller,
            id,
            loopback_address(ports.rest),
        );
        service.rpc_address = Some(loopback_address(ports.rpc));
        service.toml = toml::to_string(&ControllerConfig {
            controller_id: id,
            data_dir: data_dir.join(&service.name),
            rpc_listen: loopback_address(ports.rpc),
            rest_listen: loopback_address(ports.rest),
            controllers: &controllers,
            memory_budget_bytes: shared.budgets.controller,
            topic_defaults: TopicDefaults {
                replication_factor: layout.brokers.len().clamp(1, REPLICATION_FACTOR),
            },
            bucket,
            telemetry,
        })?;
        services.push(service);
    }
    for (id, ports) in (1..).zip(&layout.brokers) {
        let mut service = new_service(
            data_dir,
            ProcessRole::Broker,
            id,
            loopback_address(ports.http),
        );
        service.rpc_address = Some(loopback_address(ports.rpc));
        service.toml = toml::to_string(&BrokerConfig {
            broker_id: i32::try_from(id)?,
            data_dir: data_dir.join(&service.name),
            rpc_listen: loopback_address(ports.rpc),
            rpc_advertised: loopback_address(ports.rpc),
            http_listen: loopback_address(ports.http),
            controllers: controller_rpc.clone(),
            memory_budget_bytes: shared.budgets.broker,
            worker_threads: worker_threads(layout),
            consumer_groups: ConsumerGroups {
                initial_rebalance_delay_ms: 0,
            },
            bucket,
            telemetry,
        })?;
        services.push(service);
    }
    let mut consoles = consoles.iter().copied();
    for (id, ports) in (1..).zip(&layout.gateways) {
        let mut service = new_service(
            data_dir,
            ProcessRole::Gateway,
            id,
            loopback_address(ports.http),
        );
        service.id = service.name.clone();
        let mut config = GatewayConfig {
            gateway_id: service.name.clone(),
            data_dir: data_dir.join(&service.name),
            http_listen: loopback_address(ports.http),
            controllers: controller_rpc.clone(),
            memory_budget_bytes: shared.budgets.gateway,
            worker_threads: worker_threads(layout),
            telemetry: Some(telemetry),
            ..GatewayConfig::default()
        };
        add_kafka_listeners(
            &mut service,
            &mut config,
            &ports.kafka,
            layout,
            &shared.addresses,
        );
        if let Some(port) = consoles.next() {
            add_console(&mut service, &mut config, port, layout, shared);
        }
        service.toml = toml::to_string(&config)?;
        services.push(service);
    }
    Ok(services)
}

fn add_kafka_listeners(
    service: &mut LocalService,
    config: &mut GatewayConfig,
    ports: &[u16],
    layout: &LocalClusterLayout,
    addresses: &GatewayAddresses,
) {
    let listened = &ports[..1];
    let (advertised, form) = match layout.broker_port_base() {
        // Without an entry, each gateway shows one node at its own address.
        None => (listened, None),
        Some(base) if addresses.is_default() => (ports, Some(format!("{LOOPBACK}:{{{base}+id}}"))),
        // A container or a tunnel may map only one port.
        Some(_) => (listened, Some(ONE_NODE.to_owned())),
    };
    service.kafka_addresses = advertised
        .iter()
        .map(|&port| addresses.kafka_address(port))
        .collect();
    service.bootstrap_addresses = service.kafka_addresses[..listened.len()].to_vec();
    service.local_kafka = Some(format!("{}:{}", addresses.local_connect_host(), ports[0]));
    let host = addresses.listen_host();
    let listeners = Vec::from_iter(listened.iter().map(|port| format!("{host}:{port}")));
    config.listeners = with_listener_prefix(&listeners, layout.secure);
    if listeners != service.bootstrap_addresses || !addresses.extra_listeners.is_empty() {
        config.advertised_listeners = Some(with_listener_prefix(
            &service.bootstrap_addresses,
            layout.secure,
        ));
    }
    config.broker_addresses = form.map(|form| with_listener_prefix(&[form], layout.secure));
    for (index, address) in (1..).zip(&addresses.extra_listeners) {
        let name = listener_name(index);
        config
            .listeners
            .push(format!("{name}://{host}:{}", address.port));
        (config.advertised_listeners.get_or_insert_default()).push(format!("{name}://{address}"));
        (config.broker_addresses.get_or_insert_default()).push(format!("{name}://{ONE_NODE}"));
        if !layout.secure {
            config.listener.insert(
                name,
                UnsecuredListener {
                    protocol: "PLAINTEXT",
                },
            );
        }
        service.extra_listener_addresses.push(address.to_string());
    }
}

/// Counts from 0. The first listener of an open cluster has no name.
pub fn listener_name(index: usize) -> String {
    match index {
        0 => LISTENER.to_owned(),
        _ => format!("{LISTENER}-{}", index + 1),
    }
}

fn add_console(
    service: &mut LocalService,
    config: &mut GatewayConfig,
    port: u16,
    layout: &LocalClusterLayout,
    shared: &CommonServiceSettings,
) {
    let addresses = &shared.addresses;
    let scheme = if layout.secure { "https" } else { "http" };
    service.console = Some(format!("{scheme}://{}:{port}", addresses.advertised_host()));
    service.local_console = Some(format!(
        "{scheme}://{}:{port}",
        addresses.local_connect_host()
    ));
    config.rest_listen = Some(format!("{}:{port}", addresses.listen_host()));
    if !addresses.is_default() {
        config.advertised_rest = service.console.clone();
    }
    if shared.serves_registry {
        config.schema_registry = Some(SchemaRegistry { built_in: true });
        service.registry = service
            .console
            .as_ref()
            .map(|url| format!("{url}/registry"));
    }
}

/// Brokers and gateways share the cores of this machine.
fn worker_threads(layout: &LocalClusterLayout) -> usize {
    let processes = layout.brokers.len() + layout.gateways.len();
    (thread_count(0) / processes.max(1)).max(1)
}

/// The bootstrap addresses of all gateways.
pub fn bootstrap_addresses(services: &[LocalService]) -> Vec<String> {
    services
        .iter()
        .flat_map(|service| service.bootstrap_addresses.clone())
        .collect()
}

/// The Kafka addresses of all gateways.
pub fn kafka_addresses(services: &[LocalService]) -> Vec<String> {
    services
        .iter()
        .flat_map(|service| service.kafka_addresses.clone())
        .collect()
}

/// The Kafka addresses for other networks.
pub fn extra_listener_addresses(services: &[LocalService]) -> Vec<String> {
    services
        .iter()
        .flat_map(|service| service.extra_listener_addresses.clone())
        .collect()
}

/// The REST addresses of all controllers.
pub fn rest_addresses(services: &[LocalService]) -> Vec<String> {
    let controllers = services
        .iter()
        .filter(|service| service.role == ProcessRole::Controller);
    controllers
        .map(|service| service.http_address.clone())
        .collect()
}

/// Adds the listener's name, which it has only in a secured cluster.
fn with_listener_prefix(addresses: &[String], secure: bool) -> Vec<String> {
    let addresses = addresses.iter();
    if secure {
        addresses.map(|one| format!("{LISTENER}://{one}")).collect()
    } else {
        addresses.cloned().collect()
    }
}

fn new_service(data_dir: &Path, role: ProcessRole, id: u64, http_address: String) -> LocalService {
    let name = format!("{}-{id}", role.name());
    LocalService {
        config: data_dir.join("config").join(format!("{name}.toml")),
        log: data_dir.join("logs").join(format!("{name}.log")),
        id: id.to_string(),
        name,
        role,
        rpc_address: None,
        http_address,
        bootstrap_addresses: Vec::new(),
        kafka_addresses: Vec::new(),
        extra_listener_addresses: Vec::new(),
        console: None,
        local_console: None,
        local_kafka: None,
        registry: None,
        cert_file: None,
        toml: String::new(),
    }
}

fn loopback_address(port: u16) -> String {
    format!("{LOOPBACK}:{port}")
}

#[cfg(test)]
#[path = "service_config_test.rs"]
mod tests;
