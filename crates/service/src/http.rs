//! `/metrics`, `/healthz` and `/readyz` of a service.
//!
//! Invariant: `/healthz` shows that the process runs. `/readyz` shows whether it can do its work
//! now, and if not, why.

mod activity;
mod server;
#[cfg(test)]
mod server_test;

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use parking_lot::Mutex;
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::exposition::{self, ExpositionFormat};
use crate::http_guard::HttpGuard;
use crate::tls::TlsPort;
pub use activity::RequestAdmission;
use chronik_telemetry::build;
use chronik_telemetry::metrics::{on_scrape, write_process_metrics};
pub use server::{HttpTransport, serve};

/// Whether a service can do its work now. Cheap to clone; all clones share one state.
#[derive(Debug, Clone)]
pub struct ServiceReadiness {
    why_not_ready: Arc<Mutex<Option<String>>>,
}

impl Default for ServiceReadiness {
    fn default() -> Self {
        Self::new()
    }
}

impl ServiceReadiness {
    /// Not ready, because the service is starting.
    pub fn new() -> Self {
        Self {
            why_not_ready: Arc::new(Mutex::new(Some("starting".to_owned()))),
        }
    }

    /// Sets the response of `/readyz`. `why` is shown if the service is not ready.
    pub fn set_ready(&self, ready: bool, why: &str) {
        *self.why_not_ready.lock() = (!ready).then(|| why.to_owned());
    }

    /// `None` if the service is ready.
    pub fn why_not_ready(&self) -> Option<String> {
        self.why_not_ready.lock().clone()
    }
}

/// What `/metrics` shows. Empty at first in a service that serves HTTP while it recovers. Clones share one registry.
#[derive(Clone, Default)]
pub struct ServedMetrics(Arc<OnceLock<Arc<Registry>>>);

impl ServedMetrics {
    pub fn set(&self, registry: Registry) {
        let is_first = self.0.set(Arc::new(registry)).is_ok();
        assert!(is_first, "a service has one registry");
    }
}

impl From<Arc<Registry>> for ServedMetrics {
    fn from(registry: Arc<Registry>) -> Self {
        Self(Arc::new(OnceLock::from(registry)))
    }
}

/// The metrics that every service shows after its own.
pub fn common_metrics() -> Registry {
    let labels = [("version", build::VERSION), ("commit", build::commit())];
    let mut registry = Registry::default();
    on_scrape(&mut registry, write_process_metrics);
    let build = registry.sub_registry_with_labels(
        labels
            .into_iter()
            .map(|(name, value)| (name.into(), value.into())),
    );
    let help = "Always 1; the labels name the release and the commit";
    build.register("chronik_build_info", help, ConstGauge::new(1_i64));
    registry
}

/// The three routes, for a service's own router.
pub fn router(registry: impl Into<ServedMetrics>, health: ServiceReadiness) -> Router {
    let registry: ServedMetrics = registry.into();
    let turn = Arc::new(tokio::sync::Mutex::new(()));
    Router::new()
        .route(
            "/metrics",
            get(move |headers: HeaderMap| serve_metrics(registry.clone(), turn.clone(), headers)),
        )
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(move || readyz(health.clone())))
}

/// Serves the three routes until `stop`.
pub async fn serve_http(
    listener: TcpListener,
    registry: impl Into<ServedMetrics>,
    health: ServiceReadiness,
    guard: HttpGuard,
    tls: Option<TlsPort>,
    stop: CancellationToken,
) {
    serve(listener, guard.protect(router(registry, health)), tls, stop).await;
}

/// Serves one scrape at a time, on a thread of its own. A scrape reads thousands of replicas, which must not delay
/// requests, and a stuck disk may hold all of the runtime's blocking threads.
async fn serve_metrics(
    served: ServedMetrics,
    turn: Arc<tokio::sync::Mutex<()>>,
    headers: HeaderMap,
) -> Response {
    let turn = turn.lock_owned().await;
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("scrape".to_owned());
    let started = thread.spawn(move || {
        // The client may have left.
        let _ = sender.send(render_scrape_response(served, &headers));
        drop(turn);
    });
    let why = match (started, receiver.await) {
        (_, Ok(response)) => return response,
        (Err(error), _) => format!("cannot start a thread: {error}"),
        (Ok(_), Err(_)) => "the scrape panicked".to_owned(),
    };
    (StatusCode::INTERNAL_SERVER_ERROR, why).into_response()
}

fn render_scrape_response(served: ServedMetrics, headers: &HeaderMap) -> Response {
    let mut text = String::new();
    let own = served
        .0
        .get()
        .map_or(Ok(()), |registry| encode_registry(&mut text, registry));
    if let Err(error) = own.and_then(|()| encode(&mut text, &common_metrics())) {
        return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
    }
    let format = ExpositionFormat::negotiate(headers);
    let text = match format {
        ExpositionFormat::OpenMetrics => text,
        ExpositionFormat::Prometheus => exposition::to_prometheus(&text),
    };
    ([(header::CONTENT_TYPE, format.content_type())], text).into_response()
}

async fn readyz(health: ServiceReadiness) -> Response {
    match health.why_not_ready() {
        None => "ready\n".into_response(),
        Some(why) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {why}\n"),
        )
            .into_response(),
    }
}
