//! DeleteTopics, versions 1 to 6: by name, and in version 6 also by id.

use std::collections::HashMap;
use std::sync::Arc;

use chronik_proto::v1;
use chronik_security::acl::CLUSTER;
use chronik_types::cluster_image::Topic;
use uuid::Uuid;

use super::resolve;
use super::topic_results::{
    AdminOutcome, admin_outcome, call_error_outcome, duplicate_outcome, missing_result_outcome,
    over_quota_outcome, reconcile_mutation_quota, split_repeated, timeout_ms,
};
use crate::authorization::needs::delete_topics::{DELETE_CLUSTER, DELETE_TOPIC, DESCRIBE_TOPIC};
use crate::error::{CallError, ErrorCode};
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::delete_topics_request::DeleteTopicState;
use crate::protocol::messages::delete_topics_response::DeletableTopicResult;
use crate::protocol::produce::TopicKey;
use crate::services::RequestContext;

/// First version that can name topics by id.
const TOPIC_IDS_FROM: i16 = 6;
/// First version whose clients know TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_FROM: i16 = 3;

pub async fn handle(
    context: RequestContext,
    request: m::DeleteTopicsRequest,
) -> m::DeleteTopicsResponse {
    let services = &context.services;
    let snapshot = services.cache.load();
    let (topics, unclear): (Vec<_>, Vec<_>) = request
        .topics
        .into_iter()
        .partition(|topic| topic.name.is_some() == m::uuid(topic.topic_id).is_nil());
    let keys: Vec<TopicKey> = if context.version >= TOPIC_IDS_FROM {
        let key = |topic: DeleteTopicState| match topic.name {
            Some(name) => TopicKey::Name(name),
            None => TopicKey::Id(m::uuid(topic.topic_id)),
        };
        topics.into_iter().map(key).collect()
    } else {
        request
            .topic_names
            .into_iter()
            .map(TopicKey::Name)
            .collect()
    };
    let (mut keys, repeated) = split_repeated(keys, TopicKey::clone);
    let mut denied = Vec::new();
    keys.retain(|key| {
        result_if_denied(&context, &snapshot, key)
            .or_else(|| charge_quota(&context, &snapshot, key))
            .map(|result| denied.push(result))
            .is_none()
    });
    let topics = keys.iter().map(topic_ref).collect();
    let wire = v1::DeleteTopicsRequest {
        topics,
        timeout_ms: timeout_ms(request.timeout_ms),
    };
    let response = delete_at_controllers(&context, &snapshot, wire).await;
    let results = response
        .as_ref()
        .map(results_by_key)
        .map_err(call_error_outcome);
    let mut deleted = Vec::new();
    let repeated = repeated
        .into_iter()
        .map(|key| topic_result(key, None, duplicate_outcome()));
    let responses = keys
        .into_iter()
        .map(|key| {
            let mut outcome = match &results {
                Ok(results) => look_up_topic_outcome(results, &key),
                Err(outcome) => outcome.clone(),
            };
            if outcome.0 == ErrorCode::TopicDeletionDisabled
                && context.version < DELETION_DISABLED_FROM
            {
                outcome.0 = ErrorCode::InvalidRequest;
            }
            let known = resolve::topic(&snapshot, &key).ok();
            if outcome.0 == ErrorCode::None
                && let Some(topic) = known
            {
                deleted.push(topic.topic_id);
            }
            topic_result(key, known, outcome)
        })
        .chain(repeated)
        .chain(denied)
        .chain(unclear.into_iter().map(ambiguous_topic_result))
        .collect();
    services
        .wait_for_image(|s| deleted.iter().all(|id| s.image.topic(*id).is_none()))
        .await;
    message!(m::DeleteTopicsResponse {
        responses: responses
    })
}

/// The result for a topic that the client may not delete. It shows only what the client may describe.
fn result_if_denied(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    key: &TopicKey,
) -> Option<DeletableTopicResult> {
    let authorize =
        |need, name: &str| context.authorize_cluster_or_resource(DELETE_CLUSTER, need, name);
    let (code, shown) = match (key, resolve::topic(snapshot, key)) {
        (TopicKey::Name(name), known) => match authorize(DESCRIBE_TOPIC, name) {
            Err(code) => (code, None),
            Ok(()) => {
                let code = authorize(DELETE_TOPIC, name).err()?;
                (known.err().unwrap_or(code), None)
            }
        },
        (TopicKey::Id(_), Ok(topic)) => {
            let code = authorize(DELETE_TOPIC, &topic.name).err()?;
            (
                code,
                context
                    .is_allowed(DESCRIBE_TOPIC, &topic.name)
                    .then_some(topic),
            )
        }
        // The controllers may know the id already, so it takes the right to delete any topic.
        (TopicKey::Id(_), Err(unknown)) => {
            context.authorize(DELETE_CLUSTER, CLUSTER).err()?;
            (unknown, None)
        }
    };
    let message = code
        .denial_message()
        .unwrap_or_else(|| "this topic does not exist".into());
    Some(topic_result(key.clone(), shown, (code, Some(message))))
}

/// Returns a result only if the client's quota refuses the topic.
fn charge_quota(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    key: &TopicKey,
) -> Option<DeletableTopicResult> {
    let topic = resolve::topic(snapshot, key).ok()?;
    let is_admitted = context
        .throttle
        .try_charge_mutation(topic.partitions.len() as i32);
    (!is_admitted).then(|| topic_result(key.clone(), Some(topic), over_quota_outcome()))
}

async fn delete_at_controllers(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    wire: v1::DeleteTopicsRequest,
) -> Result<v1::TopicResults, CallError> {
    let response = if wire.topics.is_empty() {
        Ok(v1::TopicResults::default())
    } else {
        context.services.controllers.delete_topics(wire).await
    };
    let count = |result: &v1::TopicResult| {
        let topic = snapshot.image.topic_by_name(&result.name);
        (
            result.error(),
            topic.map_or(0, |topic| topic.partitions.len() as i32),
        )
    };
    reconcile_mutation_quota(
        context,
        response.as_ref().map(|a| a.topics.iter().map(count)),
    );
    response
}

fn topic_ref(key: &TopicKey) -> v1::TopicRef {
    match key {
        TopicKey::Name(name) => v1::TopicRef {
            name: name.to_string(),
            ..Default::default()
        },
        TopicKey::Id(id) => v1::TopicRef {
            topic_id: chronik_proto::uuid_bytes(*id),
            ..Default::default()
        },
    }
}

/// Nothing is deleted for an entry whose name and id could mean two topics.
fn ambiguous_topic_result(topic: DeleteTopicState) -> DeletableTopicResult {
    message!(DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some("a topic needs either a name or an id".into()),
    })
}

fn topic_result(
    key: TopicKey,
    known: Option<&Arc<Topic>>,
    (code, message): AdminOutcome,
) -> DeletableTopicResult {
    let (name, id) = match key {
        TopicKey::Name(name) => (Some(name), known.map(|topic| topic.topic_id.0)),
        TopicKey::Id(id) => (known.map(|topic| (&*topic.name).into()), Some(id)),
    };
    message!(DeletableTopicResult {
        name: name,
        topic_id: m::wire_uuid(id.unwrap_or_default()),
        error_code: code.code(),
        error_message: message.map(|own| code.with_standard_words(&own)),
    })
}

/// Each result under its topic's name and id.
fn results_by_key(response: &v1::TopicResults) -> HashMap<TopicKey, &v1::TopicResult> {
    let mut results = HashMap::new();
    for result in &response.topics {
        let id = Uuid::from_slice(&result.topic_id).map(TopicKey::Id);
        for key in id
            .into_iter()
            .chain([TopicKey::Name(result.name.as_str().into())])
        {
            results.entry(key).or_insert(result);
        }
    }
    results
}

fn look_up_topic_outcome(
    results: &HashMap<TopicKey, &v1::TopicResult>,
    key: &TopicKey,
) -> AdminOutcome {
    let Some(result) = results.get(key) else {
        return missing_result_outcome();
    };
    let (code, message) = admin_outcome(result.error(), &result.error_message);
    let by_id = matches!(key, TopicKey::Id(_));
    if by_id && code == ErrorCode::UnknownTopicOrPartition {
        return (ErrorCode::UnknownTopicId, message);
    }
    (code, message)
}
