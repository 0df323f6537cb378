//! The REST admin API: its router, its OpenAPI description, and the responses to requests that match no route.
//!
//! Invariant: every error is a problem document (RFC 9457). Writes take the same path as
//! gRPC requests, so any controller accepts them. What a write returns includes its effect.

mod access_table;
mod acls;
mod api;
mod backup;
mod balancer;
mod broker_reports;
mod catch_up;
mod cluster;
mod cluster_configs;
mod controllers;
mod convert;
mod events;
mod groups;
mod guard;
mod health;
mod offsets;
mod operations;
mod parameters;
mod placement;
mod quotas;
mod recovery;
mod routes;
mod security;
mod session;
mod stats;
mod topics;
mod transactions;
mod upgrade;
mod users;
mod visible;

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::get;
use chronik_controller_core::admin::service::AdminRpc;
use chronik_controller_core::controller::{ControllerHandle, work_pools};
use chronik_controller_core::feature::ControllerFeatures;
use chronik_controller_core::route_table::RouteTable;
use chronik_rest::login::RestAuthenticator;
use chronik_rest::openapi::KnownQueryParameters;
use chronik_rest::work_queue::BlockingWorkQueue;
use chronik_rest::{BODY_BYTES_MAX, console, error, openapi};
use chronik_service::http::ServiceReadiness;
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;

use crate::api::AdminApiState;
pub use crate::broker_reports::BrokerReports;
use crate::guard::AdminApiGuard;
pub use crate::health::offline_gauge::run_offline_gauge;
pub use crate::health::problems_in_reports;

/// The document of `/openapi.json`, with these routes of features.
pub fn openapi_document(of_features: Vec<RouteTable<()>>) -> serde_json::Value {
    let (_, _, document) =
        routes::merge_route_tables(routes::core_routes().without_handlers(), of_features);
    document
}

/// Everything on the REST port. Fails if the password of `/metrics` cannot be read.
pub fn router(
    controller: ControllerHandle,
    features: ControllerFeatures,
    registry: Arc<Registry>,
    health: ServiceReadiness,
) -> std::io::Result<Router> {
    let of_features = features.iter().map(|one| one.rest_routes()).collect();
    let limited_logins = controller.metrics().security.limited_logins.clone();
    let logins = Arc::new(RestAuthenticator::new(limited_logins));
    let api = AdminApiState {
        controller: controller.clone(),
        features,
        admin: AdminRpc::new(controller.clone()),
        backups: Arc::new(Semaphore::new(backup::BACKUPS_MAX)),
        slow_work: BlockingWorkQueue::default(),
        logins: logins.clone(),
    };
    let (router, needs, document) =
        routes::merge_route_tables(routes::core_routes().with_state(api), of_features);
    let guard = Arc::new(AdminApiGuard::new(controller.clone(), logins, needs)?);
    let parameters = KnownQueryParameters::from_document(&document);
    let checked = middleware::from_fn(move |request, next| {
        openapi::refuse_unknown_parameters(parameters.clone(), request, next)
    });
    let probes = chronik_service::http::router(registry, health).layer(
        middleware::from_fn_with_state(controller.clone(), update_gauges_on_scrape),
    );
    // As a tree of values, it would take megabytes.
    let document = Bytes::from(document.to_string());
    Ok(router
        .layer(middleware::from_fn_with_state(
            controller.clone(),
            handle_in_work_pool,
        ))
        .layer(checked)
        .route(
            "/openapi.json",
            get(move || async move { ([(CONTENT_TYPE, "application/json")], document) }),
        )
        .merge(probes)
        .merge(console::routes(controller.config().console_dir.as_deref()))
        .fallback(error::unknown_route)
        .method_not_allowed_fallback(error::unknown_method)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        // A layer covers only the routes before it.
        .layer(middleware::from_fn_with_state(
            guard,
            guard::authorize_request,
        ))
        .layer(middleware::from_fn_with_state(
            controller.clone(),
            controllers::require_membership,
        ))
        .layer(middleware::from_fn(error::add_problem_instance))
        .layer(middleware::from_fn(console::add_security_headers))
        .layer(middleware::from_fn_with_state(
            controller.metrics().rest.clone(),
            chronik_rest::observe::observe_request,
        )))
}

async fn handle_in_work_pool(
    State(controller): State<ControllerHandle>,
    request: Request,
    next: Next,
) -> Response {
    work_pools::run(&controller, work_pools::WorkKind::Rest, |_| {
        next.run(request)
    })
    .await
}

/// Updates the gauges before `/metrics` is served.
async fn update_gauges_on_scrape(
    State(controller): State<ControllerHandle>,
    request: Request,
    next: Next,
) -> Response {
    if request.uri().path() == "/metrics" {
        controller.update_gauges();
    }
    next.run(request).await
}
