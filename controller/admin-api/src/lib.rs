//! The REST admin API: its router, its OpenAPI description, and the answers to requests that match no route.
//!
//! Invariant: every error is a problem document (RFC 9457). Writes take the same path as
//! gRPC requests, so any controller accepts them. What a write returns includes its effect.

mod acls;
mod backup;
mod balancer;
mod cluster;
mod controllers;
pub(crate) mod convert;
mod events;
mod groups;
mod guard;
pub(crate) mod health;
mod mirrors;
mod offsets;
mod operations;
mod page;
mod parameters;
mod placement;
mod quotas;
mod recovery;
mod routes;
mod security;
mod session;
mod stats;
mod tier;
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
use chronik_rest::login::Logins;
use chronik_rest::{BODY_BYTES_MAX, console, error, openapi, work_queue};
use chronik_rest_types as dto;
use chronik_security::change::{Actor, Batch, Change, Done, Via};
use chronik_service::http::Health;
use chronik_types::cluster_image::ClusterImage;
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;

use crate::admin::service::AdminRpc;
use crate::controller::{Controller, lanes};
use error::ApiError;
use guard::{Caller, Guard};
use openapi::QueryParameters;
use work_queue::WorkQueue;

/// State that all handlers share.
#[derive(Clone)]
pub struct Api {
    controller: Controller,
    admin: AdminRpc,
    /// One permit for each backup that may run at the same time.
    backups: Arc<Semaphore>,
    slow_work: WorkQueue,
    logins: Arc<Logins>,
}

impl Api {
    /// The image with everything that `response` confirms, also if this controller lags behind. A route that shows what
    /// it has changed reads from here.
    async fn image_after<T>(
        &self,
        response: &tonic::Response<T>,
    ) -> Result<Arc<ClusterImage>, ApiError> {
        let image = self.controller.image_after(response).await;
        image.ok_or_else(ApiError::not_shown)
    }

    /// Succeeds only when this controller's own image has the changes, because it checks logins against that image.
    async fn change_security(
        &self,
        caller: &Caller,
        changes: Vec<Change>,
    ) -> Result<Vec<Done>, ApiError> {
        for change in &changes {
            change
                .check_level(&self.controller.image())
                .map_err(crate::error::refusal)?;
        }
        let batch = Batch::new(
            Actor::new(&caller.principal, &caller.host, Via::Rest),
            changes,
        );
        let changed = crate::security::change(&self.controller, batch).await?;
        let done = changed.accepted()?;
        let revision = changed.image.ok_or_else(ApiError::not_shown)?.revision;
        let is_applied = self
            .controller
            .reaches(revision, self.controller.config().leader_wait())
            .await;
        is_applied.then_some(done).ok_or_else(ApiError::not_shown)
    }

    async fn run_aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let done = self.slow_work.run(work).await;
        done.ok_or_else(|| ApiError::unavailable("too many requests are waiting"))
    }
}

/// What `/openapi.json` answers.
#[cfg(feature = "testing")]
pub fn description() -> serde_json::Value {
    let (_, _, document) = routes::all();
    document
}

/// Everything on the REST port. Fails if the password of `/metrics` cannot be read.
pub fn router(
    controller: Controller,
    registry: Arc<Registry>,
    health: Health,
) -> std::io::Result<Router> {
    let (router, needs, document) = routes::all();
    let guard = Arc::new(Guard::new(controller.clone(), needs)?);
    let api = Api {
        controller: controller.clone(),
        admin: AdminRpc::new(controller.clone()),
        backups: Arc::new(Semaphore::new(backup::BACKUPS_MAX)),
        slow_work: WorkQueue::default(),
        logins: guard.logins.clone(),
    };
    let parameters = QueryParameters::of(&document);
    let checked = middleware::from_fn(move |request, next| {
        openapi::refuse_unknown_parameters(parameters.clone(), request, next)
    });
    let probes = chronik_service::http::router(registry, health)
        .layer(middleware::from_fn_with_state(controller.clone(), observe));
    // As a tree of values, it would take megabytes.
    let document = Bytes::from(document.to_string());
    Ok(router
        .with_state(api)
        .layer(middleware::from_fn_with_state(controller.clone(), in_lane))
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
        .layer(middleware::from_fn_with_state(guard, guard::admit))
        .layer(middleware::from_fn_with_state(
            controller.clone(),
            controllers::require_membership,
        ))
        .layer(middleware::from_fn(error::name_instance))
        .layer(middleware::from_fn(console::protect_browsers))
        .layer(middleware::from_fn_with_state(
            controller.metrics().rest.clone(),
            chronik_rest::observe::observe,
        )))
}

async fn in_lane(State(controller): State<Controller>, request: Request, next: Next) -> Response {
    lanes::run(&controller, lanes::Kind::Rest, |_| next.run(request)).await
}

/// Updates the gauges before `/metrics` is answered.
async fn observe(State(controller): State<Controller>, request: Request, next: Next) -> Response {
    if request.uri().path() == "/metrics" {
        controller.update_gauges();
    }
    next.run(request).await
}
