//! TxnOffsetCommit, versions 0 to 6: commits offsets of a group with a transaction. From version 5 on, the request adds
//! the group's partition to the transaction itself (KIP-890). Version 6 names topics by id (KIP-1319).

use std::collections::HashMap;

use chronik_proto::v1;
use chronik_proto::v1::GroupError;
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::coordinator::group_coordinator_partition;
use super::resolve;
use super::transaction_coordinator::{ConfirmationMode, call_partition_leader, confirm_partitions};
use crate::authorization::needs::txn_offset_commit::READ_TOPIC;
use crate::error::{ErrorCode, group_error};
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use crate::protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::protocol::produce::TopicKey;
use crate::services::RequestContext;

/// First version that adds the group's partition to the transaction.
const ADDS_FROM: i16 = 5;
/// First version whose clients expect COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;
/// First version with the errors of KIP-848.
const MEMBER_EPOCHS_FROM: i16 = 6;
const TOPIC_IDS_FROM: i16 = 6;

/// Outcomes by topic and partition.
type ErrorCodesByPartition = HashMap<(String, i32), ErrorCode>;

pub async fn handle(
    context: RequestContext,
    request: m::TxnOffsetCommitRequest,
) -> m::TxnOffsetCommitResponse {
    let snapshot = context.services.cache.load();
    let find = |topic: &TxnOffsetCommitRequestTopic| {
        let key = match context.version >= TOPIC_IDS_FROM {
            true => TopicKey::Id(m::uuid(topic.topic_id)),
            false => TopicKey::Name(topic.name.clone()),
        };
        resolve::authorized_topic(&context, READ_TOPIC, &snapshot, &key).map(AsRef::as_ref)
    };
    let topics: Vec<_> = request
        .topics
        .iter()
        .map(|topic| (topic, find(topic)))
        .collect();
    let offsets: Vec<v1::OffsetToCommit> = topics
        .iter()
        .filter_map(|(topic, known)| Some(known_offsets(topic, known.ok()?)))
        .flatten()
        .collect();
    let results = match offsets.is_empty() {
        true => Ok(ErrorCodesByPartition::new()),
        false => commit_offsets(&context, &snapshot, &request, offsets).await,
    };
    let topics = topics.into_iter();
    let topics =
        topics.map(|(topic, known)| topic_response(context.version, topic, known, &results));
    message!(m::TxnOffsetCommitResponse {
        topics: topics.collect()
    })
}

/// The offsets of a topic, without those of partitions that do not exist.
fn known_offsets(topic: &TxnOffsetCommitRequestTopic, known: &Topic) -> Vec<v1::OffsetToCommit> {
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

async fn commit_offsets(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    request: &m::TxnOffsetCommitRequest,
    offsets: Vec<v1::OffsetToCommit>,
) -> Result<ErrorCodesByPartition, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let partition = group_coordinator_partition(snapshot, &request.group_id)?;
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
    let mode = ConfirmationMode::for_version(context.version, ADDS_FROM);
    let mut last_marker = -1;
    if let ConfirmationMode::Verify { .. } = mode {
        let response = send_commit(context, &partition, &commit).await?;
        if !needs_transaction_confirmation(&response) {
            return Ok(error_codes_by_partition(response));
        }
        last_marker = response.last_marker;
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
    let absent = confirm_partitions(services, snapshot, adding, mode, context.arrived).await?;
    if let ConfirmationMode::Verify { missing } = mode
        && !absent.is_empty()
    {
        return Err(missing);
    }
    commit.confirmation = Some(mode.confirmation(last_marker));
    send_commit(context, &partition, &commit)
        .await
        .map(error_codes_by_partition)
}

async fn send_commit(
    context: &RequestContext,
    partition: &Partition,
    commit: &v1::CommitTransactionOffsetsRequest,
) -> Result<v1::CommitTransactionOffsetsResponse, ErrorCode> {
    call_partition_leader(
        &context.services,
        partition,
        context.arrived,
        |mut client, header| {
            let request = v1::CommitTransactionOffsetsRequest {
                raft_group_id: header.raft_group_id,
                arrived_ms: header.arrived_ms,
                ..commit.clone()
            };
            async move { client.commit_offsets(request).await }
        },
    )
    .await
}

/// Whether the coordinator of the transaction has to confirm it first. Then no offset was committed.
fn needs_transaction_confirmation(response: &v1::CommitTransactionOffsetsResponse) -> bool {
    let first = response.results.first();
    first.is_some_and(|result| result.error() == GroupError::TransactionUnconfirmed)
}

fn error_codes_by_partition(
    response: v1::CommitTransactionOffsetsResponse,
) -> ErrorCodesByPartition {
    let result = |result: v1::OffsetCommitResult| {
        let code = group_error(result.error());
        ((result.topic, result.partition), code)
    };
    response.results.into_iter().map(result).collect()
}

fn topic_response(
    version: i16,
    topic: &TxnOffsetCommitRequestTopic,
    known: Result<&Topic, ErrorCode>,
    results: &Result<ErrorCodesByPartition, ErrorCode>,
) -> TxnOffsetCommitResponseTopic {
    let outcome = |index: i32| {
        let known = known?;
        resolve::partition(known, index)?;
        let results = results.as_ref().map_err(|code| *code)?;
        let result = results.get(&(known.name.to_string(), index));
        // Sent, but missing in the response.
        result.copied().ok_or(ErrorCode::RequestTimedOut)
    };
    let partitions = topic.partitions.iter().map(|partition| {
        let (Ok(code) | Err(code)) = outcome(partition.partition_index);
        message!(TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: error_for_version(code, version).code(),
        })
    });
    message!(TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    })
}

/// Replaces an error that the clients of a version do not expect.
fn error_for_version(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable
        }
        ErrorCode::GroupIdNotFound | ErrorCode::StaleMemberEpoch
            if version < MEMBER_EPOCHS_FROM =>
        {
            ErrorCode::IllegalGeneration
        }
        code => code,
    }
}
