//! CreatePartitions, versions 0 to 3.

use std::collections::HashMap;

use chronik_proto::v1;

use super::topic_results::{
    AdminOutcome, duplicate_outcome, outcomes_by_name, over_quota_outcome,
    reconcile_mutation_quota, split_repeated, timeout_ms,
};
use crate::authorization::needs::create_partitions::ALTER_TOPIC;
use crate::error::ErrorCode;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use crate::services::RequestContext;

pub async fn handle(
    context: RequestContext,
    request: m::CreatePartitionsRequest,
) -> m::CreatePartitionsResponse {
    let services = &context.services;
    let (mut requested, repeated) = split_repeated(request.topics, |topic| topic.name.clone());
    let denied = context.take_denied_entries(ALTER_TOPIC, &mut requested, |topic| &topic.name);
    let denied = denied
        .into_iter()
        .map(|topic| topic_result(topic.name, (ErrorCode::TopicAuthorizationFailed, None)));
    // The controllers would take an empty list for no assignment, and choose the brokers themselves.
    let (unassigned, requested): (Vec<_>, Vec<_>) = requested
        .into_iter()
        .partition(|topic| topic.assignments.as_ref().is_some_and(Vec::is_empty));
    let topics = requested.iter().map(to_new_partitions).collect();
    let wire = v1::CreatePartitionsRequest {
        topics,
        timeout_ms: timeout_ms(request.timeout_ms),
        validate_only: request.validate_only,
    };
    let mut outcome_of = create_within_quota(&context, wire).await;
    let mut grown = Vec::new();
    let repeated = repeated
        .into_iter()
        .map(|name| topic_result(name, duplicate_outcome()));
    let unassigned = unassigned.into_iter().map(|topic| {
        let why = "the assignment is empty: name brokers for each new partition, or leave it out";
        topic_result(
            topic.name,
            (ErrorCode::InvalidReplicaAssignment, Some(why.into())),
        )
    });
    let results = requested
        .into_iter()
        .map(|topic| {
            let outcome = outcome_of(&topic.name);
            if outcome.0 == ErrorCode::None && !request.validate_only {
                let count = usize::try_from(topic.count).unwrap_or(0);
                grown.push((topic.name.clone(), count));
            }
            topic_result(topic.name, outcome)
        })
        .chain(repeated)
        .chain(denied)
        .chain(unassigned)
        .collect();
    let is_shown = |s: &CachedMetadata, name: &str, count: usize| {
        let topic = s.image.topic_by_name(name);
        topic.is_none_or(|topic| topic.partitions.len() >= count && topic.has_had_leaders())
    };
    services
        .wait_for_image(|s| grown.iter().all(|(name, count)| is_shown(s, name, *count)))
        .await;
    message!(m::CreatePartitionsResponse { results: results })
}

/// Asks the controllers for what the client's quota admits. Returns the outcomes by topic name.
async fn create_within_quota(
    context: &RequestContext,
    mut wire: v1::CreatePartitionsRequest,
) -> impl FnMut(&str) -> AdminOutcome {
    let image = &context.services.cache.load().image;
    let mut admitted = HashMap::new();
    wire.topics.retain(|topic| {
        let present = image
            .topic_by_name(&topic.name)
            .map(|known| known.partitions.len() as i32);
        let added = present.map_or(0, |present| topic.total_count.max(present) - present);
        let is_admitted = context.throttle.try_charge_mutation(added);
        if is_admitted {
            admitted.insert(topic.name.clone(), added);
        }
        is_admitted
    });
    let response = if wire.topics.is_empty() {
        Ok(v1::TopicResults::default())
    } else {
        context.services.controllers.create_partitions(wire).await
    };
    let count = |topic: &v1::TopicResult| {
        (
            topic.error(),
            admitted.get(&topic.name).copied().unwrap_or(0),
        )
    };
    reconcile_mutation_quota(
        context,
        response.as_ref().map(|a| a.topics.iter().map(count)),
    );
    let mut outcome_of = outcomes_by_name(response);
    move |name| {
        if admitted.contains_key(name) {
            outcome_of(name)
        } else {
            over_quota_outcome()
        }
    }
}

fn to_new_partitions(
    topic: &m::create_partitions_request::CreatePartitionsTopic,
) -> v1::NewPartitions {
    let assignments = topic.assignments.iter().flatten().map(|a| v1::BrokerList {
        broker_ids: a.broker_ids.clone(),
    });
    v1::NewPartitions {
        name: topic.name.to_string(),
        total_count: topic.count,
        assignments: assignments.collect(),
        ..Default::default()
    }
}

fn topic_result(name: StrBytes, (code, message): AdminOutcome) -> CreatePartitionsTopicResult {
    message!(CreatePartitionsTopicResult {
        name: name,
        error_code: code.code(),
        error_message: message.map(|own| code.with_standard_words(&own)),
    })
}
