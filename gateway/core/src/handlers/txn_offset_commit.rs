//! TxnOffsetCommit, versions 0 to 5: commits offsets of a group with a transaction. From version 5 on, the request adds
//! the group's partition to the transaction itself (KIP-890).

use std::collections::HashMap;

use chronik_proto::v1;
use chronik_proto::v1::GroupError;
use chronik_types::cluster_image::Partition;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::coordinator::partition_of_group;
use super::resolve::has_partition;
use super::transaction_coordinator::{Confirming, ask, check_support, confirm};
use crate::authorization::needs::txn_offset_commit::READ_TOPIC;
use crate::error::{ErrorCode, group_error};
use crate::metadata_cache::Snapshot;
use crate::protocol::messages as m;
use crate::protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use crate::protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::services::RequestContext;

/// First version that adds the group's partition to the transaction.
const ADDS_FROM: i16 = 5;
/// First version whose clients expect COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;

/// Outcomes by topic and partition.
type Results = HashMap<(String, i32), ErrorCode>;

pub async fn handle(
    context: RequestContext,
    mut request: m::TxnOffsetCommitRequest,
) -> m::TxnOffsetCommitResponse {
    let denied = context.take_denied(READ_TOPIC, &mut request.topics, |topic| &topic.name);
    let snapshot = context.services.cache.load();
    let offsets: Vec<v1::OffsetToCommit> = request
        .topics
        .iter()
        .flat_map(|topic| known_offsets(&snapshot, topic))
        .collect();
    let results = match offsets.is_empty() {
        true => Ok(Results::new()),
        false => commit(&context, &snapshot, &request, offsets).await,
    };
    let topics = request.topics.into_iter();
    let topics = topics.map(|topic| respond(context.version, &snapshot, topic, &results));
    let denied = denied
        .iter()
        .map(|topic| with_codes(topic, |_| ErrorCode::TopicAuthorizationFailed));
    message!(m::TxnOffsetCommitResponse {
        topics: denied.chain(topics).collect()
    })
}

/// The offsets of a topic, without those of partitions that do not exist.
fn known_offsets(
    snapshot: &Snapshot,
    topic: &TxnOffsetCommitRequestTopic,
) -> Vec<v1::OffsetToCommit> {
    let Some(known) = snapshot.image.topic_by_name(&topic.name) else {
        return Vec::new();
    };
    let partitions = topic.partitions.iter();
    partitions
        .filter(|partition| known.partition(partition.partition_index.into()).is_some())
        .map(|partition| v1::OffsetToCommit {
            topic_id: chronik_proto::uuid_bytes(known.topic_id.0),
            topic: known.name.to_string(),
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition
                .committed_metadata
                .as_deref()
                .unwrap_or_default()
                .to_owned(),
        })
        .collect()
}

async fn commit(
    context: &RequestContext,
    snapshot: &Snapshot,
    request: &m::TxnOffsetCommitRequest,
    offsets: Vec<v1::OffsetToCommit>,
) -> Result<Results, ErrorCode> {
    check_support(&snapshot.image)?;
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let partition = partition_of_group(snapshot, &request.group_id)?;
    let mut commit = v1::CommitTransactionOffsetsRequest {
        raft_group_id: 0,
        arrived_ms: 0,
        consumer_group: request.group_id.to_string(),
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id.to_string(),
        group_instance_id: request.group_instance_id.as_ref().map(|id| id.to_string()),
        offsets,
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch.into(),
        confirmation: None,
    };
    let confirming = Confirming::of(context.version, ADDS_FROM);
    let mut last_marker = -1;
    if let Confirming::Verify { .. } = confirming {
        let answer = send(context, &partition, &commit).await?;
        if !is_unconfirmed(&answer) {
            return Ok(results(answer));
        }
        last_marker = answer.last_marker;
    }
    let adding = v1::AddPartitionsRequest {
        transactional_id: request.transactional_id.to_string(),
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch.into(),
        topics: vec![v1::TopicPartitions {
            topic: CONSUMER_OFFSETS.to_owned(),
            partitions: vec![partition.partition.0],
        }],
        ..Default::default()
    };
    let services = &context.services;
    let absent = confirm(services, snapshot, adding, confirming, context.arrived).await?;
    if let Confirming::Verify { missing } = confirming
        && !absent.is_empty()
    {
        return Err(missing);
    }
    commit.confirmation = Some(confirming.confirmation(last_marker));
    send(context, &partition, &commit).await.map(results)
}

async fn send(
    context: &RequestContext,
    partition: &Partition,
    commit: &v1::CommitTransactionOffsetsRequest,
) -> Result<v1::CommitTransactionOffsetsResponse, ErrorCode> {
    ask(
        &context.services,
        partition,
        context.arrived,
        |mut client, addressed| {
            let request = v1::CommitTransactionOffsetsRequest {
                raft_group_id: addressed.raft_group_id,
                arrived_ms: addressed.arrived_ms,
                ..commit.clone()
            };
            async move { client.commit_offsets(request).await }
        },
    )
    .await
}

/// Whether the coordinator of the transaction has to confirm it first. Then no offset was committed.
fn is_unconfirmed(answer: &v1::CommitTransactionOffsetsResponse) -> bool {
    let first = answer.results.first();
    first.is_some_and(|result| result.error() == GroupError::TransactionUnconfirmed)
}

fn results(answer: v1::CommitTransactionOffsetsResponse) -> Results {
    let result = |result: v1::OffsetCommitResult| {
        let code = group_error(result.error());
        ((result.topic, result.partition), code)
    };
    answer.results.into_iter().map(result).collect()
}

fn respond(
    version: i16,
    snapshot: &Snapshot,
    topic: TxnOffsetCommitRequestTopic,
    results: &Result<Results, ErrorCode>,
) -> TxnOffsetCommitResponseTopic {
    let code = |index: i32| match results {
        _ if !has_partition(snapshot, &topic.name, index) => ErrorCode::UnknownTopicOrPartition,
        Ok(results) => {
            let result = results.get(&(topic.name.to_string(), index));
            // Sent, but missing in the answer.
            result.copied().unwrap_or(ErrorCode::RequestTimedOut)
        }
        Err(code) => *code,
    };
    let code = |index| match code(index) {
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable
        }
        code => code,
    };
    with_codes(&topic, code)
}

fn with_codes(
    topic: &TxnOffsetCommitRequestTopic,
    code: impl Fn(i32) -> ErrorCode,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        message!(TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: code(partition.partition_index).code(),
        })
    });
    let partitions = partitions.collect();
    message!(TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        partitions: partitions,
    })
}
