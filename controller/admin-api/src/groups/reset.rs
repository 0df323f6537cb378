//! The route that resets a group's offsets.
//!
//! Invariant: nothing is written until every partition has its new offset. Only the write is repeated after that, so a
//! shift is never applied twice.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::admin::ensure_offsets_topic;
use chronik_controller_core::broker_calls::{
    HIGH_WATERMARK, LOG_START, conflict, offsets_at, retried,
};
use chronik_controller_core::controller::Controller;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::IdQuery;
use chronik_types::id::TopicId;

use super::coordinator::{self, Change};
use super::plan::{Log, Target};
use super::{CONSUMER, Key, Position, SHARE, existing, has_members};
use crate::api::Api;
use crate::parameters::{AnyId, one_of};

type Plan = Vec<(TopicId, dto::ResetPartition)>;

/// Sets the offsets at which a group without members continues, or copies them from another group.
#[utoipa::path(post, path = "/v1/groups/{group_id}/reset", tag = "groups",
    params(("group_id" = String, Path, description = "Group id"), IdQuery), request_body = dto::NewOffsetReset,
    responses((status = 200, body = dto::OffsetReset)))]
pub async fn reset_group(
    State(api): State<Api>,
    AnyId(id): AnyId,
    JsonBody(body): JsonBody<dto::NewOffsetReset>,
) -> Result<Json<dto::OffsetReset>, ApiError> {
    let source = match &body.from_group {
        Some(other) => Some(existing(&api, other).await?.positions),
        None => None,
    };
    let target = Target::of(&body, source)?;
    let create = one_of("create", body.create.as_deref(), &[CONSUMER, SHARE])?;
    let (is_share_group, member_count, positions) =
        match coordinator::find(&api.controller, &id).await? {
            Some(group) => (
                group.details.group_type == SHARE,
                group.details.members.len(),
                group.positions,
            ),
            None if create.is_some() => (create == Some(SHARE), 0, BTreeMap::new()),
            None => {
                return Err(ApiError::not_found(format!(
                    "there is no group '{id}'; a new one needs --create (REST: create)"
                )));
            }
        };
    if create.is_some_and(|wanted| (wanted == SHARE) != is_share_group) {
        return Err(conflict(format!("group '{id}' exists with another type")));
    }
    if member_count > 0 && !body.dry_run {
        return Err(has_members(&id));
    }
    let plan =
        retried(|| plan(&api.controller, &target, body.topics.as_deref(), &positions)).await?;
    if !body.dry_run {
        ensure_offsets_topic(&api.controller).await?;
        coordinator::change(&api.controller, &id, change(&plan, is_share_group)).await?;
    }
    Ok(Json(dto::OffsetReset {
        executed: !body.dry_run,
        member_count,
        partitions: plan.into_iter().map(|(_, partition)| partition).collect(),
    }))
}

async fn plan(
    controller: &Controller,
    target: &Target,
    topics: Option<&[dto::TopicSelection]>,
    positions: &BTreeMap<Key, Position>,
) -> Result<Plan, ApiError> {
    let image = controller.image();
    let selection = target.selection(&image, topics, positions)?;
    let partitions = Vec::from_iter(selection.values().map(|one| one.partition));
    let at = |timestamp| offsets_at(controller, &image, &partitions, timestamp);
    let (starts, ends) = tokio::join!(at(LOG_START), at(HIGH_WATERMARK));
    // After the ends: otherwise a record that is written between the two calls would be skipped.
    let times = match target {
        Target::Time(time_ms) => Some(at(*time_ms).await),
        _ => None,
    };
    let log = |id| {
        let at_time = match &times {
            Some(times) => Some(*times.get(&id)?).filter(|offset| *offset >= 0),
            None => None,
        };
        Some(Log {
            start: *starts.get(&id)?,
            end: *ends.get(&id)?,
            at_time,
        })
    };
    let planned = selection.iter().map(|(key, selected)| {
        let (topic, index) = key;
        let log = log(selected.partition.raft_group_id).ok_or_else(|| {
            ApiError::unavailable(format!("no leader reports the offsets of {topic}-{index}"))
        })?;
        let old_offset = positions.get(key).and_then(|position| position.offset);
        Ok((selected.topic_id, target.apply(key, old_offset, log)?))
    });
    planned.collect()
}

fn change(plan: &Plan, is_share_group: bool) -> Change {
    if is_share_group {
        let offsets = plan.iter().map(|(topic_id, one)| v1::ShareOffset {
            topic_id: uuid_bytes(topic_id.0),
            partition: one.partition,
            start_offset: one.new_offset,
            ..Default::default()
        });
        return Change::SetShareOffsets(offsets.collect());
    }
    let offsets = plan.iter().map(|(topic_id, one)| v1::OffsetToCommit {
        topic_id: uuid_bytes(topic_id.0),
        topic: one.topic.clone(),
        partition: one.partition,
        offset: one.new_offset,
        leader_epoch: -1,
        metadata: String::new(),
    });
    Change::SetOffsets(offsets.collect())
}
