//! The settings that an operator needs to install and secure a cluster. `--help` and the manual show them first, and
//! all others as advanced.

/// Full names, with the table in front. A name counts for every service that has such a setting.
pub const MAIN_SETTINGS: &[&str] = &[
    // Identity and resources.
    "controller-id",
    "broker-id",
    "gateway-id",
    "rack",
    "data-dir",
    "memory-budget-bytes",
    // Addresses.
    "controllers",
    "rpc-listen",
    "rpc-advertised",
    "rest-listen",
    "advertised-rest",
    "http-listen",
    "listeners",
    "advertised-listeners",
    "broker-addresses",
    // Copies of the records.
    "topic-defaults.replication-factor",
    "bucket.url",
    "bucket.endpoint",
    // Security.
    "listener.NAME.protocol",
    "listener.NAME.cert-file",
    "listener.NAME.key-file",
    "security.rest-login",
    "security.acls",
    "security.admin-password-file",
    "security.audit-log",
    "service-tls.cert-file",
    "service-tls.key-file",
    "service-tls.ca-file",
    "http-tls.cert-file",
    "http-tls.key-file",
    // Monitoring.
    "telemetry.log-format",
    "telemetry.otlp-endpoint",
    "telemetry.metrics-password-file",
];
