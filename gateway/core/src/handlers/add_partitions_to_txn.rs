//! AddPartitionsToTxn, versions 0 to 5. Clients use it up to version 3. Versions 4 and 5 are for Apache Kafka's
//! brokers, which ask about several transactions at once. They need the right of a broker, and no other.
//!
//! Invariant: either all partitions of a transaction are added, or none.

use std::collections::HashSet;

use chronik_proto::v1;
use chronik_security::acl::CLUSTER;

use super::resolve;
use super::transaction_coordinator::{
    TRANSACTION_VERSION_EPOCH_BUMP, TRANSACTION_VERSION_EXPLICIT_ADD, add_or_verify_partitions,
    fenced_error_for_version,
};
use crate::authorization::needs::add_partitions_to_txn::{
    CLUSTER_ACTION, WRITE_TOPIC, WRITE_TRANSACTIONAL_ID,
};
use crate::error::ErrorCode;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use crate::protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use crate::protocol::produce::TopicKey;
use crate::services::RequestContext;

/// First version with several transactions in one request.
const BATCHES_FROM: i16 = 4;
/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub async fn handle(
    context: RequestContext,
    request: m::AddPartitionsToTxnRequest,
) -> m::AddPartitionsToTxnResponse {
    if context.version < BATCHES_FROM {
        let transaction = message!(AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
        });
        let results = match context.authorize(WRITE_TRANSACTIONAL_ID, &transaction.transactional_id)
        {
            Ok(()) => add_to_transaction(&context, &transaction).await,
            Err(code) => build_topic_results(&transaction.topics, |_, _| code),
        };
        return message!(m::AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: results,
        });
    }
    if let Err(code) = context.authorize(CLUSTER_ACTION, CLUSTER) {
        return message!(m::AddPartitionsToTxnResponse {
            error_code: code.code()
        });
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let topic_results = add_to_transaction(&context, &transaction).await;
        results.push(message!(AddPartitionsToTxnResult {
            transactional_id: transaction.transactional_id,
            topic_results: topic_results,
        }));
    }
    message!(m::AddPartitionsToTxnResponse {
        results_by_transaction: results,
    })
}

async fn add_to_transaction(
    context: &RequestContext,
    transaction: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let snapshot = context.services.cache.load();
    let topics = &transaction.topics;
    let is_denied = |name: &&str| {
        context.version < BATCHES_FROM && context.authorize(WRITE_TOPIC, name).is_err()
    };
    let denied: HashSet<&str> = topics
        .iter()
        .map(|topic| topic.name.as_str())
        .filter(is_denied)
        .collect();
    let refusal = |name: &str, index| {
        if denied.contains(name) {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        partition_refusal(context.version, &snapshot, name, index)
    };
    let is_refused = |topic: &AddPartitionsToTxnTopic| {
        let mut indexes = topic.partitions.iter();
        indexes.any(|index| refusal(&topic.name, *index).is_some())
    };
    if !denied.is_empty() || topics.iter().any(is_refused) {
        return build_topic_results(topics, |name, index| {
            refusal(name, index).unwrap_or(ErrorCode::OperationNotAttempted)
        });
    }
    if topics.is_empty() {
        return Vec::new();
    }
    match send_to_coordinator(context, &snapshot, transaction).await {
        Ok(missing) => build_topic_results(topics, |name, index| {
            match missing.contains(&(name.to_owned(), index)) {
                true => ErrorCode::TransactionAbortable,
                false => ErrorCode::None,
            }
        }),
        Err(code) => {
            let code = fenced_error_for_version(FENCED_FROM, context.version, code);
            build_topic_results(topics, |_, _| code)
        }
    }
}

/// Why a partition cannot take part in a transaction.
fn partition_refusal(
    version: i16,
    snapshot: &CachedMetadata,
    name: &str,
    index: i32,
) -> Option<ErrorCode> {
    let found = resolve::topic(snapshot, &TopicKey::Name(name.into()))
        .and_then(|topic| resolve::partition(topic, index).map(|_| topic.is_internal()));
    match found {
        // Clients add the partitions of offsets by AddOffsetsToTxn.
        Ok(true) if version < BATCHES_FROM => Some(ErrorCode::TopicAuthorizationFailed),
        Ok(_) => None,
        Err(code) => Some(code),
    }
}

/// Sends the request to the coordinator. Returns the partitions that were to be verified and are not in the
/// transaction.
async fn send_to_coordinator(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    transaction: &AddPartitionsToTxnTransaction,
) -> Result<HashSet<(String, i32)>, ErrorCode> {
    let topic = |topic: &AddPartitionsToTxnTopic| v1::TopicPartitions {
        topic: topic.name.to_string(),
        partitions: topic.partitions.clone(),
    };
    let request = v1::AddPartitionsRequest {
        transactional_id: transaction.transactional_id.to_string(),
        producer_id: transaction.producer_id,
        producer_epoch: transaction.producer_epoch.into(),
        topics: transaction.topics.iter().map(topic).collect(),
        verify_only: transaction.verify_only,
        transaction_version: match context.version >= BATCHES_FROM {
            true => TRANSACTION_VERSION_EPOCH_BUMP,
            false => TRANSACTION_VERSION_EXPLICIT_ADD,
        },
        ..Default::default()
    };
    let missing =
        add_or_verify_partitions(&context.services, snapshot, &request, context.arrived).await?;
    let partitions = |topic: v1::TopicPartitions| {
        let name = topic.topic;
        let partitions = topic.partitions.into_iter();
        partitions.map(move |index| (name.clone(), index))
    };
    Ok(missing.into_iter().flat_map(partitions).collect())
}

fn build_topic_results(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topic = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic.partitions.iter().map(|index| {
            message!(AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: code(&topic.name, *index).code(),
            })
        });
        message!(AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: partitions.collect(),
        })
    };
    topics.iter().map(topic).collect()
}
