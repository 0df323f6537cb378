//! Routes for the configs of a group. As in Apache Kafka, a group that does not exist yet can have configs.

use axum::Json;
use axum::extract::State;
use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin;
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::IdQuery;
use chronik_security::unmatched::check_no_outer_blanks;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::dead_letter;
use chronik_types::group_config::{
    ConfigOrigin, DEAD_LETTER_TOPIC, GROUP_CONFIGS, GroupConfigKey, GroupConfigKind,
    effective_value,
};
use chronik_types::resource_configs::{ALL_BROKERS, ResourceKind};
use tonic::Request;

use super::coordinator;
use crate::api::AdminApiState;
use crate::parameters::ClientChosenId;
use crate::topics::config_changes;

/// All configs of a group, with their values and where those come from.
#[utoipa::path(get, path = "/v1/groups/{group_id}/configs", tag = "groups",
    params(("group_id" = String, Path, description = "Group id"), IdQuery),
    responses((status = 200, body = dto::GroupConfigList)))]
pub async fn describe_group_configs(
    State(api): State<AdminApiState>,
    ClientChosenId(id): ClientChosenId,
) -> Json<dto::GroupConfigList> {
    group_config_list(&api.controller.image(), &id)
}

/// Changes configs of a group. A dead-letter topic that cannot get letters is refused.
#[utoipa::path(patch, path = "/v1/groups/{group_id}/configs", tag = "groups",
    params(("group_id" = String, Path, description = "Group id"), IdQuery), request_body = dto::ConfigChanges,
    responses((status = 200, body = dto::GroupConfigList)))]
pub async fn alter_group_configs(
    State(api): State<AdminApiState>,
    ClientChosenId(id): ClientChosenId,
    JsonBody(changes): JsonBody<dto::ConfigChanges>,
) -> Result<Json<dto::GroupConfigList>, ApiError> {
    check_names(&api, &id, &changes).await?;
    let request = v1::AlterResourceConfigsRequest {
        kind: v1::ResourceKind::Group.into(),
        name: id.clone(),
        validate_only: changes.validate_only,
        changes: config_changes(changes),
    };
    let response = api
        .admin
        .alter_resource_configs(Request::new(request))
        .await?;
    let image = api.await_image_for_response(&response).await;
    let result = response.into_inner();
    if let Some(problem) = ApiError::from_admin_error(result.error(), result.error_message) {
        return Err(problem);
    }
    Ok(group_config_list(&*image?, &id))
}

/// Kafka's protocol stores these names unchecked, as Kafka does.
async fn check_names(
    api: &AdminApiState,
    id: &str,
    changes: &dto::ConfigChanges,
) -> Result<(), ApiError> {
    let image = api.controller.image();
    let resources = &image.resource_configs;
    if let Err(why) = check_no_outer_blanks("group", id)
        && resources.get(ResourceKind::Group, id).is_empty()
        && coordinator::find_group(&api.controller, id)
            .await?
            .is_none()
    {
        return Err(ApiError::invalid_request(why.to_string()));
    }
    let topic = changes.configs.get(DEAD_LETTER_TOPIC);
    let name = topic.and_then(Option::as_deref).unwrap_or_default().trim();
    if name.is_empty() {
        return Ok(());
    }
    let own = image.topic_by_name(name).map(|topic| &topic.configs);
    dead_letter::check_topic(name, own, resources.get(ResourceKind::Broker, ALL_BROKERS))
        .map_err(|why| ApiError::invalid_request(format!("{DEAD_LETTER_TOPIC}: {why}")))
}

fn group_config_list(image: &ClusterImage, id: &str) -> Json<dto::GroupConfigList> {
    let own = image.resource_configs.get(ResourceKind::Group, id);
    let describe = |key: &GroupConfigKey| {
        let is_own = own.contains_key(key.name);
        let has_effect = !key.documentation.starts_with("No effect");
        let has_setting =
            matches!(key.kind, GroupConfigKind::Number(..)) && key.origin != ConfigOrigin::Chronik;
        dto::GroupConfig {
            name: key.name.to_owned(),
            value: effective_value(own, key.name).to_owned(),
            source: if is_own { "group" } else { "default" }.to_owned(),
            brokers_may_differ: !is_own && has_effect && has_setting,
            has_effect,
            documentation: key.documentation.to_owned(),
        }
    };
    Json(dto::GroupConfigList {
        configs: GROUP_CONFIGS.iter().map(describe).collect(),
    })
}
