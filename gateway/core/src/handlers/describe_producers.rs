//! DescribeProducers, version 0: each partition's active producers, with their open transactions.

use std::collections::{HashMap, HashSet};

use chronik_proto::v1;
use chronik_types::topic_name;

use super::resolve;
use crate::authorization::needs::describe_producers::READ_TOPIC;
use crate::error::{CallError, ErrorCode, read_error};
use crate::leader_router::{PartitionRequest, RESPONSE_TIMEOUT, call_leaders};
use crate::protocol::messages as m;
use crate::protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use crate::protocol::produce::TopicKey;
use crate::services::RequestContext;

pub async fn handle(
    context: RequestContext,
    request: m::DescribeProducersRequest,
) -> m::DescribeProducersResponse {
    let services = &context.services;
    let snapshot = services.cache.load();
    let mut partition_requests = Vec::new();
    let mut seen = HashSet::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let key = TopicKey::Name(topic.name.clone());
        let known = match topic_name::check(&topic.name) {
            Ok(()) => resolve::authorized_topic(&context, READ_TOPIC, &snapshot, &key),
            Err(_) => Err(ErrorCode::InvalidTopic),
        };
        let mut requested = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let found = known.and_then(|topic| resolve::partition(topic, index));
            let group = found.map(|found| found.raft_group_id.0);
            if let Ok(partition) = found
                && seen.insert(partition.raft_group_id)
            {
                partition_requests.push(PartitionRequest {
                    partition: partition.clone(),
                    request: partition.raft_group_id.0,
                });
            }
            requested.push((index, group));
        }
        topics.push((topic.name, requested));
    }
    let responses = call_leaders(
        &services.router,
        &partition_requests,
        RESPONSE_TIMEOUT,
        |link, raft_group_ids| async move {
            let request = v1::DescribeProducersRequest { raft_group_ids };
            let response = link.data_client().describe_producers(request).await?;
            Ok(response.into_inner().partitions)
        },
    )
    .await;
    let topics = topics.into_iter().map(|(name, requested)| {
        let partitions = requested.into_iter();
        let partitions =
            partitions.map(|(index, group)| partition_response(index, group, &responses));
        message!(TopicResponse {
            name: name,
            partitions: partitions.collect(),
        })
    });
    message!(m::DescribeProducersResponse {
        topics: topics.collect()
    })
}

fn partition_response(
    index: i32,
    group: Result<u64, ErrorCode>,
    responses: &HashMap<u64, Result<v1::PartitionProducers, CallError>>,
) -> PartitionResponse {
    let mut response = message!(PartitionResponse {
        partition_index: index,
        error_message: None,
    });
    let error = match group.map(|group| responses.get(&group)) {
        Err(code) => code,
        Ok(None) => ErrorCode::LeaderNotAvailable,
        Ok(Some(Err(_))) => ErrorCode::NotLeaderOrFollower,
        Ok(Some(Ok(found))) => {
            response.active_producers = found.producers.iter().map(to_producer_state).collect();
            read_error(found.error())
        }
    };
    response.error_code = error.code();
    response.error_message = error.denial_message();
    response
}

fn to_producer_state(producer: &v1::ActiveProducer) -> ProducerState {
    message!(ProducerState {
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp_ms,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start_offset,
    })
}
