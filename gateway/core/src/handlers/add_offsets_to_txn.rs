//! AddOffsetsToTxn, versions 0 to 4: adds a group's `__consumer_offsets` partition to a transaction. Producers send it
//! before TxnOffsetCommit versions 0 to 4.

use chronik_proto::v1;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::coordinator::group_coordinator_partition;
use super::transaction_coordinator::{
    TRANSACTION_VERSION_EXPLICIT_ADD, add_or_verify_partitions, fenced_error_for_version,
};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::services::RequestContext;

/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub async fn handle(
    context: RequestContext,
    request: m::AddOffsetsToTxnRequest,
) -> m::AddOffsetsToTxnResponse {
    let code = match add_offsets_partition(&context, &request).await {
        Ok(()) => ErrorCode::None,
        Err(code) => fenced_error_for_version(FENCED_FROM, context.version, code),
    };
    message!(m::AddOffsetsToTxnResponse {
        error_code: code.code()
    })
}

async fn add_offsets_partition(
    context: &RequestContext,
    request: &m::AddOffsetsToTxnRequest,
) -> Result<(), ErrorCode> {
    let services = &context.services;
    let snapshot = services.ensure_offsets_topic().await;
    // Whatever prevents the creation of the topic, the client should try again.
    let snapshot = snapshot.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let partition = group_coordinator_partition(&snapshot, &request.group_id)?;
    let request = v1::AddPartitionsRequest {
        transactional_id: request.transactional_id.to_string(),
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch.into(),
        topics: vec![v1::TopicPartitions {
            topic: CONSUMER_OFFSETS.to_owned(),
            partitions: vec![partition.partition.0],
        }],
        transaction_version: TRANSACTION_VERSION_EXPLICIT_ADD,
        ..Default::default()
    };
    add_or_verify_partitions(services, &snapshot, &request, context.arrived).await?;
    Ok(())
}
