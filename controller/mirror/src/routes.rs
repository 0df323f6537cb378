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
use chronik_controller_core::page::paginate;
use chronik_controller_core::route_table::RouteTable;
use chronik_rest::AuthRequirement;
use chronik_rest::error::{ApiError, ApiPath, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{MirrorReadinessQuery, MirrorTopicQuery, PageQuery};
use chronik_security::user::UserRole;
use chronik_types::cluster_image::ClusterImage;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::admin_rpc::{MirrorAdminCommand, send_to_leader};
use crate::controller::MirrorController;
use crate::reports::MirrorReports;
use crate::{find_mirror, mirrored_topics, patterns, status};

/// The routes, by the role that they need.
pub fn route_table() -> RouteTable<MirrorController> {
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
        (AuthRequirement::Role(UserRole::Read), read),
        (AuthRequirement::Role(UserRole::Operate), operate),
        (AuthRequirement::Role(UserRole::Administer), administer),
    ])
}

/// All mirrors, with their lag.
#[utoipa::path(get, path = "/v1/mirrors", tag = "mirrors",
    responses((status = 200, body = dto::Mirrors)))]
async fn list_mirrors(State(controller): State<MirrorController>) -> Json<dto::Mirrors> {
    let image = controller.image();
    let mirrors = image.mirrors().collect();
    Json(dto::Mirrors {
        mirrors: status::describe_mirrors(&controller, image, mirrors).await,
    })
}

/// One mirror, with its lag and what it cannot copy.
#[utoipa::path(get, path = "/v1/mirrors/{name}", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::Mirror)))]
async fn describe_mirror(
    State(controller): State<MirrorController>,
    ApiPath(name): ApiPath<String>,
) -> Result<Json<dto::Mirror>, ApiError> {
    describe_one_mirror(&controller, controller.image(), &name).await
}

/// The topics of a mirror, with the state and lag of each partition.
#[utoipa::path(get, path = "/v1/mirrors/{name}/topics", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror"), MirrorTopicQuery, PageQuery),
    responses((status = 200, body = dto::MirrorTopics)))]
async fn list_mirror_topics(
    State(controller): State<MirrorController>,
    ApiPath(name): ApiPath<String>,
    ApiQuery(query): ApiQuery<MirrorTopicQuery>,
    ApiQuery(page): ApiQuery<PageQuery>,
) -> Result<Json<dto::MirrorTopics>, ApiError> {
    let image = controller.image();
    find_mirror(&image, &name)?;
    let pattern = query.topic.filter(|pattern| !pattern.is_empty());
    patterns::check_patterns("topic", pattern.as_slice())?;
    let mut members = mirrored_topics(&image, &name);
    members.retain(|(topic, _)| patterns::matches(pattern.as_deref().unwrap_or("*"), &topic.name));
    let page = paginate(&page, members, |(topic, _)| (topic.name.to_string(), 0))?;
    let reports = MirrorReports::fetch(&controller, image.clone()).await;
    Ok(Json(dto::MirrorTopics {
        topics: reports.describe_topics(&page.items),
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
    ApiPath(name): ApiPath<String>,
    ApiQuery(query): ApiQuery<MirrorReadinessQuery>,
) -> Result<Response, ApiError> {
    find_mirror(&controller.image(), &name)?;
    let topics: Option<Vec<String>> = query
        .topics
        .map(|list| list.split(',').map(str::to_owned).collect());
    forward_to_leader(&controller, MirrorAdminCommand::Readiness(name, topics)).await
}

/// Starts to copy topics of another cluster.
///
/// The source must respond. The request waits up to 20 s for the first topics to be created.
#[utoipa::path(post, path = "/v1/mirrors", tag = "mirrors", request_body = dto::NewMirror,
    responses((status = 201, body = dto::Mirror)))]
async fn create_mirror(
    State(controller): State<MirrorController>,
    JsonBody(request): JsonBody<dto::NewMirror>,
) -> Result<(StatusCode, Json<dto::Mirror>), ApiError> {
    let name = request.name.clone();
    let response = send_to_leader(&controller, &MirrorAdminCommand::Create(request)).await?;
    Ok((
        StatusCode::CREATED,
        describe_one_mirror(
            &controller,
            wait_for_response_image(&controller, &response).await?,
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
    ApiPath(name): ApiPath<String>,
    JsonBody(request): JsonBody<dto::MirrorChange>,
) -> Result<Json<dto::Mirror>, ApiError> {
    let response = send_to_leader(
        &controller,
        &MirrorAdminCommand::Alter(name.clone(), request),
    )
    .await?;
    describe_one_mirror(
        &controller,
        wait_for_response_image(&controller, &response).await?,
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
    ApiPath(name): ApiPath<String>,
) -> Result<StatusCode, ApiError> {
    forward_to_leader(&controller, MirrorAdminCommand::Delete(name)).await?;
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
    ApiPath(name): ApiPath<String>,
    JsonBody(request): JsonBody<dto::NewMirrorSwitch>,
) -> Result<Response, ApiError> {
    forward_to_leader(&controller, MirrorAdminCommand::Promote(name, request)).await
}

/// Makes mirror topics writable without the source, and reports what may be missing.
#[utoipa::path(post, path = "/v1/mirrors/{name}/failover", tag = "mirrors", request_body = dto::NewMirrorSwitch,
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::MirrorSwitch)))]
async fn fail_over_mirror(
    State(controller): State<MirrorController>,
    ApiPath(name): ApiPath<String>,
    JsonBody(request): JsonBody<dto::NewMirrorSwitch>,
) -> Result<Response, ApiError> {
    forward_to_leader(&controller, MirrorAdminCommand::FailOver(name, request)).await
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
    forward_to_leader(&controller, MirrorAdminCommand::Reverse(request)).await
}

/// Reads another cluster, and lists what a mirror would not carry over.
#[utoipa::path(post, path = "/v1/mirror-checks", tag = "mirrors", request_body = dto::NewMirrorCheck,
    responses((status = 200, body = dto::MirrorCheck)))]
async fn check_mirror_source(
    State(controller): State<MirrorController>,
    JsonBody(request): JsonBody<dto::NewMirrorCheck>,
) -> Result<Response, ApiError> {
    forward_to_leader(&controller, MirrorAdminCommand::Check(request)).await
}

async fn describe_one_mirror(
    controller: &MirrorController,
    image: Arc<ClusterImage>,
    name: &str,
) -> Result<Json<dto::Mirror>, ApiError> {
    let mirror = find_mirror(&image, name)?;
    Ok(Json(
        status::describe_mirrors(controller, image, vec![mirror])
            .await
            .remove(0),
    ))
}

async fn forward_to_leader(
    controller: &MirrorController,
    request: MirrorAdminCommand,
) -> Result<Response, ApiError> {
    let response = send_to_leader(controller, &request).await?;
    controller.await_response_revision(&response).await;
    Ok((
        [(CONTENT_TYPE, "application/json")],
        response.into_inner().answer,
    )
        .into_response())
}

/// The image with everything that `response` confirms, also if this controller lags behind.
async fn wait_for_response_image<T>(
    controller: &MirrorController,
    response: &tonic::Response<T>,
) -> Result<Arc<ClusterImage>, ApiError> {
    let image = controller.await_image_for_response(response).await;
    image.ok_or_else(ApiError::not_yet_in_effect)
}
