//! Routes for logs that brokers keep although no partition uses them.

use axum::Json;
use axum::extract::State;
use chronik_client::rpc;
use chronik_controller_core::admin::quorum::wait_for_latest_metadata;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::health::problem_if_any;
use chronik_controller_core::holdings::fetch_holdings;
use chronik_controller_metadata::recovery::BrokerHoldings;
use chronik_proto::v1;
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest_types::{HealthProblem, KeptLog, KeptLogDeletion, KeptLogs, ProblemKind};
use chronik_types::cluster_image::{Broker, ClusterImage, Topic};
use chronik_types::id::BrokerId;
use chronik_types::topic_config::tier::TopicTierConfig;

use super::{HEALTH_TIMEOUT, PLAN_TIMEOUT, await_broker_response, broker_channel, raw_broker_ids};
use crate::api::AdminApiState;

/// Logs that no partition uses, and whose deletion no user has requested.
#[utoipa::path(get, path = "/v1/recovery/kept-logs", tag = "recovery", responses((status = 200, body = KeptLogs)))]
pub async fn list_kept_logs(State(api): State<AdminApiState>) -> Json<KeptLogs> {
    let holdings = fetch_holdings(
        &api.controller,
        &api.controller.image(),
        Vec::new(),
        PLAN_TIMEOUT,
    )
    .await;
    let logs = holdings.kept_logs().map(|(broker_id, log)| KeptLog {
        broker_id: broker_id.0,
        raft_group_id: log.raft_group_id,
        name: log.name.clone(),
        log_end_offset: log.log_end_offset,
        size_bytes: log.size_bytes,
        reason: Some(log.kept_reason.clone()).filter(|reason| !reason.is_empty()),
    });
    Json(KeptLogs {
        logs: logs.collect(),
        unreachable_brokers: raw_broker_ids(&holdings.unreachable),
    })
}

/// Deletes kept logs of one broker for good.
#[utoipa::path(post, path = "/v1/recovery/kept-logs/delete", tag = "recovery", request_body = KeptLogDeletion,
    responses((status = 200, body = KeptLogDeletion)))]
pub async fn delete_kept_logs(
    State(api): State<AdminApiState>,
    JsonBody(deletion): JsonBody<KeptLogDeletion>,
) -> Result<Json<KeptLogDeletion>, ApiError> {
    // A controller that lags may not know of a recovery that has chosen one of the logs.
    wait_for_latest_metadata(&api.controller).await?;
    let id = BrokerId(deletion.broker_id);
    let mut client = rpc::holdings(broker_channel(&api.controller, id)?);
    let request = v1::DeleteKeptLogsRequest {
        raft_group_ids: deletion.raft_group_ids.clone(),
        revision: api.controller.image().revision,
    };
    await_broker_response(id, client.delete_kept_logs(request)).await?;
    Ok(Json(deletion))
}

/// Reasons are long and mostly alike, so it has only the first.
pub(super) fn kept_logs_problem(holdings: &BrokerHoldings) -> Option<HealthProblem> {
    let name = |id: BrokerId, log: &v1::HeldLog| format!("{} on broker {id}", log.name);
    let names = Vec::from_iter(holdings.kept_logs().map(|(id, log)| name(id, log)));
    let what = "logs that no partition uses (see `chronik broker kept-logs`)";
    let mut problem = problem_if_any(ProblemKind::LogsKept, what, &names)?;
    if let Some((id, log)) = (holdings.kept_logs()).find(|(_, log)| !log.kept_reason.is_empty()) {
        problem.detail += &format!("; {} {}", name(id, log), log.kept_reason);
    }
    Some(problem)
}

/// Why the disk of a broker without replicas may have the last copy of tiered records. A fenced broker is taken as
/// lost, so that its decommission can end.
pub(crate) async fn possible_last_copy(
    controller: &ControllerHandle,
    image: &ClusterImage,
    broker: &Broker,
) -> Option<String> {
    let is_tiered = |topic: &Topic| TopicTierConfig::new(&topic.configs).may_have_objects();
    if broker.fenced || !image.topics.values().any(|topic| is_tiered(topic)) {
        return None;
    }
    let id = broker.broker_id;
    let holdings = fetch_holdings(controller, image, Vec::new(), HEALTH_TIMEOUT).await;
    let Some(logs) = holdings.logs.get(&id) else {
        return Some(format!(
            "broker {id} does not report which logs it has left"
        ));
    };
    // A kept log has no check while its partition has no leader, or if the broker cannot show that it has moved.
    let is_of_tiered_topic = |log: &v1::HeldLog| {
        let (topic, _) = log.name.rsplit_once('-').unwrap_or_default();
        image.topic_by_name(topic).is_some_and(|it| is_tiered(it))
    };
    let logs = logs.values();
    let logs = logs.filter(|log| !log.kept_reason.is_empty() || is_of_tiered_topic(log));
    let log = logs.max_by_key(|log| log.is_kept)?;
    let reason = match log.kept_reason.as_str() {
        "" => "is a kept log of a tiered topic (see `chronik broker kept-logs`)",
        reason => reason,
    };
    Some(format!("{} on broker {id} {reason}", log.name))
}
