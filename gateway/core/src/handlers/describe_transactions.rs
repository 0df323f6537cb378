//! DescribeTransactions, version 0: the state of transactional ids, from their coordinators.

use chronik_proto::v1;
use futures::StreamExt;

use super::coordinator::transaction_coordinator_partition;
use super::transaction_coordinator::call_partition_leader;
use crate::authorization::needs::describe_transactions::{
    DESCRIBE_TOPIC, DESCRIBE_TRANSACTIONAL_ID,
};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use crate::services::RequestContext;

/// Most transactional ids of one request that are asked for at the same time.
const CONCURRENT_REQUESTS_MAX: usize = 32;

pub async fn handle(
    context: RequestContext,
    request: m::DescribeTransactionsRequest,
) -> m::DescribeTransactionsResponse {
    let states = futures::stream::iter(request.transactional_ids)
        .map(|id| describe_transaction(&context, id))
        .buffered(CONCURRENT_REQUESTS_MAX)
        .collect()
        .await;
    message!(m::DescribeTransactionsResponse {
        transaction_states: states
    })
}

async fn describe_transaction(
    context: &RequestContext,
    transactional_id: StrBytes,
) -> TransactionState {
    match fetch_description(context, &transactional_id).await {
        Ok(mut found) => {
            found
                .topics
                .retain(|one| context.is_allowed(DESCRIBE_TOPIC, &one.topic));
            to_transaction_state(transactional_id, found)
        }
        Err(code) => message!(TransactionState {
            error_code: code.code(),
            transactional_id: transactional_id,
        }),
    }
}

async fn fetch_description(
    context: &RequestContext,
    transactional_id: &str,
) -> Result<v1::TransactionDescription, ErrorCode> {
    context.authorize(DESCRIBE_TRANSACTIONAL_ID, transactional_id)?;
    if transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let services = &context.services;
    let snapshot = services.cache.load();
    let partition = transaction_coordinator_partition(&snapshot, transactional_id)?;
    let response: v1::DescribeTransactionsResponse = call_partition_leader(
        services,
        &partition,
        context.arrived,
        |mut client, header| {
            let request = v1::DescribeTransactionsRequest {
                raft_group_id: header.raft_group_id,
                transactional_ids: vec![transactional_id.to_owned()],
            };
            async move { client.describe_transactions(request).await }
        },
    )
    .await?;
    let found = response.transactions.into_iter().next();
    found.ok_or(ErrorCode::CoordinatorNotAvailable)
}

fn to_transaction_state(
    transactional_id: StrBytes,
    found: v1::TransactionDescription,
) -> TransactionState {
    let topics = found.topics.into_iter().map(|topic| {
        message!(TopicData {
            topic: topic.topic.into(),
            partitions: topic.partitions,
        })
    });
    message!(TransactionState {
        transactional_id: transactional_id,
        transaction_state: found.state.into(),
        transaction_timeout_ms: found.timeout_ms,
        transaction_start_time_ms: found.started_ms,
        producer_id: found.producer_id,
        producer_epoch: i16::try_from(found.producer_epoch).unwrap_or(-1),
        topics: topics.collect(),
    })
}
