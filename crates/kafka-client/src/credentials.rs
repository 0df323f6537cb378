//! Named credentials in the configuration files of brokers and controllers. The cluster's metadata has only the name.
//!
//! Invariant: the files are read for each login, so a new password or certificate needs no restart.

pub(super) mod aws;
pub(super) mod oauth;
pub(super) mod properties;
pub(super) mod token;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_security::credential::ScramMechanism;
use chronik_security::secret::Secret;
use chronik_service::config::ConfigError;
use chronik_service::config::address::SettingAddress;
use chronik_service::settings;
use chronik_tls::{ClientConfig, PemSource, client_config_from_sources};
use chronik_types::listener::SecurityProtocol;
use serde::{Deserialize, Serialize};

use self::properties::{InlinePem, PropertiesExtras};
use self::token::{BearerTokenSource, TokenCache};
use crate::Error;

settings! {
    /// How mirrors connect to a source cluster. All brokers and controllers need the same tables.
    pub struct Credentials {
        /// `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`: that of the source's listener. Required, unless
        /// `properties-file` has it.
        protocol: Option<SecurityProtocol> = None;
        /// PEM file with the CAs that sign the source's certificates. Not set: those of the system.
        ca_file: Option<PathBuf> = None;
        /// PEM file with a client certificate, followed by its chain.
        cert_file: Option<PathBuf> = None;
        /// PEM file with the certificate's private key.
        key_file: Option<PathBuf> = None;
        /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER` or `AWS_MSK_IAM`.
        sasl_mechanism: SourceSaslMechanism = SourceSaslMechanism::ScramSha512;
        /// The user at the source. With `OAUTHBEARER`, the client id.
        username: Option<String> = None, name;
        /// File with the user's password, or the client secret. Like the other files, it is read again for each login.
        password_file: Option<PathBuf> = None;
        /// The only addresses that a mirror with these credentials may name as its source: `host:port`, or a host with
        /// any port. A login by SASL needs them.
        sources: Vec<String> = Vec::new();
        /// Where `OAUTHBEARER` gets its tokens. It must be https, except on loopback.
        oauth_token_url: Option<String> = None;
        /// PEM file with the CAs of `oauth-token-url`. Not set: those of the system.
        oauth_ca_file: Option<PathBuf> = None;
        /// The scopes to ask for, separated by spaces.
        oauth_scope: Option<String> = None;
        /// The audience to ask for, if the provider takes one.
        oauth_audience: Option<String> = None;
        /// SASL extensions as `name=value`, such as `logicalCluster=lkc-1` for Confluent Cloud.
        oauth_extensions: Vec<String> = Vec::new();
        /// The region for `AWS_MSK_IAM`. Not set: the one in the host names of `sources`.
        aws_region: Option<String> = None;
        /// A role to assume for `AWS_MSK_IAM`. Not set: the AWS identity of the process itself.
        aws_role_arn: Option<String> = None;
        /// The external id that the role's trust policy demands.
        aws_role_external_id: Option<String> = None;
        /// The name of the role's session, which is part of the principal at MSK. Not set: `chronik-mirror`.
        aws_role_session_name: Option<String> = None;
        /// The profile in AWS's configuration files. Not set: that of `AWS_PROFILE`, or the default one.
        aws_profile: Option<String> = None;
        /// The `client.properties` of a Kafka client. Its protocol and login take the place of those above.
        properties_file: Option<PathBuf> = None;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceSaslMechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    #[serde(rename = "OAUTHBEARER")]
    OauthBearer,
    /// OAUTHBEARER with a token that the process signs itself.
    #[serde(rename = "AWS_MSK_IAM")]
    AwsMskIam,
}

/// The credentials of one client, which its connections share.
pub(crate) struct SourceAccount {
    /// The name of their table in the configuration.
    pub table: String,
    pub settings: Credentials,
    pub tokens: TokenCache,
}

/// What the files of some credentials contain. The default is plaintext without a login.
#[derive(Default)]
pub(crate) struct LoadedCredentials {
    pub tls: Option<Arc<ClientConfig>>,
    pub login: Option<SourceLogin>,
    /// The lines of `properties-file` that may be why a connection fails.
    pub unapplied_keys: Vec<String>,
}

pub(crate) enum SourceLogin {
    Password(PasswordLogin),
    /// The issuer of the tokens, and the SASL extensions.
    Token(BearerTokenSource, Vec<String>),
}

pub(crate) struct PasswordLogin {
    /// `None` means PLAIN.
    pub scram: Option<ScramMechanism>,
    pub username: String,
    pub password: Secret,
}

/// Checks the tables of a configuration, and reads their files.
pub fn check_credentials(all: &BTreeMap<String, Credentials>) -> Result<(), ConfigError> {
    all.iter().try_for_each(|(name, credentials)| {
        credentials.check(&format!("mirror-credentials.{name}"))
    })
}

impl SourceAccount {
    pub async fn load(&self) -> Result<LoadedCredentials, Error> {
        let (table, settings) = (self.table.clone(), self.settings.clone());
        tokio::task::spawn_blocking(move || settings.load(&table))
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(Error::Credentials)
    }
}

impl Credentials {
    /// Reads `properties-file`, if there is one. False if that fails.
    pub fn has_tls(&self) -> bool {
        let read = self.merge_properties_file();
        read.is_ok_and(|(settings, _)| settings.protocol.is_some_and(SecurityProtocol::has_tls))
    }

    /// Whether they would send a password or token to any address. Reads `properties-file`, and is true if that fails.
    pub fn lacks_sources(&self) -> bool {
        let has_no_login =
            |(settings, _): (Self, _)| !settings.protocol.is_some_and(SecurityProtocol::has_sasl);
        self.sources.is_empty() && !self.merge_properties_file().is_ok_and(has_no_login)
    }

    /// Whether `sources` is empty, or has this `host:port` or its host.
    pub(crate) fn allows_source(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        self.sources.is_empty() || self.sources.iter().any(|one| one == address || one == host)
    }

    /// Checks the settings, and reads their files. An error begins with `table`.
    pub fn check(&self, table: &str) -> Result<(), ConfigError> {
        self.load(table).map(drop).map_err(ConfigError::Invalid)
    }

    /// Blocks while it reads the files.
    fn load(&self, table: &str) -> Result<LoadedCredentials, String> {
        let load = || {
            let (settings, extras) = self.merge_properties_file()?;
            let protocol = settings
                .protocol
                .ok_or("protocol is missing; set PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")?;
            for source in settings
                .sources
                .iter()
                .filter(|one| !is_host_without_port(one))
            {
                SettingAddress::parse_connect("sources", source)?;
            }
            settings.check_mechanism()?;
            Ok(LoadedCredentials {
                tls: settings.load_tls(protocol, &extras)?,
                login: settings.load_login(protocol, extras.password)?,
                unapplied_keys: extras.unapplied_keys,
            })
        };
        load().map_err(|cause: String| format!("{table}: {cause}"))
    }

    /// Also returns what else `properties-file` has.
    fn merge_properties_file(&self) -> Result<(Self, PropertiesExtras), String> {
        let mut settings = self.clone();
        let Some(file) = &self.properties_file else {
            return Ok((settings, PropertiesExtras::default()));
        };
        let extras = std::fs::read_to_string(file)
            .map_err(|error| error.to_string())
            .and_then(|text| properties::apply_properties(&text, &mut settings))
            .map_err(|cause| format!("properties-file {}: {cause}", file.display()))?;
        Ok((settings, extras))
    }

    /// Refuses settings of another mechanism.
    fn check_mechanism(&self) -> Result<(), String> {
        let has_oauth = self.oauth_token_url.is_some()
            || self.oauth_ca_file.is_some()
            || self.oauth_scope.is_some()
            || self.oauth_audience.is_some()
            || !self.oauth_extensions.is_empty();
        if has_oauth && self.sasl_mechanism != SourceSaslMechanism::OauthBearer {
            return Err("the oauth settings need the sasl-mechanism OAUTHBEARER".to_owned());
        }
        let has_aws = self.aws_region.is_some()
            || self.aws_role_arn.is_some()
            || self.aws_role_external_id.is_some()
            || self.aws_role_session_name.is_some()
            || self.aws_profile.is_some();
        if has_aws && self.sasl_mechanism != SourceSaslMechanism::AwsMskIam {
            return Err("the aws settings need the sasl-mechanism AWS_MSK_IAM".to_owned());
        }
        if !self
            .oauth_extensions
            .iter()
            .all(|one| is_valid_sasl_extension(one))
        {
            return Err("oauth-extensions must be name=value, with letters as the name".to_owned());
        }
        Ok(())
    }

    fn load_tls(
        &self,
        protocol: SecurityProtocol,
        extras: &PropertiesExtras,
    ) -> Result<Option<Arc<ClientConfig>>, String> {
        let cas = pem_source(self.ca_file.as_deref(), extras.cas.as_ref());
        let certificate = pem_source(self.cert_file.as_deref(), extras.certificate.as_ref());
        let key = pem_source(self.key_file.as_deref(), extras.key.as_ref());
        if certificate.is_some() != key.is_some() {
            return Err("set both cert-file and key-file, or neither".to_owned());
        }
        if protocol.has_tls() {
            let config = client_config_from_sources(cas, certificate.zip(key));
            Ok(Some(Arc::new(config.map_err(|error| error.to_string())?)))
        } else if certificate.is_some() || cas.is_some() {
            Err(format!(
                "{protocol} uses no certificates; set protocol to SSL or SASL_SSL"
            ))
        } else {
            Ok(None)
        }
    }

    fn load_login(
        &self,
        protocol: SecurityProtocol,
        password: Option<Secret>,
    ) -> Result<Option<SourceLogin>, String> {
        let has_user = self.username.is_some() || self.password_file.is_some();
        if self.sasl_mechanism == SourceSaslMechanism::AwsMskIam {
            if has_user {
                return Err("AWS_MSK_IAM uses no username or password-file".to_owned());
            }
            let issuer = BearerTokenSource::Aws(aws::MskTokenSigner::new(self)?);
            return Ok(Some(SourceLogin::Token(issuer, Vec::new())));
        }
        if !protocol.has_sasl() {
            if has_user || self.sasl_mechanism == SourceSaslMechanism::OauthBearer {
                return Err(format!(
                    "{protocol} has no login; set protocol to SASL_SSL or SASL_PLAINTEXT"
                ));
            }
            return Ok(None);
        }
        let (username, password) = match (self.username.clone(), password, &self.password_file) {
            (Some(username), Some(password), _) => (username, password),
            (Some(username), None, Some(file)) => {
                let password = Secret::from_file(file)
                    .map_err(|error| format!("password-file {}: {error}", file.display()))?;
                (username, password)
            }
            _ => {
                return Err(format!(
                    "{protocol} needs username and password-file, or a login in properties-file"
                ));
            }
        };
        let scram = match self.sasl_mechanism {
            SourceSaslMechanism::ScramSha256 => Some(ScramMechanism::Sha256),
            SourceSaslMechanism::ScramSha512 => Some(ScramMechanism::Sha512),
            SourceSaslMechanism::OauthBearer => {
                let provider = oauth::OauthTokenProvider::new(self, username, password)?;
                let issuer = BearerTokenSource::Oauth(Box::new(provider));
                return Ok(Some(SourceLogin::Token(
                    issuer,
                    self.oauth_extensions.clone(),
                )));
            }
            SourceSaslMechanism::Plain | SourceSaslMechanism::AwsMskIam => None,
        };
        Ok(Some(SourceLogin::Password(PasswordLogin {
            scram,
            username,
            password,
        })))
    }
}

fn pem_source<'a>(file: Option<&'a Path>, inline: Option<&'a InlinePem>) -> Option<PemSource<'a>> {
    file.map(PemSource::File).or(inline.map(InlinePem::source))
}

fn is_host_without_port(source: &str) -> bool {
    SettingAddress::parse_connect("sources", &format!("{source}:1")).is_ok()
}

/// As in RFC 7628, section 3.1.
fn is_valid_sasl_extension(pair: &str) -> bool {
    pair.split_once('=').is_some_and(|(name, value)| {
        !["", "auth"].contains(&name)
            && name.chars().all(|c| c.is_ascii_alphabetic())
            && value.chars().all(|c| c == ' ' || c.is_ascii_graphic())
    })
}

#[cfg(test)]
#[path = "credentials_test.rs"]
mod tests;
