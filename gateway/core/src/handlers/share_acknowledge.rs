//! ShareAcknowledge, versions 1 and 2.

use super::share_exchange::{
    ShareExchangeRequest, SharePartitionOutcome, acknowledge_and_fetch, error_fields,
    group_outcomes_by_topic, named_partitions,
};
use crate::authorization::needs::share_acknowledge::READ_TOPIC;
use crate::memory::fetch::FetchMemory;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use crate::services::RequestContext;

/// First version with renewals, and with the duration of locks in the response.
const RENEWALS_FROM: i16 = 2;

pub async fn handle(
    context: RequestContext,
    request: m::ShareAcknowledgeRequest,
) -> m::ShareAcknowledgeResponse {
    let request = ShareExchangeRequest {
        topic_right: READ_TOPIC,
        group: request.group_id,
        member_id: request.member_id,
        epoch: request.share_session_epoch,
        partitions: named_partitions!(request.topics),
        may_renew: request.is_renew_ack,
        fetch: None,
    };
    let named: Vec<_> = request.partitions.keys().copied().collect();
    let acknowledge = async {
        let mut memory = FetchMemory::new(&context.services.memory.fetch);
        acknowledge_and_fetch(&context, request, &mut memory).await
    };
    let mut response = match acknowledge.await {
        Ok(response) => response,
        Err((code, error_message)) => {
            return message!(m::ShareAcknowledgeResponse {
                error_code: code.code(),
                error_message: error_message,
            });
        }
    };
    // Also those without acknowledgements.
    for key in named {
        response.partitions.entry(key).or_default();
    }
    let topics = group_outcomes_by_topic(response.partitions, partition_response)
        .into_iter()
        .map(|(id, partitions)| {
            message!(ShareAcknowledgeTopicResponse {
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
    message!(m::ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: if context.version >= RENEWALS_FROM {
            response.lock_duration_ms
        } else {
            0
        },
        responses: topics.collect(),
        node_endpoints: endpoints.collect(),
    })
}

fn partition_response(index: i32, outcome: SharePartitionOutcome) -> PartitionData {
    let (error_code, error_message) = error_fields(outcome.acknowledge_error);
    message!(PartitionData {
        partition_index: index,
        error_code: error_code,
        error_message: error_message,
        current_leader: message!(LeaderIdAndEpoch {
            leader_id: outcome.leader.map_or(-1, |leader| leader.broker_id.0),
            leader_epoch: outcome.leader.map_or(-1, |leader| leader.leader_epoch),
        }),
    })
}
