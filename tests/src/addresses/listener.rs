//! The listeners of each gateway: every form of broker addresses, with and without TLS where both apply.

use crate::certificates::CertificateAndKey;

/// All names below it stand for HAProxy's address (`tests/shims/localhost_names.rs`).
pub const DOMAIN: &str = "kafka.localhost";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    Ports,
    PortsTls,
    /// The gateway ends TLS, and reads the broker from SNI.
    Names,
    /// HAProxy ends TLS, and passes the name in a PROXY header.
    NamesByProxy,
    OneNode,
    OneNodeTls,
    /// No entry in `broker-addresses`. All gateways advertise HAProxy's address.
    NoEntry,
    /// No entry either. Each gateway advertises its own IP address. Only the bootstrap address is HAProxy's.
    OwnAddressTls,
}

impl Listener {
    pub const ALL: [Self; 8] = [
        Self::Ports,
        Self::PortsTls,
        Self::Names,
        Self::NamesByProxy,
        Self::OneNode,
        Self::OneNodeTls,
        Self::NoEntry,
        Self::OwnAddressTls,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ports => "ports",
            Self::PortsTls => "ports-tls",
            Self::Names => "names",
            Self::NamesByProxy => "names-by-proxy",
            Self::OneNode => "one-node",
            Self::OneNodeTls => "one-node-tls",
            Self::NoEntry => "no-entry",
            Self::OwnAddressTls => "own-address-tls",
        }
    }

    /// Whether its clients use TLS.
    pub fn has_tls(self) -> bool {
        !matches!(self, Self::Ports | Self::OneNode | Self::NoEntry)
    }

    pub(super) fn has_names(self) -> bool {
        matches!(self, Self::Names | Self::NamesByProxy)
    }

    /// The host of the bootstrap address.
    pub(super) fn host(self) -> String {
        if self.has_names() {
            format!("bootstrap.{DOMAIN}")
        } else {
            "127.0.0.1".to_owned()
        }
    }

    /// Its entry in `broker-addresses`, given the port of the bootstrap address.
    pub(super) fn form(self, port: u16) -> Option<String> {
        match self {
            Self::Ports | Self::PortsTls => Some(format!("127.0.0.1:{{{port}+id}}")),
            Self::Names | Self::NamesByProxy => Some(format!("broker-{{id}}.{DOMAIN}:{port}")),
            Self::OneNode | Self::OneNodeTls => Some("one-node".to_owned()),
            Self::NoEntry | Self::OwnAddressTls => None,
        }
    }

    /// Its table in a gateway's file.
    pub(super) fn table(self, pair: &CertificateAndKey) -> String {
        let settings = if self == Self::NamesByProxy {
            "protocol = 'PLAINTEXT'\nproxy-protocol-from = ['127.0.0.0/8']\n".to_owned()
        } else if self.has_tls() {
            format!("protocol = 'SSL'\n{}", pair.toml())
        } else {
            "protocol = 'PLAINTEXT'\n".to_owned()
        };
        format!("\n[listener.{}]\n{settings}", self.name())
    }
}
