//! DescribeTransactions, version 0: the state of transactional ids, from their coordinators.

use chronik_proto::v1;
use futures::StreamExt;

use super::coordinator::partition_of_transactional_id;
use super::transaction_coordinator::{ask, check_support};
use crate::authorization::needs::describe_transactions::{
    DESCRIBE_TOPIC, DESCRIBE_TRANSACTIONAL_ID,
};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use crate::services::RequestContext;

/// Most transactional ids of one request that are asked for at the same time.
const AT_ONCE: usize = 32;

pub async fn handle(
    context: RequestContext,
    request: m::DescribeTransactionsRequest,
) -> m::DescribeTransactionsResponse {
    let states = futures::stream::iter(request.transactional_ids)
        .map(|id| describe(&context, id))
        .buffered(AT_ONCE)
        .collect()
        .await;
    message!(m::DescribeTransactionsResponse {
        transaction_states: states
    })
}

async fn describe(context: &RequestContext, transactional_id: StrBytes) -> TransactionState {
    match find(context, &transactional_id).await {
        Ok(mut found) => {
            found
                .topics
                .retain(|one| context.may(DESCRIBE_TOPIC, &one.topic));
            described(transactional_id, found)
        }
        Err(code) => message!(TransactionState {
            error_code: code.code(),
            transactional_id: transactional_id,
        }),
    }
}

async fn find(
    context: &RequestContext,
    transactional_id: &str,
) -> Result<v1::TransactionDescription, ErrorCode> {
    context.authorize(DESCRIBE_TRANSACTIONAL_ID, transactional_id)?;
    if transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let services = &context.services;
    let snapshot = services.cache.load();
    check_support(&snapshot.image)?;
    let partition = partition_of_transactional_id(&snapshot, transactional_id)?;
    let answer: v1::DescribeTransactionsResponse = ask(
        services,
        &partition,
        context.arrived,
        |mut client, addressed| {
            let request = v1::DescribeTransactionsRequest {
                raft_group_id: addressed.raft_group_id,
                transactional_ids: vec![transactional_id.to_owned()],
            };
            async move { client.describe_transactions(request).await }
        },
    )
    .await?;
    let found = answer.transactions.into_iter().next();
    found.ok_or(ErrorCode::CoordinatorNotAvailable)
}

fn described(transactional_id: StrBytes, found: v1::TransactionDescription) -> TransactionState {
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
