//! Routes that continue partitions which have lost the majority of their replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use chronik_tier::inventory::PARALLEL_MAX;
use chronik_tier::layout::Place;
use chronik_tier::writer::read_manifest;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::PartitionIndex;
use chronik_types::topic_config::tier::{TierConfig, is_backed_up};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{PLAN_TIMEOUT, conflict, numbers};
use crate::controller::Controller;
use crate::decision::{Decision, PartitionRecovery};
use crate::recovery::Holdings;
use crate::recovery::partitions::{Uploaded, has_majority, plan};
use crate::rest::error::{JsonBody, Problem};
use crate::rest::health::survey::Survey;
use crate::rest::{Api, PartitionState};
use crate::rpc::decisions::DecisionsRpc;

/// How long a recovery waits for the new leaders.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, ToSchema)]
pub struct PartitionRecoveries {
    pub partitions: Vec<PlannedRecovery>,
    /// Brokers that did not answer. They may have records that a recovery gives up.
    pub unreachable_brokers: Vec<i32>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct PlannedRecovery {
    pub topic: String,
    pub partition: i32,
    /// `replica`: the log of the first of `replicas`. `bucket`: what was uploaded. `empty`: no copy was found.
    pub source: &'static str,
    /// Records from this offset on are given up, and their offsets are used again.
    pub end_offset: i64,
    /// The assignment after the recovery.
    pub replicas: Vec<i32>,
    /// A majority of the voters runs, so the partition should elect a leader without a recovery.
    pub has_majority: bool,
    /// Why the partition cannot be recovered now.
    pub obstacle: Option<String>,
    #[serde(skip)]
    recovery: PartitionRecovery,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPartitionRecoveries {
    pub partitions: Vec<AcceptedLoss>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptedLoss {
    pub topic: String,
    pub partition: i32,
    /// From the plan. The request is refused if the partition would now end earlier.
    pub end_offset: i64,
}

/// For each offline partition, where it would continue from and what would be lost. Changes nothing.
#[utoipa::path(get, path = "/v1/recovery/partitions", tag = "recovery",
    responses((status = 200, body = PartitionRecoveries),
        (status = 409, body = Problem, content_type = "application/problem+json")))]
pub async fn plan_partition_recoveries(
    State(api): State<Api>,
) -> Result<Json<PartitionRecoveries>, Problem> {
    Ok(Json(plan_all(&api.controller).await?))
}

/// Continues offline partitions from their most complete copy, and waits for their leaders.
#[utoipa::path(post, path = "/v1/recovery/partitions", tag = "recovery", request_body = NewPartitionRecoveries,
    responses((status = 200, body = PartitionRecoveries),
        (status = 409, body = Problem, content_type = "application/problem+json"),
        (status = 504, body = Problem, content_type = "application/problem+json")))]
pub async fn recover_partitions(
    State(api): State<Api>,
    JsonBody(asked): JsonBody<NewPartitionRecoveries>,
) -> Result<Json<PartitionRecoveries>, Problem> {
    let mut answer = plan_all(&api.controller).await?;
    let by_name = |plan: PlannedRecovery| ((plan.topic.clone(), plan.partition), plan);
    let mut plans: BTreeMap<_, _> = answer.partitions.drain(..).map(by_name).collect();
    for asked in asked.partitions {
        let name = format!("{:.249}-{}", asked.topic, asked.partition);
        let Some(plan) = plans.remove(&(asked.topic, asked.partition)) else {
            return Err(conflict(format!(
                "{name} is not an offline partition, or is named twice"
            )));
        };
        if let Some(obstacle) = plan.obstacle {
            return Err(conflict(format!("{name}: {obstacle}")));
        }
        if plan.end_offset < asked.end_offset {
            return Err(conflict(format!(
                "{name} would end at offset {}, not {}",
                plan.end_offset, asked.end_offset
            )));
        }
        answer.partitions.push(plan);
    }
    let recoveries: Vec<_> = answer
        .partitions
        .iter()
        .map(|plan| plan.recovery.clone())
        .collect();
    DecisionsRpc(api.controller.clone())
        .submit(&Decision::RecoverPartitions(recoveries.clone()))
        .await?;
    for plan in &answer.partitions {
        let partition = format!("{}-{}", plan.topic, plan.partition);
        tracing::warn!(
            partition,
            source = plan.source,
            end_offset = plan.end_offset,
            "partition recovered by an operator: later records are given up"
        );
    }
    wait_for_leaders(&api.controller, &recoveries).await?;
    Ok(Json(answer))
}

async fn wait_for_leaders(
    controller: &Controller,
    recoveries: &[PartitionRecovery],
) -> Result<(), Problem> {
    let is_led = |image: &ClusterImage, recovery: &PartitionRecovery| {
        let partition = image
            .topic(recovery.at.topic_id)
            .and_then(|topic| topic.partition(recovery.at.partition));
        partition.is_none_or(|partition| partition.leader_epoch > recovery.leader_epoch)
    };
    let mut images = controller.feed().subscribe();
    let all_led = images.wait_for(|image| recoveries.iter().all(|one| is_led(image, one)));
    if matches!(
        tokio::time::timeout(LEADER_TIMEOUT, all_led).await,
        Ok(Ok(_))
    ) {
        return Ok(());
    }
    Err(Problem {
        detail: "the recovery is recorded, but some partitions have no leader yet".to_owned(),
        ..Problem::not_shown()
    })
}

async fn plan_all(controller: &Controller) -> Result<PartitionRecoveries, Problem> {
    let survey = Survey::take(controller).await;
    let image = survey.image.clone();
    let (mut offline, mut groups, mut reads) = (Vec::new(), Vec::new(), Vec::new());
    for topic in image.topics.values() {
        for partition in &topic.partitions {
            if survey.is_in(topic, partition, PartitionState::Offline) {
                offline.push((topic, partition));
                groups.push(partition.raft_group_id.0);
                reads.push(uploaded(controller, &image, topic, partition.partition));
            }
        }
    }
    let manifests: Vec<_> = stream::iter(reads).buffered(PARALLEL_MAX).collect().await;
    let holdings = Holdings::ask(controller, &image, groups, PLAN_TIMEOUT).await;
    let mut partitions = Vec::with_capacity(offline.len());
    for ((topic, partition), uploaded) in offline.into_iter().zip(manifests) {
        let obstacle = uploaded.clone().err();
        let plan = plan(
            &image,
            topic.topic_id,
            partition,
            &holdings,
            uploaded.unwrap_or_default(),
        );
        let plan =
            plan.ok_or_else(|| conflict("no broker answers: start the brokers first".to_owned()))?;
        partitions.push(PlannedRecovery {
            topic: topic.name.to_string(),
            partition: partition.partition.0,
            source: plan.recovery.source.name(),
            end_offset: plan.end_offset,
            replicas: numbers(&plan.recovery.brokers),
            has_majority: has_majority(partition, &holdings),
            obstacle,
            recovery: plan.recovery,
        });
    }
    partitions
        .sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    Ok(PartitionRecoveries {
        partitions,
        unreachable_brokers: numbers(&holdings.unreachable),
    })
}

async fn uploaded(
    controller: &Controller,
    image: &ClusterImage,
    topic: &Topic,
    partition: PartitionIndex,
) -> Result<Uploaded, String> {
    let uses_bucket = TierConfig::new(&topic.configs).is_enabled || is_backed_up(image, topic);
    let Some(bucket) = controller.bucket().filter(|_| uses_bucket) else {
        return Ok(Uploaded::default());
    };
    let found = read_manifest(
        bucket,
        Place {
            topic_id: topic.topic_id,
            partition,
        },
    )
    .await;
    let found = found.map_err(|error| format!("the bucket may have more records: {error}"))?;
    Ok(
        found.map_or_else(Uploaded::default, |(manifest, _)| Uploaded {
            end_offset: manifest.end_offset,
            leader_epoch: manifest.leader_epoch,
        }),
    )
}
