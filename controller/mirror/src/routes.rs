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
use chronik_rest_types::{MirrorReadinessQuery, MirrorTopicQuery, PageQuery, Problem, ProblemKind};
use chronik_types::cluster_image::ClusterImage;

use super::error::{ApiError, JsonBody, PathOf, QueryOf};
use super::health::problem;
use super::page::page_of;
use super::{Api, dto};
use crate::mirror::survey::Survey;
use crate::mirror::{self, Ask, patterns, status};

/// All mirrors, with their lag.
#[utoipa::path(get, path = "/v1/mirrors", tag = "mirrors",
    responses((status = 200, body = dto::Mirrors)))]
pub async fn list_mirrors(State(api): State<Api>) -> Json<dto::Mirrors> {
    let image = api.controller.image();
    let mirrors = image.mirrors().collect();
    Json(dto::Mirrors {
        mirrors: status::describe(&api.controller, image, mirrors).await,
    })
}

/// One mirror, with its lag and what it cannot copy.
#[utoipa::path(get, path = "/v1/mirrors/{name}", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::Mirror),
        (status = 404, body = Problem, content_type = "application/problem+json")))]
pub async fn describe_mirror(
    State(api): State<Api>,
    PathOf(name): PathOf<String>,
) -> Result<Json<dto::Mirror>, ApiError> {
    described(&api, api.controller.image(), &name).await
}

/// The topics of a mirror, with the state and lag of each partition.
#[utoipa::path(get, path = "/v1/mirrors/{name}/topics", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror"), MirrorTopicQuery, PageQuery),
    responses((status = 200, body = dto::MirrorTopics),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json")))]
pub async fn list_mirror_topics(
    State(api): State<Api>,
    PathOf(name): PathOf<String>,
    QueryOf(query): QueryOf<MirrorTopicQuery>,
    QueryOf(page): QueryOf<PageQuery>,
) -> Result<Json<dto::MirrorTopics>, ApiError> {
    let image = api.controller.image();
    mirror::find(&image, &name)?;
    let pattern = query.topic.filter(|pattern| !pattern.is_empty());
    patterns::check("topic", pattern.as_slice())?;
    let mut members = mirror::members(&image, &name);
    members.retain(|(topic, _)| patterns::matches(pattern.as_deref().unwrap_or("*"), &topic.name));
    let page = page_of(&page, members, |(topic, _)| (topic.name.to_string(), 0))?;
    let survey = Survey::take(&api.controller, image.clone()).await;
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
    responses((status = 200, body = dto::MirrorReadiness),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json")))]
pub async fn describe_mirror_readiness(
    State(api): State<Api>,
    PathOf(name): PathOf<String>,
    QueryOf(query): QueryOf<MirrorReadinessQuery>,
) -> Result<Response, ApiError> {
    mirror::find(&api.controller.image(), &name)?;
    let topics: Option<Vec<String>> = query
        .topics
        .map(|list| list.split(',').map(str::to_owned).collect());
    answer(&api, Ask::Readiness(name, topics)).await
}

/// Starts to copy topics of another cluster.
///
/// The source must answer. The request waits up to 20 s for the first topics to be created.
#[utoipa::path(post, path = "/v1/mirrors", tag = "mirrors", request_body = dto::NewMirror,
    responses((status = 201, body = dto::Mirror),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn create_mirror(
    State(api): State<Api>,
    JsonBody(request): JsonBody<dto::NewMirror>,
) -> Result<(StatusCode, Json<dto::Mirror>), ApiError> {
    let name = request.name.clone();
    let response = mirror::ask(&api.controller, &Ask::Create(request)).await?;
    Ok((
        StatusCode::CREATED,
        described(&api, api.image_after(&response).await?, &name).await?,
    ))
}

/// Changes a mirror.
#[utoipa::path(patch, path = "/v1/mirrors/{name}", tag = "mirrors", request_body = dto::MirrorChange,
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::Mirror),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn alter_mirror(
    State(api): State<Api>,
    PathOf(name): PathOf<String>,
    JsonBody(request): JsonBody<dto::MirrorChange>,
) -> Result<Json<dto::Mirror>, ApiError> {
    let response = mirror::ask(&api.controller, &Ask::Alter(name.clone(), request)).await?;
    described(&api, api.image_after(&response).await?, &name).await
}

/// Deletes a mirror whose topics have all been switched. Topics, offsets and ACLs stay.
#[utoipa::path(delete, path = "/v1/mirrors/{name}", tag = "mirrors",
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 204, description = "Deleted"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn delete_mirror(
    State(api): State<Api>,
    PathOf(name): PathOf<String>,
) -> Result<StatusCode, ApiError> {
    answer(&api, Ask::Delete(name)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes mirror topics writable, once they have all records and group offsets of the source.
///
/// It is refused while the source takes records or has an open transaction.
#[utoipa::path(post, path = "/v1/mirrors/{name}/promote", tag = "mirrors", request_body = dto::NewMirrorSwitch,
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::MirrorSwitch),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn promote_mirror(
    State(api): State<Api>,
    PathOf(name): PathOf<String>,
    JsonBody(request): JsonBody<dto::NewMirrorSwitch>,
) -> Result<Response, ApiError> {
    answer(&api, Ask::Promote(name, request)).await
}

/// Makes mirror topics writable without the source, and reports what may be missing.
#[utoipa::path(post, path = "/v1/mirrors/{name}/failover", tag = "mirrors", request_body = dto::NewMirrorSwitch,
    params(("name" = String, Path, description = "Name of the mirror")),
    responses((status = 200, body = dto::MirrorSwitch),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn fail_over_mirror(
    State(api): State<Api>,
    PathOf(name): PathOf<String>,
    JsonBody(request): JsonBody<dto::NewMirrorSwitch>,
) -> Result<Response, ApiError> {
    answer(&api, Ask::FailOver(name, request)).await
}

/// Turns topics of this cluster into mirrors of their copies in another one.
///
/// It is refused unless the copies catch up first. Promote them afterwards. Until then, neither cluster takes writes
/// for these topics.
#[utoipa::path(post, path = "/v1/mirror-reversals", tag = "mirrors", request_body = dto::NewMirrorReversal,
    responses((status = 200, body = dto::MirrorSwitch),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn reverse_mirror(
    State(api): State<Api>,
    JsonBody(request): JsonBody<dto::NewMirrorReversal>,
) -> Result<Response, ApiError> {
    answer(&api, Ask::Reverse(request)).await
}

/// Reads another cluster, and lists what a mirror would not carry over.
#[utoipa::path(post, path = "/v1/mirror-checks", tag = "mirrors", request_body = dto::NewMirrorCheck,
    responses((status = 200, body = dto::MirrorCheck),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn check_mirror_source(
    State(api): State<Api>,
    JsonBody(request): JsonBody<dto::NewMirrorCheck>,
) -> Result<Response, ApiError> {
    answer(&api, Ask::Check(request)).await
}

/// A problem and warnings. The warnings also name the stalled partitions, because programs for 0.2 look for them there.
pub async fn health(api: &Api) -> (Option<dto::HealthProblem>, Vec<dto::HealthProblem>) {
    let health = status::health(&api.controller).await;
    let stalled = problem(
        ProblemKind::MirrorsStalled,
        "mirror partitions that do not advance",
        &health.stalled,
    );
    let failed = problem(
        ProblemKind::MirrorsFailed,
        "mirror partitions that copy nothing more",
        &health.failed,
    );
    let incomplete = problem(
        ProblemKind::MirrorsIncomplete,
        "mirrors do not copy everything",
        &health.incomplete,
    );
    (stalled, failed.into_iter().chain(incomplete).collect())
}

async fn described(
    api: &Api,
    image: Arc<ClusterImage>,
    name: &str,
) -> Result<Json<dto::Mirror>, ApiError> {
    let mirror = mirror::find(&image, name)?;
    Ok(Json(
        status::describe(&api.controller, image, vec![mirror])
            .await
            .remove(0),
    ))
}

async fn answer(api: &Api, ask: Ask) -> Result<Response, ApiError> {
    let response = mirror::ask(&api.controller, &ask).await?;
    api.controller.await_revision_of(&response).await;
    Ok((
        [(CONTENT_TYPE, "application/json")],
        response.into_inner().answer,
    )
        .into_response())
}
