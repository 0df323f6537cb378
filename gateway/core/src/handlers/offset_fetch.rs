//! OffsetFetch, versions 1 to 10: for one group, from version 8 on for several, and with topic ids in version 10.
//!
//! Invariant: the offsets in a response take at most `RESPONSE_SIZE_MAX`, however often a request repeats partitions or
//! groups. The group that exceeds it and all later ones get INVALID_REQUEST.

mod held;

use std::collections::{BTreeMap, BTreeSet};

use chronik_proto::v1;
use chronik_proto::v1::GroupError;

use super::coordinator::{self, COORDINATOR_TIMEOUT};
use super::resolve;
use crate::authorization::needs::offset_fetch::{DESCRIBE_GROUP, DESCRIBE_TOPIC};
use crate::error::{ErrorCode, group_error};
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use crate::protocol::produce::TopicKey;
use crate::services::RequestContext;

/// First version with several groups in one request.
const BATCHES_FROM: i16 = 8;
const TOPIC_IDS_FROM: i16 = 10;
/// First version with an error for the whole response.
const TOP_ERROR_FROM: i16 = 2;
/// As much as a coordinator can send for one group.
const RESPONSE_SIZE_MAX: usize = chronik_proto::MESSAGE_SIZE_MAX;
/// Bytes of a partition in a response, without its metadata.
const PARTITION_SIZE: usize = 20;

/// What is requested of one group. Without `topics`: all its offsets.
struct GroupOffsetsQuery {
    group: String,
    member_id: Option<String>,
    member_epoch: i32,
    topics: Option<Vec<(TopicKey, Vec<i32>)>>,
}

/// One partition's response.
#[derive(Clone)]
struct PartitionOffsetResult {
    partition: i32,
    offset: i64,
    leader_epoch: i32,
    /// Shared by the repetitions of a partition.
    metadata: StrBytes,
    error: ErrorCode,
}

/// One group's response: topics in the order of the request.
struct GroupOffsetsResult {
    error: ErrorCode,
    topics: Vec<(TopicKey, Vec<PartitionOffsetResult>)>,
}

pub async fn handle(
    context: RequestContext,
    request: m::OffsetFetchRequest,
) -> m::OffsetFetchResponse {
    let require_stable = request.require_stable;
    let mut remaining_bytes = RESPONSE_SIZE_MAX;
    if context.version < BATCHES_FROM {
        let query = GroupOffsetsQuery {
            group: request.group_id.to_string(),
            member_id: None,
            member_epoch: -1,
            topics: request.topics.map(|topics| {
                topics
                    .into_iter()
                    .map(|topic| (TopicKey::Name(topic.name), topic.partition_indexes))
                    .collect()
            }),
        };
        let response =
            fetch_authorized_offsets(&context, query, require_stable, &mut remaining_bytes).await;
        return single_group_response(context.version, response);
    }
    let mut groups = Vec::with_capacity(request.groups.len());
    for group in request.groups {
        let query = to_group_query(group, context.version);
        let name = query.group.clone();
        let response =
            fetch_authorized_offsets(&context, query, require_stable, &mut remaining_bytes).await;
        groups.push(group_response(name, response));
    }
    message!(m::OffsetFetchResponse { groups: groups })
}

fn to_group_query(
    group: m::offset_fetch_request::OffsetFetchRequestGroup,
    version: i16,
) -> GroupOffsetsQuery {
    let key = |name: StrBytes, id: m::WireUuid| {
        if version >= TOPIC_IDS_FROM {
            TopicKey::Id(m::uuid(id))
        } else {
            TopicKey::Name(name)
        }
    };
    GroupOffsetsQuery {
        group: group.group_id.to_string(),
        member_id: group.member_id.map(StrBytes::into_string),
        member_epoch: group.member_epoch,
        topics: group.topics.map(|topics| {
            topics
                .into_iter()
                .map(|topic| (key(topic.name, topic.topic_id), topic.partition_indexes))
                .collect()
        }),
    }
}

/// Fetches the offsets that the client may see.
async fn fetch_authorized_offsets(
    context: &RequestContext,
    mut query: GroupOffsetsQuery,
    require_stable: bool,
    remaining_bytes: &mut usize,
) -> GroupOffsetsResult {
    if let Err(code) = context.authorize(DESCRIBE_GROUP, &query.group) {
        return failed_group(
            query.topics.filter(|_| context.version < TOP_ERROR_FROM),
            code,
        );
    }
    let snapshot = context.services.cache.load();
    let is_denied =
        |key: &TopicKey| resolve::authorize_topic(context, DESCRIBE_TOPIC, &snapshot, key).is_err();
    let denied = query
        .topics
        .as_mut()
        .map(|topics| topics.extract_if(.., |(key, _)| is_denied(key)).collect());
    let mut response =
        fetch_from_coordinator(context, &snapshot, query, require_stable, remaining_bytes).await;
    response
        .topics
        .extend(failed_group(denied, ErrorCode::TopicAuthorizationFailed).topics);
    response
}

/// Subtracts the size of the response from `remaining_bytes`.
async fn fetch_from_coordinator(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    query: GroupOffsetsQuery,
    require_stable: bool,
    remaining_bytes: &mut usize,
) -> GroupOffsetsResult {
    let named = |key: &TopicKey| match key {
        // A name is passed on as it is, because offsets may outlive their topic.
        TopicKey::Name(name) => Some(name.to_string()),
        TopicKey::Id(_) => resolve::topic(snapshot, key)
            .ok()
            .map(|t| t.name.to_string()),
    };
    let by_topic = distinct_partitions(query.topics.as_deref().unwrap_or_default(), named);
    // The coordinator copies the name of a topic for each of its partitions.
    let copies = by_topic.iter().map(|t| t.topic.len() * t.partitions.len());
    let names_bytes: usize = copies.sum();
    if *remaining_bytes == 0 || names_bytes > RESPONSE_SIZE_MAX {
        return failed_group(query.topics, ErrorCode::InvalidRequest);
    }
    let wire = v1::GroupOffsetsRequest {
        raft_group_id: 0,
        consumer_group: query.group.clone(),
        member_id: query.member_id,
        member_epoch: query.member_epoch,
        all_topics: query.topics.is_none(),
        topics: by_topic,
    };
    let response = coordinator::call_classic_coordinator(
        &context.services,
        &query.group,
        COORDINATOR_TIMEOUT,
        |mut client, raft_group_id| {
            let group = v1::GroupOffsetsRequest {
                raft_group_id,
                ..wire.clone()
            };
            let request = v1::FetchOffsetsRequest {
                groups: vec![group],
                require_stable,
                knows_unstable: true,
            };
            async move { client.fetch_offsets(request).await }
        },
        group_error_of,
    )
    .await;
    let offsets = match response {
        Ok(response) => match group_error_of(&response) {
            GroupError::None => response
                .groups
                .into_iter()
                .flat_map(|g| g.offsets)
                .collect(),
            error => return failed_group(query.topics, group_error(error)),
        },
        Err(code) => return failed_group(query.topics, code),
    };
    let mut topics = match &query.topics {
        Some(topics) => select_requested_offsets(topics, offsets, named),
        None => all_visible_offsets(context, snapshot, offsets),
    };
    // Consumers name their partitions. Tools that ask for all offsets get them as they were committed.
    if query.topics.is_some()
        && let Err(code) =
            held::raise_to_log_starts(&context.services, snapshot, &query.group, &mut topics).await
    {
        return failed_group(query.topics, code);
    }
    *remaining_bytes = remaining_bytes.saturating_sub(estimate_response_bytes(&topics));
    if *remaining_bytes == 0 {
        return failed_group(query.topics, ErrorCode::InvalidRequest);
    }
    GroupOffsetsResult {
        error: ErrorCode::None,
        topics,
    }
}

/// Each requested partition once.
fn distinct_partitions(
    topics: &[(TopicKey, Vec<i32>)],
    named: impl Fn(&TopicKey) -> Option<String>,
) -> Vec<v1::TopicPartitions> {
    let mut by_topic: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for (key, partitions) in topics {
        if let Some(name) = named(key) {
            by_topic.entry(name).or_default().extend(partitions);
        }
    }
    by_topic
        .into_iter()
        .map(|(topic, partitions)| v1::TopicPartitions {
            topic,
            partitions: partitions.into_iter().collect(),
        })
        .collect()
}

/// About how many bytes the topics take in a response.
fn estimate_response_bytes(topics: &[(TopicKey, Vec<PartitionOffsetResult>)]) -> usize {
    let mut size_bytes = 0;
    for (key, offsets) in topics {
        if let TopicKey::Name(name) = key {
            size_bytes += name.len();
        }
        for offset in offsets {
            size_bytes += PARTITION_SIZE + offset.metadata.len();
        }
    }
    size_bytes
}

fn group_error_of(response: &v1::FetchOffsetsResponse) -> GroupError {
    response
        .groups
        .first()
        .map_or(GroupError::NotCoordinator, v1::GroupOffsets::error)
}

fn no_offset_result(partition: i32, error: ErrorCode) -> PartitionOffsetResult {
    PartitionOffsetResult {
        partition,
        offset: -1,
        leader_epoch: -1,
        metadata: StrBytes::default(),
        error,
    }
}

fn failed_group(topics: Option<Vec<(TopicKey, Vec<i32>)>>, error: ErrorCode) -> GroupOffsetsResult {
    let topics = topics
        .into_iter()
        .flatten()
        .map(|(key, partitions)| {
            (
                key,
                partitions
                    .into_iter()
                    .map(|p| no_offset_result(p, error))
                    .collect(),
            )
        })
        .collect();
    GroupOffsetsResult { error, topics }
}

fn select_requested_offsets(
    topics: &[(TopicKey, Vec<i32>)],
    offsets: Vec<v1::CommittedOffset>,
    named: impl Fn(&TopicKey) -> Option<String>,
) -> Vec<(TopicKey, Vec<PartitionOffsetResult>)> {
    let mut found: BTreeMap<String, BTreeMap<i32, PartitionOffsetResult>> = BTreeMap::new();
    for offset in offsets {
        let of_topic = found.entry(offset.topic.clone()).or_default();
        of_topic.insert(offset.partition, to_partition_result(offset));
    }
    topics
        .iter()
        .map(|(key, partitions)| {
            let (of_topic, error) = match named(key) {
                Some(name) => (found.get(&name), ErrorCode::None),
                None => (None, ErrorCode::UnknownTopicId),
            };
            let responses = partitions.iter().map(|partition| {
                let offset = of_topic.and_then(|offsets| offsets.get(partition));
                offset
                    .cloned()
                    .unwrap_or_else(|| no_offset_result(*partition, error))
            });
            (key.clone(), responses.collect())
        })
        .collect()
}

/// All offsets of a group. Version 10 can only return topics that still exist.
fn all_visible_offsets(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    offsets: Vec<v1::CommittedOffset>,
) -> Vec<(TopicKey, Vec<PartitionOffsetResult>)> {
    let mut topics: BTreeMap<String, Vec<PartitionOffsetResult>> = BTreeMap::new();
    for offset in offsets {
        topics
            .entry(offset.topic.clone())
            .or_default()
            .push(to_partition_result(offset));
    }
    topics
        .into_iter()
        .filter(|(name, _)| context.is_allowed(DESCRIBE_TOPIC, name))
        .filter_map(|(name, offsets)| {
            let key = if context.version >= TOPIC_IDS_FROM {
                TopicKey::Id(snapshot.image.topic_by_name(&name)?.topic_id.0)
            } else {
                TopicKey::Name(name.into())
            };
            Some((key, offsets))
        })
        .collect()
}

fn to_partition_result(offset: v1::CommittedOffset) -> PartitionOffsetResult {
    if offset.unstable {
        return no_offset_result(offset.partition, ErrorCode::UnstableOffsetCommit);
    }
    PartitionOffsetResult {
        partition: offset.partition,
        offset: offset.offset,
        leader_epoch: match offset.leader_epoch {
            chronik_proto::COPIED_LEADER_EPOCH => -1,
            epoch => epoch,
        },
        metadata: offset.metadata.into(),
        error: ErrorCode::None,
    }
}

fn single_group_response(version: i16, response: GroupOffsetsResult) -> m::OffsetFetchResponse {
    let topics = response
        .topics
        .into_iter()
        .filter_map(|(key, offsets)| match key {
            TopicKey::Name(name) => Some((name, offsets)),
            TopicKey::Id(_) => None,
        })
        .map(|(name, offsets)| {
            let partitions = offsets
                .into_iter()
                .map(|o| {
                    message!(OffsetFetchResponsePartition {
                        partition_index: o.partition,
                        committed_offset: o.offset,
                        committed_leader_epoch: o.leader_epoch,
                        metadata: Some(o.metadata),
                        error_code: o.error.code(),
                    })
                })
                .collect();
            message!(OffsetFetchResponseTopic {
                name: name,
                partitions: partitions
            })
        })
        .collect();
    let error_code = if version >= TOP_ERROR_FROM {
        response.error.code()
    } else {
        0
    };
    message!(m::OffsetFetchResponse {
        topics: topics,
        error_code: error_code
    })
}

fn group_response(group: String, response: GroupOffsetsResult) -> OffsetFetchResponseGroup {
    let topics = response
        .topics
        .into_iter()
        .map(|(key, offsets)| {
            let partitions = offsets
                .into_iter()
                .map(|o| {
                    message!(OffsetFetchResponsePartitions {
                        partition_index: o.partition,
                        committed_offset: o.offset,
                        committed_leader_epoch: o.leader_epoch,
                        metadata: Some(o.metadata),
                        error_code: o.error.code(),
                    })
                })
                .collect();
            match key {
                TopicKey::Name(name) => {
                    message!(OffsetFetchResponseTopics {
                        name: name,
                        partitions: partitions
                    })
                }
                TopicKey::Id(id) => message!(OffsetFetchResponseTopics {
                    topic_id: m::wire_uuid(id),
                    partitions: partitions,
                }),
            }
        })
        .collect();
    message!(OffsetFetchResponseGroup {
        group_id: group.into(),
        topics: topics,
        error_code: response.error.code(),
    })
}
