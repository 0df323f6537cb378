//! The routes that send the dead letters of share groups back to their topics.
//!
//! Invariant: a dead letter's headers are only data, so the caller needs the rights on every topic that they name.

mod original;
mod progress;
mod record;
mod step;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use axum::{Extension, Json};
use chronik_gateway_core::feature::rights::FETCH_FROM_TOPIC;
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiPath, ApiQuery, JsonBody};
use chronik_rest_types::{
    DeadLetterQuery, LetterProgress, LetterRange, NewResend, Problem, ResentLetters, WaitingLetters,
};

use crate::admission::{AdmittedRequest, RecordRouteState, acquire_permit, check_partition_exists};
use crate::partial_failure::{respond_with_results, unknown_outcome_error};
use crate::reader::{EARLIEST, LATEST, LeaderReader};
use progress::ResendProgress;

/// The guard puts the body of this route into the audit log.
pub const RESEND_ROUTE: &str = "/v1/topics/{name}/records/dead-letters";

/// The offsets of a dead-letter topic that were not sent back yet. Needs the ACL READ on the topic and on the progress
/// group. Only on gateways.
#[utoipa::path(get, path = "/v1/topics/{name}/records/dead-letters", tag = "records",
    params(("name" = String, Path), DeadLetterQuery),
    responses((status = 200, body = WaitingLetters),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
        (status = 429, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub async fn list_dead_letters(
    State(shared): State<Arc<RecordRouteState>>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
    ApiQuery(query): ApiQuery<DeadLetterQuery>,
) -> Result<Json<WaitingLetters>, ApiError> {
    let letters = shared
        .admit(caller.clone(), FETCH_FROM_TOPIC, &name)
        .await?;
    let progress = ResendProgress::authorize(&letters, caller, query.group.as_deref())?;
    let partitions = Vec::from_iter(0..letters.topic.partitions.len() as i32);
    let done = progress.read_resume_offsets(&letters, &partitions).await?;
    let offsets = unsent_ranges(&letters, &progress, &done, &partitions).await?;
    let ranges = partitions.into_iter().zip(offsets);
    let ranges = ranges.filter(|(_, offsets)| !offsets.is_empty());
    Ok(Json(WaitingLetters {
        topic_id: letters.topic.topic_id.0.to_string(),
        progress_group: progress.group,
        ranges: Vec::from_iter(ranges.map(|(partition, offsets)| LetterRange {
            partition,
            start_offset: offsets.start,
            end_offset: offsets.end,
        })),
        progress: Vec::from_iter(
            done.into_iter()
                .map(|(partition, next_offset)| LetterProgress {
                    partition,
                    next_offset,
                }),
        ),
    }))
}

/// Sends some dead letters back to their topics. Needs the ACL READ on this topic and on the progress group, and READ
/// and WRITE on the topics that the letters name. Only on gateways.
#[utoipa::path(post, path = "/v1/topics/{name}/records/dead-letters", tag = "records", request_body = NewResend,
    params(("name" = String, Path)),
    responses((status = 200, body = ResentLetters),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
        (status = 429, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json"),
        (status = 504, body = Problem, content_type = "application/problem+json")))]
pub async fn resend_dead_letters(
    State(shared): State<Arc<RecordRouteState>>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
    uri: Uri,
    JsonBody(request): JsonBody<NewResend>,
) -> Result<Response, ApiError> {
    let letters = shared
        .admit(caller.clone(), FETCH_FROM_TOPIC, &name)
        .await?;
    letters.check_topic_id(request.topic_id.as_deref())?;
    check_partition_exists(&letters.topic, request.partition).map_err(ApiError::invalid_request)?;
    if !(0..=request.end_offset).contains(&request.start_offset) {
        return Err(ApiError::invalid_request(
            "start_offset must be from 0 to end_offset",
        ));
    }
    let progress = ResendProgress::authorize(&letters, caller.clone(), request.group.as_deref())?;
    let permit = acquire_permit(&letters.shared.resends).await?;
    // If the client disconnects, the progress of what was written must still be committed.
    let task = tokio::spawn(async move {
        let _permit = permit;
        let partitions = [request.partition];
        let done = progress.read_resume_offsets(&letters, &partitions).await?;
        let left = unsent_ranges(&letters, &progress, &done, &partitions).await?;
        let Range { start, end } = left[0];
        if request.end_offset > end {
            return Err(ApiError::invalid_request(format!(
                "end_offset is beyond the end of partition {}, which is {end}",
                request.partition
            )));
        }
        let offsets = start.max(request.start_offset)..request.end_offset;
        let step = step::run_resend_step(&letters, &progress, &caller, &request, offsets).await?;
        let resumed = done.values().any(|offset| *offset > request.start_offset);
        Ok(ResentLetters { resumed, ..step })
    });
    let stopped = |_| ApiError::internal("the step has stopped, and letters may have been sent");
    let step = task.await.map_err(stopped)??;
    let failure = step.error.as_ref().map(|error| {
        unknown_outcome_error(format!(
            "{error}; another attempt may send those a second time"
        ))
    });
    Ok(respond_with_results(step, failure, uri.path()))
}

/// The offsets after the progress `done`, for each of the partitions. The ends are read later than `done`, so a run at
/// another gateway cannot put the progress beyond them.
async fn unsent_ranges(
    letters: &AdmittedRequest,
    progress: &ResendProgress,
    done: &BTreeMap<i32, i64>,
    partitions: &[i32],
) -> Result<Vec<Range<i64>>, ApiError> {
    let reader = LeaderReader {
        admitted: letters,
        read_committed: true,
    };
    let starts = reader.list_offsets_or_fail(partitions, EARLIEST).await?;
    let ends = reader.list_offsets_or_fail(partitions, LATEST).await?;
    let range = |partition: &i32| {
        let (done, end) = (done.get(partition).copied().unwrap_or(0), ends[partition]);
        if done > end {
            let detail = format!(
                "the progress in partition {partition} is {done}, but its end is {end}; reset the group '{}'",
                progress.group
            );
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                "progress-beyond-end",
                "The progress is beyond the end",
                detail,
            ));
        }
        Ok(done.max(starts[partition]).min(end)..end)
    };
    partitions.iter().map(range).collect()
}
