//! Refuses small requests that would need gigabytes for their responses: those that name one thing again and again, and
//! those with many partitions under a very long topic name, which is copied or looked up for each. No client sends
//! them.
//!
//! Invariant: what these APIs describe is at most `REPEATS_MAX` times the size of the cluster's state.

use std::collections::HashMap;
use std::hash::Hash;

use bytes::Bytes;

use crate::handlers::describe_configs::TOPIC;
use crate::protocol::fetch_request::FetchRequest;
use crate::protocol::messages::{self as m, StrBytes, decode};
use crate::protocol::produce::{ProduceRequest, TopicKey};
use crate::protocol::{Api, MalformedRequest};

/// How often a request may name the same group, transaction, partition or resource.
const REPEATS_MAX: usize = 8;
/// Groups and subscriptions have default configs under any name, so their number needs a limit of its own.
const NON_TOPIC_RESOURCES_MAX: usize = 10_000;
/// Enough for 250,000 partitions of topics with the longest valid name.
const NAMES_MAX_BYTES: usize = 64 << 20;
/// A smaller request cannot reach `NAMES_MAX_BYTES` or `NON_TOPIC_RESOURCES_MAX`, and is not decoded twice.
const LARGE_FROM_BYTES: usize = 30_000;

pub fn check_response_expansion(
    api: Api,
    body: Bytes,
    version: i16,
) -> Result<(), MalformedRequest> {
    match api {
        Api::DescribeGroups => {
            check_duplicate_limit(decode::<m::DescribeGroupsRequest>(body, version)?.groups)
        }
        Api::ConsumerGroupDescribe => check_duplicate_limit(
            decode::<m::ConsumerGroupDescribeRequest>(body, version)?.group_ids,
        ),
        Api::ShareGroupDescribe => {
            check_duplicate_limit(decode::<m::ShareGroupDescribeRequest>(body, version)?.group_ids)
        }
        Api::DescribeShareGroupOffsets => {
            let groups = decode::<m::DescribeShareGroupOffsetsRequest>(body, version)?.groups;
            check_duplicate_limit(groups.iter().map(|group| &group.group_id))
        }
        Api::DescribeTransactions => check_duplicate_limit(
            decode::<m::DescribeTransactionsRequest>(body, version)?.transactional_ids,
        ),
        Api::DescribeProducers => {
            let topics = decode::<m::DescribeProducersRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.name, t.partition_indexes.len())))?;
            check_duplicate_limit(topics.iter().flat_map(|topic| {
                let indexes = topic.partition_indexes.iter();
                indexes.map(move |index| (&topic.name, index))
            }))
        }
        Api::DescribeConfigs => check_config_resources(&decode(body, version)?),
        _ if body.len() < LARGE_FROM_BYTES => Ok(()),
        _ => check_large_request_expansion(api, body, version),
    }
}

pub fn check_produce_expansion(request: &ProduceRequest) -> Result<(), MalformedRequest> {
    check_expanded_key_bytes(
        request
            .topics
            .iter()
            .map(|t| (&t.topic, t.partitions.len())),
    )
}

fn check_large_request_expansion(
    api: Api,
    body: Bytes,
    version: i16,
) -> Result<(), MalformedRequest> {
    match api {
        Api::Fetch => {
            let request = FetchRequest::decode(body, version)?;
            check_expanded_key_bytes(request.topics.iter().map(|(key, all)| (key, all.len())))?;
            check_expanded_key_bytes(request.forgotten.iter().map(|(key, all)| (key, all.len())))
        }
        Api::ListOffsets => {
            let topics = decode::<m::ListOffsetsRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.name, t.partitions.len())))
        }
        Api::OffsetForLeaderEpoch => {
            let topics = decode::<m::OffsetForLeaderEpochRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.topic, t.partitions.len())))
        }
        Api::DeleteRecords => {
            let topics = decode::<m::DeleteRecordsRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.name, t.partitions.len())))
        }
        Api::OffsetCommit => {
            let topics = decode::<m::OffsetCommitRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.name, t.partitions.len())))
        }
        Api::TxnOffsetCommit => {
            let topics = decode::<m::TxnOffsetCommitRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.name, t.partitions.len())))
        }
        Api::OffsetDelete => {
            let topics = decode::<m::OffsetDeleteRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.name, t.partitions.len())))
        }
        Api::AddPartitionsToTxn => {
            let request = decode::<m::AddPartitionsToTxnRequest>(body, version)?;
            let topics = request.transactions.iter().flat_map(|one| &one.topics);
            let topics = topics.chain(&request.v3_and_below_topics);
            check_expanded_name_bytes(topics.map(|t| (&t.name, t.partitions.len())))
        }
        Api::WriteTxnMarkers => {
            let markers = decode::<m::WriteTxnMarkersRequest>(body, version)?.markers;
            let topics = markers.iter().flat_map(|marker| &marker.topics);
            check_expanded_name_bytes(topics.map(|t| (&t.name, t.partition_indexes.len())))
        }
        Api::AlterConfigs => {
            let resources = decode::<m::AlterConfigsRequest>(body, version)?.resources;
            check_non_topic_resources(resources.iter().map(|r| r.resource_type))
        }
        Api::IncrementalAlterConfigs => {
            let resources = decode::<m::IncrementalAlterConfigsRequest>(body, version)?.resources;
            check_non_topic_resources(resources.iter().map(|r| r.resource_type))
        }
        Api::ElectLeaders => {
            let topics = decode::<m::ElectLeadersRequest>(body, version)?.topic_partitions;
            let topics = topics.iter().flatten();
            check_expanded_name_bytes(topics.map(|t| (&t.topic, t.partitions.len())))
        }
        Api::AlterPartitionReassignments => {
            let topics = decode::<m::AlterPartitionReassignmentsRequest>(body, version)?.topics;
            check_expanded_name_bytes(topics.iter().map(|t| (&t.name, t.partitions.len())))
        }
        Api::ListPartitionReassignments => {
            let topics = decode::<m::ListPartitionReassignmentsRequest>(body, version)?.topics;
            let topics = topics.iter().flatten();
            check_expanded_name_bytes(topics.map(|t| (&t.name, t.partition_indexes.len())))
        }
        _ => Ok(()),
    }
}

fn check_duplicate_limit<K: Hash + Eq>(
    keys: impl IntoIterator<Item = K>,
) -> Result<(), MalformedRequest> {
    let mut counts = HashMap::new();
    for key in keys {
        let count = counts.entry(key).or_insert(0);
        *count += 1;
        check_limit(*count, REPEATS_MAX, "entries for the same thing")?;
    }
    Ok(())
}

fn check_config_resources(request: &m::DescribeConfigsRequest) -> Result<(), MalformedRequest> {
    let all = request.resources.iter();
    check_non_topic_resources(all.clone().map(|r| r.resource_type))?;
    check_duplicate_limit(all.map(|r| (r.resource_type, &r.resource_name)))
}

fn check_non_topic_resources(types: impl Iterator<Item = i8>) -> Result<(), MalformedRequest> {
    let count = types.filter(|one| *one != TOPIC).count();
    check_limit(
        count,
        NON_TOPIC_RESOURCES_MAX,
        "resources other than topics",
    )
}

fn check_expanded_key_bytes<'a>(
    topics: impl Iterator<Item = (&'a TopicKey, usize)>,
) -> Result<(), MalformedRequest> {
    check_expanded_name_bytes(topics.filter_map(|(key, count)| match key {
        TopicKey::Name(name) => Some((name, count)),
        TopicKey::Id(_) => None,
    }))
}

/// `topics`: each name with its number of partitions.
fn check_expanded_name_bytes<'a>(
    topics: impl Iterator<Item = (&'a StrBytes, usize)>,
) -> Result<(), MalformedRequest> {
    let bytes = topics.map(|(name, count)| name.len() * count).sum();
    let what = "bytes of topic names, counted for each partition";
    check_limit(bytes, NAMES_MAX_BYTES, what)
}

fn check_limit(count: usize, max: usize, what: &str) -> Result<(), MalformedRequest> {
    match count <= max {
        true => Ok(()),
        false => Err(MalformedRequest::Message(format!(
            "the request has more than {max} {what}"
        ))),
    }
}
