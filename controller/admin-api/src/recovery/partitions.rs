//! Routes that continue partitions which have lost the majority of their replicas, or whose logs are behind the bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::holdings::fetch_holdings;
use chronik_controller_core::rpc::decisions::DecisionsRpc;
use chronik_controller_metadata::command::decision::{OperatorDecision, PartitionRecovery};
use chronik_controller_metadata::recovery::partitions::{
    UploadedLog, can_elect_without_recovery, plan_partition_recovery,
};
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types::{
    NewPartitionRecoveries, PartitionRecoveries, PartitionRecoveriesQuery, PartitionState,
    PlannedRecovery, Problem,
};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{PartitionIndex, TopicId};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use futures::future::OptionFuture;
use futures::{StreamExt, stream};

use super::{PLAN_TIMEOUT, conflict_error, offsets, raw_broker_ids};
use crate::api::AdminApiState;
use crate::broker_reports::BrokerReports;
use crate::parameters::check_same_topic;

/// Reads from the remote storage at the same time.
const PARALLEL_READS_MAX: usize = 16;
/// How long a recovery waits for the new leaders and the offsets of groups.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// For each partition that is offline or behind the bucket, where it would continue from and what would be lost.
/// Changes nothing.
#[utoipa::path(get, path = "/v1/recovery/partitions", tag = "recovery", params(PartitionRecoveriesQuery),
    responses((status = 200, body = PartitionRecoveries),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn plan_partition_recoveries(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<PartitionRecoveriesQuery>,
) -> Result<Json<PartitionRecoveries>, ApiError> {
    let skips_offsets = query.skip_offsets.unwrap_or_default();
    Ok(Json(build_recovery_plan(&api, skips_offsets).await?.0))
}

/// Continues partitions that are offline or behind the bucket from their most complete copy, and waits for their
/// leaders.
#[utoipa::path(post, path = "/v1/recovery/partitions", tag = "recovery", request_body = NewPartitionRecoveries,
    responses((status = 200, body = PartitionRecoveries)))]
pub async fn recover_partitions(
    State(api): State<AdminApiState>,
    JsonBody(requested): JsonBody<NewPartitionRecoveries>,
) -> Result<Json<PartitionRecoveries>, ApiError> {
    let skips_offsets = requested.skip_offsets;
    let (mut response, planned) = build_recovery_plan(&api, skips_offsets).await?;
    let mut plans = BTreeMap::new();
    for (plan, recovery) in response.partitions.drain(..).zip(planned) {
        plans.insert((plan.topic.clone(), plan.partition), (plan, recovery));
    }
    let mut recoveries = Vec::new();
    for requested in requested.partitions {
        let name = format!("{:.249}-{}", requested.topic, requested.partition);
        let Some((plan, recovery)) = plans.remove(&(requested.topic, requested.partition)) else {
            return Err(conflict_error(format!(
                "{name} is not an offline partition, or is named twice"
            )));
        };
        check_same_topic(&name, recovery.at.topic_id, requested.topic_id.map(TopicId))?;
        if let Some(obstacle) = plan.obstacle {
            return Err(conflict_error(format!("{name}: {obstacle}")));
        }
        if plan.end_offset < requested.end_offset {
            return Err(conflict_error(format!(
                "{name} would end at offset {}, not {}",
                plan.end_offset, requested.end_offset
            )));
        }
        if requested.has_saved_offsets && plan.saved_offsets.is_none() {
            let cause = offsets::why_not_restored(plan.backup_error.as_deref(), skips_offsets);
            return Err(conflict_error(format!(
                "{name} would not get the offsets of the plan: {cause}"
            )));
        }
        if !plan.waits_for_offsets {
            recoveries.push(recovery);
        }
        response.partitions.push(plan);
    }
    DecisionsRpc(api.controller.clone())
        .submit(&OperatorDecision::RecoverPartitions(recoveries.clone()))
        .await?;
    for plan in response
        .partitions
        .iter()
        .filter(|plan| !plan.waits_for_offsets)
    {
        let partition = format!("{}-{}", plan.topic, plan.partition);
        tracing::warn!(
            partition,
            source = plan.source,
            end_offset = plan.end_offset,
            "partition recovered by an operator: later records are given up"
        );
    }
    offsets::abandon_offset_restores(&api.controller, &response.partitions).await?;
    let restores = offsets::unblocked_restores(&response.partitions);
    wait_until_serving(&api.controller, &recoveries, &restores).await?;
    Ok(Json(response))
}

async fn wait_until_serving(
    controller: &ControllerHandle,
    recoveries: &[PartitionRecovery],
    restores: &[PartitionIndex],
) -> Result<(), ApiError> {
    let is_led = |image: &ClusterImage, recovery: &PartitionRecovery| {
        let partition = image
            .topic(recovery.at.topic_id)
            .and_then(|topic| topic.partition(recovery.at.partition));
        partition.is_none_or(|partition| partition.leader_epoch > recovery.leader_epoch)
    };
    let mut images = controller.feed().subscribe();
    let serving = images.wait_for(|image| {
        let restoring = &image.facts.restoring_offsets;
        recoveries.iter().all(|one| is_led(image, one))
            && !restores.iter().any(|index| restoring.contains_key(index))
    });
    if matches!(
        tokio::time::timeout(LEADER_TIMEOUT, serving).await,
        Ok(Ok(_))
    ) {
        return Ok(());
    }
    let image = controller.image();
    let rest = match recoveries.iter().all(|one| is_led(&image, one)) {
        true => "groups still wait for their offsets: `chronik cluster health` shows why",
        false => "some partitions have no leader yet",
    };
    Err(ApiError(Problem {
        detail: format!("the recovery is recorded, but {rest}"),
        ..ApiError::not_yet_in_effect().0
    }))
}

/// The plan, and the decision for each of its partitions, in the same order.
async fn build_recovery_plan(
    api: &AdminApiState,
    skips_offsets: bool,
) -> Result<(PartitionRecoveries, Vec<PartitionRecovery>), ApiError> {
    let (controller, remote) = (&api.controller, api.remote_storage());
    let behind = OptionFuture::from(remote.map(|remote| remote.partitions_behind_remote()));
    let (broker_reports, behind) = tokio::join!(BrokerReports::fetch(controller), behind);
    let behind = behind.unwrap_or_default();
    let image = broker_reports.image.clone();
    let (mut listed, mut groups, mut reads) = (Vec::new(), Vec::new(), Vec::new());
    for topic in image.topics.values() {
        for partition in &topic.partitions {
            let is_lost =
                broker_reports.is_partition_in_state(topic, partition, PartitionState::Offline)
                    || behind.contains_key(&partition.raft_group_id);
            let is_restoring = *topic.name == *CONSUMER_OFFSETS
                && image
                    .facts
                    .restoring_offsets
                    .contains_key(&partition.partition);
            if is_lost || is_restoring && skips_offsets {
                listed.push((topic, partition, !is_lost));
                groups.push(partition.raft_group_id.0);
                let read =
                    remote.map(|remote| remote.uploaded_log(&image, topic, partition.partition));
                reads.push(OptionFuture::from(read));
            }
        }
    }
    let manifests: Vec<_> = stream::iter(reads)
        .buffered(PARALLEL_READS_MAX)
        .collect()
        .await;
    let holdings = fetch_holdings(controller, &image, groups, PLAN_TIMEOUT).await;
    let mut partitions = Vec::with_capacity(listed.len());
    for ((topic, partition, waits_for_offsets), uploaded) in listed.into_iter().zip(manifests) {
        let uploaded = uploaded.unwrap_or_else(|| Ok(UploadedLog::default()));
        let leader = behind.get(&partition.raft_group_id);
        // After `tier take-back`, the leader reports its conflict until it reads the manifest again.
        if let (Some(leader), Ok(uploaded)) = (leader, &uploaded)
            && uploaded.end_offset <= leader.high_watermark
        {
            continue;
        }
        let obstacle = uploaded.as_ref().err().map(ToString::to_string);
        let plan = plan_partition_recovery(
            &image,
            topic.topic_id,
            partition,
            &holdings,
            uploaded.unwrap_or_default(),
        );
        let plan = plan.ok_or_else(|| {
            conflict_error("no broker answers: start the brokers first".to_owned())
        })?;
        let shown = PlannedRecovery {
            topic: topic.name.to_string(),
            topic_id: Some(topic.topic_id.0),
            partition: partition.partition.0,
            source: plan.recovery.source.name().to_owned(),
            end_offset: plan.end_offset,
            replicas: raw_broker_ids(&plan.recovery.brokers),
            has_majority: can_elect_without_recovery(partition, &holdings),
            behind_bucket: leader.is_some(),
            obstacle,
            waits_for_offsets,
            saved_offsets: None,
            backup_error: None,
        };
        partitions.push((shown, plan.recovery));
    }
    if let Some(remote) = remote.filter(|_| !skips_offsets) {
        remote.plan_offset_restores(&image, &mut partitions).await;
    }
    partitions.sort_by(|(one, _), (other, _)| {
        (&one.topic, one.partition).cmp(&(&other.topic, other.partition))
    });
    let (partitions, recoveries) = partitions.into_iter().unzip();
    let response = PartitionRecoveries {
        partitions,
        unreachable_brokers: raw_broker_ids(&holdings.unreachable),
    };
    Ok((response, recoveries))
}
