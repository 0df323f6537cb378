//! Routes for one group. They ask its coordinator and the leaders of its partitions, so they are always up to date.

mod assignment;
pub mod configs;
mod coordinator;
mod plan;
mod progress;
pub mod reset;

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use chronik_controller_core::broker_calls::conflict_error;
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{GroupDeletionQuery, IdQuery};

use crate::api::AdminApiState;
use crate::parameters::{ClientChosenId, changed_error};
use crate::visible::hidden_resource_error;
use crate::visible::resources_visible_to;
use coordinator::GroupAlteration;

const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";
const SHARE: &str = "share";

/// Topic and partition.
type NamedPartitionKey = (String, i32);

/// A group as its coordinator has it.
struct FetchedGroup {
    /// Without `lag` and `partitions`.
    details: dto::GroupDetails,
    positions: BTreeMap<NamedPartitionKey, GroupPosition>,
}

#[derive(Debug, Clone, Copy, Default)]
struct GroupPosition {
    /// `None` if a share group has the partition, but has not read it yet.
    offset: Option<i64>,
    /// Offsets after it that a share group has finished.
    finished_count: u64,
}

impl FetchedGroup {
    /// Marks the lag as incomplete if that removes anything.
    fn keep_topics(&mut self, is_kept: impl Fn(&str) -> bool) {
        let mut has_removed = false;
        let mut keep = |topic: &str| {
            let keeps = is_kept(topic);
            has_removed |= !keeps;
            keeps
        };
        self.positions.retain(|(topic, _), _| keep(topic));
        for member in &mut self.details.members {
            for topics in member
                .assignment
                .iter_mut()
                .chain(&mut member.target_assignment)
            {
                topics.retain(|one| keep(&one.topic));
            }
        }
        self.details.lag_incomplete |= has_removed;
    }
}

/// One group of any type, with its members, offsets and lag. Without a role: as far as ACLs let the user describe it.
#[utoipa::path(get, path = "/v1/groups/{group_id}", tag = "groups",
    params(("group_id" = String, Path, description = "Group id"), IdQuery),
    responses((status = 200, body = dto::GroupDetails)))]
pub async fn describe_group(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    ClientChosenId(id): ClientChosenId,
) -> Result<Json<dto::GroupDetails>, ApiError> {
    let visible = resources_visible_to(&api, caller).await?;
    if !visible.includes_group(&id) {
        return Err(hidden_resource_error("group", &id));
    }
    let mut group = require_group(&api, &id).await?;
    group.keep_topics(|name| visible.includes_topic(name));
    Ok(Json(
        progress::describe_group_progress(&api.controller, group).await,
    ))
}

/// Deletes a group that has no members, and its offsets.
#[utoipa::path(delete, path = "/v1/groups/{group_id}", tag = "groups",
    params(("group_id" = String, Path, description = "Group id"), IdQuery, GroupDeletionQuery),
    responses((status = 204)))]
pub async fn delete_group(
    State(api): State<AdminApiState>,
    ClientChosenId(id): ClientChosenId,
    ApiQuery(query): ApiQuery<GroupDeletionQuery>,
) -> Result<StatusCode, ApiError> {
    let group = require_group(&api, &id).await?;
    if let Some(planned) = query.offset_count {
        // As in the group's description, which leaves out partitions that no longer exist.
        let image = api.controller.image();
        let present = group.positions.iter().filter(|((topic, index), position)| {
            let topic = image.topic_by_name(topic);
            position.offset.is_some()
                && topic.is_some_and(|topic| topic.partition((*index).into()).is_some())
        });
        let present = present.count();
        if present != planned {
            return Err(changed_error(format!(
                "the group's number of offsets has changed from {planned} to {present} since the deletion was planned"
            )));
        }
    }
    coordinator::alter_group(&api.controller, &id, GroupAlteration::Delete).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Deletes a group's offsets in topics to which no member subscribes.
#[utoipa::path(post, path = "/v1/groups/{group_id}/offsets/delete", tag = "groups",
    params(("group_id" = String, Path, description = "Group id"), IdQuery), request_body = dto::OffsetDeletion,
    responses((status = 200, body = dto::DeletedOffsets)))]
pub async fn delete_group_offsets(
    State(api): State<AdminApiState>,
    ClientChosenId(id): ClientChosenId,
    JsonBody(body): JsonBody<dto::OffsetDeletion>,
) -> Result<Json<dto::DeletedOffsets>, ApiError> {
    let group = require_group(&api, &id).await?;
    let is_share_group = group.details.group_type == SHARE;
    if is_share_group && body.topics.iter().any(|one| one.partitions.is_some()) {
        return Err(ApiError::invalid_request(
            "a share group's offsets can only be deleted for whole topics",
        ));
    }
    let image = api.controller.image();
    let mut selected = plan::select_topics(&image, &body.topics)?;
    selected.retain(|key, _| group.positions.contains_key(key));
    if selected.is_empty() {
        return Err(ApiError::not_found(format!(
            "group '{id}' has no offsets in these partitions"
        )));
    }
    let topics = group_partitions_by_topic(selected.keys().cloned());
    let change = if is_share_group {
        GroupAlteration::DeleteShareOffsets(selected.values().map(|one| one.topic_id).collect())
    } else {
        GroupAlteration::DeleteOffsets(topics.clone())
    };
    coordinator::alter_group(&api.controller, &id, change).await?;
    Ok(Json(dto::DeletedOffsets { topics }))
}

async fn require_group(api: &AdminApiState, id: &str) -> Result<FetchedGroup, ApiError> {
    let group = coordinator::find_group(&api.controller, id).await?;
    group.ok_or_else(|| ApiError::not_found(format!("there is no group '{id}'")))
}

fn has_members_error(id: &str) -> ApiError {
    conflict_error(format!("group '{id}' has members: stop them first"))
}

fn group_partitions_by_topic(
    keys: impl Iterator<Item = NamedPartitionKey>,
) -> Vec<dto::TopicPartitions> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (topic, partition) in keys {
        topics.entry(topic).or_default().push(partition);
    }
    topics
        .into_iter()
        .map(|(topic, partitions)| dto::TopicPartitions { topic, partitions })
        .collect()
}
