//! OffsetFetch, versions 1 to 10: for one group, from version 8 on for several, and with topic ids in version 10.
//!
//! Invariant: the offsets in an answer take at most `ANSWER_SIZE_MAX`, however often a request repeats partitions or
//! groups. The group that exceeds it and all later ones get INVALID_REQUEST.

use std::collections::{BTreeMap, BTreeSet};

use chronik_proto::v1;
use chronik_proto::v1::GroupError;

use super::coordinator::{self, COORDINATOR_TIMEOUT};
use super::resolve;
use crate::authorization::needs::offset_fetch::{DESCRIBE_GROUP, DESCRIBE_TOPIC};
use crate::error::{ErrorCode, group_error};
use crate::metadata_cache::Snapshot;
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
const ANSWER_SIZE_MAX: usize = chronik_proto::MESSAGE_SIZE_MAX;
/// Bytes of a partition in an answer, without its metadata.
const PARTITION_SIZE: usize = 20;

/// What is requested of one group. Without `topics`: all its offsets.
struct Asked {
    group: String,
    member_id: Option<String>,
    member_epoch: i32,
    topics: Option<Vec<(TopicKey, Vec<i32>)>>,
}

/// One partition's answer.
#[derive(Clone)]
struct Committed {
    partition: i32,
    offset: i64,
    leader_epoch: i32,
    /// Shared by the repetitions of a partition.
    metadata: StrBytes,
    error: ErrorCode,
}

/// One group's answer: topics in the order asked.
struct GroupResponse {
    error: ErrorCode,
    topics: Vec<(TopicKey, Vec<Committed>)>,
}

pub async fn handle(
    context: RequestContext,
    request: m::OffsetFetchRequest,
) -> m::OffsetFetchResponse {
    let require_stable = request.require_stable;
    let mut room_bytes = ANSWER_SIZE_MAX;
    if context.version < BATCHES_FROM {
        let asked = Asked {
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
        let answer = answer_group(&context, asked, require_stable, &mut room_bytes).await;
        return one_group(context.version, answer);
    }
    let mut groups = Vec::with_capacity(request.groups.len());
    for group in request.groups {
        let asked = read_group(group, context.version);
        let name = asked.group.clone();
        let answer = answer_group(&context, asked, require_stable, &mut room_bytes).await;
        groups.push(group_response(name, answer));
    }
    message!(m::OffsetFetchResponse { groups: groups })
}

fn read_group(group: m::offset_fetch_request::OffsetFetchRequestGroup, version: i16) -> Asked {
    let key = |name: StrBytes, id: m::WireUuid| {
        if version >= TOPIC_IDS_FROM {
            TopicKey::Id(m::uuid(id))
        } else {
            TopicKey::Name(name)
        }
    };
    Asked {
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

/// Asks for the offsets that the client may see.
async fn answer_group(
    context: &RequestContext,
    mut asked: Asked,
    require_stable: bool,
    room_bytes: &mut usize,
) -> GroupResponse {
    if let Err(code) = context.authorize(DESCRIBE_GROUP, &asked.group) {
        return failed(
            asked.topics.filter(|_| context.version < TOP_ERROR_FROM),
            code,
        );
    }
    let snapshot = context.services.cache.load();
    let is_denied =
        |key: &TopicKey| resolve::authorize(context, DESCRIBE_TOPIC, &snapshot, key).is_err();
    let denied = asked
        .topics
        .as_mut()
        .map(|topics| topics.extract_if(.., |(key, _)| is_denied(key)).collect());
    let mut answer = ask_group(context, &snapshot, asked, require_stable, room_bytes).await;
    answer
        .topics
        .extend(failed(denied, ErrorCode::TopicAuthorizationFailed).topics);
    answer
}

/// Subtracts the size of the answer from `room_bytes`.
async fn ask_group(
    context: &RequestContext,
    snapshot: &Snapshot,
    asked: Asked,
    require_stable: bool,
    room_bytes: &mut usize,
) -> GroupResponse {
    let named = |key: &TopicKey| match key {
        // A name is passed on as it is, because offsets may outlive their topic.
        TopicKey::Name(name) => Some(name.to_string()),
        TopicKey::Id(_) => resolve::topic(snapshot, key)
            .ok()
            .map(|t| t.name.to_string()),
    };
    let wanted = distinct(asked.topics.as_deref().unwrap_or_default(), named);
    // The coordinator copies the name of a topic for each of its partitions.
    let copies = wanted.iter().map(|t| t.topic.len() * t.partitions.len());
    let names_bytes: usize = copies.sum();
    if *room_bytes == 0 || names_bytes > ANSWER_SIZE_MAX {
        return failed(asked.topics, ErrorCode::InvalidRequest);
    }
    let wire = v1::GroupOffsetsRequest {
        raft_group_id: 0,
        consumer_group: asked.group.clone(),
        member_id: asked.member_id,
        member_epoch: asked.member_epoch,
        all_topics: asked.topics.is_none(),
        topics: wanted,
    };
    let answer = coordinator::ask(
        &context.services,
        &asked.group,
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
    let offsets = match answer {
        Ok(answer) => match group_error_of(&answer) {
            GroupError::None => answer.groups.into_iter().flat_map(|g| g.offsets).collect(),
            error => return failed(asked.topics, group_error(error)),
        },
        Err(code) => return failed(asked.topics, code),
    };
    let topics = match &asked.topics {
        Some(topics) => requested(topics, offsets, named),
        None => everything(context, snapshot, offsets),
    };
    *room_bytes = room_bytes.saturating_sub(size_bytes(&topics));
    if *room_bytes == 0 {
        return failed(asked.topics, ErrorCode::InvalidRequest);
    }
    GroupResponse {
        error: ErrorCode::None,
        topics,
    }
}

/// Each requested partition once.
fn distinct(
    topics: &[(TopicKey, Vec<i32>)],
    named: impl Fn(&TopicKey) -> Option<String>,
) -> Vec<v1::TopicPartitions> {
    let mut wanted: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for (key, partitions) in topics {
        if let Some(name) = named(key) {
            wanted.entry(name).or_default().extend(partitions);
        }
    }
    wanted
        .into_iter()
        .map(|(topic, partitions)| v1::TopicPartitions {
            topic,
            partitions: partitions.into_iter().collect(),
        })
        .collect()
}

/// About how many bytes the topics take in an answer.
fn size_bytes(topics: &[(TopicKey, Vec<Committed>)]) -> usize {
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

fn group_error_of(answer: &v1::FetchOffsetsResponse) -> GroupError {
    answer
        .groups
        .first()
        .map_or(GroupError::NotCoordinator, v1::GroupOffsets::error)
}

fn nothing(partition: i32, error: ErrorCode) -> Committed {
    Committed {
        partition,
        offset: -1,
        leader_epoch: -1,
        metadata: StrBytes::default(),
        error,
    }
}

fn failed(topics: Option<Vec<(TopicKey, Vec<i32>)>>, error: ErrorCode) -> GroupResponse {
    let topics = topics
        .into_iter()
        .flatten()
        .map(|(key, partitions)| {
            (
                key,
                partitions.into_iter().map(|p| nothing(p, error)).collect(),
            )
        })
        .collect();
    GroupResponse { error, topics }
}

fn requested(
    topics: &[(TopicKey, Vec<i32>)],
    offsets: Vec<v1::CommittedOffset>,
    named: impl Fn(&TopicKey) -> Option<String>,
) -> Vec<(TopicKey, Vec<Committed>)> {
    let mut found: BTreeMap<String, BTreeMap<i32, Committed>> = BTreeMap::new();
    for offset in offsets {
        let of_topic = found.entry(offset.topic.clone()).or_default();
        of_topic.insert(offset.partition, committed(offset));
    }
    topics
        .iter()
        .map(|(key, partitions)| {
            let (of_topic, error) = match named(key) {
                Some(name) => (found.get(&name), ErrorCode::None),
                None => (None, ErrorCode::UnknownTopicId),
            };
            let answers = partitions.iter().map(|partition| {
                let offset = of_topic.and_then(|offsets| offsets.get(partition));
                offset
                    .cloned()
                    .unwrap_or_else(|| nothing(*partition, error))
            });
            (key.clone(), answers.collect())
        })
        .collect()
}

/// All offsets of a group. Version 10 can only return topics that still exist.
fn everything(
    context: &RequestContext,
    snapshot: &Snapshot,
    offsets: Vec<v1::CommittedOffset>,
) -> Vec<(TopicKey, Vec<Committed>)> {
    let mut topics: BTreeMap<String, Vec<Committed>> = BTreeMap::new();
    for offset in offsets {
        topics
            .entry(offset.topic.clone())
            .or_default()
            .push(committed(offset));
    }
    topics
        .into_iter()
        .filter(|(name, _)| context.may(DESCRIBE_TOPIC, name))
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

fn committed(offset: v1::CommittedOffset) -> Committed {
    if offset.unstable {
        return nothing(offset.partition, ErrorCode::UnstableOffsetCommit);
    }
    Committed {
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

fn one_group(version: i16, answer: GroupResponse) -> m::OffsetFetchResponse {
    let topics = answer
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
        answer.error.code()
    } else {
        0
    };
    message!(m::OffsetFetchResponse {
        topics: topics,
        error_code: error_code
    })
}

fn group_response(group: String, answer: GroupResponse) -> OffsetFetchResponseGroup {
    let topics = answer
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
        error_code: answer.error.code(),
    })
}
