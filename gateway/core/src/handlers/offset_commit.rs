//! OffsetCommit, versions 2 to 10: topics by name, and from version 10 on by id.

use chronik_proto::v1;
use chronik_proto::v1::GroupError;

use super::coordinator::{self, COORDINATOR_TIMEOUT};
use super::resolve;
use crate::authorization::needs::offset_commit::READ_TOPIC;
use crate::error::{ErrorCode, group_error};
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use crate::protocol::produce::TopicKey;
use crate::services::RequestContext;

/// First version with the errors of KIP-848.
const MEMBER_EPOCHS_FROM: i16 = 9;
const TOPIC_IDS_FROM: i16 = 10;

/// A topic of the request: its key, and the errors of partitions that were found before the coordinator was asked.
struct TopicCommitState {
    key: TopicKey,
    partitions: Vec<(i32, ErrorCode)>,
}

pub async fn handle(
    context: RequestContext,
    request: m::OffsetCommitRequest,
) -> m::OffsetCommitResponse {
    let snapshot = context.services.cache.load();
    let mut offsets = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        topics.push(collect_topic_offsets(
            &context,
            &snapshot,
            topic,
            &mut offsets,
        ));
    }
    let wire = v1::CommitOffsetsRequest {
        raft_group_id: 0,
        consumer_group: request.group_id.into_string(),
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id.into_string(),
        group_instance_id: request.group_instance_id.map(StrBytes::into_string),
        offsets,
        retention_ms: request.retention_time_ms,
        knows_member_epochs: context.version >= MEMBER_EPOCHS_FROM,
        keeps_present: false,
    };
    let response = if wire.offsets.is_empty() {
        Ok(v1::CommitOffsetsResponse::default())
    } else {
        let (level, shard) = (snapshot.image.level(), context.origin.home_shard.shard());
        coordinator::call_coordinator(
            &context.services,
            &wire.consumer_group,
            COORDINATOR_TIMEOUT,
            |link, raft_group_id| {
                let request = v1::CommitOffsetsRequest {
                    raft_group_id,
                    ..wire.clone()
                };
                link.commit_offsets(level, shard, request)
            },
            request_level_error,
        )
        .await
    };
    build_response(topics, response)
}

fn collect_topic_offsets(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    topic: m::offset_commit_request::OffsetCommitRequestTopic,
    offsets: &mut Vec<v1::OffsetToCommit>,
) -> TopicCommitState {
    let key = if context.version >= TOPIC_IDS_FROM {
        TopicKey::Id(m::uuid(topic.topic_id))
    } else {
        TopicKey::Name(topic.name)
    };
    let known = resolve::authorized_topic(context, READ_TOPIC, snapshot, &key);
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    for partition in topic.partitions {
        let index = partition.partition_index;
        let found = known.and_then(|topic| resolve::partition(topic, index).map(|_| topic));
        match found {
            Ok(topic) => {
                offsets.push(v1::OffsetToCommit {
                    topic_id: chronik_proto::uuid_bytes(topic.topic_id.0),
                    topic: topic.name.to_string(),
                    partition: index,
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition
                        .committed_metadata
                        .map(StrBytes::into_string)
                        .unwrap_or_default(),
                });
                partitions.push((index, ErrorCode::None));
            }
            Err(code) => partitions.push((index, code)),
        }
    }
    TopicCommitState { key, partitions }
}

/// A broker returns NOT_COORDINATOR for every partition or for none.
fn request_level_error(response: &v1::CommitOffsetsResponse) -> GroupError {
    response
        .results
        .first()
        .map_or(GroupError::None, v1::OffsetCommitResult::error)
}

fn build_response(
    topics: Vec<TopicCommitState>,
    response: Result<v1::CommitOffsetsResponse, ErrorCode>,
) -> m::OffsetCommitResponse {
    // The results are in the order in which the offsets were sent.
    let mut results = response.map(|response| response.results.into_iter());
    let topics = topics
        .into_iter()
        .map(|topic| {
            let partitions = topic
                .partitions
                .into_iter()
                .map(|(index, before)| {
                    let error = match (&mut results, before) {
                        (Ok(results), ErrorCode::None) => results
                            .next()
                            .filter(|result| result.partition == index)
                            // Sent, but missing in the response.
                            .map_or(ErrorCode::RequestTimedOut, |result| {
                                group_error(result.error())
                            }),
                        (Err(code), ErrorCode::None) => *code,
                        (_, before) => before,
                    };
                    message!(OffsetCommitResponsePartition {
                        partition_index: index,
                        error_code: error.code(),
                    })
                })
                .collect();
            match topic.key {
                TopicKey::Name(name) => {
                    message!(OffsetCommitResponseTopic {
                        name: name,
                        partitions: partitions
                    })
                }
                TopicKey::Id(id) => message!(OffsetCommitResponseTopic {
                    topic_id: m::wire_uuid(id),
                    partitions: partitions,
                }),
            }
        })
        .collect();
    message!(m::OffsetCommitResponse { topics: topics })
}
