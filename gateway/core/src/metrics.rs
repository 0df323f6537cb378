//! The gateway's metrics: names, help texts and labels.

mod acls;
mod listeners;
mod quotas;
mod streams;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use chronik_rest::observe::RestMetrics;
use chronik_telemetry::latency::LatencyHistogram;
use chronik_telemetry::trace::TraceContext;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::protocol::{Api, ResponseFrame};
use acls::AclMetrics;
use quotas::QuotaMetrics;

pub use listeners::{ListenerMetrics, register_audit_log_metrics};

pub const CONNECTIONS: &str = "chronik_gateway_connections";
pub const CONNECTIONS_REFUSED: &str = "chronik_gateway_connections_refused";
pub const MALFORMED_REQUESTS: &str = "chronik_gateway_malformed_requests";
pub const REQUESTS: &str = "chronik_gateway_requests";
pub const REQUEST_ERRORS: &str = "chronik_gateway_request_errors";
pub const REQUEST_SECONDS: &str = "chronik_gateway_request_duration_seconds";
pub const BYTES_IN: &str = "chronik_gateway_received_bytes";
pub const BYTES_OUT: &str = "chronik_gateway_sent_bytes";
pub const PRODUCE_ERRORS: &str = "chronik_gateway_produce_partition_errors";
pub const FETCH_ERRORS: &str = "chronik_gateway_fetch_partition_errors";
pub const FETCH_DROPPED_BYTES: &str = "chronik_gateway_fetch_dropped_bytes";
pub const FULL_FETCHES: &str = "chronik_gateway_full_fetches";
pub const FOLLOWER_READS: &str = "chronik_gateway_follower_reads";
pub const CLIENT_METRICS_PUSHES: &str = "chronik_gateway_client_metrics_pushes";
pub const CLIENT_METRICS_BYTES: &str = "chronik_gateway_client_metrics_bytes";
pub const BROKER_LINKS_UP: &str = "chronik_gateway_broker_links_up";
pub const BROKER_LINK_FAILURES: &str = "chronik_gateway_broker_link_failures";
pub const IMAGE_REVISION: &str = "chronik_gateway_image_revision";
pub const CONTROLLER_CONNECTED: &str = "chronik_gateway_controller_watch_connected";

/// The REST route of everything that is forwarded to the controllers.
pub(crate) const FORWARDED_ROUTE: &str = "/v1/{*path}";

/// `api`: the Kafka API's name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ApiLabels {
    pub api: &'static str,
}

/// `error`: Kafka's error code.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ErrorLabels {
    pub error: i16,
}

/// `outcome`: what became of the metrics.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PushLabels {
    pub outcome: &'static str,
}

/// What became of metrics that a client pushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushOutcome {
    /// The OTLP collector has them.
    Exported,
    /// There is no collector, or it did not take them.
    Lost,
    /// The client got an error.
    Refused,
}

impl PushOutcome {
    #[cfg(feature = "testing")]
    const ALL: [PushOutcome; 3] = [Self::Exported, Self::Lost, Self::Refused];

    const fn name(self) -> &'static str {
        match self {
            Self::Exported => "exported",
            Self::Lost => "lost",
            Self::Refused => "refused",
        }
    }
}

#[derive(Debug, Clone)]
struct ApiMetrics {
    requests: Counter,
    errors: Counter,
    seconds: LatencyHistogram,
}

/// Handles to all metrics.
#[derive(Debug)]
pub struct Metrics {
    pub connections: Gauge<i64, AtomicI64>,
    pub listeners: ListenerMetrics,
    pub connections_refused: Counter,
    pub malformed_requests: Counter,
    pub bytes_in: Counter<u64, AtomicU64>,
    pub bytes_out: Counter<u64, AtomicU64>,
    pub produce_errors: Family<ErrorLabels, Counter>,
    pub fetch_errors: Family<ErrorLabels, Counter>,
    pub fetch_dropped_bytes: Counter,
    pub full_fetches: Counter,
    pub follower_reads: Counter,
    pub acls: AclMetrics,
    pub streams: streams::StreamMetrics,
    pub client_metrics_pushes: Family<PushLabels, Counter>,
    pub client_metrics_bytes: Counter,
    pub broker_links_up: Gauge<i64, AtomicI64>,
    pub broker_link_failures: Counter,
    pub image_revision: Gauge<i64, AtomicI64>,
    pub controller_connected: Gauge<i64, AtomicI64>,
    pub quotas: QuotaMetrics,
    pub rest: RestMetrics,
    /// By position in `Api::ALL`, so that a request takes no lock and computes no hash.
    per_api: Vec<ApiMetrics>,
}

impl Metrics {
    /// Creates all metrics and registers them.
    pub fn new(registry: &mut Registry) -> Arc<Metrics> {
        let requests = Family::<ApiLabels, Counter>::default();
        let errors = Family::<ApiLabels, Counter>::default();
        let seconds = Family::<ApiLabels, LatencyHistogram>::new_with_constructor(|| {
            LatencyHistogram::new(BUCKETS)
        });
        let per_api = Api::ALL
            .iter()
            .map(|api| {
                let labels = ApiLabels { api: api.name() };
                ApiMetrics {
                    requests: requests.get_or_create_owned(&labels),
                    errors: errors.get_or_create_owned(&labels),
                    seconds: seconds.get_or_create_owned(&labels),
                }
            })
            .collect();
        let metrics = Metrics {
            connections: Gauge::default(),
            listeners: ListenerMetrics::new(registry),
            connections_refused: Counter::default(),
            malformed_requests: Counter::default(),
            bytes_in: Counter::default(),
            bytes_out: Counter::default(),
            produce_errors: Family::default(),
            fetch_errors: Family::default(),
            fetch_dropped_bytes: Counter::default(),
            full_fetches: Counter::default(),
            follower_reads: Counter::default(),
            acls: AclMetrics::new(registry),
            streams: streams::StreamMetrics::new(registry),
            client_metrics_pushes: Family::default(),
            client_metrics_bytes: Counter::default(),
            broker_links_up: Gauge::default(),
            broker_link_failures: Counter::default(),
            image_revision: Gauge::default(),
            controller_connected: Gauge::default(),
            quotas: QuotaMetrics::new(registry),
            rest: RestMetrics::default(),
            per_api,
        };
        registry.register(REQUESTS, "Requests answered, by API", requests);
        registry.register(
            REQUEST_ERRORS,
            "Answers with an error code, for the whole request or a part of it, by API",
            errors,
        );
        registry.register(
            REQUEST_SECONDS,
            "Seconds from a completely received request to its answer, by API",
            seconds,
        );
        metrics.register(registry);
        metrics.rest.register(registry, "gateway", FORWARDED_ROUTE);
        Arc::new(metrics)
    }

    /// Counts one completed request.
    pub fn record_request(&self, api: Api, took: Duration, trace: Option<&TraceContext>) {
        let per_api = &self.per_api[api as usize];
        per_api.requests.inc();
        per_api.seconds.observe_traced(took.as_secs_f64(), trace);
    }

    /// Counts the response if it has an error code.
    pub fn count_error(&self, api: Api, response: &ResponseFrame) {
        if response.has_error {
            self.per_api[api as usize].errors.inc();
        }
    }

    /// The number of completed requests of all APIs.
    pub fn request_count(&self) -> u64 {
        self.per_api.iter().map(|api| api.requests.get()).sum()
    }

    /// Counts pushes of clients' metrics.
    pub fn count_client_pushes(&self, outcome: PushOutcome, count: u64) {
        let labels = PushLabels {
            outcome: outcome.name(),
        };
        let pushes = self.client_metrics_pushes.get_or_create(&labels);
        pushes.inc_by(count);
    }

    fn register(&self, registry: &mut Registry) {
        registry.register(
            CONNECTIONS,
            "Open client connections",
            self.connections.clone(),
        );
        registry.register(
            CONNECTIONS_REFUSED,
            "Connections refused because there were too many",
            self.connections_refused.clone(),
        );
        registry.register(
            MALFORMED_REQUESTS,
            "Connections closed because of a malformed request",
            self.malformed_requests.clone(),
        );
        registry.register(
            BYTES_IN,
            "Bytes received in requests",
            self.bytes_in.clone(),
        );
        registry.register(BYTES_OUT, "Bytes sent in responses", self.bytes_out.clone());
        registry.register(
            PRODUCE_ERRORS,
            "Partitions of produce requests answered with an error, by Kafka error code",
            self.produce_errors.clone(),
        );
        registry.register(
            FETCH_ERRORS,
            "Partitions of fetch requests answered with an error, by Kafka error code",
            self.fetch_errors.clone(),
        );
        registry.register(
            FETCH_DROPPED_BYTES,
            "Bytes of records from brokers that did not fit into their client's fetch",
            self.fetch_dropped_bytes.clone(),
        );
        registry.register(
            FULL_FETCHES,
            "Requests that named all partitions of a client's fetch session, because the broker kept none",
            self.full_fetches.clone(),
        );
        registry.register(
            FOLLOWER_READS,
            "Partitions of fetch requests read from a follower in the client's rack",
            self.follower_reads.clone(),
        );
        registry.register(
            CLIENT_METRICS_PUSHES,
            "Pushes of metrics by Kafka clients, by outcome",
            self.client_metrics_pushes.clone(),
        );
        registry.register(
            CLIENT_METRICS_BYTES,
            "Bytes of metrics that Kafka clients pushed, decompressed",
            self.client_metrics_bytes.clone(),
        );
        registry.register(
            BROKER_LINKS_UP,
            "Open produce and fetch links: two for each reachable broker",
            self.broker_links_up.clone(),
        );
        registry.register(
            BROKER_LINK_FAILURES,
            "Streams to brokers that broke or could not be opened",
            self.broker_link_failures.clone(),
        );
        registry.register(
            IMAGE_REVISION,
            "Revision of the cluster image in use",
            self.image_revision.clone(),
        );
        registry.register(
            CONTROLLER_CONNECTED,
            "1 while a controller sends changes of the cluster image",
            self.controller_connected.clone(),
        );
    }
}

/// The core's metrics, each with its labels, for the manual.
#[cfg(feature = "testing")]
pub fn metric_examples() -> Registry {
    let mut registry = Registry::default();
    let metrics = Metrics::new(&mut registry);
    metrics.acls.add_example_series();
    metrics.listeners.add_example_series(&mut registry);
    metrics.streams.clients(0, "producer");
    metrics.streams.requests("fetch", false);
    let error = ErrorLabels { error: 0 };
    metrics.produce_errors.get_or_create(&error).inc();
    metrics.fetch_errors.get_or_create(&error).inc();
    for outcome in PushOutcome::ALL {
        metrics.count_client_pushes(outcome, 0);
    }
    registry
}

/// From 100 µs to 10 s.
const BUCKETS: [f64; 15] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_exported() {
        let mut registry = Registry::default();
        let metrics = Metrics::new(&mut registry);
        metrics.record_request(Api::Produce, Duration::from_millis(1), None);
        metrics
            .produce_errors
            .get_or_create(&ErrorLabels { error: 6 })
            .inc();
        metrics
            .fetch_errors
            .get_or_create(&ErrorLabels { error: 1 })
            .inc();
        metrics.count_client_pushes(PushOutcome::Lost, 1);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for name in [
            CONNECTIONS,
            CONNECTIONS_REFUSED,
            MALFORMED_REQUESTS,
            REQUESTS,
            REQUEST_SECONDS,
            BYTES_IN,
            BYTES_OUT,
            PRODUCE_ERRORS,
            FETCH_ERRORS,
            FOLLOWER_READS,
            CLIENT_METRICS_PUSHES,
            CLIENT_METRICS_BYTES,
            BROKER_LINKS_UP,
            BROKER_LINK_FAILURES,
            IMAGE_REVISION,
            CONTROLLER_CONNECTED,
        ] {
            assert!(text.contains(name), "{name} is missing");
        }
        assert!(
            text.contains("chronik_gateway_requests_total{api=\"Produce\"} 1"),
            "{text}"
        );
    }
}
