//! The gateway's REST port. It serves the console and the routes of features, and forwards the rest of the API to the
//! controllers.
//!
//! Invariant: every request passes the guard. Every error is a problem document, unless a feature has its own form.

mod forward;
mod guard;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::extract::DefaultBodyLimit;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{any, get, get_service};
use axum::{Extension, Router};
use chronik_rest::console::{self, ConsoleAssets};
use chronik_rest::openapi::{self, KnownQueryParameters};
use chronik_rest::{AuthRequirement, BODY_BYTES_MAX, error, observe};
use chronik_service::http::{self, ServedMetrics, ServiceReadiness};
use tokio::net::TcpListener;

use crate::config::Config;
use crate::feature::RestRoutes;
use crate::metrics::FORWARDED_ROUTE;
use crate::services::GatewayServices;
use forward::RestForwarder;
use guard::GatewayRestGuard;

/// The bound port, before it serves.
pub struct RestPort {
    pub socket: TcpListener,
    pub address: SocketAddr,
    /// The advertised URL.
    pub url: String,
}

impl RestPort {
    /// `None` if the port is off.
    pub async fn bind(config: &Config) -> anyhow::Result<Option<Self>> {
        let Some(listen) = config.rest_address() else {
            return Ok(None);
        };
        let socket = TcpListener::bind(listen)
            .await
            .with_context(|| format!("cannot listen on rest-listen {listen}"))?;
        let address = socket.local_addr()?;
        let url = config
            .rest_url(listen, address.port())
            .map_err(anyhow::Error::msg)?;
        Ok(Some(Self {
            socket,
            address,
            url,
        }))
    }

    pub fn router(
        &self,
        services: &Arc<GatewayServices>,
        feature_routes: RestRoutes,
        health: ServiceReadiness,
        files: ConsoleAssets,
    ) -> anyhow::Result<Router> {
        let (own, api) = feature_routes.router.split_for_parts();
        let mut document = openapi::build_document(&api);
        for (method, path) in openapi::methods_and_paths(&api) {
            openapi::add_required_role(
                &mut document["paths"][path][method],
                AuthRequirement::Login.name(),
            );
        }
        let parameters = KnownQueryParameters::from_document(&document);
        let forwarded = Router::new()
            .route(FORWARDED_ROUTE, any(forward::forward))
            .route("/openapi.json", get(forward::serve_openapi))
            .with_state(Arc::new(RestForwarder::new(services.clone(), document)));
        let probes = get_service(http::router(ServedMetrics::default(), health));
        let guard = Arc::new(GatewayRestGuard::new(
            services.clone(),
            self,
            feature_routes.audited_bodies,
            feature_routes.refusal_formats,
        )?);
        Ok(own
            .layer(from_fn(move |request, next| {
                openapi::refuse_unknown_parameters(parameters.clone(), request, next)
            }))
            .merge(console::routes(services.config.console_dir.as_deref()).layer(Extension(files)))
            .route("/healthz", probes.clone())
            .route("/readyz", probes)
            .merge(forwarded)
            .fallback(error::unknown_route)
            .method_not_allowed_fallback(error::unknown_method)
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            // A layer covers only the routes before it.
            .layer(from_fn_with_state(guard, guard::admit_request))
            .layer(from_fn(error::add_problem_instance))
            .layer(from_fn(console::add_security_headers))
            .layer(from_fn_with_state(
                services.metrics.rest.clone(),
                observe::observe_request,
            )))
    }
}
