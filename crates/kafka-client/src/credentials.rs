//! Named credentials in the configuration files of brokers and controllers. The cluster's metadata has only the name.
//!
//! Invariant: the files are read for each new connection, so a new password or certificate needs no restart.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_security::credential::ScramMechanism;
use chronik_security::secret::Secret;
use chronik_telemetry::config::address::Address;
use chronik_telemetry::settings;
use chronik_tls::{ClientConfig, client_config};
use chronik_types::listener::SecurityProtocol;
use serde::{Deserialize, Serialize};

settings! {
    /// How mirrors connect to a source cluster. All brokers and controllers need the same tables.
    pub struct Credentials {
        /// `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`: that of the source's listener.
        protocol: Option<SecurityProtocol> = None, required;
        /// PEM file with the CAs that sign the source's certificates. Not set: those of the system.
        ca_file: Option<PathBuf> = None;
        /// PEM file with a client certificate, followed by its chain.
        cert_file: Option<PathBuf> = None;
        /// PEM file with the certificate's private key.
        key_file: Option<PathBuf> = None;
        /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
        sasl_mechanism: Mechanism = Mechanism::ScramSha512;
        /// The user at the source.
        username: Option<String> = None, name;
        /// File with the user's password. Like the other files, it is read again for each connection.
        password_file: Option<PathBuf> = None;
        /// The only addresses (`host:port`) that a mirror with these credentials may name as its source. Empty: any.
        sources: Vec<String> = Vec::new();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

/// What the files of some credentials contain. The default is plaintext without a login.
#[derive(Default)]
pub(crate) struct Loaded {
    pub tls: Option<Arc<ClientConfig>>,
    pub login: Option<Login>,
}

#[derive(Clone)]
pub(crate) struct Login {
    /// None: PLAIN.
    pub scram: Option<ScramMechanism>,
    pub username: String,
    pub password: Secret,
}

/// Checks the tables of a configuration, and reads their files.
pub fn check_credentials(all: &BTreeMap<String, Credentials>) -> Result<(), String> {
    all.iter()
        .try_for_each(|(name, credentials)| credentials.load(name).map(drop))
}

impl Credentials {
    /// Blocks while it reads the files.
    pub(crate) fn load(&self, name: &str) -> Result<Loaded, String> {
        let load = || {
            let protocol = self
                .protocol
                .ok_or("protocol is missing; set PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")?;
            for source in &self.sources {
                Address::to_connect("sources", source)?;
            }
            Ok(Loaded {
                tls: self.tls(protocol)?,
                login: self.login(protocol)?,
            })
        };
        load().map_err(|cause: String| format!("mirror-credentials.{name}: {cause}"))
    }

    fn tls(&self, protocol: SecurityProtocol) -> Result<Option<Arc<ClientConfig>>, String> {
        if self.cert_file.is_some() != self.key_file.is_some() {
            return Err("set both cert-file and key-file, or neither".to_owned());
        }
        let pair = self.cert_file.as_deref().zip(self.key_file.as_deref());
        if protocol.has_tls() {
            let config =
                client_config(self.ca_file.as_deref(), pair).map_err(|error| error.to_string())?;
            Ok(Some(Arc::new(config)))
        } else if pair.is_some() || self.ca_file.is_some() {
            Err(format!(
                "{protocol} uses no certificates; set protocol to SSL or SASL_SSL"
            ))
        } else {
            Ok(None)
        }
    }

    fn login(&self, protocol: SecurityProtocol) -> Result<Option<Login>, String> {
        if !protocol.has_sasl() {
            if self.username.is_some() || self.password_file.is_some() {
                return Err(format!(
                    "{protocol} has no login; set protocol to SASL_SSL or SASL_PLAINTEXT"
                ));
            }
            return Ok(None);
        }
        let (Some(username), Some(file)) = (&self.username, &self.password_file) else {
            return Err(format!("{protocol} needs username and password-file"));
        };
        let password = Secret::from_file(file)
            .map_err(|error| format!("password-file {}: {error}", file.display()))?;
        let scram = match self.sasl_mechanism {
            Mechanism::Plain => None,
            Mechanism::ScramSha256 => Some(ScramMechanism::Sha256),
            Mechanism::ScramSha512 => Some(ScramMechanism::Sha512),
        };
        Ok(Some(Login {
            scram,
            username: username.clone(),
            password,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;

    fn tables(
        protocol: SecurityProtocol,
        change: fn(&mut Credentials),
    ) -> BTreeMap<String, Credentials> {
        let mut credentials = Credentials {
            protocol: Some(protocol),
            ..Credentials::default()
        };
        change(&mut credentials);
        [("old".to_owned(), credentials)].into()
    }

    #[test]
    fn settings_that_do_not_fit_the_protocol_are_named() {
        use SecurityProtocol::{Plaintext, SaslPlaintext, Ssl};
        for (tables, cause) in [
            (tables(Ssl, |c| c.protocol = None), "protocol is missing"),
            (
                tables(Ssl, |c| c.cert_file = Some("c.pem".into())),
                "key-file",
            ),
            (
                tables(Ssl, |c| c.ca_file = Some("missing.pem".into())),
                "missing.pem",
            ),
            (
                tables(Plaintext, |c| c.ca_file = Some("ca.pem".into())),
                "no certificates",
            ),
            (
                tables(Plaintext, |c| c.username = Some("reader".into())),
                "no login",
            ),
            (tables(SaslPlaintext, |_| {}), "needs username"),
        ] {
            let error = check_credentials(&tables).unwrap_err();
            assert!(
                error.starts_with("mirror-credentials.old: ") && error.contains(cause),
                "{error}"
            );
        }
    }

    #[test]
    fn credentials_are_only_for_their_sources() {
        let known = tables(SecurityProtocol::Plaintext, |c| {
            c.sources = vec!["127.0.0.1:1".into()]
        });
        let error = |address: &str, name| {
            Some(
                Client::new(&[address.into()], Some(name), &known)
                    .err()?
                    .to_string(),
            )
        };
        assert_eq!(error("127.0.0.1:1", "old"), None);
        assert!(error("127.0.0.1:2", "old").unwrap().contains("old.sources"));
        assert!(
            error("127.0.0.1:1", "new")
                .unwrap()
                .contains("[mirror-credentials.new]")
        );
    }
}
