//! DeleteTopics, versions 1 to 6: by name, and in version 6 also by id.

use std::collections::HashMap;
use std::sync::Arc;

use chronik_proto::v1;
use chronik_security::acl::CLUSTER;
use chronik_types::cluster_image::Topic;
use uuid::Uuid;

use super::resolve;
use super::topic_results::{
    Outcome, call_outcome, named_twice, outcome, over_quota, settle_quota, split_repeated,
    timeout_ms, unanswered,
};
use crate::authorization::needs::delete_topics::{DELETE_CLUSTER, DELETE_TOPIC, DESCRIBE_TOPIC};
use crate::error::{CallError, ErrorCode};
use crate::metadata_cache::Snapshot;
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
        denial(&context, &snapshot, key)
            .or_else(|| charge(&context, &snapshot, key))
            .map(|result| denied.push(result))
            .is_none()
    });
    let topics = keys.iter().map(topic_ref).collect();
    let wire = v1::DeleteTopicsRequest {
        topics,
        timeout_ms: timeout_ms(request.timeout_ms),
    };
    let answer = delete(&context, &snapshot, wire).await;
    let results = answer.as_ref().map(by_key).map_err(call_outcome);
    let mut gone = Vec::new();
    let repeated = repeated
        .into_iter()
        .map(|key| result(key, None, named_twice()));
    let responses = keys
        .into_iter()
        .map(|key| {
            let mut outcome = match &results {
                Ok(results) => outcome_of(results, &key),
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
                gone.push(topic.topic_id);
            }
            result(key, known, outcome)
        })
        .chain(repeated)
        .chain(denied)
        .chain(unclear.into_iter().map(neither_or_both))
        .collect();
    services
        .wait_for_image(|s| gone.iter().all(|id| s.image.topic(*id).is_none()))
        .await;
    message!(m::DeleteTopicsResponse {
        responses: responses
    })
}

/// The result for a topic that the client may not delete. It shows only what the client may describe.
fn denial(
    context: &RequestContext,
    snapshot: &Snapshot,
    key: &TopicKey,
) -> Option<DeletableTopicResult> {
    let authorize = |need, name: &str| context.authorize_unless(DELETE_CLUSTER, need, name);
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
                context.may(DESCRIBE_TOPIC, &topic.name).then_some(topic),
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
    Some(result(key.clone(), shown, (code, Some(message))))
}

/// Returns a result only if the client's quota refuses the topic.
fn charge(
    context: &RequestContext,
    snapshot: &Snapshot,
    key: &TopicKey,
) -> Option<DeletableTopicResult> {
    let topic = resolve::topic(snapshot, key).ok()?;
    let is_admitted = context
        .throttle
        .admits_mutation(topic.partitions.len() as i32);
    (!is_admitted).then(|| result(key.clone(), Some(topic), over_quota()))
}

async fn delete(
    context: &RequestContext,
    snapshot: &Snapshot,
    wire: v1::DeleteTopicsRequest,
) -> Result<v1::TopicResults, CallError> {
    let answer = if wire.topics.is_empty() {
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
    settle_quota(context, answer.as_ref().map(|a| a.topics.iter().map(count)));
    answer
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
fn neither_or_both(topic: DeleteTopicState) -> DeletableTopicResult {
    message!(DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some("a topic needs either a name or an id".into()),
    })
}

fn result(
    key: TopicKey,
    known: Option<&Arc<Topic>>,
    (code, message): Outcome,
) -> DeletableTopicResult {
    let (name, id) = match key {
        TopicKey::Name(name) => (Some(name), known.map(|topic| topic.topic_id.0)),
        TopicKey::Id(id) => (known.map(|topic| (&*topic.name).into()), Some(id)),
    };
    message!(DeletableTopicResult {
        name: name,
        topic_id: m::wire_uuid(id.unwrap_or_default()),
        error_code: code.code(),
        error_message: message,
    })
}

/// Each result under its topic's name and id.
fn by_key(answer: &v1::TopicResults) -> HashMap<TopicKey, &v1::TopicResult> {
    let mut results = HashMap::new();
    for result in &answer.topics {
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

fn outcome_of(results: &HashMap<TopicKey, &v1::TopicResult>, key: &TopicKey) -> Outcome {
    let Some(result) = results.get(key) else {
        return unanswered();
    };
    let (code, message) = outcome(result.error(), &result.error_message);
    let by_id = matches!(key, TopicKey::Id(_));
    if by_id && code == ErrorCode::UnknownTopicOrPartition {
        return (ErrorCode::UnknownTopicId, message);
    }
    (code, message)
}
