//! ElectLeaders, versions 0 to 2: makes preferred leaders take over. Unclean elections are
//! refused, because a Raft group without a majority has no leader.

use chronik_proto::v1;

use super::topic_results::{
    AdminOutcome, admin_outcome, call_error_outcome, group_by_topic, timeout_ms,
};
use crate::error::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use crate::services::RequestContext;

/// Election types.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

pub async fn handle(
    context: RequestContext,
    request: m::ElectLeadersRequest,
) -> m::ElectLeadersResponse {
    let mut partitions = Vec::new();
    for topic in request.topic_partitions.iter().flatten() {
        for partition in &topic.partitions {
            partitions.push(v1::PartitionRef {
                topic: topic.topic.to_string(),
                partition: *partition,
            });
        }
    }
    let wire = v1::ElectLeadersRequest {
        all: request.topic_partitions.is_none(),
        unclean: request.election_type != PREFERRED,
        timeout_ms: timeout_ms(request.timeout_ms),
        partitions: partitions.clone(),
    };
    let mut response = m::ElectLeadersResponse::default();
    if ![PREFERRED, UNCLEAN].contains(&request.election_type) {
        response.error_code = ErrorCode::InvalidRequest.code();
    }
    let elected = context.services.controllers.elect_leaders(wire).await;
    let topics = match elected {
        Ok(elected) => group_by_topic(elected.partitions.into_iter().map(|one| {
            let outcome = admin_outcome(one.error(), &one.error_message);
            (one.topic, partition_result(one.partition, outcome))
        })),
        Err(error) => {
            // Version 0 has no error code for the whole response, so each partition gets the error.
            let outcome = call_error_outcome(&error);
            response.error_code = outcome.0.code();
            let named = partitions.into_iter();
            group_by_topic(
                named.map(|one| (one.topic, partition_result(one.partition, outcome.clone()))),
            )
        }
    };
    let topics = topics.into_iter().map(|(topic, partitions)| {
        message!(ReplicaElectionResult {
            topic: topic,
            partition_result: partitions
        })
    });
    response.replica_election_results = topics.collect();
    response
}

fn partition_result(partition: i32, (code, message): AdminOutcome) -> PartitionResult {
    message!(PartitionResult {
        partition_id: partition,
        error_code: code.code(),
        error_message: message
    })
}
