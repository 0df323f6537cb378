//! The seam between the core and its features: what a feature registers (`GatewayFeature`), and what it may use of a
//! running gateway (`GatewayHandle`).
//!
//! Invariant: no entry point is generic or `async`, so the code behind it is compiled once, with this crate.

mod client;
mod coordinators;
mod handle;
mod partitions;
pub mod rights;
mod topics;
mod validation;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use utoipa_axum::router::OpenApiRouter;

pub use client::ClientContext;
pub use handle::GatewayHandle;
pub use partitions::{
    FetchOptions, PartitionResponses, PendingProduce, ProduceCondition, ProduceNotSent,
    check_deletable,
};
pub use topics::TopicCreationError;
pub(crate) use validation::install_validator;

use crate::config::{Config, ConfigError};
pub use crate::record_check::{RecordRefusal, RecordValidator, ValidationError};

/// A part of the gateway that the core does not import. Each started gateway gets instances of its own.
pub trait GatewayFeature: Send + Sync {
    /// Checks the feature's settings, before any port is bound.
    fn validate(&self, config: &Config) -> Result<(), FeatureError>;

    /// Called once, also if the REST port is off.
    fn register_metrics(&self, registry: &mut Registry);

    /// Called once, and only if the REST port is on.
    fn rest_routes(&self, gateway: &GatewayHandle) -> Result<RestRoutes, FeatureError>;

    /// Tasks that are dropped when the gateway has drained. One that ends earlier stops the gateway.
    fn tasks(&self, _gateway: &GatewayHandle) -> Vec<BoxFuture<'static, ()>> {
        Vec::new()
    }

    /// Called once, after `rest_routes` if the REST port is on. At most one feature has a validator.
    fn record_validator(&self, _gateway: &GatewayHandle) -> Option<Arc<dyn RecordValidator>> {
        None
    }
}

/// Why a feature cannot start: an error of the feature's own type, which names the setting.
pub type FeatureError = Box<dyn std::error::Error + Send + Sync>;

/// Routes on the REST port. Their requests have passed the login, and have the `Caller` as an extension.
#[derive(Default)]
pub struct RestRoutes {
    pub router: OpenApiRouter,
    /// The routes whose request bodies go into the audit log. Other bodies may hold records.
    pub audited_bodies: Vec<&'static str>,
    pub refusal_formats: Vec<RefusalFormat>,
}

/// How the port refuses requests to an API whose errors are not problem documents.
pub struct RefusalFormat {
    /// The API's base path, without a final slash.
    pub base_path: &'static str,
    /// Takes the status and the cause.
    pub respond: fn(StatusCode, &str) -> Response,
}

impl RefusalFormat {
    pub(crate) fn covers(&self, path: &str) -> bool {
        path.strip_prefix(self.base_path)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Checks the settings of the core and of all features, and reports their errors together.
pub(crate) fn validate_core_and_features(
    config: &Config,
    features: &[Arc<dyn GatewayFeature>],
) -> Result<(), ConfigError> {
    let checks = features.iter().map(|feature| feature.validate(config));
    let checks = checks.map(|check| check.map_err(|error| error.to_string()));
    config.validate_with_features(checks.collect())
}

/// The routes of all features.
pub(crate) fn rest_routes(
    gateway: &GatewayHandle,
    features: &[Arc<dyn GatewayFeature>],
) -> Result<RestRoutes, FeatureError> {
    let mut all = RestRoutes::default();
    for feature in features {
        let routes = feature.rest_routes(gateway)?;
        all.router = all.router.merge(routes.router);
        all.audited_bodies.extend(routes.audited_bodies);
        all.refusal_formats.extend(routes.refusal_formats);
    }
    Ok(all)
}
