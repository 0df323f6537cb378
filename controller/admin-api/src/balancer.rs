//! Routes that show and steer the balancer, and its part in the cluster's health.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::health::problem_if_any;
use chronik_controller_core::placement::plan::DRAIN_TASK;
use chronik_controller_core::rpc::decisions::DecisionsRpc;
use chronik_controller_core::sampler::{self, SampleQuery};
use chronik_controller_metadata::command::decision::{BalancerPolicyChange, OperatorDecision};
use chronik_controller_metadata::limits::{TOPICS_MAX, check_count};
use chronik_controller_metadata::placement_policy::BalancerTask;
use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin;
use chronik_proto::v1::config_change::Operation;
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::ProblemKind;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::ALL_BROKERS;
use chronik_types::topic_config::LEADER_RACKS;
use tonic::Request;

use crate::api::AdminApiState;

/// How long the health check waits for the leading controller, whose silence it reports anyway.
const HEALTH_WAIT: Duration = Duration::from_secs(1);

/// What the balancer moves, and what it cannot move and why.
#[utoipa::path(get, path = "/v1/balancer", tag = "placement",
    responses((status = 200, body = dto::Balancer)))]
pub async fn describe_balancer(
    State(api): State<AdminApiState>,
) -> Result<Json<dto::Balancer>, ApiError> {
    // Waits for an election that is under way.
    api.controller
        .route(&Request::new(()), Duration::ZERO)
        .await?;
    fetch_status(&api).await.map(Json)
}

/// Changes the balancer's mode, the topics that it leaves alone, or the default racks of leaders.
#[utoipa::path(patch, path = "/v1/balancer", tag = "placement", request_body = dto::BalancerChange,
    responses((status = 200, body = dto::Balancer)))]
pub async fn alter_balancer(
    State(api): State<AdminApiState>,
    JsonBody(requested): JsonBody<dto::BalancerChange>,
) -> Result<Json<dto::Balancer>, ApiError> {
    let image = crate::placement::fetch_latest_image(&api).await?;
    let change = BalancerPolicyChange {
        mode: requested.mode,
        exclude: topic_ids(&image, &requested.exclude)?,
        include: topic_ids(&image, &requested.include)?,
    };
    if !change.exclude.is_disjoint(&change.include) {
        return Err(ApiError::invalid_request(
            "a topic is in both 'exclude' and 'include'",
        ));
    }
    if let Some(racks) = &requested.leader_racks {
        set_leader_racks(&api, racks).await?;
    }
    if change != BalancerPolicyChange::default() {
        DecisionsRpc(api.controller.clone())
            .submit(&OperatorDecision::ChangeBalancer(change))
            .await?;
    }
    fetch_status(&api)
        .await
        .map(Json)
        .map_err(|_| ApiError::not_yet_in_effect())
}

/// Brokers that are down, full or being emptied, and that the balancer cannot help.
pub(super) async fn balancer_warnings(api: &AdminApiState) -> Vec<dto::HealthProblem> {
    let Ok(Ok(status)) = tokio::time::timeout(HEALTH_WAIT, fetch_status(api)).await else {
        return Vec::new();
    };
    let blocked = [
        (
            BalancerTask::Heal.name(),
            ProblemKind::HealingBlocked,
            "brokers that are down and not being replaced",
        ),
        (
            BalancerTask::Disk.name(),
            ProblemKind::ReliefBlocked,
            "nearly full brokers that cannot be relieved",
        ),
        (
            DRAIN_TASK,
            ProblemKind::DrainBlocked,
            "brokers that cannot be emptied",
        ),
    ];
    let warnings = blocked.into_iter().filter_map(|(task, kind, what)| {
        let obstacles = status.obstacles.iter().filter(|one| one.task == task);
        let ids = BTreeSet::from_iter(obstacles.filter_map(|one| one.broker_id));
        let names = Vec::from_iter(ids.iter().map(|id| format!("broker {id}")));
        problem_if_any(
            kind,
            &format!("{what} (see `chronik balancer status`)"),
            &names,
        )
    });
    warnings.collect()
}

async fn fetch_status(api: &AdminApiState) -> Result<dto::Balancer, ApiError> {
    let json = sampler::query_sample(&api.controller, SampleQuery::Balancer).await?;
    serde_json::from_str(&json).map_err(|error| ApiError::internal(error.to_string()))
}

fn topic_ids(image: &ClusterImage, names: &[String]) -> Result<BTreeSet<TopicId>, ApiError> {
    check_count("topics", names.len(), TOPICS_MAX)?;
    let id = |name: &String| {
        image
            .topic_by_name(name)
            .map(|topic| topic.topic_id)
            .ok_or_else(|| ApiError::unknown_topic(name))
    };
    names.iter().map(id).collect()
}

async fn set_leader_racks(api: &AdminApiState, racks: &[String]) -> Result<(), ApiError> {
    if racks
        .iter()
        .any(|rack| rack.trim().is_empty() || rack.contains(','))
    {
        return Err(ApiError::invalid_request(
            "a name in 'leader_racks' is empty or has a comma",
        ));
    }
    let operation = if racks.is_empty() {
        Operation::Delete
    } else {
        Operation::Set
    };
    let request = v1::AlterResourceConfigsRequest {
        kind: v1::ResourceKind::Broker.into(),
        name: ALL_BROKERS.to_owned(),
        changes: vec![v1::ConfigChange {
            name: LEADER_RACKS.to_owned(),
            operation: operation.into(),
            value: racks.join(","),
        }],
        validate_only: false,
    };
    let response = api
        .admin
        .alter_resource_configs(Request::new(request))
        .await?;
    api.controller.await_response_revision(&response).await;
    let result = response.into_inner();
    ApiError::from_admin_error(result.error(), result.error_message).map_or(Ok(()), Err)
}
