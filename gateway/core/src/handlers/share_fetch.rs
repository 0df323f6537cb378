//! ShareFetch, versions 1 and 2.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use chronik_types::id::TopicId;
use tokio::time::{Instant, sleep_until};

use super::share_exchange::{
    GroupRequestError, ShareExchangeRequest, ShareExchangeResponse, ShareFetchParams,
    SharePartitionOutcome, acknowledge_and_fetch, error_fields, group_outcomes_by_topic,
    named_partitions,
};
use crate::authorization::needs::share_fetch::READ_TOPIC;
use crate::error::ErrorCode;
use crate::memory::fetch::FetchMemory;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use crate::services::RequestContext;

/// The mode in which a member gets no more than `max_records` (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// How many times the size of its last response a member may get, as in `fetch`.
const FETCH_GROWTH_FACTOR: usize = 4;
/// Longest wait of a client that cannot be served.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns the response, and what it uses of the memory for fetched records.
pub async fn handle(
    context: RequestContext,
    request: m::ShareFetchRequest,
) -> (m::ShareFetchResponse, FetchMemory) {
    let mut memory = FetchMemory::new(&context.services.memory.fetch);
    let max_wait = context.long_poll_timeout(request.max_wait_ms);
    let deadline = Instant::now() + max_wait.min(REFUSAL_WAIT_MAX);
    let result = match parse_request(&context, request, max_wait, &mut memory) {
        Ok(request) => acknowledge_and_fetch(&context, request, &mut memory).await,
        Err(refusal) => Err(refusal),
    };
    let response = match result {
        Ok(response) => response,
        Err((code, error_message)) => {
            // The client would try again at once.
            if code == ErrorCode::ShareSessionLimitReached {
                sleep_until(deadline).await;
            }
            let refused = message!(m::ShareFetchResponse {
                error_code: code.code(),
                error_message: error_message,
            });
            return (refused, memory);
        }
    };
    let records = response
        .partitions
        .values()
        .flat_map(|outcome| &outcome.records);
    let size_bytes = records.map(Bytes::len).sum();
    memory.resize(size_bytes);
    context
        .origin
        .last_fetched_bytes
        .store(size_bytes, Ordering::Relaxed);
    (build_response(response), memory)
}

fn parse_request(
    context: &RequestContext,
    request: m::ShareFetchRequest,
    max_wait: Duration,
    memory: &mut FetchMemory,
) -> Result<ShareExchangeRequest, GroupRequestError> {
    let limits = [
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.max_records,
    ];
    if request.is_renew_ack && limits != [0; 4] {
        let why = "with IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0";
        return Err((ErrorCode::InvalidRequest, Some(why.into())));
    }
    let requested_bytes = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(context.services.config.limits.fetch_max_bytes)
        .min(context.throttle.fetch_max_bytes());
    let grown = context
        .origin
        .last_fetched_bytes
        .load(Ordering::Relaxed)
        .saturating_mul(FETCH_GROWTH_FACTOR);
    let reserved = memory.reserve(requested_bytes.min(grown));
    let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| {
        let topic_id = TopicId(m::uuid(topic.topic_id));
        topic
            .partitions
            .into_iter()
            .map(move |index| (topic_id, index))
    });
    Ok(ShareExchangeRequest {
        topic_right: READ_TOPIC,
        group: request.group_id,
        member_id: request.member_id,
        epoch: request.share_session_epoch,
        partitions: named_partitions!(request.topics),
        may_renew: request.is_renew_ack,
        fetch: Some(ShareFetchParams {
            forgotten: forgotten.collect(),
            max_wait,
            max_bytes: u32::try_from(reserved.min(requested_bytes)).unwrap_or(u32::MAX),
            reserved_bytes: u32::try_from(reserved).unwrap_or(u32::MAX),
            // Unlike in Fetch, a limit of 0 bytes holds for the first batch too.
            max_records: match requested_bytes {
                0 => 0,
                _ => u32::try_from(request.max_records).unwrap_or(0),
            },
            is_strict: request.share_acquire_mode == RECORD_LIMIT,
        }),
    })
}

fn build_response(response: ShareExchangeResponse) -> m::ShareFetchResponse {
    let topics = group_outcomes_by_topic(response.partitions, partition_response)
        .into_iter()
        .map(|(id, partitions)| {
            message!(ShareFetchableTopicResponse {
                topic_id: m::wire_uuid(id),
                partitions: partitions,
            })
        });
    let endpoints = response.endpoints.into_iter().map(|node| {
        message!(NodeEndpoint {
            node_id: node.broker_id,
            host: node.host.into(),
            port: node.port.into(),
            rack: node.rack.map(StrBytes::from),
        })
    });
    message!(m::ShareFetchResponse {
        acquisition_lock_timeout_ms: response.lock_duration_ms,
        responses: topics.collect(),
        node_endpoints: endpoints.collect(),
    })
}

fn partition_response(index: i32, outcome: SharePartitionOutcome) -> PartitionData {
    let (error_code, error_message) = error_fields(outcome.fetch_error);
    let (acknowledge_error_code, acknowledge_error_message) =
        error_fields(outcome.acknowledge_error);
    let acquired = outcome.acquired.iter().map(|range| {
        message!(AcquiredRecords {
            first_offset: range.first_offset,
            last_offset: range.last_offset,
            delivery_count: i16::try_from(range.delivery_count).unwrap_or(i16::MAX),
        })
    });
    message!(PartitionData {
        partition_index: index,
        error_code: error_code,
        error_message: error_message,
        acknowledge_error_code: acknowledge_error_code,
        acknowledge_error_message: acknowledge_error_message,
        current_leader: message!(LeaderIdAndEpoch {
            leader_id: outcome.leader.map_or(-1, |leader| leader.broker_id.0),
            leader_epoch: outcome.leader.map_or(-1, |leader| leader.leader_epoch),
        }),
        records: outcome.records.concat().into(),
        acquired_records: acquired.collect(),
    })
}
