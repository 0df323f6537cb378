//! Routes for the configs that are set for all brokers. Most are the defaults of topic configs.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin;
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest_types as dto;
use chronik_types::resource_configs::{ALL_BROKERS, ResourceKind};
use tonic::Request;

use crate::api::AdminApiState;
use crate::topics::config_changes;

/// The configs that are set for all brokers, for single brokers and for groups.
#[utoipa::path(get, path = "/v1/cluster/configs", tag = "cluster",
    responses((status = 200, body = dto::ClusterConfigs)))]
pub async fn describe_cluster_configs(
    State(api): State<AdminApiState>,
) -> Json<dto::ClusterConfigs> {
    let image = api.controller.image();
    let of = |kind| {
        let resources = image.resource_configs.of_kind(kind).iter();
        resources.map(|(name, configs)| (name.clone(), configs.clone()))
    };
    Json(dto::ClusterConfigs {
        defaults: image
            .resource_configs
            .get(ResourceKind::Broker, ALL_BROKERS)
            .clone(),
        brokers: of(ResourceKind::Broker)
            .filter(|(name, _)| name != ALL_BROKERS)
            .collect(),
        groups: of(ResourceKind::Group).collect(),
        replication_factor: api.controller.config().topic_defaults.replication_factor,
        checks_expected_values: true,
    })
}

/// Changes configs for all brokers.
#[utoipa::path(patch, path = "/v1/cluster/configs", tag = "cluster", request_body = dto::ConfigChanges,
    responses((status = 204)))]
pub async fn alter_cluster_configs(
    State(api): State<AdminApiState>,
    JsonBody(changes): JsonBody<dto::ConfigChanges>,
) -> Result<StatusCode, ApiError> {
    alter_for_all_brokers(&api, changes).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn alter_for_all_brokers(
    api: &AdminApiState,
    changes: dto::ConfigChanges,
) -> Result<(), ApiError> {
    let request = v1::AlterResourceConfigsRequest {
        kind: v1::ResourceKind::Broker.into(),
        name: ALL_BROKERS.to_owned(),
        validate_only: changes.validate_only,
        changes: config_changes(changes),
    };
    let response = api
        .admin
        .alter_resource_configs(Request::new(request))
        .await?;
    api.controller.await_response_revision(&response).await;
    let result = response.into_inner();
    ApiError::from_admin_error(result.error(), result.error_message).map_or(Ok(()), Err)
}
