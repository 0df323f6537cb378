//! AlterPartitionReassignments, versions 0 and 1. The controllers record the moves, and the partitions' leaders carry
//! them out. A null replica list cancels the move.

use chronik_proto::v1;

use super::topic_results::{AdminOutcome, admin_outcome, call_error_outcome};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use crate::services::RequestContext;

pub async fn handle(
    context: RequestContext,
    request: m::AlterPartitionReassignmentsRequest,
) -> m::AlterPartitionReassignmentsResponse {
    let mut changes = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let target = partition.replicas.clone();
            changes.push(v1::ReassignmentChange {
                topic: topic.name.to_string(),
                partition: partition.partition_index,
                target: target.map(|broker_ids| v1::BrokerList { broker_ids }),
                ..Default::default()
            });
        }
    }
    let wire = v1::AlterReassignmentsRequest {
        changes,
        keep_replication_factor: !request.allow_replication_factor_change,
        ..Default::default()
    };
    let altered = context.services.controllers.alter_reassignments(wire).await;
    let mut response = message!(m::AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_message: None,
    });
    let results = match altered {
        Ok(altered) => altered.partitions,
        Err(error) => {
            let (code, message) = call_error_outcome(&error);
            response.error_code = code.code();
            response.error_message = message;
            return response;
        }
    };
    // One result per partition of the request, in its order.
    let mut results = results.into_iter();
    response.responses = request
        .topics
        .into_iter()
        .map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                let (code, message): AdminOutcome = match results.next() {
                    Some(result) => admin_outcome(result.error(), &result.error_message),
                    None => (ErrorCode::UnknownServerError, None),
                };
                message!(ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    error_code: code.code(),
                    error_message: message,
                })
            });
            message!(ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            })
        })
        .collect();
    response
}
