//! Requests of Kafka's admin clients, passed on to the controllers.

use std::time::Duration;

use chronik_proto::v1;

use super::ControllerClient;
use crate::{CallError, rpc};

/// Time limit for a change that has no timeout of its own.
const CHANGE_WAIT: Duration = Duration::from_secs(10);
const PRODUCER_IDS_WAIT: Duration = Duration::from_secs(5);

/// The client's timeout, plus time for the response to come back.
fn timeout_with_margin(timeout_ms: u32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms).min(300_000)) + Duration::from_secs(1)
}

macro_rules! changes {
    ($($name:ident: $request:ident -> $response:ident, within $wait:expr;)*) => {
        impl ControllerClient {$(
            pub async fn $name(&self, request: v1::$request) -> Result<v1::$response, CallError> {
                let wait: fn(&v1::$request) -> Duration = $wait;
                let call = |channel| {
                    let request = request.clone();
                    async move {
                        let response = rpc::admin(channel).$name(request).await;
                        response.map(tonic::Response::into_inner)
                    }
                };
                self.controllers().call_with_retries(wait(&request), call).await
            }
        )*}
    };
}

impl ControllerClient {
    pub async fn change_security(
        &self,
        request: v1::ChangeSecurityRequest,
    ) -> Result<v1::ChangeSecurityResponse, CallError> {
        let call = |channel| {
            let request = request.clone();
            async move {
                let response = rpc::security(channel).change_for_client(request).await;
                response.map(tonic::Response::into_inner)
            }
        };
        self.controllers()
            .call_with_retries(CHANGE_WAIT, call)
            .await
    }
}

changes! {
    create_topics: CreateTopicsRequest -> CreateTopicsResponse, within |r| timeout_with_margin(r.timeout_ms);
    delete_topics: DeleteTopicsRequest -> TopicResults, within |r| timeout_with_margin(r.timeout_ms);
    create_partitions: CreatePartitionsRequest -> TopicResults, within |r| timeout_with_margin(r.timeout_ms);
    alter_topic_configs: AlterTopicConfigsRequest -> TopicResults, within |_| CHANGE_WAIT;
    alter_resource_configs: AlterResourceConfigsRequest -> AlterResourceConfigsResponse, within |_| CHANGE_WAIT;
    alter_reassignments: AlterReassignmentsRequest -> PartitionResults, within |_| CHANGE_WAIT;
    list_reassignments: ListReassignmentsRequest -> ListReassignmentsResponse, within |_| CHANGE_WAIT;
    elect_leaders: ElectLeadersRequest -> PartitionResults, within |r| timeout_with_margin(r.timeout_ms);
    unregister_broker: UnregisterBrokerRequest -> BrokerResult, within |_| CHANGE_WAIT;
    describe_quorum: DescribeQuorumRequest -> DescribeQuorumResponse, within |_| CHANGE_WAIT;
    report_record_deletion: ReportRecordDeletionRequest -> ReportRecordDeletionResponse, within |_| CHANGE_WAIT;
    allocate_producer_ids: AllocateProducerIdsRequest -> AllocateProducerIdsResponse, within |_| PRODUCER_IDS_WAIT;
}
