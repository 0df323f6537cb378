//! The settings of named listeners.
//!
//! Invariant: a setting that the listener's protocol would ignore is an error, so no port is open by mistake.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use chronik_security::credential::ScramMechanism;
use chronik_service::config::address::SettingAddress;
use chronik_service::settings;
use chronik_types::cluster_image::GatewayEndpoint;
use chronik_types::listener::{DEFAULT_LISTENER, NamedListener, SecurityProtocol};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Config;
use crate::addresses::AddressForm;
use crate::sasl::SaslMechanism;

const NAME_BYTES_MAX: usize = 64;

settings! {
    /// How clients connect to the addresses of one listener name.
    pub struct ListenerConfig {
        /// `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`. A name has the same protocol on all gateways.
        protocol: Option<SecurityProtocol> = None, required;
        /// PEM file with the certificate for the advertised hosts, followed by its chain. Reloaded when it changes.
        cert_file: Option<PathBuf> = None;
        /// PEM file with the certificate's private key.
        key_file: Option<PathBuf> = None;
        /// Whether clients present a certificate: `none`, `requested` or `required`, as Kafka's `ssl.client.auth`.
        client_auth: ClientAuthMode = ClientAuthMode::None;
        /// PEM file with the CAs that sign the certificates of clients.
        client_ca_file: Option<PathBuf> = None;
        /// File with revocation lists of those CAs, in PEM or DER. Reloaded when it changes, and connections of a
        /// revoked certificate end.
        client_crl_file: Option<PathBuf> = None;
        /// The part of a client's certificate that names its user: `subject`, or `uri` for its only URI name, such as a
        /// SPIFFE id.
        principal_from: PrincipalFrom = PrincipalFrom::Subject;
        /// Rules that turn that part into the user's name: `ssl.principal.mapping.rules` of Apache Kafka.
        principal_rules: String = "DEFAULT".to_owned();
        /// Any of `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` and `OAUTHBEARER`. Empty: both SCRAM mechanisms, and with
        /// TLS also `PLAIN`.
        sasl_mechanisms: Vec<String> = Vec::new();
        /// Addresses or networks (`10.0.0.0/8`) of load balancers. If set, only they may connect, and each connection
        /// must begin with a header of the PROXY protocol, version 2.
        proxy_protocol_from: Vec<String> = Vec::new();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientAuthMode {
    None,
    Requested,
    Required,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PrincipalFrom {
    Subject,
    Uri,
}

/// An entry of `listeners`.
#[derive(Debug)]
pub struct ListenerAddress<'a> {
    /// `host:port` to bind.
    pub listen: &'a str,
    /// What is advertised. Port 0 stands for the bound port.
    pub endpoint: GatewayEndpoint,
    /// `None` for the listener without a name.
    pub settings: Option<&'a ListenerConfig>,
}

impl ListenerAddress<'_> {
    pub fn authenticates(&self) -> bool {
        self.settings.is_some_and(ListenerConfig::authenticates)
    }
}

impl ListenerConfig {
    pub fn has_tls(&self) -> bool {
        self.protocol.is_some_and(SecurityProtocol::has_tls)
    }

    pub fn has_sasl(&self) -> bool {
        self.protocol.is_some_and(SecurityProtocol::has_sasl)
    }

    /// Whether no client is anonymous.
    pub fn authenticates(&self) -> bool {
        self.has_sasl() || self.client_auth == ClientAuthMode::Required
    }

    /// Empty only without SASL.
    pub(crate) fn mechanisms(&self) -> Result<Vec<SaslMechanism>, String> {
        if self.has_sasl() && self.sasl_mechanisms.is_empty() {
            let plain = self.has_tls().then_some(SaslMechanism::Plain);
            return Ok(plain
                .into_iter()
                .chain(ScramMechanism::ALL.map(SaslMechanism::Scram))
                .collect());
        }
        let known = SaslMechanism::ALL.map(SaslMechanism::name).join(", ");
        let parse = |name: &String| {
            SaslMechanism::from_name(name)
                .ok_or_else(|| format!("sasl-mechanisms: '{name}' is not one of {known}"))
        };
        self.sasl_mechanisms.iter().map(parse).collect()
    }

    pub(crate) fn trusted_proxy_networks(&self) -> Result<Vec<IpNet>, String> {
        let parse = |text: &String| {
            let network = text
                .parse()
                .or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            network.map_err(|_| {
                format!("proxy-protocol-from: '{text}' is neither an IP address nor a network")
            })
        };
        self.proxy_protocol_from.iter().map(parse).collect()
    }

    /// The error begins with the name of a setting.
    fn validate(&self) -> Result<(), String> {
        const TLS: &str = "the protocol SSL or SASL_SSL";
        const CLIENT_AUTH: &str = "client-auth requested or required";
        const MUTUAL: &str = "the protocol SSL and client-auth";
        const SASL: &str = "the protocol SASL_SSL or SASL_PLAINTEXT";
        let default = Self::default();
        let (has_tls, requests_certificate) =
            (self.has_tls(), self.client_auth != ClientAuthMode::None);
        let names_user = requests_certificate && !self.has_sasl();
        for (setting, is_set, is_used, condition) in [
            ("cert-file", self.cert_file.is_some(), has_tls, TLS),
            ("key-file", self.key_file.is_some(), has_tls, TLS),
            ("client-auth", requests_certificate, has_tls, TLS),
            (
                "client-ca-file",
                self.client_ca_file.is_some(),
                requests_certificate,
                CLIENT_AUTH,
            ),
            (
                "client-crl-file",
                self.client_crl_file.is_some(),
                requests_certificate,
                CLIENT_AUTH,
            ),
            (
                "principal-from",
                self.principal_from != default.principal_from,
                names_user,
                MUTUAL,
            ),
            (
                "principal-rules",
                self.principal_rules != default.principal_rules,
                names_user,
                MUTUAL,
            ),
            (
                "sasl-mechanisms",
                !self.sasl_mechanisms.is_empty(),
                self.has_sasl(),
                SASL,
            ),
        ] {
            if is_set && !is_used {
                return Err(format!("{setting} has no effect without {condition}"));
            }
            if is_used && !is_set && setting.ends_with("-file") && setting != "client-crl-file" {
                return Err(format!("{setting} must be set with {condition}"));
            }
        }
        Ok(())
    }
}

impl Config {
    /// The entries of `listeners`, each with its advertised address and its table.
    pub(crate) fn listener_addresses(&self) -> Result<Vec<ListenerAddress<'_>>, String> {
        let address = |number: usize| {
            let entry = &self.listeners[number];
            let (name, listen) = split_listener_name(entry);
            let named = name.map(|name| self.resolve_named_listener(name, listen));
            let (listener, settings) = named.transpose()?.unzip();
            SettingAddress::parse_listen("listeners", listen)?;
            let advertised = self.advertised_listeners.get(number).unwrap_or(entry);
            let (advertised_name, address) = split_listener_name(advertised);
            if advertised_name.is_some() && advertised_name != name {
                return Err(format!(
                    "advertised-listeners: '{advertised}' is in the place of the listener '{entry}'; \
                     write the same names in the same order"
                ));
            }
            let SettingAddress { host, port } =
                SettingAddress::parse_listen("advertised-listeners", address)?;
            let endpoint = GatewayEndpoint {
                host: host.to_owned(),
                port,
                listener,
            };
            Ok(ListenerAddress {
                listen,
                endpoint,
                settings,
            })
        };
        (0..self.listeners.len()).map(address).collect()
    }

    /// The form of each listener name.
    pub(crate) fn address_forms(&self) -> Result<BTreeMap<String, AddressForm>, String> {
        let name_of = |name: Option<&str>| name.unwrap_or(DEFAULT_LISTENER).to_owned();
        let names = self
            .listeners
            .iter()
            .map(|entry| split_listener_name(entry).0);
        let mut forms: BTreeMap<_, _> = names
            .map(|name| (name_of(name), AddressForm::OneNode))
            .collect();
        let mut with_entry = BTreeSet::new();
        for entry in &self.broker_addresses {
            let (name, text) = split_listener_name(entry);
            let name = name_of(name);
            let form =
                AddressForm::parse(text).map_err(|why| format!("broker-addresses: {why}"))?;
            let learns_names = self.listener.get(&name).is_some_and(|settings| {
                settings.has_tls() || !settings.proxy_protocol_from.is_empty()
            });
            let is_blind = matches!(form, AddressForm::Names(_)) && !learns_names;
            let why = match forms.insert(name.clone(), form) {
                None => "does not exist; begin the entry with NAME:// as in listeners",
                Some(_) if !with_entry.insert(name.clone()) => "has another entry",
                Some(_) if is_blind => {
                    "needs TLS or proxy-protocol-from to learn which name a client has connected to"
                }
                Some(_) => continue,
            };
            return Err(format!(
                "broker-addresses: '{entry}' is for the listener '{name}', which {why}"
            ));
        }
        Ok(forms)
    }

    fn resolve_named_listener(
        &self,
        name: &str,
        listen: &str,
    ) -> Result<(NamedListener, &ListenerConfig), String> {
        let settings = self.listener.get(name).ok_or_else(|| {
            format!(
                "listeners: there is no table [listener.{name}]; add it with the listener's protocol, \
                 or write '{listen}' without {name}:// for plaintext"
            )
        })?;
        let protocol = settings.protocol.ok_or_else(|| {
            format!("listener.{name}.protocol is not set; write PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
        })?;
        Ok((
            NamedListener {
                name: name.to_owned(),
                protocol,
            },
            settings,
        ))
    }

    pub(super) fn validate_listener_tables(&self) -> Result<(), String> {
        for (name, settings) in &self.listener {
            // Environment variables can spell only these.
            let is_part = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
            let fits = (1..=NAME_BYTES_MAX).contains(&name.len());
            if !fits || !name.chars().all(is_part) || name == DEFAULT_LISTENER {
                return Err(format!(
                    "listener.{name}: a name has 1 to {NAME_BYTES_MAX} lower-case letters, digits and hyphens, \
                     and is not '{DEFAULT_LISTENER}'"
                ));
            }
            if !self
                .listeners
                .iter()
                .any(|entry| split_listener_name(entry).0 == Some(name))
            {
                return Err(format!(
                    "listener.{name} has no address; add '{name}://host:port' to listeners"
                ));
            }
            settings
                .validate()
                .map_err(|why| format!("listener.{name}.{why}"))?;
        }
        Ok(())
    }
}

/// Splits `name://host:port`. The name is optional.
pub(super) fn split_listener_name(entry: &str) -> (Option<&str>, &str) {
    entry
        .split_once("://")
        .map_or((None, entry), |(name, address)| (Some(name), address))
}
