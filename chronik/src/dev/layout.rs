//! The layout of the local cluster: its services and their ports. It is saved as `cluster.toml` in the data folder, so
//! that a restart brings up the same cluster.
//!
//! Invariant: a service that holds data is never removed. The number of controllers is fixed, and that of brokers only
//! grows. A secured cluster stays secured. The file has no field that the previous release would refuse.

use std::io;

use serde::{Deserialize, Serialize};

use super::ports::PortReservations;

const DEFAULT_CONTROLLERS: u16 = 3;
const DEFAULT_BROKERS: u16 = 3;
const DEFAULT_GATEWAYS: u16 = 1;
pub const DEFAULT_KAFKA_PORT: u16 = 9092;
pub const DEFAULT_REST_PORT: u16 = 8080;

/// The layout that the command line requests. `None` means that the flag is not set.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestedLayout {
    pub controllers: Option<u16>,
    pub brokers: Option<u16>,
    pub gateways: Option<u16>,
    /// 0 picks free ports.
    pub kafka_port: Option<u16>,
    /// 0 picks a free port.
    pub rest_port: Option<u16>,
    pub secure: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct LocalClusterLayout {
    /// Saved only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secure: bool,
    /// The requested first port; 0 if free ports were picked.
    pub kafka_port: u16,
    pub rest_port: u16,
    pub controllers: Vec<ControllerPorts>,
    pub brokers: Vec<BrokerPorts>,
    pub gateways: Vec<GatewayPorts>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ControllerPorts {
    pub rpc: u16,
    pub rest: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct BrokerPorts {
    pub rpc: u16,
    pub http: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct GatewayPorts {
    /// In the form `ports`, the bootstrap port and then one for each broker, in a row. Otherwise only the first.
    pub kafka: Vec<u16>,
    pub http: u16,
}

/// Why the requested layout is impossible.
#[derive(Debug)]
pub enum LayoutError {
    ControllersFixed {
        kept: usize,
    },
    BrokersKept {
        kept: usize,
    },
    TooManyPorts {
        kafka_port: u16,
    },
    PortTaken {
        port: u16,
        purpose: String,
        flag: Option<&'static str>,
        source: io::Error,
    },
    NoFreePort(io::Error),
}

impl std::fmt::Display for LayoutError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::ControllersFixed { kept } => write!(
                f,
                "this data folder has {kept} controllers and their number cannot be changed; \
                 omit --controllers, or use another --data-dir"
            ),
            Self::BrokersKept { kept } => write!(
                f,
                "this data folder has {kept} brokers, which may hold records; give --brokers \
                 {kept} or more, or use another --data-dir"
            ),
            Self::TooManyPorts { kafka_port } => write!(
                f,
                "there are not enough ports from {kafka_port} up for every gateway's endpoints; \
                 use a lower --kafka-port"
            ),
            Self::PortTaken {
                port,
                purpose,
                flag: Some(flag),
                source,
            } => write!(
                f,
                "127.0.0.1:{port} ({purpose}) cannot be used: {source}; stop the program that uses it, \
                 or choose another port with {flag} (0 picks free ports)"
            ),
            Self::PortTaken {
                port,
                purpose,
                flag: None,
                source,
            } => write!(
                f,
                "127.0.0.1:{port} ({purpose}, kept in cluster.toml) cannot be used: {source}; stop the \
                 program that uses it, or change the port in cluster.toml of the data folder"
            ),
            Self::NoFreePort(source) => write!(f, "cannot reserve a port: {source}"),
        }
    }
}

impl std::error::Error for LayoutError {}

impl LocalClusterLayout {
    /// Merges the saved layout, if any, with the requested one, and reserves all ports.
    pub fn plan(
        kept: Option<LocalClusterLayout>,
        requested: RequestedLayout,
        ports: &mut PortReservations,
    ) -> Result<Self, LayoutError> {
        let fresh = kept.is_none();
        let mut layout = kept.unwrap_or(LocalClusterLayout {
            secure: false,
            kafka_port: DEFAULT_KAFKA_PORT,
            rest_port: DEFAULT_REST_PORT,
            controllers: Vec::new(),
            brokers: Vec::new(),
            gateways: Vec::new(),
        });
        let count = |requested: Option<u16>, kept: usize, default: u16| match requested {
            Some(count) => usize::from(count),
            None if fresh => usize::from(default),
            None => kept,
        };
        let controllers = count(
            requested.controllers,
            layout.controllers.len(),
            DEFAULT_CONTROLLERS,
        );
        let brokers = count(requested.brokers, layout.brokers.len(), DEFAULT_BROKERS);
        let gateways = count(requested.gateways, layout.gateways.len(), DEFAULT_GATEWAYS);
        if !fresh && controllers != layout.controllers.len() {
            return Err(LayoutError::ControllersFixed {
                kept: layout.controllers.len(),
            });
        }
        if brokers < layout.brokers.len() {
            return Err(LayoutError::BrokersKept {
                kept: layout.brokers.len(),
            });
        }
        layout.secure |= requested.secure;
        let kept_kafka_port = layout.kafka_port;
        let kafka_was_free = layout.kafka_port == 0;
        let rest_was_free = layout.rest_port == 0;
        layout.kafka_port = requested.kafka_port.unwrap_or(layout.kafka_port);
        layout.rest_port = requested.rest_port.unwrap_or(layout.rest_port);

        // Several gateways would need a load balancer to share the brokers' ports.
        let has_broker_ports = gateways == 1;
        let first_gateway = layout.gateways.first();
        let kept_block = first_gateway.and_then(|gateway| gateway.kafka.get(1).copied());
        for gateway in &mut layout.gateways {
            gateway.kafka.truncate(1);
        }
        let kept_block =
            kept_block.filter(|&first| first != 0 && layout.kafka_port == kept_kafka_port);

        layout.reserve_saved_ports(kafka_was_free, rest_was_free, gateways, ports)?;
        layout
            .brokers
            .resize(brokers, BrokerPorts { rpc: 0, http: 0 });
        layout
            .controllers
            .resize(controllers, ControllerPorts { rpc: 0, rest: 0 });
        layout.gateways.resize(
            gateways,
            GatewayPorts {
                kafka: Vec::new(),
                http: 0,
            },
        );
        for gateway in &mut layout.gateways {
            gateway.kafka.resize(1, 0);
        }
        // First the ports that flags set, so that no free port is picked from among them.
        layout.reserve_flag_ports(ports)?;
        if has_broker_ports {
            layout.reserve_broker_port_block(kept_block, ports)?;
        }
        for port in layout.ports_mut().filter(|port| **port == 0) {
            *port = ports.reserve_free_port().map_err(LayoutError::NoFreePort)?;
        }
        Ok(layout)
    }

    /// In the form `ports`, the number to which a broker's id is added to get its Kafka port.
    pub fn broker_port_base(&self) -> Option<u16> {
        match self.gateways.as_slice() {
            [only] if only.kafka.len() > self.brokers.len() => only.kafka.get(1)?.checked_sub(1),
            _ => None,
        }
    }

    /// Whether a service has this port.
    pub fn has_port(&self, port: u16) -> bool {
        self.clone().ports_mut().any(|own| *own == port)
    }

    /// Reserves the first block that fits: after `kafka_port`, the kept one, or a free one. Clients learn these ports
    /// from the bootstrap address, so one that is taken is no reason to fail.
    fn reserve_broker_port_block(
        &mut self,
        kept: Option<u16>,
        ports: &mut PortReservations,
    ) -> Result<(), LayoutError> {
        let count = self.brokers.len();
        let following = self
            .kafka_port
            .checked_add(1)
            .filter(|_| self.kafka_port != 0);
        let mut preferred = following.into_iter().chain(kept);
        let first = match preferred.find(|&first| ports.reserve_block(first, count)) {
            Some(first) => first,
            None => ports
                .reserve_free_block(count)
                .map_err(LayoutError::NoFreePort)?,
        };
        self.gateways[0]
            .kafka
            .extend((first..=u16::MAX).take(count));
        Ok(())
    }

    /// Reserves the ports of the saved layout, except those that flags set: they are cleared and assigned later.
    fn reserve_saved_ports(
        &mut self,
        kafka_was_free: bool,
        rest_was_free: bool,
        gateways: usize,
        ports: &mut PortReservations,
    ) -> Result<(), LayoutError> {
        self.gateways.truncate(gateways);
        for (number, gateway) in (1..).zip(&mut self.gateways) {
            reserve_port(
                ports,
                gateway.http,
                format!("HTTP of gateway {number}"),
                None,
            )?;
            if !(kafka_was_free && self.kafka_port == 0) {
                gateway.kafka.clear();
            }
            for &port in &gateway.kafka {
                reserve_port(
                    ports,
                    port,
                    format!("Kafka endpoint of gateway {number}"),
                    None,
                )?;
            }
        }
        for (number, broker) in (1..).zip(&self.brokers) {
            reserve_port(ports, broker.rpc, format!("gRPC of broker {number}"), None)?;
            reserve_port(ports, broker.http, format!("HTTP of broker {number}"), None)?;
        }
        for (number, controller) in (1..).zip(&mut self.controllers) {
            reserve_port(
                ports,
                controller.rpc,
                format!("gRPC of controller {number}"),
                None,
            )?;
            if number == 1 && !(rest_was_free && self.rest_port == 0) {
                controller.rest = 0;
            } else {
                reserve_port(
                    ports,
                    controller.rest,
                    format!("REST of controller {number}"),
                    None,
                )?;
            }
        }
        Ok(())
    }

    /// Assigns and reserves the ports that follow from `kafka_port` and `rest_port`, unless these are 0.
    fn reserve_flag_ports(&mut self, ports: &mut PortReservations) -> Result<(), LayoutError> {
        let kafka_port = self.kafka_port;
        if kafka_port != 0 {
            let mut following = kafka_port..=u16::MAX;
            for (number, gateway) in (1..).zip(&mut self.gateways) {
                for port in &mut gateway.kafka {
                    *port = following
                        .next()
                        .ok_or(LayoutError::TooManyPorts { kafka_port })?;
                    let purpose = format!("Kafka endpoint of gateway {number}");
                    reserve_port(ports, *port, purpose, Some("--kafka-port"))?;
                }
            }
        }
        if let Some(first) = self.controllers.first_mut().filter(|_| self.rest_port != 0) {
            first.rest = self.rest_port;
            reserve_port(
                ports,
                first.rest,
                "REST of controller 1".to_owned(),
                Some("--rest-port"),
            )?;
        }
        Ok(())
    }

    fn ports_mut(&mut self) -> impl Iterator<Item = &mut u16> {
        let controllers = self
            .controllers
            .iter_mut()
            .flat_map(|c| [&mut c.rpc, &mut c.rest]);
        let brokers = self
            .brokers
            .iter_mut()
            .flat_map(|b| [&mut b.rpc, &mut b.http]);
        let gateways = self.gateways.iter_mut().flat_map(|gateway| {
            gateway
                .kafka
                .iter_mut()
                .chain(std::iter::once(&mut gateway.http))
        });
        controllers.chain(brokers).chain(gateways)
    }
}

fn reserve_port(
    ports: &mut PortReservations,
    port: u16,
    purpose: String,
    flag: Option<&'static str>,
) -> Result<(), LayoutError> {
    ports
        .reserve(port)
        .map_err(|source| LayoutError::PortTaken {
            port,
            purpose,
            flag,
            source,
        })
}

#[cfg(test)]
#[path = "layout_test.rs"]
mod tests;
