//! The route that resets a group's offsets.
//!
//! Invariant: nothing is written until every partition has its new offset. Only the write is repeated after that, so a
//! shift is never applied twice. To set some offsets and remove others takes two writes, and an error of the second
//! says that the first is done.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::admin::ensure_offsets_topic;
use chronik_controller_core::broker_calls::{
    HIGH_WATERMARK, LOG_START, conflict_error, offsets_for_timestamp, retry_while_unavailable,
};
use chronik_controller_core::controller::ControllerHandle;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::IdQuery;
use chronik_security::unmatched::check_no_outer_blanks;
use chronik_types::id::TopicId;

use super::coordinator::{self, GroupAlteration};
use super::plan::{OffsetResetTarget, ResetLogOffsets, check_unchanged_since_preview};
use super::{
    CONSUMER, GroupPosition, NamedPartitionKey, SHARE, group_partitions_by_topic,
    has_members_error, require_group,
};
use crate::api::AdminApiState;
use crate::parameters::{ClientChosenId, parse_choice};

type ResetPlan = Vec<(TopicId, dto::ResetPartition)>;

/// Sets the offsets at which a group without members continues, or copies them from another group.
#[utoipa::path(post, path = "/v1/groups/{group_id}/reset", tag = "groups",
    params(("group_id" = String, Path, description = "Group id"), IdQuery), request_body = dto::NewOffsetReset,
    responses((status = 200, body = dto::OffsetReset)))]
pub async fn reset_group(
    State(api): State<AdminApiState>,
    ClientChosenId(id): ClientChosenId,
    JsonBody(body): JsonBody<dto::NewOffsetReset>,
) -> Result<Json<dto::OffsetReset>, ApiError> {
    let source = match &body.from_group {
        Some(other) => Some(require_group(&api, other).await?.positions),
        None => None,
    };
    let target = OffsetResetTarget::from_request(&body, source)?;
    let create = parse_choice("create", body.create.as_deref(), &[CONSUMER, SHARE])?;
    let (is_share_group, member_count, positions) =
        match coordinator::find_group(&api.controller, &id).await? {
            Some(group) => (
                group.details.group_type == SHARE,
                group.details.members.len(),
                group.positions,
            ),
            None if create.is_some() => {
                check_no_outer_blanks("group", &id)
                    .map_err(|why| ApiError::invalid_request(why.to_string()))?;
                (create == Some(SHARE), 0, BTreeMap::new())
            }
            None => {
                return Err(ApiError::not_found(format!(
                    "there is no group '{id}'; a new one needs --create (REST: create)"
                )));
            }
        };
    if create.is_some_and(|requested| (requested == SHARE) != is_share_group) {
        return Err(conflict_error(format!(
            "group '{id}' exists with another type"
        )));
    }
    if member_count > 0 && !body.dry_run {
        return Err(has_members_error(&id));
    }
    let plan = retry_while_unavailable(|| {
        plan_reset(&api.controller, &target, body.topics.as_deref(), &positions)
    })
    .await?;
    check_unchanged_since_preview(body.offsets.as_deref().unwrap_or_default(), &plan)?;
    if !body.dry_run {
        ensure_offsets_topic(&api.controller).await?;
        let write = |alteration| coordinator::alter_group(&api.controller, &id, alteration);
        write_in_turn(to_alterations(&plan, is_share_group), write).await?;
    }
    let with_id = |(topic_id, partition): (TopicId, dto::ResetPartition)| dto::ResetPartition {
        topic_id: Some(topic_id.0),
        ..partition
    };
    Ok(Json(dto::OffsetReset {
        executed: !body.dry_run,
        member_count,
        partitions: plan.into_iter().map(with_id).collect(),
    }))
}

async fn plan_reset(
    controller: &ControllerHandle,
    target: &OffsetResetTarget,
    topics: Option<&[dto::TopicSelection]>,
    positions: &BTreeMap<NamedPartitionKey, GroupPosition>,
) -> Result<ResetPlan, ApiError> {
    let image = controller.image();
    let selection = target.select_partitions(&image, topics, positions)?;
    let partitions = Vec::from_iter(selection.values().map(|one| one.partition));
    let at = |timestamp| offsets_for_timestamp(controller, &image, &partitions, timestamp);
    let (start_offsets, end_offsets) = tokio::join!(at(LOG_START), at(HIGH_WATERMARK));
    // Read after the end offsets: otherwise a record that is written between the two calls would be skipped.
    let times = match target {
        OffsetResetTarget::Time(time_ms) => Some(at(*time_ms).await),
        _ => None,
    };
    let log = |id| {
        let at_time = match &times {
            Some(times) => Some(*times.get(&id)?).filter(|offset| *offset >= 0),
            None => None,
        };
        Some(ResetLogOffsets {
            start: *start_offsets.get(&id)?,
            end: *end_offsets.get(&id)?,
            at_time,
        })
    };
    let planned = selection.iter().map(|(key, selected)| {
        let (topic, index) = key;
        let log = log(selected.partition.raft_group_id).ok_or_else(|| {
            ApiError::unavailable(format!("no leader reports the offsets of {topic}-{index}"))
        })?;
        let old_offset = positions.get(key).and_then(|position| position.offset);
        Ok((
            selected.topic_id,
            target.compute_reset(key, old_offset, log)?,
        ))
    });
    planned.collect()
}

async fn write_in_turn<F: Future<Output = Result<(), ApiError>>>(
    alterations: Vec<GroupAlteration>,
    write: impl Fn(GroupAlteration) -> F,
) -> Result<(), ApiError> {
    for (index, alteration) in alterations.into_iter().enumerate() {
        write(alteration).await.map_err(|mut error| {
            if index > 0 {
                let cause = &error.0.detail;
                error.0.detail = format!(
                    "the new offsets are stored, but the removal of the others failed: {cause}"
                );
            }
            error
        })?;
    }
    Ok(())
}

/// At most two. The second removes offsets.
fn to_alterations(plan: &ResetPlan, is_share_group: bool) -> Vec<GroupAlteration> {
    if is_share_group {
        // For the coordinator too, -1 means that the group has not read the partition.
        let offsets = plan.iter().map(|(topic_id, one)| v1::ShareOffset {
            topic_id: uuid_bytes(topic_id.0),
            partition: one.partition,
            start_offset: one.new_offset,
            ..Default::default()
        });
        return vec![GroupAlteration::SetShareOffsets(offsets.collect())];
    }
    let (cleared, set): (Vec<_>, Vec<_>) = plan
        .iter()
        .partition(|(_, one)| one.new_offset == dto::NewGroupOffset::NO_OFFSET);
    let offsets = set.iter().map(|(topic_id, one)| v1::OffsetToCommit {
        topic_id: uuid_bytes(topic_id.0),
        topic: one.topic.clone(),
        partition: one.partition,
        offset: one.new_offset,
        leader_epoch: -1,
        metadata: String::new(),
    });
    let deleted = group_partitions_by_topic(
        cleared
            .iter()
            .filter(|(_, one)| one.old_offset.is_some())
            .map(|(_, one)| (one.topic.clone(), one.partition)),
    );
    let mut alterations = Vec::new();
    if !set.is_empty() {
        alterations.push(GroupAlteration::SetOffsets(offsets.collect()));
    }
    if !deleted.is_empty() {
        alterations.push(GroupAlteration::DeleteOffsets(deleted));
    }
    alterations
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn an_error_says_whether_the_new_offsets_are_stored() {
        let error_of = |refuses_both: bool| {
            let alterations = vec![
                GroupAlteration::SetOffsets(Vec::new()),
                GroupAlteration::DeleteOffsets(Vec::new()),
            ];
            let write = |alteration: GroupAlteration| {
                ready(match alteration {
                    GroupAlteration::SetOffsets(_) if !refuses_both => Ok(()),
                    _ => Err(conflict_error("it has members")),
                })
            };
            let outcome = write_in_turn(alterations, write).now_or_never().unwrap();
            outcome.unwrap_err().0.detail
        };
        assert_eq!(error_of(true), "it has members");
        assert_eq!(
            error_of(false),
            "the new offsets are stored, but the removal of the others failed: it has members"
        );
    }
}
