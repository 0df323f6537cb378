//! The route that tells a client what ACLs let it do, so that the console offers nothing that would be refused.
//!
//! Invariant: it reveals that a topic is missing only to a caller who may describe it.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use chronik_gateway_core::feature::rights::{
    CONFIGURE_TOPIC, DELETE_FROM_TOPIC, DESCRIBE_TOPIC, PRODUCE_TO_TOPIC, acl_topic,
};
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiQuery};
use chronik_rest_types::{Problem, Rights, RightsQuery};
use chronik_types::topic_config::SCHEMAS_TOPIC;

use crate::admission::RecordRouteState;

/// What ACLs let the caller change in a topic, a subject or the schema registry. Only on gateways.
#[utoipa::path(get, path = "/v1/rights", tag = "records", params(RightsQuery),
    responses((status = 200, body = Rights),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub async fn describe_rights(
    State(shared): State<Arc<RecordRouteState>>,
    Extension(caller): Extension<RestCaller>,
    ApiQuery(query): ApiQuery<RightsQuery>,
) -> Result<Json<Rights>, ApiError> {
    let topic = match (&query.topic, &query.subject) {
        (Some(topic), None) => topic.as_str(),
        (None, Some(subject)) => acl_topic(subject),
        (None, None) => SCHEMAS_TOPIC,
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid_request(
                "set at most one of topic and subject",
            ));
        }
    };
    let context = shared.context(caller);
    if query.topic.is_some() && context.is_allowed(DESCRIBE_TOPIC, topic) {
        // A controller may just have created the topic.
        shared.gateway.wait_for_topic(topic).await;
        if shared.gateway.image().topic_by_name(topic).is_none() {
            return Err(ApiError::unknown_topic(topic));
        }
    }
    Ok(Json(Rights {
        topic: topic.to_owned(),
        write: context.is_allowed(PRODUCE_TO_TOPIC, topic),
        delete: context.is_allowed(DELETE_FROM_TOPIC, topic),
        alter_configs: context.is_allowed(CONFIGURE_TOPIC, topic),
    }))
}
