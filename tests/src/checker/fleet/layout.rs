//! The addresses, relays and configuration files of a fleet's services.

use std::net::TcpListener;
use std::path::Path;

use super::secured::Secrets;
use super::{Shape, front};
use crate::checker::network::Network;
use crate::cluster::{Cluster, LEAST_BUDGETS_MIB, Service};

/// The lowest allowed value, so that new replicas copy the files of even small logs.
const RAFT_KEEP_BYTES: u64 = 1 << 20;
/// Groups react within a run, and faults do not use up the deliveries of a record.
const GROUPS: &str = "initial-rebalance-delay-ms = 0
consumer-heartbeat-interval-ms = 500
consumer-session-timeout-ms = 6000
share-heartbeat-interval-ms = 500
share-session-timeout-ms = 6000
share-record-lock-duration-ms = 5000
share-delivery-count-limit = 25
";

/// Checkpoints are frequent, and even small appends are prewritten.
const STORAGE: &str = "wal-file-size-bytes = 1048576\nprewrite-from-bytes = 400\n";
/// Records are uploaded within a second, and orphans are deleted while other uploads run.
const TIER: &str = "check-interval-ms = 200\nupload-after-ms = 500\n";
const BUCKET: &str = "[bucket]\nrequest-timeout-ms = 3000\norphan-age-ms = 2000\n";

/// Builds the configuration files of all services.
pub(super) struct Layout {
    shape: Shape,
    pub cluster: Cluster,
    pub network: Network,
    pub secrets: Option<Secrets>,
}

impl Layout {
    pub fn of(folder: &Path, shape: &Shape, secrets: Option<Secrets>) -> Self {
        for name in ["config", "logs", "data"] {
            std::fs::create_dir_all(folder.join(name)).expect("the folder is writable");
        }
        let mut layout = Self {
            shape: shape.clone(),
            cluster: Cluster::empty(folder),
            network: Network::new(),
            secrets,
        };
        layout.write();
        layout
    }

    fn write(&mut self) {
        let mut controllers = Vec::new();
        for id in 1..=self.shape.controllers {
            let (rpc, advertised) = self.relayed(&format!("controller-{id}"));
            let rest = self.cluster.ports.pick();
            self.cluster.rest_addresses.push(rest.clone());
            controllers.push((id, rpc, advertised, rest));
        }
        let group: Vec<String> = controllers
            .iter()
            .map(|(id, _, advertised, rest)| {
                format!(
                    "{{ id = {id}, rpc-address = \"{advertised}\", rest-address = \"{rest}\" }}"
                )
            })
            .collect();
        let group = format!("controllers = [{}]\n", group.join(", "));
        let addresses: Vec<&String> = controllers
            .iter()
            .map(|(_, _, address, _)| address)
            .collect();
        let known = format!("controllers = {addresses:?}\n");
        for (id, rpc, _, rest) in &controllers {
            let config = format!(
                "controller-id = {id}\nrpc-listen = \"{rpc}\"\nrest-listen = \"{rest}\"\n\
                 bucket-interval-ms = 3000\n{group}{BUCKET}"
            );
            self.add("controller", *id, rest, &config);
        }
        for id in 1..=self.shape.brokers {
            let (rpc, advertised) = self.relayed(&format!("broker-{id}"));
            let (http, shards) = (self.cluster.ports.pick(), 1 + id % 3);
            let config = format!(
                "broker-id = {id}\nrpc-listen = \"{rpc}\"\nrpc-advertised = \"{advertised}\"\n\
                 http-listen = \"{http}\"\nworker-threads = {shards}\n{known}\
                 [log]\nraft-keep-bytes = {RAFT_KEEP_BYTES}\nretention-check-interval-ms = 500\n\
                 [storage]\n{STORAGE}[consumer-groups]\n{GROUPS}[tier]\n{TIER}{BUCKET}"
            );
            self.add("broker", id, &http, &config);
        }
        self.add_gateways(&known);
    }

    /// Each gateway has a block of ports, in which broker N has the port N after the first.
    fn add_gateways(&mut self, known: &str) {
        let count = u16::try_from(self.shape.brokers).expect("a few brokers");
        let bases: Vec<u16> = (0..self.shape.gateways)
            .map(|_| self.cluster.ports.pick_block(count + 1))
            .collect();
        let is_balanced =
            bases.len() > 1 && self.shape.has_broker_addresses && !self.shape.has_sites;
        let shared = is_balanced.then(|| self.cluster.ports.pick_block(count + 1));
        if let Some(shared) = shared {
            for broker in 1..=count {
                let targets = bases.iter().map(|base| base + broker).collect();
                self.network.spawn(front::listen(shared + broker, targets));
            }
        }
        let addresses = |prefix: &str, base: u16| -> Vec<String> {
            let address = |broker: u16| format!("{prefix}127.0.0.1:{}", base + broker);
            (1..=count).map(address).collect()
        };
        let name = self.secrets.as_ref().map_or("", |_| "clients://");
        for (at, base) in bases.into_iter().enumerate() {
            let (id, outside, http) = (at + 1, shared.unwrap_or(base), self.cluster.ports.pick());
            let (listeners, advertised) = (addresses(name, base), addresses(name, outside));
            let rest = match self.shape.has_gateway_rest {
                true => format!("rest-listen = \"{}\"\n", self.cluster.ports.pick()),
                false => String::new(),
            };
            let form = match self.shape.has_broker_addresses {
                true => format!("broker-addresses = [\"{name}127.0.0.1:{{{outside}+id}}\"]\n"),
                false => String::new(),
            };
            let config = format!(
                "gateway-id = \"gateway-{id}\"\n{rest}listeners = {listeners:?}\n\
                 advertised-listeners = {advertised:?}\n{form}\
                 http-listen = \"{http}\"\nworker-threads = {id}\n{known}[offsets-topic]\npartitions = 3\n"
            );
            if at == 0 || !is_balanced {
                self.cluster.kafka.extend(addresses("", outside));
            }
            self.add("gateway", id, &http, &config);
        }
    }

    /// Reserves an address for a service and one for the relay in front of it.
    fn relayed(&mut self, name: &str) -> (String, String) {
        let listen = self.cluster.ports.pick();
        let advertised = self.relay_to(name, &listen);
        (listen, advertised)
    }

    /// Returns the relay's address.
    pub fn relay_to(&mut self, name: &str, listen: &str) -> String {
        let advertised = self.cluster.ports.pick();
        let relay = TcpListener::bind(&advertised).expect("a port that is kept free");
        let target = listen.parse().expect("an address of our own making");
        self.network.relay(name, relay, target);
        advertised
    }

    fn add(&mut self, role: &str, id: usize, http: &str, config: &str) {
        let name = format!("{role}-{id}");
        let file = self.cluster.file(&format!("config/{name}.toml"));
        let data = self.cluster.data_dir().join(&name);
        let site = match role {
            "broker" | "gateway" if self.shape.has_sites => format!("rack = \"site-{id}\"\n"),
            _ => String::new(),
        };
        let least = LEAST_BUDGETS_MIB
            .iter()
            .find(|(of, _)| *of == role && self.shape.has_least_memory);
        let budget = least.map_or_else(String::new, |(_, mib)| {
            format!("memory-budget-bytes = {}\n", mib << 20)
        });
        // TOML requires top-level keys before the first table.
        let mut config = format!("data-dir = \"{}\"\n{site}{budget}{config}", data.display());
        config.extend(self.secrets.as_ref().map(|it| it.tables(role, http)));
        std::fs::write(&file, config).expect("the folder is writable");
        let is_broker = role == "broker";
        let binary = self.shape.broker_binary.clone().filter(|_| is_broker);
        // A program that replaces the brokers' is only a broker.
        let mut arguments = Vec::from_iter(binary.is_none().then(|| role.to_owned()));
        arguments.extend(["--config".to_owned(), file.display().to_string()]);
        let service = Service {
            name: name.clone(),
            id: id.to_string(),
            arguments,
            binary: binary.unwrap_or_else(|| self.shape.binary.clone()),
            config: file,
            log: self.cluster.file(&format!("logs/{name}.log")),
            http: http.to_owned(),
            environment: match role {
                "broker" => self.shape.broker_environment.clone(),
                "controller" => self.shape.controller_environment.clone(),
                _ => Vec::new(),
            },
            ..Service::default()
        };
        self.cluster.services.insert(name, service);
    }
}
