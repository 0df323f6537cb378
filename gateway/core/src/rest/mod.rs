//! The gateway's REST port. It serves the console and the routes of features, and forwards the rest of the API to the
//! controllers.
//!
//! Invariant: every request passes the guard, and every error is a problem document.

mod forward;
mod guard;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::extract::DefaultBodyLimit;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{any, get, get_service};
use axum::{Extension, Router};
use chronik_rest::console::{self, Console};
use chronik_rest::openapi::{self, QueryParameters};
use chronik_rest::{BODY_BYTES_MAX, Need, error, observe};
use chronik_service::http::{self, Health, ServedMetrics};
use tokio::net::TcpListener;

use crate::config::Config;
use crate::feature::RestRoutes;
use crate::metrics::FORWARDED;
use crate::services::Services;
use forward::Forwarder;
use guard::Guard;

/// The bound port, before it serves.
pub struct RestPort {
    pub socket: TcpListener,
    pub address: SocketAddr,
    /// As advertised.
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
        services: &Arc<Services>,
        of_features: RestRoutes,
        health: Health,
        files: Console,
    ) -> anyhow::Result<Router> {
        let (own, api) = of_features.router.split_for_parts();
        let mut document = openapi::document(&api);
        for (method, path) in openapi::methods_and_paths(&api) {
            openapi::add_role(&mut document["paths"][path][method], Need::Login.name());
        }
        let parameters = QueryParameters::of(&document);
        let forwarded = Router::new()
            .route(FORWARDED, any(forward::forward))
            .route("/openapi.json", get(forward::describe))
            .with_state(Arc::new(Forwarder::new(services.clone(), document)));
        let probes = get_service(http::router(ServedMetrics::default(), health));
        let guard = Arc::new(Guard::new(
            services.clone(),
            self,
            of_features.audited_bodies,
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
            .layer(from_fn_with_state(guard, guard::admit))
            .layer(from_fn(error::name_instance))
            .layer(from_fn(console::protect_browsers))
            .layer(from_fn_with_state(
                services.metrics.rest.clone(),
                observe::observe,
            )))
    }
}
