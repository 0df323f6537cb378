//! InitProducerId, versions 0 to 5: returns a producer id. That of a transactional producer comes from the transaction
//! coordinator.

use chronik_proto::v1;
use chronik_types::id::ProducerId;

use super::coordinator::transaction_coordinator_partition;
use super::transaction_coordinator::{call_partition_leader, fenced_error_for_version};
use crate::authorization::needs::init_producer_id::{IDEMPOTENT_WRITE, WRITE_TOPIC};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::services::RequestContext;

/// In place of a producer id and its epoch: there is none.
const NO_ID: i64 = -1;
const NO_EPOCH: i16 = -1;
/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

pub async fn handle(
    context: RequestContext,
    request: m::InitProducerIdRequest,
) -> m::InitProducerIdResponse {
    if request.transactional_id.is_none()
        && let Err(code) = context.authorize_cluster_or_any(IDEMPOTENT_WRITE, WRITE_TOPIC)
    {
        return error_response(code);
    }
    let has_id = request.producer_id != NO_ID;
    if has_id != (request.producer_epoch != NO_EPOCH) {
        return error_response(ErrorCode::InvalidRequest);
    }
    if request.transactional_id.is_none() {
        return new_producer_id(&context)
            .await
            .map_or_else(error_response, |producer_id| {
                success_response(producer_id, 0)
            });
    }
    match init_transactional(&context, &request).await {
        Ok(given) => success_response(
            given.producer_id,
            i16::try_from(given.producer_epoch).unwrap_or(NO_EPOCH),
        ),
        Err(code) => error_response(fenced_error_for_version(FENCED_FROM, context.version, code)),
    }
}

/// An unused producer id.
pub async fn new_producer_id(context: &RequestContext) -> Result<i64, ErrorCode> {
    let services = &context.services;
    let next = services
        .producer_ids
        .next_id(&services.controller_availability)
        .await;
    // Of the retriable codes, the one that Apache Kafka uses here. On any other, Java's producer looks for a
    // coordinator, which an idempotent producer does not have.
    next.ok_or(ErrorCode::CoordinatorLoadInProgress)
}

/// Producer ids come from the controllers, so one is taken only if the coordinator refuses the request without it, or
/// if a new producer would inherit a stored id from before release 0.3, which mirror topics reject.
async fn init_transactional(
    context: &RequestContext,
    request: &m::InitProducerIdRequest,
) -> Result<v1::ProducerResponse, ErrorCode> {
    let can_renew = request.producer_id == NO_ID;
    match init_at_coordinator(context, request, NO_ID).await {
        Err(ErrorCode::InvalidRequest) => {}
        Ok(given) if can_renew && !ProducerId(given.producer_id).is_unique_across_clusters() => {}
        response => return response,
    }
    init_at_coordinator(context, request, new_producer_id(context).await?).await
}

async fn init_at_coordinator(
    context: &RequestContext,
    request: &m::InitProducerIdRequest,
    new_producer_id: i64,
) -> Result<v1::ProducerResponse, ErrorCode> {
    let services = &context.services;
    let transactional_id = request.transactional_id.as_deref().unwrap_or_default();
    let partition = transaction_coordinator_partition(&services.cache.load(), transactional_id)?;
    call_partition_leader(
        services,
        &partition,
        context.arrived,
        |mut client, header| {
            let request = v1::InitProducerRequest {
                raft_group_id: header.raft_group_id,
                arrived_ms: header.arrived_ms,
                transactional_id: transactional_id.to_owned(),
                timeout_ms: request.transaction_timeout_ms,
                producer_id: request.producer_id,
                producer_epoch: request.producer_epoch.into(),
                new_producer_id,
            };
            async move { client.init_producer(request).await }
        },
    )
    .await
}

fn success_response(producer_id: i64, producer_epoch: i16) -> m::InitProducerIdResponse {
    message!(m::InitProducerIdResponse {
        producer_id: producer_id,
        producer_epoch: producer_epoch,
    })
}

fn error_response(code: ErrorCode) -> m::InitProducerIdResponse {
    message!(m::InitProducerIdResponse {
        error_code: code.code(),
        producer_id: NO_ID,
        producer_epoch: NO_EPOCH,
    })
}
