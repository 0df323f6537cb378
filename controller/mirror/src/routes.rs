//! Routes of mirrors.
//!
//! Invariant: every route that takes an address or the name of credentials is for administrators. Otherwise a user
//! could have the credentials sent to a server of their own.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use chronik_controller_core::page::page_of;
use chronik_controller_core::route_table::RouteTable;
use chronik_rest::Need;
use chronik_rest::error::{ApiError, JsonBody, PathOf, QueryOf};
use chronik_rest_types as dto;
use chronik_rest_types::{MirrorReadinessQuery, MirrorTopicQuery, PageQuery};
use chronik_security::user::Role;
use chronik_types::cluster_image::ClusterImage;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::ask::{Ask, ask};
use crate::controller::MirrorController;
use crate::survey::MirrorReports;
use crate::{find, members, patterns, status};

/// The routes, by the role that they need.
pub fn table() -> RouteTable<MirrorController> {
    let read = OpenApiRouter::default()
        .routes(routes!(list_mirrors))
        .routes(routes!(describe_mirror))
        .routes(routes!(list_mirror_topics))
        .routes(routes!(describe_mirror_readiness));
    let operate = OpenApiRouter::default()
        .routes(routes!(promote_mirror))
        .routes(routes!(fail_over_mirror));
    let administer = OpenApiRouter::default()
        .routes(routes!(create_mirror))
        .routes(routes!(alter_mirror, delete_mirror))
        .routes(routes!(reverse_mirror))
        .routes(routes!(check_mirror_source));
    RouteTable::new(vec![
        (Need::Role(Role::Read), read),
        (Need::Role(Role::Operate), operate),
        (Need::Role(Role::Administer), administer),
    ])
}

/// All mirrors, with their lag.
#[utoipa::path(get, path = "/v1/mirrors", tag = "mirrors",
    responses((status = 200, body = dto::Mirrors)))]
async fn list_mirrors(State(controller): State<MirrorController>) -> Json<dto::Mirrors> {
    let image = controller.image();
    let mirrors = image.mirrors().collect();
    Json(dto::Mirrors {
        mirrors: status::describe(&controller, image, mirrors).await,
    })
}

/// One mirror, with its lag and what it cannot copy.
#[utoipa::path(get, path = "/v1/mirrors/{name}", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::Mirror)))]
async fn describe_mirror(
    State(controller): State<MirrorController>,
    PathOf(name): PathOf<String>,
) -> Result<Json<dto::Mirror>, ApiError> {
    described(&controller, controller.image(), &name).await
}

/// The topics of a mirror, with the state and lag of each partition.
#[utoipa::path(get, path = "/v1/mirrors/{name}/topics", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror"), MirrorTopicQuery, PageQuery),
    responses((status = 200, body = dto::MirrorTopics)))]
async fn list_mirror_topics(
    State(controller): State<MirrorController>,
    PathOf(name): PathOf<String>,
    QueryOf(query): QueryOf<MirrorTopicQuery>,
    QueryOf(page): QueryOf<PageQuery>,
) -> Result<Json<dto::MirrorTopics>, ApiError> {
    let image = controller.image();
    find(&image, &name)?;
    let pattern = query.topic.filter(|pattern| !pattern.is_empty());
    patterns::check("topic", pattern.as_slice())?;
    let mut members = members(&image, &name);
    members.retain(|(topic, _)| patterns::matches(pattern.as_deref().unwrap_or("*"), &topic.name));
    let page = page_of(&page, members, |(topic, _)| (topic.name.to_string(), 0))?;
    let survey = MirrorReports::take(&controller, image.clone()).await;
    Ok(Json(dto::MirrorTopics {
        topics: survey.topics(&page.items),
        next_page_token: page.next_page_token,
    }))
}

/// What a switch would leave behind.
///
/// This reads the source as the dry run of a promotion does, but accepts that the source is in use.
#[utoipa::path(get, path = "/v1/mirrors/{name}/readiness", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror"), MirrorReadinessQuery),
    responses((status = 200, body = dto::MirrorReadiness)))]
async fn describe_mirror_readiness(
    State(controller): State<MirrorController>,
    PathOf(name): PathOf<String>,
    QueryOf(query): QueryOf<MirrorReadinessQuery>,
) -> Result<Response, ApiError> {
    find(&controller.image(), &name)?;
    let topics: Option<Vec<String>> = query
        .topics
        .map(|list| list.split(',').map(str::to_owned).collect());
    answer(&controller, Ask::Readiness(name, topics)).await
}

/// Starts to copy topics of another cluster.
///
/// The source must answer. The request waits up to 20 s for the first topics to be created.
#[utoipa::path(post, path = "/v1/mirrors", tag = "mirrors", request_body = dto::NewMirror,
    responses((status = 201, body = dto::Mirror)))]
async fn create_mirror(
    State(controller): State<MirrorController>,
    JsonBody(request): JsonBody<dto::NewMirror>,
) -> Result<(StatusCode, Json<dto::Mirror>), ApiError> {
    let name = request.name.clone();
    let response = ask(&controller, &Ask::Create(request)).await?;
    Ok((
        StatusCode::CREATED,
        described(
            &controller,
            image_after(&controller, &response).await?,
            &name,
        )
        .await?,
    ))
}

/// Changes a mirror.
#[utoipa::path(patch, path = "/v1/mirrors/{name}", tag = "mirrors", request_body = dto::MirrorChange,
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::Mirror)))]
async fn alter_mirror(
    State(controller): State<MirrorController>,
    PathOf(name): PathOf<String>,
    JsonBody(request): JsonBody<dto::MirrorChange>,
) -> Result<Json<dto::Mirror>, ApiError> {
    let response = ask(&controller, &Ask::Alter(name.clone(), request)).await?;
    described(
        &controller,
        image_after(&controller, &response).await?,
        &name,
    )
    .await
}

/// Deletes a mirror whose topics have all been switched. Topics, offsets and ACLs stay.
#[utoipa::path(delete, path = "/v1/mirrors/{name}", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 204, description = "Deleted")))]
async fn delete_mirror(
    State(controller): State<MirrorController>,
    PathOf(name): PathOf<String>,
) -> Result<StatusCode, ApiError> {
    answer(&controller, Ask::Delete(name)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes mirror topics writable, once they have all records and group offsets of the source.
///
/// It is refused while the source takes records or has an open transaction.
#[utoipa::path(post, path = "/v1/mirrors/{name}/promote", tag = "mirrors", request_body = dto::NewMirrorSwitch,
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::MirrorSwitch)))]
async fn promote_mirror(
    State(controller): State<MirrorController>,
    PathOf(name): PathOf<String>,
    JsonBody(request): JsonBody<dto::NewMirrorSwitch>,
) -> Result<Response, ApiError> {
    answer(&controller, Ask::Promote(name, request)).await
}

/// Makes mirror topics writable without the source, and reports what may be missing.
#[utoipa::path(post, path = "/v1/mirrors/{name}/failover", tag = "mirrors", request_body = dto::NewMirrorSwitch,
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::MirrorSwitch)))]
async fn fail_over_mirror(
    State(controller): State<MirrorController>,
    PathOf(name): PathOf<String>,
    JsonBody(request): JsonBody<dto::NewMirrorSwitch>,
) -> Result<Response, ApiError> {
    answer(&controller, Ask::FailOver(name, request)).await
}

/// Turns topics of this cluster into mirrors of their copies in another one.
///
/// It is refused unless the copies catch up first. Promote them afterwards. Until then, neither cluster takes writes
/// for these topics.
#[utoipa::path(post, path = "/v1/mirror-reversals", tag = "mirrors", request_body = dto::NewMirrorReversal,
    responses((status = 200, body = dto::MirrorSwitch)))]
async fn reverse_mirror(
    State(controller): State<MirrorController>,
    JsonBody(request): JsonBody<dto::NewMirrorReversal>,
) -> Result<Response, ApiError> {
    answer(&controller, Ask::Reverse(request)).await
}

/// Reads another cluster, and lists what a mirror would not carry over.
#[utoipa::path(post, path = "/v1/mirror-checks", tag = "mirrors", request_body = dto::NewMirrorCheck,
    responses((status = 200, body = dto::MirrorCheck)))]
async fn check_mirror_source(
    State(controller): State<MirrorController>,
    JsonBody(request): JsonBody<dto::NewMirrorCheck>,
) -> Result<Response, ApiError> {
    answer(&controller, Ask::Check(request)).await
}

async fn described(
    controller: &MirrorController,
    image: Arc<ClusterImage>,
    name: &str,
) -> Result<Json<dto::Mirror>, ApiError> {
    let mirror = find(&image, name)?;
    Ok(Json(
        status::describe(controller, image, vec![mirror])
            .await
            .remove(0),
    ))
}

async fn answer(controller: &MirrorController, request: Ask) -> Result<Response, ApiError> {
    let response = ask(controller, &request).await?;
    controller.await_revision_of(&response).await;
    Ok((
        [(CONTENT_TYPE, "application/json")],
        response.into_inner().answer,
    )
        .into_response())
}

/// The image with everything that `response` confirms, also if this controller lags behind.
async fn image_after<T>(
    controller: &MirrorController,
    response: &tonic::Response<T>,
) -> Result<Arc<ClusterImage>, ApiError> {
    let image = controller.image_after(response).await;
    image.ok_or_else(ApiError::not_shown)
}
