//! The response to a change that has several results, of which some have failed.
//!
//! Invariant: the status is 200 only if all of the change is done. Any other response still has the results.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use chronik_rest::error::ApiError;
use chronik_rest_types::Problem;
use serde::Serialize;

#[derive(Serialize)]
struct ProblemWithResults<T> {
    #[serde(flatten)]
    problem: Problem,
    #[serde(flatten)]
    results: T,
}

/// `path` is that of the request.
pub fn respond_with_results(
    results: impl Serialize,
    failure: Option<ApiError>,
    path: &str,
) -> Response {
    let Some(ApiError(mut problem)) = failure else {
        return Json(results).into_response();
    };
    problem.instance = path.to_owned();
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let body = Json(ProblemWithResults { problem, results });
    (status, [(CONTENT_TYPE, "application/problem+json")], body).into_response()
}

pub fn unknown_outcome_error(detail: String) -> ApiError {
    tonic::Status::unknown(detail).into()
}
