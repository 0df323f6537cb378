//! Routes for topics. They make the same requests as gRPC clients.

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use chronik_controller_core::admin::check_topic_deletion;
use chronik_controller_core::page::paginate;
use chronik_proto::v1::admin_server::Admin;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiPath, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{PageQuery, TopicIdQuery};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::topic_config::{TOPIC_CONFIGS, described_value, missing_cleanup_policy};
use tonic::Request;

use crate::api::AdminApiState;
use crate::convert;
use crate::parameters::require_topic;
use crate::placement::fetch_latest_image;
use crate::visible::resources_visible_to;

const TIMEOUT_MS: u32 = 10_000;

/// All topics, by name. Without a role: those that ACLs let the user describe.
#[utoipa::path(get, path = "/v1/topics", tag = "topics", params(PageQuery),
    responses((status = 200, body = dto::Topics)))]
pub async fn list_topics(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::Topics>, ApiError> {
    let visible = resources_visible_to(&api, caller).await?;
    let image = api.controller.image();
    let topics = image
        .topics
        .values()
        .filter(|topic| visible.includes_topic(&topic.name));
    let page = paginate(&query, topics.collect(), |one| (one.name.to_string(), 0))?;
    let offline = api.controller.metrics().offline_partitions();
    Ok(Json(dto::Topics {
        topics: page
            .items
            .into_iter()
            .map(|topic| convert::topic_summary(&image, topic, &offline, &visible))
            .collect(),
        next_page_token: page.next_page_token,
    }))
}

/// Creates a topic, and responds when its partitions have leaders.
#[utoipa::path(post, path = "/v1/topics", tag = "topics", request_body = dto::NewTopic,
    responses((status = 201, body = dto::Topic),
        (status = 200, description = "The request is valid and was only checked")))]
pub async fn create_topic(
    State(api): State<AdminApiState>,

    JsonBody(topic): JsonBody<dto::NewTopic>,
) -> Result<Response, ApiError> {
    let name = topic.name.clone();
    let validate_only = topic.validate_only;
    let request = v1::CreateTopicsRequest {
        timeout_ms: topic.timeout_ms.unwrap_or(TIMEOUT_MS),
        validate_only,
        topics: vec![v1::NewTopic {
            name: topic.name,
            partition_count: topic.partition_count.unwrap_or(-1),
            replication_factor: topic.replication_factor.unwrap_or(-1),
            configs: topic.configs.into_iter().collect(),
            assignments: broker_lists(topic.assignments),
        }],
    };
    let response = api.admin.create_topics(Request::new(request)).await?;
    let image = api.await_image_for_response(&response).await;
    let created = response.into_inner().topics.pop().ok_or_else(no_result)?;
    if let Some(problem) = ApiError::from_admin_error(created.error(), created.error_message) {
        return Err(problem);
    }
    if validate_only {
        return Ok(StatusCode::OK.into_response());
    }
    let location = [(header::LOCATION, format!("/v1/topics/{name}"))];
    Ok((
        StatusCode::CREATED,
        location,
        topic_response(&api, &*image?, &name)?,
    )
        .into_response())
}

/// One topic with its partitions.
#[utoipa::path(get, path = "/v1/topics/{name}", tag = "topics",
    params(("name" = String, Path, description = "Topic name")),
    responses((status = 200, body = dto::Topic)))]
pub async fn describe_topic(
    State(api): State<AdminApiState>,
    ApiPath(name): ApiPath<String>,
) -> Result<Json<dto::Topic>, ApiError> {
    topic_response(&api, &api.controller.image(), &name)
}

/// All configs of a topic, with their values and where those come from.
#[utoipa::path(get, path = "/v1/topics/{name}/configs", tag = "topics",
    params(("name" = String, Path, description = "Topic name")),
    responses((status = 200, body = dto::TopicConfigList)))]
pub async fn describe_configs(
    State(api): State<AdminApiState>,
    ApiPath(name): ApiPath<String>,
) -> Result<Json<dto::TopicConfigList>, ApiError> {
    let image = api.controller.image();
    let topic = image
        .topic_by_name(&name)
        .ok_or_else(|| ApiError::unknown_topic(&name))?;
    let in_force = image.configs_with_defaults(topic, None);
    let mut configs = Vec::from_iter(TOPIC_CONFIGS.iter().map(|key| {
        let source = if topic.configs.contains_key(key.name) {
            "topic"
        } else if in_force.contains_key(key.name) {
            "cluster"
        } else {
            "default"
        };
        let missing_policy = missing_cleanup_policy(&in_force, key.name);
        dto::TopicConfig {
            name: key.name.to_owned(),
            value: described_value(&in_force, key),
            source: source.to_owned(),
            has_effect: key.has_effect && missing_policy.is_none(),
            documentation: match missing_policy {
                Some(policy) => format!(
                    "No effect while cleanup.policy does not include {policy}. {}",
                    key.documentation
                ),
                None => key.documentation.to_owned(),
            },
        }
    }));
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Json(dto::TopicConfigList {
        topic_id: Some(topic.topic_id.0),
        configs,
    }))
}

/// Deletes a topic and its records.
#[utoipa::path(delete, path = "/v1/topics/{name}", tag = "topics",
    params(("name" = String, Path, description = "Topic name"), TopicIdQuery),
    responses((status = 204)))]
pub async fn delete_topic(
    State(api): State<AdminApiState>,

    ApiPath(name): ApiPath<String>,
    ApiQuery(query): ApiQuery<TopicIdQuery>,
) -> Result<StatusCode, ApiError> {
    if let Some(id) = query.topic_id {
        let image = api.controller.image();
        if image
            .topic_by_name(&name)
            .is_none_or(|topic| topic.topic_id.0 != id)
        {
            return Err(ApiError::not_found(format!(
                "there is no topic '{name}' with the id {id}"
            )));
        }
    }
    let topics = vec![v1::TopicRef {
        name,
        topic_id: query.topic_id.map(uuid_bytes).unwrap_or_default(),
    }];
    let request = v1::DeleteTopicsRequest {
        topics,
        timeout_ms: TIMEOUT_MS,
    };
    let response = api.admin.delete_topics(Request::new(request)).await?;
    api.controller.await_response_revision(&response).await;
    check_topic_result(response.into_inner())?;
    Ok(StatusCode::NO_CONTENT)
}

/// Checks whether a topic can be deleted, and changes nothing.
///
/// It has the refusals of the deletion, and needs the same role.
// A controller of 0.5 would ignore a parameter `validate_only` of the deletion, and delete the topic.
#[utoipa::path(get, path = "/v1/topics/{name}/may-delete", tag = "topics",
    params(("name" = String, Path, description = "Topic name")),
    responses((status = 204)))]
pub async fn may_delete_topic(
    State(api): State<AdminApiState>,
    ApiPath(name): ApiPath<String>,
) -> Result<StatusCode, ApiError> {
    let image = fetch_latest_image(&api).await?;
    let refusal = check_topic_deletion(&image, require_topic(&image, &name)?).err();
    let error = refusal.and_then(|one| ApiError::from_admin_error(one.error, one.message));
    error.map_or(Ok(StatusCode::NO_CONTENT), Err)
}

/// Changes configs of a topic.
#[utoipa::path(patch, path = "/v1/topics/{name}/configs", tag = "topics",
    params(("name" = String, Path, description = "Topic name"), TopicIdQuery),
    request_body = dto::ConfigChanges,
    responses((status = 200, body = dto::Topic)))]
pub async fn alter_configs(
    State(api): State<AdminApiState>,

    ApiPath(name): ApiPath<String>,
    ApiQuery(query): ApiQuery<TopicIdQuery>,
    JsonBody(changes): JsonBody<dto::ConfigChanges>,
) -> Result<Json<dto::Topic>, ApiError> {
    let request = v1::AlterTopicConfigsRequest {
        validate_only: changes.validate_only,
        topics: vec![v1::TopicConfigChanges {
            name: name.clone(),
            changes: config_changes(changes),
            topic_id: query.topic_id.map(uuid_bytes).unwrap_or_default(),
        }],
    };
    let response = api.admin.alter_topic_configs(Request::new(request)).await?;
    let image = api.await_image_for_response(&response).await;
    check_topic_result(response.into_inner())?;
    topic_response(&api, &*image?, &name)
}

/// Adds partitions to a topic.
#[utoipa::path(post, path = "/v1/topics/{name}/partitions", tag = "topics",
    params(("name" = String, Path, description = "Topic name"), TopicIdQuery),
    request_body = dto::NewPartitions,
    responses((status = 200, body = dto::Topic)))]
pub async fn add_partitions(
    State(api): State<AdminApiState>,

    ApiPath(name): ApiPath<String>,
    ApiQuery(query): ApiQuery<TopicIdQuery>,
    JsonBody(partitions): JsonBody<dto::NewPartitions>,
) -> Result<Json<dto::Topic>, ApiError> {
    let request = v1::CreatePartitionsRequest {
        timeout_ms: partitions.timeout_ms.unwrap_or(TIMEOUT_MS),
        validate_only: partitions.validate_only,
        topics: vec![v1::NewPartitions {
            name: name.clone(),
            total_count: partitions.total_count,
            assignments: broker_lists(partitions.assignments),
            topic_id: query.topic_id.map(uuid_bytes).unwrap_or_default(),
        }],
    };
    let response = api.admin.create_partitions(Request::new(request)).await?;
    let image = api.await_image_for_response(&response).await;
    check_topic_result(response.into_inner())?;
    topic_response(&api, &*image?, &name)
}

pub fn config_changes(changes: dto::ConfigChanges) -> Vec<v1::ConfigChange> {
    use v1::config_change::Operation;
    let change = |name: String, operation: Operation, value: String| v1::ConfigChange {
        name,
        operation: operation.into(),
        value,
    };
    let set = changes
        .configs
        .into_iter()
        .map(|(name, value)| match value {
            Some(value) => change(name, Operation::Set, value),
            None => change(name, Operation::Delete, String::new()),
        });
    let append = changes
        .append
        .into_iter()
        .map(|(n, value)| change(n, Operation::Append, value));
    let subtract = changes
        .subtract
        .into_iter()
        .map(|(n, value)| change(n, Operation::Subtract, value));
    let expected = changes
        .expected
        .into_iter()
        .map(|(n, value)| change(n, Operation::Expect, value));
    set.chain(append).chain(subtract).chain(expected).collect()
}

fn broker_lists(assignments: Vec<Vec<i32>>) -> Vec<v1::BrokerList> {
    assignments
        .into_iter()
        .map(|broker_ids| v1::BrokerList { broker_ids })
        .collect()
}

fn check_topic_result(results: v1::TopicResults) -> Result<(), ApiError> {
    let result = results.topics.into_iter().next().ok_or_else(no_result)?;
    ApiError::from_admin_error(result.error(), result.error_message).map_or(Ok(()), Err)
}

fn topic_response(
    api: &AdminApiState,
    image: &ClusterImage,
    name: &str,
) -> Result<Json<dto::Topic>, ApiError> {
    let topic = image
        .topic_by_name(name)
        .ok_or_else(|| ApiError::unknown_topic(name))?;
    Ok(Json(convert::topic_to_dto(
        image,
        topic,
        &api.controller.metrics().offline_partitions(),
    )))
}

fn no_result() -> ApiError {
    ApiError::internal("the controller returned no result")
}
