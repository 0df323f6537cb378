//! ListPartitionReassignments, version 0: all moves that are not finished, including waiting ones.

use chronik_proto::v1;

use super::topic_results::{call_error_outcome, group_by_topic};
use crate::protocol::messages as m;
use crate::protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use crate::services::RequestContext;

pub async fn handle(
    context: RequestContext,
    request: m::ListPartitionReassignmentsRequest,
) -> m::ListPartitionReassignmentsResponse {
    let named = request.topics.as_ref().map(|topics| {
        let partitions = topics.iter().flat_map(|topic| {
            let reference = |partition: &i32| v1::PartitionRef {
                topic: topic.name.to_string(),
                partition: *partition,
            };
            topic.partition_indexes.iter().map(reference)
        });
        partitions.collect::<Vec<_>>()
    });
    let mut response = message!(m::ListPartitionReassignmentsResponse {
        error_message: None
    });
    if named.as_ref().is_some_and(Vec::is_empty) {
        return response;
    }
    let wire = v1::ListReassignmentsRequest {
        partitions: named.unwrap_or_default(),
    };
    let listed = match context.services.controllers.list_reassignments(wire).await {
        Ok(listed) => listed.reassignments,
        Err(error) => {
            let (code, message) = call_error_outcome(&error);
            response.error_code = code.code();
            response.error_message = message;
            return response;
        }
    };
    let topics = group_by_topic(listed.into_iter().map(|state| {
        let partition = message!(OngoingPartitionReassignment {
            partition_index: state.partition,
            replicas: state.replicas,
            adding_replicas: state.adding,
            removing_replicas: state.removing,
        });
        (state.topic, partition)
    }));
    let topics = topics.into_iter().map(|(name, partitions)| {
        message!(OngoingTopicReassignment {
            name: name,
            partitions: partitions
        })
    });
    response.topics = topics.collect();
    response
}
