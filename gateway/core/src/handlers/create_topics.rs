//! CreateTopics, versions 2 to 7.

use std::collections::HashMap;

use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;

use super::describe_configs::describe_topic_configs;
use super::describe_quorum;
use super::topic_results::{
    AdminOutcome, admin_outcome, call_error_outcome, duplicate_outcome, missing_result_outcome,
    over_quota_outcome, reconcile_mutation_quota, split_repeated, timeout_ms, truncate_message,
};
use crate::authorization::needs::create_topics::{
    CREATE_CLUSTER, CREATE_TOPIC, DESCRIBE_CONFIGS_TOPIC,
};
use crate::error::ErrorCode;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use crate::services::RequestContext;

/// First version whose responses contain the topic's configs.
const CONFIGS_FROM: i16 = 5;

pub async fn handle(
    context: RequestContext,
    request: m::CreateTopicsRequest,
) -> m::CreateTopicsResponse {
    let (requested, repeated) = split_repeated(request.topics, |topic| topic.name.clone());
    let mut refused: HashMap<StrBytes, AdminOutcome> = HashMap::new();
    let mut names = Vec::with_capacity(requested.len());
    let mut topics = Vec::with_capacity(requested.len());
    for topic in requested {
        names.push(topic.name.clone());
        match to_new_topic(&context, &topic).and_then(|new| charge_quota(&context, new)) {
            Ok(new) => topics.push(new),
            Err(outcome) => {
                refused.insert(topic.name, outcome);
            }
        }
    }
    let wire = v1::CreateTopicsRequest {
        topics,
        timeout_ms: timeout_ms(request.timeout_ms),
        validate_only: request.validate_only,
    };
    let response = if wire.topics.is_empty() {
        Ok(v1::CreateTopicsResponse::default())
    } else {
        context.services.controllers.create_topics(wire).await
    };
    let count = |topic: &v1::CreatedTopic| (topic.error(), topic.partition_count);
    reconcile_mutation_quota(
        &context,
        response.as_ref().map(|a| a.topics.iter().map(count)),
    );
    if let Ok(response) = &response
        && !request.validate_only
    {
        let made: Vec<&str> = response
            .topics
            .iter()
            .filter(|topic| topic.error() == v1::AdminError::None)
            .map(|topic| topic.name.as_str())
            .collect();
        let is_led = |s: &CachedMetadata, name: &str| {
            let topic = s.image.topic_by_name(name);
            topic.is_some_and(|topic| topic.has_had_leaders())
        };
        context
            .services
            .wait_for_image(|s| made.iter().all(|name| is_led(s, name)))
            .await;
    }
    let image = &context.services.cache.load().image;
    let failure = response.as_ref().err().map(call_error_outcome);
    let mut created: HashMap<String, v1::CreatedTopic> = response
        .into_iter()
        .flat_map(|response| response.topics)
        .map(|topic| (topic.name.clone(), topic))
        .collect();
    let repeated = repeated
        .into_iter()
        .map(|name| failed_result(name, duplicate_outcome()));
    let topics = names
        .into_iter()
        .map(
            |name| match (refused.remove(&name), created.remove(&*name)) {
                (Some(refusal), _) => failed_result(name, refusal),
                (None, Some(topic)) => topic_result(&context, image, name, topic),
                (None, None) => {
                    failed_result(name, failure.clone().unwrap_or_else(missing_result_outcome))
                }
            },
        )
        .chain(repeated)
        .collect();
    message!(m::CreateTopicsResponse { topics: topics })
}

fn to_new_topic(
    context: &RequestContext,
    topic: &m::create_topics_request::CreatableTopic,
) -> Result<v1::NewTopic, AdminOutcome> {
    if *topic.name == *describe_quorum::TOPIC {
        let why = "this name is reserved for the log of the controllers";
        return Err((ErrorCode::InvalidRequest, Some(why.into())));
    }
    let allowed = context.authorize_cluster_or_resource(CREATE_CLUSTER, CREATE_TOPIC, &topic.name);
    allowed.map_err(|code| (code, Some("Authorization failed.".into())))?;
    let mut assignments: Vec<_> = topic.assignments.iter().collect();
    assignments.sort_by_key(|assignment| assignment.partition_index);
    let consecutive = (0i32..)
        .zip(&assignments)
        .all(|(i, a)| a.partition_index == i);
    if !consecutive {
        let why = "partitions of an assignment must be numbered from 0 without gaps";
        return Err((ErrorCode::InvalidReplicaAssignment, Some(why.into())));
    }
    let given = topic.num_partitions != -1 || topic.replication_factor != -1;
    if !assignments.is_empty() && given {
        let why = "an assignment and a number of partitions or replicas exclude each other";
        return Err((ErrorCode::InvalidRequest, Some(why.into())));
    }
    let mut configs = HashMap::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            let why = format!(
                "Null value not supported for topic configs: {}",
                &*config.name
            );
            return Err((ErrorCode::InvalidConfig, Some(truncate_message(&why))));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }
    Ok(v1::NewTopic {
        name: topic.name.to_string(),
        partition_count: topic.num_partitions,
        replication_factor: i32::from(topic.replication_factor),
        configs,
        assignments: assignments
            .into_iter()
            .map(|assignment| v1::BrokerList {
                broker_ids: assignment.broker_ids.clone(),
            })
            .collect(),
    })
}

/// Only the controllers have the default number of partitions, so it counts as 1 until they have responded.
fn charge_quota(
    context: &RequestContext,
    topic: v1::NewTopic,
) -> Result<v1::NewTopic, AdminOutcome> {
    let exists = context
        .services
        .cache
        .load()
        .image
        .topic_by_name(&topic.name)
        .is_some();
    let count = topic
        .partition_count
        .max(topic.assignments.len() as i32)
        .max(1);
    (exists || context.throttle.try_charge_mutation(count))
        .then_some(topic)
        .ok_or_else(over_quota_outcome)
}

fn failed_result(name: StrBytes, (code, message): AdminOutcome) -> CreatableTopicResult {
    message!(CreatableTopicResult {
        name: name,
        error_code: code.code(),
        error_message: message.map(|own| code.with_standard_words(&own)),
        num_partitions: -1,
        replication_factor: -1,
    })
}

fn topic_result(
    context: &RequestContext,
    image: &ClusterImage,
    name: StrBytes,
    topic: v1::CreatedTopic,
) -> CreatableTopicResult {
    let (code, message) = admin_outcome(topic.error(), &topic.error_message);
    if code.is_error() {
        return failed_result(name, (code, message));
    }
    let topic_id = chronik_proto::parse_uuid("topic_id", &topic.topic_id).unwrap_or_default();
    let mut result = message!(CreatableTopicResult {
        name: name,
        topic_id: m::wire_uuid(topic_id),
        error_message: None,
        num_partitions: topic.partition_count,
        replication_factor: i16::try_from(topic.replication_factor).unwrap_or(i16::MAX),
    });
    if context.version < CONFIGS_FROM {
        return result;
    }
    if !context.is_allowed(DESCRIBE_CONFIGS_TOPIC, &result.name) {
        result.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        (result.num_partitions, result.replication_factor) = (-1, -1);
    } else {
        // With `validate_only`, the image does not have it.
        let created = Topic {
            topic_id: TopicId(topic_id),
            name: topic.name.into(),
            configs: topic.configs.into_iter().collect(),
            partitions: Default::default(),
        };
        let configs = describe_topic_configs(image, &created)
            .into_iter()
            .map(|config| {
                message!(CreatableTopicConfigs {
                    name: config.name.into(),
                    value: config.value.map(StrBytes::from),
                    config_source: config.source,
                })
            });
        result.configs = Some(configs.collect());
    }
    result
}
