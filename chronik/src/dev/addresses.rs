//! Where the gateways of the local cluster listen, and which addresses they advertise.
//!
//! Invariant: only the gateways' Kafka ports and consoles ever leave 127.0.0.1.

use std::net::{IpAddr, Ipv6Addr};

use chronik_commands::usage::UsageError;
use chronik_service::config::address::SettingAddress;

pub const LOOPBACK: &str = "127.0.0.1";

/// The value of `--advertise`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdvertiseFlag {
    Now(AdvertisedAddress),
    /// `chronik dev advertise` gives the address after the start.
    Later,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvertisedAddress {
    /// An IPv6 address has brackets.
    host: String,
    /// `None` stands for the port that the gateway listens on.
    port: Option<u16>,
}

/// A value of `--advertise` after the first, for clients in another network. The gateway listens on the port that it
/// names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtraListener {
    pub host: String,
    pub port: u16,
}

/// What `--listen` and `--advertise` ask for.
#[derive(Debug, Default)]
pub struct GatewayAddresses {
    pub listen: Option<String>,
    pub advertised: Option<AdvertisedAddress>,
    pub extra_listeners: Vec<ExtraListener>,
}

impl AdvertiseFlag {
    pub fn parse(text: &str) -> Result<Self, String> {
        match text {
            "later" => Ok(Self::Later),
            _ => AdvertisedAddress::parse(text).map(Self::Now),
        }
    }

    /// Whether this may name a port, which can stand for only one listener.
    pub fn may_have_port(&self) -> bool {
        !matches!(self, Self::Now(AdvertisedAddress { port: None, .. }))
    }
}

impl AdvertisedAddress {
    /// As in Kafka, `:PORT` stands for the name of this machine.
    pub fn parse(text: &str) -> Result<Self, String> {
        if let Some(port) = text
            .strip_prefix(':')
            .filter(|port| port.parse::<u16>().is_ok())
        {
            return Self::parse_with_host(&format!("{}:{port}", chronik_os::host_name()));
        }
        Self::parse_with_host(text)
    }

    fn parse_with_host(text: &str) -> Result<Self, String> {
        let invalid = || "expected HOST or HOST:PORT, such as localhost:19092".to_owned();
        let (host, port) = match (parse_host(text), SettingAddress::parse_connect("", text)) {
            (Ok(host), _) => (host, None),
            (_, Ok(address)) => (
                parse_host(address.host).map_err(|_| invalid())?,
                Some(address.port),
            ),
            _ => return Err(invalid()),
        };
        if parse_ip(&host).is_some_and(|ip| ip.is_unspecified()) {
            return Err(format!(
                "clients cannot connect to {host}; name the host that they use"
            ));
        }
        Ok(Self { host, port })
    }
}

impl std::fmt::Display for AdvertisedAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.port {
            Some(port) => write!(f, "{}:{port}", self.host),
            None => f.write_str(&self.host),
        }
    }
}

impl ExtraListener {
    /// Takes all values of `--advertise`.
    pub fn from_flags(values: &[AdvertiseFlag]) -> Result<Vec<Self>, UsageError> {
        let further = |value: &AdvertiseFlag| match value {
            AdvertiseFlag::Now(AdvertisedAddress {
                host,
                port: Some(port),
            }) => Ok(Self {
                host: host.clone(),
                port: *port,
            }),
            AdvertiseFlag::Now(host) => Err(UsageError(format!(
                "each --advertise after the first needs a port of its own, as in {host}:19092"
            ))),
            AdvertiseFlag::Later => Err(UsageError(
                "only the first --advertise can be `later`".to_owned(),
            )),
        };
        values.iter().skip(1).map(further).collect()
    }

    /// The error for a port that another listener of the cluster has.
    pub fn port_conflict_error(&self) -> UsageError {
        UsageError(format!(
            "--advertise {self} needs a port of its own, but the cluster uses {} already; the first --advertise \
             is served on --kafka-port, and each further one on the port that it names",
            self.port
        ))
    }
}

impl std::fmt::Display for ExtraListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl GatewayAddresses {
    /// Without the flags, clients are on this machine and reach every port.
    pub fn is_default(&self) -> bool {
        self.listen.is_none() && self.advertised.is_none()
    }

    pub fn listen_host(&self) -> &str {
        self.listen.as_deref().unwrap_or(LOOPBACK)
    }

    pub fn listens_beyond_loopback(&self) -> bool {
        !is_loopback(self.listen_host())
    }

    /// An advertised host that leads to the listeners only through a proxy or tunnel.
    pub fn unserved_advertised_host(&self) -> Option<&str> {
        let mut hosts = self.advertised_hosts().into_iter();
        hosts.find(|host| self.listen.is_none() && !is_loopback(host))
    }

    /// The host under which this machine reaches the listeners.
    pub fn local_connect_host(&self) -> &str {
        match parse_ip(self.listen_host()) {
            Some(ip) if ip.is_unspecified() => LOOPBACK,
            _ => self.listen_host(),
        }
    }

    /// The host of the first listener, and of the console.
    pub fn advertised_host(&self) -> &str {
        (self.advertised.as_ref()).map_or(self.local_connect_host(), |advertised| &advertised.host)
    }

    /// The host of each listener.
    pub fn advertised_hosts(&self) -> Vec<&str> {
        let further = self
            .extra_listeners
            .iter()
            .map(|address| address.host.as_str());
        std::iter::once(self.advertised_host())
            .chain(further)
            .collect()
    }

    /// The advertised address of the Kafka listener on `port`.
    pub fn kafka_address(&self, port: u16) -> String {
        let mapped = self.advertised.as_ref().and_then(|address| address.port);
        format!("{}:{}", self.advertised_host(), mapped.unwrap_or(port))
    }
}

/// A name or an IP address without a port. IPv6 addresses get brackets.
pub fn parse_host(text: &str) -> Result<String, String> {
    let host = match text.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{text}]"),
        Err(_) => text.to_owned(),
    };
    let is_port = text.parse::<u16>().is_ok();
    let is_valid = !is_port && SettingAddress::parse_connect("", &format!("{host}:1")).is_ok();
    is_valid
        .then_some(host)
        .ok_or_else(|| "expected a host without a port, such as 0.0.0.0".to_owned())
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || parse_ip(host).is_some_and(|ip| ip.is_loopback())
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_address_follows_from_both_flags() {
        for (listen, advertise, expected, leaves_loopback) in [
            (None, None, "127.0.0.1:9092", false),
            (Some("0.0.0.0"), None, "127.0.0.1:9092", true),
            (Some("::"), None, "127.0.0.1:9092", true),
            (Some("::1"), None, "[::1]:9092", false),
            (Some("10.0.0.7"), None, "10.0.0.7:9092", true),
            (Some("0.0.0.0"), Some("kafka"), "kafka:9092", true),
            (None, Some("localhost:19092"), "localhost:19092", false),
            (None, Some("fd00::7"), "[fd00::7]:9092", false),
            (None, Some("[fd00::7]:1"), "[fd00::7]:1", false),
        ] {
            let addresses = GatewayAddresses {
                listen: listen.map(|host| parse_host(host).unwrap()),
                advertised: advertise.map(|text| AdvertisedAddress::parse(text).unwrap()),
                extra_listeners: Vec::new(),
            };
            assert_eq!(addresses.kafka_address(9092), expected);
            assert_eq!(
                addresses.listens_beyond_loopback(),
                leaves_loopback,
                "{addresses:?}"
            );
        }
    }

    #[test]
    fn addresses_that_cannot_work_are_refused() {
        for text in [
            "", "0.0.0.0", "[::]:1", "a:0", "a:70000", "a:", "a b", "a:1,b:2", "x://a:1",
        ] {
            assert!(AdvertiseFlag::parse(text).is_err(), "{text}");
        }
        assert!(parse_host("0.0.0.0:9092").is_err());
    }

    #[test]
    fn an_address_without_a_host_has_the_name_of_this_machine() {
        let expected = format!("{}:19092", chronik_os::host_name());
        assert_eq!(
            AdvertisedAddress::parse(":19092").unwrap().to_string(),
            expected
        );
        assert_eq!(
            AdvertisedAddress::parse("::1").unwrap().to_string(),
            "[::1]"
        );
        assert!(AdvertisedAddress::parse(":0").is_err() && AdvertisedAddress::parse(":").is_err());
    }

    #[test]
    fn a_port_is_not_taken_for_a_host() {
        for text in ["19092", "19092:9092"] {
            let why = AdvertiseFlag::parse(text).unwrap_err();
            assert!(why.contains("HOST:PORT"), "{why}");
        }
        assert!(parse_host("9092").is_err());
    }

    #[test]
    fn another_host_without_listen_is_noticed() {
        for (listen, advertise, expected) in [
            (None, "kafka", true),
            (None, "localhost:19092", false),
            (Some("127.0.0.1"), "kafka", false),
            (Some("0.0.0.0"), "kafka", false),
        ] {
            let addresses = GatewayAddresses {
                listen: listen.map(str::to_owned),
                advertised: Some(AdvertisedAddress::parse(advertise).unwrap()),
                extra_listeners: Vec::new(),
            };
            assert_eq!(
                addresses.unserved_advertised_host().is_some(),
                expected,
                "{addresses:?}"
            );
        }
    }
}
