//! The route that deletes the oldest records of partitions.
//!
//! Invariant: an error without `partitions` means that nothing was deleted. A partition has no error only if its leader
//! has confirmed that the new start offset is committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use chronik_gateway_core::feature::check_deletable;
use chronik_gateway_core::feature::rights::DELETE_FROM_TOPIC;
use chronik_gateway_core::{ErrorCode, PartitionRequest};
use chronik_proto::v1;
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiPath, JsonBody};
use chronik_rest_types::{DeletedRange, DeletedRecords, PartitionCut, Problem, RecordDeletion};
use chronik_types::cluster_image::{ClusterImage, Topic};

use crate::admission::{AdmittedRequest, RecordRouteState, check_partition_exists};
use crate::partial_failure::{respond_with_results, unknown_outcome_error};
use crate::reader::{EARLIEST, LATEST, LeaderReader};

/// The guard puts the body of this route into the audit log.
pub const DELETION_ROUTE: &str = "/v1/topics/{name}/records/delete";
/// How long a leader waits for the commit.
const COMMIT_WAIT: Duration = Duration::from_secs(10);

/// Deletes the records below an offset, for good. Needs the ACL DELETE on the topic. Only on gateways.
#[utoipa::path(post, path = "/v1/topics/{name}/records/delete", tag = "records", request_body = RecordDeletion,
    params(("name" = String, Path)),
    responses((status = 200, body = DeletedRecords),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 422, body = Problem, content_type = "application/problem+json"),
        (status = 429, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json"),
        (status = 504, body = Problem, content_type = "application/problem+json")))]
pub async fn delete_records(
    State(shared): State<Arc<RecordRouteState>>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
    uri: Uri,
    JsonBody(request): JsonBody<RecordDeletion>,
) -> Result<Response, ApiError> {
    let admitted = shared.admit(caller, DELETE_FROM_TOPIC, &name).await?;
    admitted.check_topic_id(request.topic_id.as_deref())?;
    let image = admitted.shared.gateway.image();
    let cuts = requested_deletion_offsets(&request.partitions, &admitted.topic, &image)
        .map_err(ApiError::invalid_request)?;
    let is_for_all = request.partitions.iter().any(|cut| cut.partition.is_none());
    let mut partitions = plan_deletion(&admitted, &cuts, is_for_all).await?;
    if !request.validate_only {
        delete_ranges(&admitted, &mut partitions).await;
    }
    let failure = unconfirmed_deletion_error(&partitions);
    let deleted = DeletedRecords {
        topic_id: Some(admitted.topic.topic_id.0.to_string()),
        partitions,
    };
    Ok(respond_with_results(deleted, failure, uri.path()))
}

fn unconfirmed_deletion_error(ranges: &[DeletedRange]) -> Option<ApiError> {
    let describe = |range: &DeletedRange| {
        Some(format!(
            "partition {}: {}",
            range.partition,
            range.error.as_ref()?
        ))
    };
    let failures = Vec::from_iter(ranges.iter().filter_map(describe));
    (!failures.is_empty()).then(|| {
        unknown_outcome_error(format!(
            "records may have been deleted, but the deletion is not confirmed in {}",
            failures.join("; ")
        ))
    })
}

/// The requested offset, by partition.
fn requested_deletion_offsets(
    requested: &[PartitionCut],
    topic: &Topic,
    image: &ClusterImage,
) -> Result<BTreeMap<i32, i64>, String> {
    let (name, mut cuts) = (&topic.name, BTreeMap::new());
    for cut in requested {
        if cut.before_offset < LATEST {
            return Err("before_offset must be 0 or more, or -1 for the end".to_owned());
        }
        let (first, last) = cut
            .partition
            .map_or((0, topic.partitions.len() as i32 - 1), |one| (one, one));
        for index in first..=last {
            check_partition_exists(topic, index)?;
            check_deletable(image, topic, index).map_err(|code| match code {
                ErrorCode::PolicyViolation => {
                    format!("the cleanup.policy of the topic '{name}' lacks delete")
                }
                _ => format!("only Chronik itself deletes from the topic '{name}'"),
            })?;
            if cuts.insert(index, cut.before_offset).is_some() {
                return Err(format!("partition {index} is given twice"));
            }
        }
    }
    if cuts.is_empty() {
        return Err("partitions must have at least one entry".to_owned());
    }
    Ok(cuts)
}

async fn plan_deletion(
    admitted: &AdmittedRequest,
    cuts: &BTreeMap<i32, i64>,
    is_for_all: bool,
) -> Result<Vec<DeletedRange>, ApiError> {
    let reader = LeaderReader {
        admitted,
        read_committed: false,
    };
    let indexes = Vec::from_iter(cuts.keys().copied());
    let starts = reader.list_offsets_or_fail(&indexes, EARLIEST).await?;
    let ends = reader.list_offsets_or_fail(&indexes, LATEST).await?;
    // Partitions differ in length, so only an offset that none of them has reached is a mistake.
    let longest = ends.values().copied().max().unwrap_or(0);
    let mut ranges = Vec::new();
    for (&partition, &before) in cuts {
        let (start, end) = (starts[&partition], ends[&partition]);
        if before > end && (!is_for_all || end == longest) {
            return Err(ApiError::invalid_request(format!(
                "offset {before} is beyond the end of partition {partition}, which is {end}"
            )));
        }
        ranges.push(DeletedRange {
            partition,
            old_start_offset: start,
            start_offset: start.max(if before == LATEST {
                end
            } else {
                before.min(end)
            }),
            end_offset: end,
            error: None,
        });
    }
    Ok(ranges)
}

async fn delete_ranges(admitted: &AdmittedRequest, ranges: &mut [DeletedRange]) {
    let (mut sent, mut requests) = (Vec::new(), Vec::new());
    for range in ranges
        .iter_mut()
        .filter(|range| range.start_offset > range.old_start_offset)
    {
        let Some(partition) = admitted.current_partition(range.partition) else {
            range.error = Some("the topic was deleted".to_owned());
            continue;
        };
        let raft_group_id = partition.raft_group_id.0;
        let request = v1::PartitionDeleteRecords {
            raft_group_id,
            before_offset: range.start_offset,
        };
        requests.push(PartitionRequest { partition, request });
        sent.push((raft_group_id, range));
    }
    let RecordRouteState {
        gateway, metrics, ..
    } = &*admitted.shared;
    let mut responses = gateway
        .delete_records(&requests, COMMIT_WAIT.as_millis() as u32)
        .await;
    let mut report = v1::ReportRecordDeletionRequest {
        topic_id: chronik_proto::uuid_bytes(admitted.topic.topic_id.0),
        partition_count: 0,
        offset_count: 0,
    };
    for (raft_group_id, range) in sent {
        match responses.remove(&raft_group_id) {
            Some(Ok(result)) if result.error == 0 => {
                range.start_offset = result.log_start_offset;
                let count = (range.start_offset - range.old_start_offset).max(0);
                metrics.deleted_offsets.inc_by(count as u64);
                report.partition_count += 1;
                report.offset_count += count as u64;
            }
            Some(Ok(result)) => range.error = Some(result.error_message),
            Some(Err(error)) => range.error = Some(error.to_string()),
            None => range.error = Some("it has no leader".to_owned()),
        }
    }
    if report.offset_count > 0 {
        gateway.report_record_deletion(report).await;
    }
}
