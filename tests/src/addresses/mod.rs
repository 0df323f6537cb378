//! A cluster behind a real HAProxy that offers every form of broker addresses at once, and clients that write to it
//! through faults.
//!
//! HAProxy listens on 127.0.0.1, and gateway N on the same ports of 127.0.0.(N+1).

mod client;
mod haproxy;
mod history;
mod listener;
mod load;

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use crate::certificates::Authority;
use crate::cluster::{Cluster, Options};
use crate::ports::Ports;
use crate::process::OwnChild;

pub use client::Client;
pub use listener::{DOMAIN, Listener};
pub use load::{Fault, Load};

const DEADLINE: Duration = Duration::from_secs(90);
const BROKER_COUNT: u16 = 3;

/// One controller, three brokers, and gateways that each have all listeners. Everything ends when it is dropped.
pub struct BalancedCluster {
    _haproxy: OwnChild,
    pub cluster: Cluster,
    layout: Layout,
    authority: Authority,
    _ports: Ports,
}

/// Where gateways and HAProxy listen.
struct Layout {
    gateway_count: u16,
    first_port: u16,
}

impl BalancedCluster {
    pub fn start(name: &str, gateway_count: u16) -> Self {
        let options = Options {
            brokers: BROKER_COUNT,
            gateways: gateway_count,
            ..Options::one_controller()
        };
        let settings = [
            ("BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS", "0"),
            ("CONTROLLER_LEADER_BALANCE_DELAY_MS", "500"),
            ("GATEWAY_OFFSETS_TOPIC__PARTITIONS", "1"),
            ("GATEWAY_TRANSACTIONS_TOPIC__PARTITIONS", "3"),
        ];
        let cluster = Cluster::start_with(name, options.with_settings("CHRONIK_", &settings));
        let mut ports = Ports::default();
        let layout = Layout {
            gateway_count,
            first_port: ports.pick_block(Layout::PORTS_EACH * Listener::ALL.len() as u16),
        };
        let authority = Authority::create(cluster.file("certificates"));
        let mut hosts = vec![format!("*.{DOMAIN}"), "127.0.0.1".to_owned()];
        hosts.extend(layout.gateways().map(|(_, host)| host));
        let pair = authority.listener("kafka", &hosts.join(","));
        let mut balanced = Self {
            _haproxy: haproxy::start(&cluster, &layout, &pair),
            cluster,
            layout,
            authority,
            _ports: ports,
        };
        let tables = Listener::ALL.map(|listener| listener.table(&pair)).concat();
        let gateways = balanced.gateways();
        for gateway in &gateways {
            let cluster = &mut balanced.cluster;
            cluster.stop_service(gateway);
            cluster.edit_config(gateway, |text| text + &tables);
        }
        for gateway in &gateways {
            balanced.start_service(gateway);
        }
        for gateway in &gateways {
            balanced.cluster.wait_until_ready(gateway, DEADLINE);
        }
        balanced.cluster.wait_until_spread();
        haproxy::wait_for_gateways(&balanced.cluster, &balanced.layout);
        balanced
    }

    pub fn gateways(&self) -> Vec<String> {
        self.layout.gateways().map(|(name, _)| name).collect()
    }

    /// The address of HAProxy that a client of this listener is given.
    pub fn bootstrap(&self, listener: Listener) -> String {
        format!("{}:{}", listener.host(), self.port(listener))
    }

    /// The port of the bootstrap address.
    pub fn port(&self, listener: Listener) -> u16 {
        self.layout.port(listener)
    }

    pub fn ca_file(&self) -> PathBuf {
        self.authority.ca_file()
    }

    /// The listener that `chronik dev` gave the first gateway. It is not behind HAProxy.
    fn direct_address(&self) -> &str {
        &self.cluster.service("gateway-1").kafka[0]
    }

    /// Starts a service that has ended; a gateway with all listeners. Does not wait until it is ready.
    fn start_service(&mut self, name: &str) {
        let gateway = self.layout.gateways().find(|(gateway, _)| gateway == name);
        let Some((_, host)) = gateway else {
            self.cluster.start_service(name);
            return;
        };
        let mut listeners = vec![self.cluster.service(name).kafka[0].clone()];
        let mut advertised = listeners.clone();
        let mut forms = Vec::new();
        for listener in Listener::ALL {
            let (label, port) = (listener.name(), self.port(listener));
            listeners.push(format!("{label}://{host}:{port}"));
            advertised.push(match listener {
                Listener::OwnAddressTls => format!("{label}://{host}:{port}"),
                _ => format!("{label}://{}", self.bootstrap(listener)),
            });
            forms.extend(listener.form(port).map(|form| format!("{label}://{form}")));
        }
        let [listeners, advertised, forms] =
            [listeners, advertised, forms].map(|list| json!(list).to_string());
        let environment = [
            ("CHRONIK_GATEWAY_LISTENERS", listeners.as_str()),
            ("CHRONIK_GATEWAY_ADVERTISED_LISTENERS", advertised.as_str()),
            ("CHRONIK_GATEWAY_BROKER_ADDRESSES", forms.as_str()),
        ];
        self.cluster.start_service_with(name, &environment);
    }
}

impl Layout {
    /// The bootstrap port of a listener, and one for each broker.
    const PORTS_EACH: u16 = 1 + BROKER_COUNT;

    fn port(&self, listener: Listener) -> u16 {
        self.first_port + Self::PORTS_EACH * listener as u16
    }

    /// The name and host of each gateway.
    fn gateways(&self) -> impl Iterator<Item = (String, String)> {
        (1..=self.gateway_count).map(|id| (format!("gateway-{id}"), format!("127.0.0.{}", id + 1)))
    }
}
