//! EndTxn, versions 0 to 5: commits or aborts a transaction. From version 5 on, the producer gets its next epoch with
//! the response (KIP-890).

use chronik_proto::v1;

use super::coordinator::transaction_coordinator_partition;
use super::init_producer_id::new_producer_id;
use super::transaction_coordinator::{
    TRANSACTION_VERSION_EPOCH_BUMP, TRANSACTION_VERSION_EXPLICIT_ADD, call_partition_leader,
    fenced_error_for_version,
};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::services::RequestContext;

/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// First version in which the epoch ends with the transaction.
const NEW_EPOCH_FROM: i16 = 5;
/// From this epoch on, the coordinator may need a new producer id. Its last one is 32766.
const LAST_EPOCHS_FROM: i16 = 32_760;

pub async fn handle(context: RequestContext, request: m::EndTxnRequest) -> m::EndTxnResponse {
    match end_transaction(&context, &request).await {
        Ok(next) => message!(m::EndTxnResponse {
            producer_id: next.producer_id,
            producer_epoch: i16::try_from(next.producer_epoch).unwrap_or(-1),
        }),
        Err(code) => message!(m::EndTxnResponse {
            error_code: fenced_error_for_version(FENCED_FROM, context.version, code).code(),
            producer_id: -1,
            producer_epoch: -1,
        }),
    }
}

async fn end_transaction(
    context: &RequestContext,
    request: &m::EndTxnRequest,
) -> Result<v1::ProducerResponse, ErrorCode> {
    let services = &context.services;
    let snapshot = services.cache.load();
    let partition = transaction_coordinator_partition(&snapshot, &request.transactional_id)?;
    let ends_epoch = context.version >= NEW_EPOCH_FROM;
    let new_producer_id = match ends_epoch && request.producer_epoch >= LAST_EPOCHS_FROM {
        true => new_producer_id(context).await?,
        false => -1,
    };
    let response: v1::ProducerResponse = call_partition_leader(
        services,
        &partition,
        context.arrived,
        |mut client, header| {
            let request = v1::EndTransactionRequest {
                raft_group_id: header.raft_group_id,
                arrived_ms: header.arrived_ms,
                transactional_id: request.transactional_id.to_string(),
                producer_id: request.producer_id,
                producer_epoch: request.producer_epoch.into(),
                commit: request.committed,
                transaction_version: match ends_epoch {
                    true => TRANSACTION_VERSION_EPOCH_BUMP,
                    false => TRANSACTION_VERSION_EXPLICIT_ADD,
                },
                new_producer_id,
            };
            async move { client.end_transaction(request).await }
        },
    )
    .await?;
    Ok(response)
}
