//! Routes that bring back what restored controllers have forgotten of topics.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::holdings::fetch_holdings;
use chronik_controller_core::rpc::decisions::DecisionsRpc;
use chronik_controller_metadata::command::decision::OperatorDecision;
use chronik_controller_metadata::recovery::topics::{self, find_forgotten_topics};
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest::preview::{check_fingerprint, fingerprint};
use chronik_rest_types::{ChosenTopic, ForgottenTopic, ForgottenTopics, NewTopicRecoveries};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::topic_name::{self, CONSUMER_OFFSETS, TRANSACTION_STATE};

use super::{PLAN_TIMEOUT, conflict_error, raw_broker_ids};
use crate::api::AdminApiState;

/// Topics that were created or changed between a backup of the controllers and its restore.
#[utoipa::path(get, path = "/v1/recovery/topics", tag = "recovery", responses((status = 200, body = ForgottenTopics)))]
pub async fn list_forgotten_topics(State(api): State<AdminApiState>) -> Json<ForgottenTopics> {
    let image = api.controller.image();
    let holdings = fetch_holdings(&api.controller, &image, Vec::new(), PLAN_TIMEOUT).await;
    let found = find_forgotten_topics(&image, &holdings);
    Json(ForgottenTopics {
        topics: found
            .iter()
            .map(|one| forgotten_topic_to_dto(&image, one, &one.topic.name))
            .collect(),
        deletions_paused: image.deletion_pause_revision().is_some(),
        unreachable_brokers: raw_broker_ids(&holdings.unreachable),
    })
}

/// Puts topics back as the brokers last saw them, with their records.
#[utoipa::path(post, path = "/v1/recovery/topics", tag = "recovery", request_body = NewTopicRecoveries,
    responses((status = 200, body = ForgottenTopics)))]
pub async fn recover_topics(
    State(api): State<AdminApiState>,
    JsonBody(body): JsonBody<NewTopicRecoveries>,
) -> Result<Json<ForgottenTopics>, ApiError> {
    let image = api.controller.image();
    let holdings = fetch_holdings(&api.controller, &image, Vec::new(), PLAN_TIMEOUT).await;
    let paused_at = image.deletion_pause_revision();
    let is_partial = !holdings.unreachable.is_empty();
    if paused_at.is_some() && body.resume_deletions && !body.keep_restored && is_partial {
        return Err(conflict_error(format!(
            "retention and compaction stay paused: brokers {:?} did not answer, and may have the only newer configs",
            raw_broker_ids(&holdings.unreachable)
        )));
    }
    let mut found: BTreeMap<_, _> = find_forgotten_topics(&image, &holdings)
        .into_iter()
        .map(|one| (one.topic.topic_id.0, one))
        .collect();
    let groups = found
        .values()
        .flat_map(|one| one.partitions())
        .map(|one| one.raft_group_id.0)
        .collect();
    let with_logs = fetch_holdings(&api.controller, &image, groups, PLAN_TIMEOUT).await;
    let (mut topics, mut recoveries) = (Vec::new(), Vec::new());
    for ChosenTopic {
        topic_id,
        name,
        fingerprint: previewed,
    } in body.topics
    {
        let Some(one) = found.remove(&topic_id) else {
            return Err(conflict_error(format!(
                "no broker has forgotten changes of topic {topic_id}"
            )));
        };
        if let Some(why) = one.config_conflict(&image).filter(|_| !body.keep_restored) {
            return Err(conflict_error(format!("topic {}: {why}", one.topic.name)));
        }
        if let Some(name) = &name {
            topic_name::check(name).map_err(|why| ApiError::invalid_request(why.to_string()))?;
            if [CONSUMER_OFFSETS, TRANSACTION_STATE].contains(&name.as_str())
                || image.topic(one.topic.topic_id).is_some()
            {
                return Err(ApiError::invalid_request(
                    "only a missing topic can get another name, and not that of an internal topic",
                ));
            }
        }
        let name = name.as_deref().unwrap_or(&one.topic.name);
        let topic = forgotten_topic_to_dto(&image, &one, name);
        let what = format!("the configs of topic '{}'", one.topic.name);
        check_fingerprint(&what, previewed.as_deref(), topic.fingerprint.as_deref())?;
        topics.push(topic);
        recoveries.push(one.plan_recovery(&image, &with_logs, name, is_partial));
    }
    let decision = if body.keep_restored {
        OperatorDecision::KeepRestored(recoveries.iter().map(|one| one.topic_id).collect())
    } else {
        OperatorDecision::RecoverTopics(recoveries)
    };
    DecisionsRpc(api.controller.clone())
        .submit(&decision)
        .await?;
    if let Some(revision) = paused_at.filter(|_| body.resume_deletions) {
        DecisionsRpc(api.controller.clone())
            .submit(&OperatorDecision::ResumeDeletions(revision))
            .await?;
        tracing::info!("an operator resumed retention and compaction after the restore");
    }
    for topic in &topics {
        tracing::info!(
            topic = topic.name,
            keep_restored = body.keep_restored,
            "an operator decided about a topic's forgotten changes"
        );
    }
    Ok(Json(ForgottenTopics {
        topics,
        deletions_paused: paused_at.is_some() && !body.resume_deletions,
        unreachable_brokers: raw_broker_ids(&with_logs.unreachable),
    }))
}

fn forgotten_topic_to_dto(
    image: &ClusterImage,
    found: &topics::ForgottenTopic<'_>,
    name: &str,
) -> ForgottenTopic {
    let topic_id = found.topic.topic_id;
    let is_taken = image
        .topic_by_name(name)
        .is_some_and(|other| other.topic_id != topic_id);
    let later_configs = found.configs_changed_since_restore(image);
    ForgottenTopic {
        topic_id: topic_id.0,
        name: name.to_owned(),
        missing_count: found.forgotten.missing.len(),
        moved_count: found.forgotten.moved.len(),
        configs: found.forgotten.configs.clone(),
        fingerprint: Some(fingerprint((&found.forgotten.configs, &later_configs))),
        later_configs,
        obstacle: is_taken
            .then(|| "another topic has this name".to_owned())
            .or_else(|| found.config_conflict(image)),
    }
}
