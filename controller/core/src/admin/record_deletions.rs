//! Adds a deletion of records to its topic's history. Brokers delete the records, so a gateway has to report it.

use chronik_controller_metadata::command::{Command, DeletedRecordCounts};
use chronik_controller_metadata::error;
use chronik_proto::{parse_uuid, v1};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::TopicId;
use tonic::Status;

use crate::controller::ControllerHandle;

pub async fn report_record_deletion(
    controller: &ControllerHandle,
    request: v1::ReportRecordDeletionRequest,
) -> Result<v1::ReportRecordDeletionResponse, Status> {
    let topic_id = parse_uuid("topic_id", &request.topic_id)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    // Until the upgrade is finalized, the history lacks deletions, as it did in the previous release.
    if controller.image().level() >= ClusterLevel::V0_6 {
        let command = Command::ReportRecordDeletion(DeletedRecordCounts {
            topic_id: TopicId(topic_id),
            partition_count: request.partition_count,
            offset_count: request.offset_count,
        });
        controller
            .propose(command)
            .await
            .map_err(error::proposal_status)?;
    }
    Ok(v1::ReportRecordDeletionResponse {})
}
