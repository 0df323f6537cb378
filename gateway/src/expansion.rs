//! Refuses small requests that would take gigabytes to answer: those that name one thing again and again, and those
//! with many partitions under a very long topic name, which is copied for each of them. No client sends them.
//!
//! Invariant: what these APIs describe is at most `REPEATS_MAX` times the size of the cluster's state.

use std::collections::HashMap;
use std::hash::Hash;

use bytes::Bytes;

use crate::handlers::describe_configs::TOPIC;
use crate::protocol::messages::{self as m, StrBytes, decode};
use crate::protocol::{Api, Malformed};

/// How often a request may name the same group, transaction, partition or resource.
const REPEATS_MAX: usize = 8;
/// Groups and subscriptions have default configs under any name, so their number needs a limit of its own.
const OTHER_RESOURCES_MAX: usize = 10_000;
/// Enough for 250,000 partitions of topics with the longest valid name.
const NAMES_MAX_BYTES: usize = 64 << 20;

pub fn check(api: Api, body: Bytes, version: i16) -> Result<(), Malformed> {
    match api {
        Api::DescribeGroups => repeats(decode::<m::DescribeGroupsRequest>(body, version)?.groups),
        Api::ConsumerGroupDescribe => {
            repeats(decode::<m::ConsumerGroupDescribeRequest>(body, version)?.group_ids)
        }
        Api::ShareGroupDescribe => {
            repeats(decode::<m::ShareGroupDescribeRequest>(body, version)?.group_ids)
        }
        Api::DescribeShareGroupOffsets => {
            let groups = decode::<m::DescribeShareGroupOffsetsRequest>(body, version)?.groups;
            repeats(groups.iter().map(|group| &group.group_id))
        }
        Api::DescribeTransactions => {
            repeats(decode::<m::DescribeTransactionsRequest>(body, version)?.transactional_ids)
        }
        Api::DescribeProducers => {
            let topics = decode::<m::DescribeProducersRequest>(body, version)?.topics;
            names(topics.iter().map(|t| (&t.name, t.partition_indexes.len())))?;
            repeats(topics.iter().flat_map(|topic| {
                let indexes = topic.partition_indexes.iter();
                indexes.map(move |index| (&topic.name, index))
            }))
        }
        Api::DescribeConfigs => resources(&decode(body, version)?),
        Api::ElectLeaders => {
            let topics = decode::<m::ElectLeadersRequest>(body, version)?.topic_partitions;
            let topics = topics.iter().flatten();
            names(topics.map(|t| (&t.topic, t.partitions.len())))
        }
        Api::AlterPartitionReassignments => {
            let topics = decode::<m::AlterPartitionReassignmentsRequest>(body, version)?.topics;
            names(topics.iter().map(|t| (&t.name, t.partitions.len())))
        }
        Api::ListPartitionReassignments => {
            let topics = decode::<m::ListPartitionReassignmentsRequest>(body, version)?.topics;
            let topics = topics.iter().flatten();
            names(topics.map(|t| (&t.name, t.partition_indexes.len())))
        }
        _ => Ok(()),
    }
}

fn repeats<K: Hash + Eq>(keys: impl IntoIterator<Item = K>) -> Result<(), Malformed> {
    let mut counts = HashMap::new();
    for key in keys {
        let count = counts.entry(key).or_insert(0);
        *count += 1;
        at_most(*count, REPEATS_MAX, "entries for the same thing")?;
    }
    Ok(())
}

fn resources(request: &m::DescribeConfigsRequest) -> Result<(), Malformed> {
    let all = request.resources.iter();
    let others = all.clone().filter(|r| r.resource_type != TOPIC);
    let what = "resources other than topics";
    at_most(others.count(), OTHER_RESOURCES_MAX, what)?;
    repeats(all.map(|r| (r.resource_type, &r.resource_name)))
}

/// `topics`: each name with its number of partitions.
fn names<'a>(topics: impl Iterator<Item = (&'a StrBytes, usize)>) -> Result<(), Malformed> {
    let bytes = topics.map(|(name, count)| name.len() * count).sum();
    let what = "bytes of topic names, counted for each partition";
    at_most(bytes, NAMES_MAX_BYTES, what)
}

fn at_most(count: usize, max: usize, what: &str) -> Result<(), Malformed> {
    match count <= max {
        true => Ok(()),
        false => Err(Malformed::Message(format!(
            "the request has more than {max} {what}"
        ))),
    }
}
