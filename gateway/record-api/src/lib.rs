//! The gateway's record API: the REST routes that search, download, produce and delete records, show their schemas,
//! and send dead letters back.
//!
//! Invariants: the caller's ACLs and quotas decide, as for Fetch and Produce. Records are parsed on a few
//! blocking threads, never on those that serve Kafka's clients. Nothing is kept between requests but schemas and
//! producer ids.

mod dead_letters;
mod deletion;
mod download;
mod group;
mod produce;
mod rights;
mod schemas;
mod search;
mod topics;

mod admission;
mod batches;
mod condition;
mod cursor;
mod encoding;
mod filter;
mod formats;
mod key_search;
mod locate;
mod metrics;
mod partial_failure;
mod partitioner;
mod preview;
mod producers;
mod reader;
mod registry_client;
mod scan;
mod schema_name;
mod write_results;
mod writer;

#[cfg(test)]
mod scan_test;

use std::sync::Arc;

use axum::extract::DefaultBodyLimit;
use chronik_gateway_core::config::Config;
use chronik_gateway_core::feature::{FeatureError, GatewayFeature, GatewayHandle, RestRoutes};
use chronik_rest_types::NEW_RECORDS_BYTES_MAX;
use chronik_schemas::{CachedRegistry, SchemaCatalog};
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use admission::RecordRouteState;
use metrics::RecordMetrics;

/// The parsed schemas with which records are shown take this share of the memory budget.
const SCHEMA_CACHE_BUDGET_PARTS: usize = 16;

/// The feature, for one gateway.
#[derive(Default)]
pub struct RecordApi {
    metrics: Arc<RecordMetrics>,
    built_in: Option<Arc<dyn SchemaCatalog>>,
}

impl RecordApi {
    /// `built_in` is used only if the setting `schema-registry.built-in` is on.
    pub fn new(built_in: Arc<dyn SchemaCatalog>) -> Self {
        Self {
            metrics: Arc::default(),
            built_in: Some(built_in),
        }
    }
}

impl GatewayFeature for RecordApi {
    fn validate(&self, config: &Config) -> Result<(), FeatureError> {
        registry_client::build_registry_client(&config.schema_registry)?;
        Ok(())
    }

    fn register_metrics(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    fn rest_routes(&self, gateway: &GatewayHandle) -> Result<RestRoutes, FeatureError> {
        let settings = &gateway.config().schema_registry;
        let cache_bytes = gateway
            .memory_budget()
            .share_bytes(SCHEMA_CACHE_BUDGET_PARTS);
        let registry = match self.built_in.clone().filter(|_| settings.built_in) {
            Some(catalog) => Some(CachedRegistry::built_in(
                catalog,
                Handle::current(),
                cache_bytes,
            )),
            None => registry_client::build_registry_client(settings)?
                .map(|client| CachedRegistry::new(client, Handle::current(), cache_bytes)),
        };
        let shared = RecordRouteState::new(gateway, self.metrics.clone(), registry);
        let router = OpenApiRouter::default()
            .routes(routes!(produce::produce_records))
            .layer(DefaultBodyLimit::max(NEW_RECORDS_BYTES_MAX))
            .routes(routes!(search::search_records))
            .routes(routes!(group::commit_records))
            .routes(routes!(topics::list_readable_topics))
            .routes(routes!(rights::describe_rights))
            .routes(routes!(download::download_record))
            .routes(routes!(deletion::delete_records))
            .routes(routes!(
                dead_letters::list_dead_letters,
                dead_letters::resend_dead_letters
            ))
            .routes(routes!(schemas::describe_topic_schemas))
            .routes(routes!(schemas::sample_topic_schema))
            .with_state(Arc::new(shared));
        Ok(RestRoutes {
            router,
            audited_bodies: vec![deletion::DELETION_ROUTE, dead_letters::RESEND_ROUTE],
            ..RestRoutes::default()
        })
    }
}
