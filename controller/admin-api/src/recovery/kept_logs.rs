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
use chronik_rest_types::{
    HealthProblem, KeptLog, KeptLogDeletion, KeptLogs, LastCopyCheck, ProblemKind,
};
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

/// `None` if the disk of a broker without replicas has no last copy of tiered records. Otherwise, the state of the
/// search and what a decommission waits for. A fenced broker is taken as lost, so that its decommission can end.
pub(crate) async fn check_last_copies(
    controller: &ControllerHandle,
    image: &ClusterImage,
    broker: &Broker,
) -> Option<(LastCopyCheck, Option<String>)> {
    if !image.topics.values().any(|topic| is_tiered(topic)) {
        return None;
    }
    if broker.fenced {
        return Some((LastCopyCheck::Skipped, None));
    }
    let holdings = fetch_holdings(controller, image, Vec::new(), HEALTH_TIMEOUT).await;
    check_held_logs(image, &holdings, broker.broker_id)
}

fn check_held_logs(
    image: &ClusterImage,
    holdings: &BrokerHoldings,
    id: BrokerId,
) -> Option<(LastCopyCheck, Option<String>)> {
    let Some(logs) = holdings.logs.get(&id) else {
        let why = format!("broker {id} does not report which logs it has left");
        return Some((LastCopyCheck::Failed, Some(why)));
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
    let state = match log.is_kept {
        true => LastCopyCheck::Failed,
        false => LastCopyCheck::Running,
    };
    Some((state, Some(format!("{} on broker {id} {reason}", log.name))))
}

fn is_tiered(topic: &Topic) -> bool {
    TopicTierConfig::new(&topic.configs).may_have_objects()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use chronik_controller_fixtures::{configs, image, topic_id};
    use chronik_types::id::RaftGroupId;
    use chronik_types::topic_config::REMOTE_STORAGE_ENABLE;

    use super::*;

    const BROKER: BrokerId = BrokerId(1);

    /// Each log is its name, whether it is kept, and its reason. Topic `t` is plain, and `in-bucket` is tiered.
    fn check(logs: &[(&str, bool, &str)]) -> Option<(LastCopyCheck, String)> {
        let mut image = image(2, &[&[2]]);
        image.put_topic(Arc::new(Topic {
            topic_id: topic_id(2),
            name: "in-bucket".into(),
            configs: configs(&[(REMOTE_STORAGE_ENABLE, "true")]),
            partitions: Default::default(),
        }));
        let logs = (1..).zip(logs).map(|(group, &(name, is_kept, reason))| {
            let log = v1::HeldLog {
                name: name.to_owned(),
                is_kept,
                kept_reason: reason.to_owned(),
                ..v1::HeldLog::default()
            };
            (RaftGroupId(group), log)
        });
        let holdings = BrokerHoldings {
            logs: BTreeMap::from([(BROKER, logs.collect())]),
            ..BrokerHoldings::default()
        };
        let (state, waits_for) = check_held_logs(&image, &holdings, BROKER)?;
        Some((state, waits_for.unwrap()))
    }

    #[test]
    fn a_decommission_waits_for_a_kept_log_of_a_tiered_topic_that_has_no_check() {
        let (plain, unchecked) = (("t-0", true, ""), ("in-bucket-0", true, ""));
        let checked = ("in-bucket-1", false, "is being checked");
        assert_eq!(check(&[]), None);
        assert_eq!(check(&[plain]), None);
        let running = "in-bucket-1 on broker 1 is being checked".to_owned();
        assert_eq!(
            check(&[plain, checked]),
            Some((LastCopyCheck::Running, running))
        );
        let kept = "in-bucket-0 on broker 1 is a kept log of a tiered topic (see `chronik broker kept-logs`)";
        let failed = Some((LastCopyCheck::Failed, kept.to_owned()));
        assert_eq!(check(&[unchecked]), failed);
        assert_eq!(check(&[unchecked, checked, plain]), failed);
    }
}
