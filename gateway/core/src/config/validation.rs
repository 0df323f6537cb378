//! Validates a gateway's settings.
//!
//! Invariant: a gateway can start with settings that pass. Settings that work only if all services run on one machine
//! are reported as warnings, not as errors.

use chronik_client::names;
use chronik_oauth::OauthVerifier;
use chronik_rest::sign_on::SignOnVerifier;
use chronik_service::config::address::{self, SettingAddress};
use chronik_service::config::{ConfigError, TelemetryConfig, check_limits};
use chronik_service::memory::MemoryBudget;
use chronik_service::process::ServiceConfig;
use chronik_service::tls::{AdvertisedEndpoints, ProcessTls, ServiceRole, TlsConfigError};

use super::listeners::split_listener_name;
use super::policy::ListenerPolicies;
use super::{Config, Limits, MEMORY_NEEDS};
use crate::sasl::SaslMechanism;

impl Config {
    /// Says what is wrong with the values, a line for each part that has errors. Features check their own.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.validate_with_features(Vec::new())
    }

    /// Like `validate`, with the results of the features' checks.
    pub(crate) fn validate_with_features(
        &self,
        feature_results: Vec<Result<(), String>>,
    ) -> Result<(), ConfigError> {
        let parts = [
            check_limits(self).map_err(|error| error.to_string()),
            MEMORY_NEEDS
                .check_budget(self.memory_budget_bytes)
                .map_err(|error| error.to_string()),
            self.validate_names(),
            self.validate_listeners(),
            self.validate_rest(),
            self.limits.validate(),
            self.load_tls().map(drop).map_err(|error| error.to_string()),
        ];
        let parts = parts.into_iter().chain(feature_results);
        let telemetry = self.telemetry.validate().map_err(|error| error.to_string());
        chronik_service::config::combine_errors(parts.chain([telemetry]))
    }

    /// Reads the files of `service-tls` and `http-tls`.
    pub(crate) fn load_tls(&self) -> Result<ProcessTls, TlsConfigError> {
        let advertised = AdvertisedEndpoints::default();
        ProcessTls::load(
            ServiceRole::Gateway,
            &self.service_tls,
            &self.http_tls,
            advertised,
        )
    }

    fn validate_names(&self) -> Result<(), String> {
        if self.gateway_id.is_empty() {
            return Err("gateway-id is empty; give the gateway a name".to_owned());
        }
        if self.controllers.is_empty() {
            return Err(
                "controllers is empty; name at least one controller's host:port".to_owned(),
            );
        }
        for controller in &self.controllers {
            names::check_seed("controllers", controller).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn validate_listeners(&self) -> Result<(), String> {
        if self.listeners.is_empty() {
            return Err("listeners is empty; name at least one host:port".to_owned());
        }
        let http = SettingAddress::parse_listen("http-listen", &self.http_listen)?;
        let mut listened = vec![("http-listen", http)];
        if let Some(rest) = self.rest_address() {
            listened.push((
                "rest-listen",
                SettingAddress::parse_listen("rest-listen", rest)?,
            ));
        }
        let addresses = self.listener_addresses()?;
        for listener in addresses.iter().map(|address| address.listen) {
            let address = SettingAddress::parse_listen("listeners", listener)?;
            if address.is_unspecified() && self.advertised_listeners.is_empty() {
                return Err(format!(
                    "listener {listener} listens on every address; set advertised-listeners to the \
                     host:port that clients use"
                ));
            }
            listened.push(("listeners", address));
        }
        address::check_no_port_clash(&listened)?;
        let advertised = self.advertised_listeners.len();
        if advertised != 0 && advertised != self.listeners.len() {
            return Err(format!(
                "advertised-listeners has {advertised} entries, listeners has {}; name one for each",
                self.listeners.len()
            ));
        }
        self.validate_listener_tables()?;
        self.address_forms()?;
        if ListenerPolicies::load(self)?.offers_mechanism(SaslMechanism::OauthBearer)
            && !self.oauth.is_set()
        {
            return Err("OAUTHBEARER needs oauth.issuer and oauth.audience".to_owned());
        }
        if self.security.rest_tokens && !self.oauth.is_set() {
            return Err("security.rest-tokens needs the table [oauth]".to_owned());
        }
        OauthVerifier::open(&self.oauth, &self.provider)
            .and_then(|provider| {
                SignOnVerifier::new(
                    provider.as_ref(),
                    &self.oauth,
                    self.sso.client_id.as_deref(),
                )
            })
            .map_err(|error| error.to_string())?;
        self.validate_acl_mode(&addresses)
    }
}

impl ServiceConfig for Config {
    fn telemetry(&self) -> &TelemetryConfig {
        &self.telemetry
    }

    fn instance_name(&self) -> String {
        self.gateway_id.clone()
    }

    /// The gateway starts its other shards itself.
    fn worker_threads(&self) -> usize {
        1
    }

    fn memory_budget(&self) -> MemoryBudget {
        MemoryBudget::new(self.memory_budget_bytes, MEMORY_NEEDS)
    }

    fn warnings(&self) -> Vec<String> {
        let policies = ListenerPolicies::load(self);
        let certificates = policies.iter().flat_map(ListenerPolicies::tls_contexts);
        let advertised = self.advertised_listeners.iter();
        advertised
            .filter_map(|listener| {
                address::unspecified_address_warning(
                    "advertised-listeners",
                    split_listener_name(listener).1,
                )
            })
            .chain(
                self.controllers.iter().filter_map(|address| {
                    address::unspecified_address_warning("controllers", address)
                }),
            )
            .chain(self.load_tls().unwrap_or_default().warnings())
            .chain(certificates.flat_map(|tls| tls.warnings()))
            .chain(self.telemetry.warnings())
            .collect()
    }
}

impl Limits {
    fn validate(&self) -> Result<(), String> {
        if self.broker_in_flight_bytes < self.socket_request_max_bytes {
            return Err("limits.broker-in-flight-bytes must be at least \
                        limits.socket-request-max-bytes, or the largest request never fits"
                .to_owned());
        }
        let largest = i32::MAX as usize / 2;
        if self.socket_request_max_bytes > chronik_proto::MESSAGE_SIZE_MAX
            || self.fetch_max_bytes > chronik_proto::MESSAGE_SIZE_MAX
            || self.broker_in_flight_bytes > largest
            || self.max_in_flight_bytes > largest
            || self.queued_max_request_bytes > Some(largest)
        {
            return Err(format!(
                "limits: a request or fetch may have at most {} bytes, and in flight at most \
                 {largest}",
                chronik_proto::MESSAGE_SIZE_MAX
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> Config {
        Config {
            controllers: vec!["127.0.0.1:1".to_owned()],
            ..Config::default()
        }
    }

    fn refused(change: impl FnOnce(&mut Config), word: &str) {
        let mut config = valid();
        change(&mut config);
        let why = config.validate().unwrap_err().to_string();
        assert!(why.contains(word), "{why}");
    }

    #[test]
    fn errors_name_invalid_settings() {
        valid().validate().unwrap();
        refused(|c| c.memory_budget_bytes = Some(512), "128 MiB");
        refused(|c| c.controllers.clear(), "controllers");
        refused(|c| c.listeners = vec!["nonsense".to_owned()], "listeners");
        refused(
            |c| c.listeners = vec!["0.0.0.0:9092".to_owned()],
            "advertised-listeners",
        );
        refused(
            |c| c.advertised_listeners = vec!["a:1".into(), "b:2".into()],
            "advertised",
        );
        refused(
            |c| c.limits.broker_in_flight_bytes = 1,
            "broker-in-flight-bytes",
        );
        refused(|c| c.limits.max_connections = 0, "max-connections");
        refused(|c| c.telemetry.trace_sample_ratio = 2.0, "ratio");
        refused(
            |c| c.listeners = vec!["PLAINTEXT://0.0.0.0:9092".to_owned()],
            "write '0.0.0.0:9092'",
        );
        refused(
            |c| c.controllers = vec!["c1:7001,c2:7001".to_owned()],
            "several addresses",
        );
        refused(|c| c.http_listen = "127.0.0.1:9092".to_owned(), "same port");
        refused(
            |c| c.listeners.push("127.0.0.1:9092".to_owned()),
            "port 9092 is used twice",
        );
    }

    #[test]
    fn broker_addresses_must_fit_the_listeners() {
        for (entries, why) in [
            ("k:9092", "the same address"),
            ("outside://one-node", "does not exist"),
            ("one-node k:{9100+id}", "another entry"),
            ("b-{id}.k:9092", "needs TLS"),
        ] {
            let entries = entries.split(' ').map(str::to_owned).collect();
            refused(|c| c.broker_addresses = entries, why);
        }
    }

    #[test]
    fn errors_of_all_groups_of_settings_are_reported_together() {
        let mut config = valid();
        config.controllers.clear();
        config.limits.max_connections = 0;
        config.telemetry.log_filter = "warning".to_owned();
        let why = config.validate().unwrap_err().to_string();
        for part in ["controllers", "max-connections", "log-filter"] {
            assert!(why.contains(part), "{why}");
        }
    }

    #[test]
    fn an_endpoint_that_other_machines_cannot_reach_causes_a_warning() {
        let mut config = valid();
        assert_eq!(config.warnings(), Vec::<String>::new());
        config.advertised_listeners = vec!["0.0.0.0:9092".to_owned()];
        // It works for clients on the same machine.
        config.validate().unwrap();
        assert!(config.warnings()[0].contains("advertised-listeners"));
    }
}
