//! Searches for a consumer group: the offsets at which they start, and the route that commits their position.
//!
//! Invariant: a commit names no member, so the coordinator refuses it while the group has any.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use chronik_proto::v1::{self, GroupError};
use chronik_rest::Caller;
use chronik_rest::error::{ApiError, JsonBody, PathOf};
use chronik_rest_types::{NewRecordCommit, Problem, RecordSearch};
use chronik_types::cluster_image::Topic;

use super::cursor::Cursor;
use super::scan::Scan;
use super::{Records, context};
use crate::authorization::needs::offset_commit::{READ_GROUP, READ_TOPIC};
use crate::authorization::needs::offset_fetch::DESCRIBE_GROUP;
use crate::error::{ErrorCode, group_error};
use crate::handlers::coordinator::{self, CALL_TIMEOUT};
use crate::services::Context;

/// Commits the position of a search with `group`. Needs the ACL READ on the topic and the group. Only on gateways.
#[utoipa::path(post, path = "/v1/topics/{name}/records/commit", tag = "records", request_body = NewRecordCommit,
    params(("name" = String, Path)),
    responses((status = 204),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
        (status = 429, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn commit_records(
    State(shared): State<Arc<Records>>,
    Extension(caller): Extension<Caller>,
    PathOf(name): PathOf<String>,
    JsonBody(request): JsonBody<NewRecordCommit>,
) -> Result<StatusCode, ApiError> {
    let context = context(&shared.services, caller.clone());
    let admitted = shared.admit(caller, READ_TOPIC, &name).await?;
    let search = RecordSearch {
        cursor: Some(request.cursor),
        ..RecordSearch::default()
    };
    let cursor = Cursor::of(&search, &admitted.topic).map_err(ApiError::invalid_request)?;
    let group = cursor
        .group
        .ok_or_else(|| ApiError::invalid_request("the cursor is of a search without a group"))?;
    authorize(&context, &group)?;
    let mut offsets = Vec::new();
    for (partition, left) in cursor.left {
        offsets.extend(left.map(|left| v1::OffsetToCommit {
            topic_id: chronik_proto::uuid_bytes(admitted.topic.topic_id.0),
            topic: name.clone(),
            partition,
            offset: left.start,
            leader_epoch: -1,
            metadata: String::new(),
        }));
    }
    if !offsets.is_empty() {
        commit(&context, &group, offsets)
            .await
            .map_err(|code| failure(code, &group))?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// The committed offsets of those partitions that have one. Empty for a search without a group.
pub async fn offsets(
    context: &Context,
    topic: &Topic,
    scan: &mut Scan,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>, ApiError> {
    let mut offsets = BTreeMap::new();
    let Some(group) = scan.cursor.group.clone().filter(|_| !partitions.is_empty()) else {
        return Ok(offsets);
    };
    authorize(context, &group)?;
    let wanted = v1::TopicPartitions {
        topic: topic.name.to_string(),
        partitions: partitions.to_vec(),
    };
    let found = fetch(context, &group, wanted).await;
    for one in found.map_err(|code| failure(code, &group))? {
        if one.unstable {
            let detail = "an open transaction may replace the group's offset".to_owned();
            scan.fail(one.partition, detail, true);
        } else if one.offset >= 0 {
            offsets.insert(one.partition, one.offset);
        }
    }
    Ok(offsets)
}

fn authorize(context: &Context, group: &str) -> Result<(), ApiError> {
    for need in [READ_GROUP, DESCRIBE_GROUP] {
        if context.authorize(need, group).is_err() {
            let (user, operation) = (context.principal.as_str(), need.right().operation.name());
            return Err(ApiError::forbidden(format!(
                "ACLs do not give {user} the right {operation} on the group '{group}'"
            )));
        }
    }
    Ok(())
}

async fn fetch(
    context: &Context,
    group: &str,
    wanted: v1::TopicPartitions,
) -> Result<Vec<v1::CommittedOffset>, ErrorCode> {
    // This may be the cluster's first group. Kafka clients get the topic through FindCoordinator.
    let ensured = context.services.ensure_offsets_topic().await;
    ensured.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let error_of = |answer: &v1::FetchOffsetsResponse| {
        let first = answer.groups.first();
        first.map_or(GroupError::NotCoordinator, v1::GroupOffsets::error)
    };
    let answer = coordinator::ask(
        &context.services,
        group,
        CALL_TIMEOUT,
        |mut client, raft_group_id| {
            let request = v1::FetchOffsetsRequest {
                groups: vec![v1::GroupOffsetsRequest {
                    raft_group_id,
                    consumer_group: group.to_owned(),
                    member_id: None,
                    member_epoch: -1,
                    all_topics: false,
                    topics: vec![wanted.clone()],
                }],
                require_stable: true,
                knows_unstable: true,
            };
            async move { client.fetch_offsets(request).await }
        },
        error_of,
    )
    .await?;
    match error_of(&answer) {
        GroupError::None => Ok(answer
            .groups
            .into_iter()
            .flat_map(|one| one.offsets)
            .collect()),
        error => Err(group_error(error)),
    }
}

async fn commit(
    context: &Context,
    group: &str,
    offsets: Vec<v1::OffsetToCommit>,
) -> Result<(), ErrorCode> {
    let error_of = |answer: &v1::CommitOffsetsResponse| {
        let mut errors = answer.results.iter().map(v1::OffsetCommitResult::error);
        let first = errors.find(|error| *error != GroupError::None);
        first.unwrap_or(GroupError::None)
    };
    let answer = coordinator::ask(
        &context.services,
        group,
        CALL_TIMEOUT,
        |mut client, raft_group_id| {
            let request = v1::CommitOffsetsRequest {
                raft_group_id,
                consumer_group: group.to_owned(),
                generation: -1,
                member_id: String::new(),
                group_instance_id: None,
                offsets: offsets.clone(),
                retention_ms: -1,
                knows_member_epochs: true,
                keeps_present: false,
            };
            async move { client.commit_offsets(request).await }
        },
        error_of,
    )
    .await?;
    match error_of(&answer) {
        GroupError::None if answer.results.len() == offsets.len() => Ok(()),
        GroupError::None => Err(ErrorCode::RequestTimedOut),
        error => Err(group_error(error)),
    }
}

fn failure(code: ErrorCode, group: &str) -> ApiError {
    match code {
        ErrorCode::UnknownMemberId => ApiError::new(
            StatusCode::CONFLICT,
            "group-not-empty",
            "The group has members",
            format!("the group '{group}' has members; stop them, or use another group"),
        ),
        // To repeat a commit does no harm, even if it was stored.
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::RequestTimedOut => ApiError::unavailable(format!(
            "the coordinator of the group '{group}' has not answered"
        )),
        _ => ApiError::invalid_request(format!(
            "the coordinator refuses '{group}' as a consumer group: {code:?}"
        )),
    }
}
