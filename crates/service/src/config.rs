//! Loads the settings of a service: defaults, overridden by a TOML file, overridden by environment variables.
//!
//! Invariant: an unknown setting is an error, in the file as in the environment.

mod environment;
mod file;
mod layer;
mod nesting;

mod help;
mod log_filter;
mod main_settings;
mod table;
mod wording;

pub mod address;

use std::path::{Path, PathBuf};

use chronik_security::secret::{Secret, SecretError};
use figment::Figment;
use figment::providers::Serialized;
use figment::value::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing_subscriber::EnvFilter;

pub use help::{all_settings_help, main_settings_help, settings_help};
pub use log_filter::LogFilterError;
pub use main_settings::MAIN_SETTINGS;
pub use table::{
    DeclaredSettings, InvalidSetting, InvalidSettings, RuleViolation, SettingDescriptor,
    SettingRule, SettingsTable, check_limits, tables,
};
pub use wording::{combine_errors, describe_number_type, truncate_middle};

use address::{AddressError, SettingAddress};
use chronik_telemetry::collector::OtlpCollector;
use chronik_telemetry::logging::LogFormat;
use environment::EnvVariable;
use layer::ConfigLayer;

/// Why a configuration cannot be used. Services then exit with code 64.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the config file {}: {source}; check --config", .path.display())]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    /// Names where the setting was written, and what is wrong with it.
    #[error("{0}")]
    Invalid(String),
}

/// Loads a configuration: `C`'s defaults, then `file`, then environment variables that start with
/// `env_prefix`. With the prefix `CHRONIK_BROKER_`, `CHRONIK_BROKER_DATA_DIR` sets `data-dir`. Two
/// underscores stand for a table: `CHRONIK_BROKER_TELEMETRY__LOG_FILTER`.
pub fn load<C>(file: Option<&Path>, env_prefix: &str) -> Result<C, ConfigError>
where
    C: Serialize + DeserializeOwned + Default,
{
    load_from(
        file,
        env_prefix,
        &environment::read_prefixed_variables(env_prefix)?,
    )
}

/// Variables that start with `env_prefix` but are ignored: Kubernetes sets them for a Service with
/// the same name, and Docker for a linked container.
pub fn ignored_variables(env_prefix: &str) -> Vec<String> {
    let variables = environment::read_prefixed_variables(env_prefix).unwrap_or_default();
    environment::platform_injected_names(env_prefix, &variables)
}

fn load_from<C>(
    file: Option<&Path>,
    env_prefix: &str,
    variables: &[EnvVariable],
) -> Result<C, ConfigError>
where
    C: Serialize + DeserializeOwned + Default,
{
    let defaults = Figment::from(Serialized::defaults(C::default()));
    let mut figment = defaults.clone();
    if let Some(file) = file {
        figment = figment.merge(file::read(file)?);
    }
    let accepts = |layer: &ConfigLayer| defaults.clone().merge(layer).extract::<C>().is_ok();
    for layer in environment::layers(env_prefix, variables, &accepts) {
        figment = figment.merge(layer);
    }
    figment
        .extract()
        .map_err(|error| ConfigError::Invalid(layer::describe_error(&error)))
}

/// Names of the settings that differ between `old` and `new`, such as `limits.max-connections`.
pub fn changed_settings<C: Serialize>(old: &C, new: &C) -> Vec<String> {
    let mut changed = Vec::new();
    if let (Ok(old), Ok(new)) = (Value::serialize(old), Value::serialize(new)) {
        collect_changed(&old, &new, "", &mut changed);
    }
    changed
}

fn collect_changed(old: &Value, new: &Value, setting: &str, changed: &mut Vec<String>) {
    match (old, new) {
        (Value::Dict(_, old), Value::Dict(_, new)) => {
            let added = new.keys().filter(|name| !old.contains_key(name));
            for name in old.keys().chain(added) {
                let setting = match setting {
                    "" => name.clone(),
                    table => format!("{table}.{name}"),
                };
                match (old.get(name), new.get(name)) {
                    (Some(old), Some(new)) => collect_changed(old, new, &setting, changed),
                    _ => changed.push(setting),
                }
            }
        }
        _ if old != new => changed.push(setting.to_owned()),
        _ => {}
    }
}

crate::settings! {
    /// The `telemetry` table of every service's configuration.
    pub struct TelemetryConfig {
        /// Selects the log lines that are written: a level, or directives such as `info,chronik_broker=debug`.
        log_filter: String = "info,openraft=warn".to_owned();
        /// How log lines are written: `text` or `json`.
        log_format: LogFormat = LogFormat::Text;
        /// OTLP gRPC endpoint for traces, such as `http://127.0.0.1:4317`, or `https://` for TLS. Gateways also send
        /// the metrics there that Kafka clients push. Not set: nothing is sent.
        otlp_endpoint: Option<String> = None;
        /// PEM file with the CAs of an `https://` endpoint. Not set: the system's CAs.
        otlp_ca_file: Option<PathBuf> = None;
        /// Fraction of client requests that are traced, from 0 to 1. Above 0, the first 20 changes, elections, moves
        /// and uploads of each second are traced, too.
        trace_sample_ratio: f64 = 0.01;
        /// File with the password that `/metrics` asks for, as a bearer token or with any user name. Not set: it is
        /// open, unless the service is secured.
        metrics_password_file: Option<PathBuf> = None;
        /// Most series of a metric that is labelled by topic or group. The largest stay, and a gauge counts the others.
        metrics_series_max: usize = 2_000;
        /// Host names that the HTTP port accepts, besides IP addresses, `localhost` and advertised names. A port beyond
        /// loopback also accepts names without a dot, and those in `.internal`.
        http_hosts: Vec<String> = Vec::new();
    }
}

/// Why the table `telemetry` was refused.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryConfigError {
    #[error("telemetry.trace-sample-ratio is {ratio}; it must be from 0 to 1")]
    SampleRatio { ratio: f64 },
    #[error("telemetry.otlp-ca-file is set, but otlp-endpoint lacks https://")]
    CaFileWithoutTls,
    #[error("telemetry.otlp-ca-file: {0}")]
    CaFile(chronik_tls::TlsFileError),
    #[error("telemetry.metrics-password-file {}: {cause}", .path.display())]
    PasswordFile { path: PathBuf, cause: SecretError },
    #[error(transparent)]
    HttpHosts(#[from] AddressError),
    #[error("telemetry.log-filter: {0}")]
    LogFilter(LogFilterError),
}

impl TelemetryConfig {
    /// Checks the values, and returns what is wrong with them.
    pub fn validate(&self) -> Result<(), TelemetryConfigError> {
        if !(0.0..=1.0).contains(&self.trace_sample_ratio) {
            return Err(TelemetryConfigError::SampleRatio {
                ratio: self.trace_sample_ratio,
            });
        }
        if let Some(file) = &self.otlp_ca_file
            && let Some(collector) = self.collector()
        {
            if !collector.has_tls() {
                return Err(TelemetryConfigError::CaFileWithoutTls);
            }
            chronik_tls::client_config(Some(file), None).map_err(TelemetryConfigError::CaFile)?;
        }
        self.metrics_password()?;
        crate::config::address::check_hosts("telemetry.http-hosts", &self.http_hosts)?;
        self.parse_log_filter().map(|_| ())
    }

    pub(crate) fn metrics_password(&self) -> Result<Option<Secret>, TelemetryConfigError> {
        let read = |file: &Path| {
            Secret::from_file(file).map_err(|cause| TelemetryConfigError::PasswordFile {
                path: file.to_owned(),
                cause,
            })
        };
        self.metrics_password_file.as_deref().map(read).transpose()
    }

    /// The filter for log lines.
    pub fn parse_log_filter(&self) -> Result<EnvFilter, TelemetryConfigError> {
        log_filter::parse(&self.log_filter).map_err(TelemetryConfigError::LogFilter)
    }

    /// Settings that a service accepts, but that do not work as intended.
    pub fn warnings(&self) -> Vec<String> {
        let endpoint = self.trace_endpoint();
        endpoint.and_then(check_endpoint).into_iter().collect()
    }

    /// The collector of traces and of clients' metrics, if one is set.
    pub fn collector(&self) -> Option<OtlpCollector<'_>> {
        Some(OtlpCollector {
            url: self.trace_endpoint()?,
            ca_file: self.otlp_ca_file.as_deref(),
        })
    }

    /// The endpoint for traces, if one is set.
    pub fn trace_endpoint(&self) -> Option<&str> {
        self.otlp_endpoint
            .as_deref()
            .filter(|text| !text.is_empty())
    }
}

/// Checks the address of a trace collector, and returns what is wrong with it.
fn check_endpoint(endpoint: &str) -> Option<String> {
    const SETTING: &str = "telemetry.otlp-endpoint";
    let Some(("http" | "https", address)) = endpoint.split_once("://") else {
        return Some(format!(
            "{SETTING}: no traces arrive at '{endpoint}'; write http://host:port"
        ));
    };
    let address = address.split('/').next().unwrap_or(address);
    let port = if address.contains(':') { "" } else { ":80" };
    SettingAddress::parse_connect(SETTING, &format!("{address}{port}"))
        .err()
        .map(String::from)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
    struct Sample {
        data_dir: String,
        broker_id: i32,
        telemetry: TelemetryConfig,
    }

    fn load_text(text: &str) -> Result<Sample, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("sample.toml");
        std::fs::write(&file, text).unwrap();
        load_from(Some(&file), "CHRONIK_SAMPLE_", &[]).map_err(|error| error.to_string())
    }

    #[test]
    fn the_file_overrides_defaults_and_unknown_settings_are_rejected() {
        let text = "broker-id = 3\n[telemetry]\nlog-filter = \"debug\"\n";
        for text in [
            text.to_owned(),
            text.replace('\n', "\r\n"),
            format!("\u{FEFF}{text}"),
        ] {
            let sample = load_text(&text).unwrap();
            assert_eq!(
                (sample.broker_id, sample.telemetry.log_filter.as_str()),
                (3, "debug")
            );
            assert_eq!(sample.telemetry.otlp_endpoint, None);
        }
        for (text, part) in [
            ("no-such-key = 1", "there is no setting 'no-such-key'"),
            (
                "[telemetry]\nlevel = 1",
                "there is no setting 'telemetry.level'",
            ),
            ("broker-id = \"3\"", "not the text '3'; remove the quotes"),
            ("broker-id = 3.0", "2147483647, not 3.0"),
            (
                "[telemetry]\nlog-format = \"xml\"",
                "must be one of text, json",
            ),
            ("broker-id = ", "line 1"),
        ] {
            let error = load_text(text).unwrap_err();
            assert!(
                error.contains("sample.toml: ") && error.contains(part),
                "{error}"
            );
        }
    }

    #[test]
    fn the_error_names_a_missing_file() {
        let error = load::<Sample>(Some(Path::new("/no/such/file.toml")), "X_").unwrap_err();
        assert!(error.to_string().contains("/no/such/file.toml"), "{error}");
    }

    #[test]
    fn changed_settings_are_listed() {
        let old = Sample::default();
        let mut new = Sample::default();
        assert_eq!(changed_settings(&old, &new), Vec::<String>::new());
        new.broker_id = 2;
        new.telemetry.otlp_endpoint = Some("http://a:1".to_owned());
        assert_eq!(
            changed_settings(&old, &new),
            ["broker-id", "telemetry.otlp-endpoint"]
        );
    }

    #[test]
    fn ratio_filter_and_endpoint_are_checked() {
        let good = TelemetryConfig::default();
        good.validate().unwrap();
        assert_eq!(good.warnings(), Vec::<String>::new());
        let bad = TelemetryConfig {
            trace_sample_ratio: 2.0,
            ..Default::default()
        };
        assert!(bad.validate().is_err());
        let bad = TelemetryConfig {
            log_filter: "warning".to_owned(),
            ..Default::default()
        };
        assert!(
            bad.validate()
                .unwrap_err()
                .to_string()
                .contains("log-filter")
        );
        let with_endpoint = |endpoint: &str| TelemetryConfig {
            otlp_endpoint: Some(endpoint.to_owned()),
            ..Default::default()
        };
        with_endpoint("https://a:4317").validate().unwrap();
        for (endpoint, part) in [("http://a", "lacks https://"), ("https://a", "cannot read")] {
            let mut config = with_endpoint(endpoint);
            config.otlp_ca_file = Some("/no/such/ca.crt".into());
            assert!(
                config.validate().unwrap_err().to_string().contains(part),
                "{endpoint}"
            );
        }
        for endpoint in ["a:4317", "http://a b:4317", "http://a:0"] {
            assert_eq!(with_endpoint(endpoint).warnings().len(), 1, "{endpoint}");
        }
        for endpoint in ["http://a:4317", "https://a", "http://[::1]:4317/", ""] {
            let warnings = with_endpoint(endpoint).warnings();
            assert_eq!(warnings, Vec::<String>::new(), "{endpoint}");
        }
    }
}
