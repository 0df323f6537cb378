//! Confluent's REST API, below `/registry`. Unlike Chronik's own routes, these ignore unknown parameters and most
//! unknown fields, and their errors are `{"error_code", "message"}`.

mod request;
mod responses;
mod schemas;
mod settings;
mod subjects;

use std::sync::Arc;

use axum::routing::{MethodRouter, any, get, post};
use chronik_gateway_core::feature::{RefusalFormat, RestRoutes};
use serde_json::json;

use crate::error::RegistryError;
use crate::schema::SchemaType;
use crate::store::RegistryStore;
use responses::json_response;

const ASSOCIATIONS: &str = "/registry/associations/resources/{*resource}";
const CONTEXT_ASSOCIATIONS: &str =
    "/registry/contexts/{context}/associations/resources/{*resource}";

type RegistryMethodRouter = MethodRouter<Arc<RegistryStore>>;

pub fn registry_routes(store: Arc<RegistryStore>) -> RestRoutes {
    let mut routes = RestRoutes::default();
    for (paths, methods) in route_table() {
        let methods = methods.fallback(async || RegistryError::NoMethod);
        for path in paths {
            routes.router = routes
                .router
                .route(path, methods.clone().with_state(store.clone()));
            routes.audited_bodies.push(path);
        }
    }
    let unknown = any(async || RegistryError::NoRoute);
    routes.router = routes.router.route("/registry/{*path}", unknown);
    routes.refusal_formats.push(RefusalFormat {
        base_path: "/registry",
        respond: responses::refusal_response,
    });
    routes
}

/// A route's paths: with and without a closing slash, and each also within a context.
macro_rules! paths {
    ($path:literal) => {
        vec![
            concat!("/registry", $path),
            concat!("/registry", $path, "/"),
            concat!("/registry/contexts/{context}", $path),
            concat!("/registry/contexts/{context}", $path, "/"),
        ]
    };
}

#[rustfmt::skip]
fn route_table() -> Vec<(Vec<&'static str>, RegistryMethodRouter)> {
    let constant = |value: serde_json::Value| get(async move || json_response(&value));
    let config = || get(settings::get_config).put(settings::set_config).delete(settings::remove_config);
    let mode = || get(settings::get_mode).put(settings::set_mode).delete(settings::remove_mode);
    vec![
        (paths!(""), constant(json!({}))),
        (vec!["/registry/contexts", "/registry/contexts/"], get(subjects::list_contexts)),
        // Serializers ask for the subjects of a topic, and take its name if there are none.
        (vec![ASSOCIATIONS, CONTEXT_ASSOCIATIONS], constant(json!([]))),
        (paths!("/subjects"), get(subjects::list_subjects)),
        (paths!("/subjects/{subject}"), post(subjects::look_up_schema).delete(subjects::delete_subject)),
        (paths!("/subjects/{subject}/metadata"), get(subjects::get_latest_with_metadata)),
        (paths!("/subjects/{subject}/versions"), get(subjects::list_versions).post(subjects::register_schema)),
        (paths!("/subjects/{subject}/versions/{version}"), get(subjects::get_version).delete(subjects::delete_version)),
        (paths!("/subjects/{subject}/versions/{version}/schema"), get(subjects::get_version_text)),
        (paths!("/subjects/{subject}/versions/{version}/referencedby"), get(subjects::list_referrers)),
        (paths!("/compatibility/subjects/{subject}/versions"), post(subjects::check_compatibility)),
        (paths!("/compatibility/subjects/{subject}/versions/{version}"), post(subjects::check_compatibility)),
        (paths!("/schemas"), get(schemas::list_schemas)),
        (paths!("/schemas/types"), constant(json!(SchemaType::ALL))),
        (paths!("/schemas/guids/{guid}"), get(schemas::get_schema)),
        (paths!("/schemas/ids/{id}"), get(schemas::get_schema)),
        (paths!("/schemas/ids/{id}/schema"), get(schemas::get_schema_text)),
        (paths!("/schemas/ids/{id}/subjects"), get(schemas::list_subjects_of_schema)),
        (paths!("/schemas/ids/{id}/versions"), get(schemas::list_versions_of_schema)),
        (paths!("/config"), config()),
        (paths!("/config/{subject}"), config()),
        (vec!["/registry/imported-ids"], axum::routing::put(settings::reserve_imported_ids)),
        (paths!("/mode"), mode()),
        (paths!("/mode/{subject}"), mode()),
    ]
}
