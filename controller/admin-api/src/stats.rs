//! Routes that answer from the leading controller's sample.

use axum::Extension;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use chronik_controller_core::sample::HistorySubject;
use chronik_controller_core::sampler::{self, SampleQuery};
use chronik_rest::Caller;
use chronik_rest::error::{ApiError, QueryOf};
use chronik_rest_types as dto;
use chronik_rest_types::{GroupQuery, HistoryQuery, PageQuery, TopicStatsQuery};
use chronik_types::id::{BrokerId, TopicId};

use crate::api::Api;
use crate::visible::hidden;
use crate::visible::visible_to;

/// Rates, sizes and free space of the cluster, its brokers and its gateways.
#[utoipa::path(get, path = "/v1/stats", tag = "stats", responses((status = 200, body = dto::Stats)))]
pub async fn describe_stats(State(api): State<Api>) -> Result<Response, ApiError> {
    ask(&api, SampleQuery::Stats).await
}

/// Topics with their sizes, rates and lag.
#[utoipa::path(get, path = "/v1/stats/topics", tag = "stats", params(TopicStatsQuery, PageQuery),
    responses((status = 200, body = dto::TopicStatsList)))]
pub async fn list_topic_stats(
    State(api): State<Api>,
    QueryOf(query): QueryOf<TopicStatsQuery>,
    QueryOf(page): QueryOf<PageQuery>,
) -> Result<Response, ApiError> {
    if let Some(name) = &query.topic {
        topic_id(&api, name)?;
    }
    ask(&api, SampleQuery::Topics(query, page)).await
}

/// Groups of all types, with their lag. Without a role: the groups and topics that ACLs let the user describe.
#[utoipa::path(get, path = "/v1/groups", tag = "groups", params(GroupQuery, PageQuery),
    responses((status = 200, body = dto::Groups)))]
pub async fn list_groups(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    QueryOf(query): QueryOf<GroupQuery>,
    QueryOf(page): QueryOf<PageQuery>,
) -> Result<Response, ApiError> {
    let visible = visible_to(&api, caller).await?;
    if let Some(name) = &query.topic {
        if !visible.topic(name) {
            return Err(hidden("topic", name));
        }
        topic_id(&api, name)?;
    }
    if visible.is_everything() {
        return ask(&api, SampleQuery::Groups(query, page)).await;
    }
    Ok(answer(
        sampler::visible_groups(&api.controller, &query, &page, &visible).await?,
    ))
}

/// The last hour of the cluster, or of one broker, topic or group.
///
/// A group that no sample has shown yet has no points.
#[utoipa::path(get, path = "/v1/stats/history", tag = "stats", params(HistoryQuery),
    responses((status = 200, body = dto::History)))]
pub async fn describe_history(
    State(api): State<Api>,
    QueryOf(query): QueryOf<HistoryQuery>,
) -> Result<Response, ApiError> {
    let subject = match (query.broker.map(BrokerId), query.topic, query.group) {
        (None, None, None) => HistorySubject::Cluster,
        (Some(id), None, None) if api.controller.image().brokers.contains_key(&id) => {
            HistorySubject::Broker(id)
        }
        (Some(id), None, None) => {
            return Err(ApiError::not_found(format!(
                "broker {id} is not registered"
            )));
        }
        (None, Some(name), None) => HistorySubject::Topic(topic_id(&api, &name)?),
        (None, None, Some(id)) => HistorySubject::Group(id.into()),
        _ => {
            return Err(ApiError::invalid_request(
                "set at most one of broker, topic and group",
            ));
        }
    };
    let after_ms = query.after_ms;
    ask(&api, SampleQuery::History { subject, after_ms }).await
}

fn topic_id(api: &Api, name: &str) -> Result<TopicId, ApiError> {
    let id = api.controller.image().topic_ids.get(name).copied();
    id.ok_or_else(|| ApiError::unknown_topic(name))
}

async fn ask(api: &Api, query: SampleQuery) -> Result<Response, ApiError> {
    Ok(answer(sampler::query_sample(&api.controller, query).await?))
}

fn answer(json: String) -> Response {
    ([(CONTENT_TYPE, "application/json")], json).into_response()
}
