//! The gRPC service for administrative requests of Kafka clients and REST. `admin` does the work.

use std::time::Duration;

use chronik_client::rpc::ServiceRole;
use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin;
use chronik_telemetry::rpc::control_plane_server_span;
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_types::broker_config::DEAD_LETTER_AUTO_CREATE;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::group_config::DEAD_LETTER_TOPIC;
use chronik_types::resource_configs::ResourceKind;
use tonic::{Request, Status};

use crate::admin;
use crate::controller::ControllerHandle;
use crate::controller::forwarding::{LeaderCall, ResponseFuture};
use crate::controller::work_pools::{self, WorkKind};
use crate::leader_call;

#[derive(Clone)]
pub struct AdminRpc {
    controller: ControllerHandle,
}

impl AdminRpc {
    pub fn new(controller: ControllerHandle) -> Self {
        Self { controller }
    }
}

/// An error's message stays out of the trace, because it can quote the request.
async fn run_traced<T>(
    step: ControlPlaneSpan,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    step.run_within(call)
        .await
        .inspect_err(|status| step.set_error(status.code()))
}

/// A broker may create only a topic that a group names for its dead letters, in the default size, and only if the
/// cluster allows that. It is checked before a call is forwarded, because the leader then sees a controller.
fn check_creator(
    image: &ClusterImage,
    request: &Request<v1::CreateTopicsRequest>,
) -> Result<(), Status> {
    let is_for_dead_letters = |topic: &v1::NewTopic| {
        let mut groups = image.resource_configs.of_kind(ResourceKind::Group).values();
        image.cluster_config(DEAD_LETTER_AUTO_CREATE) == "true"
            && (topic.partition_count, topic.replication_factor) == (-1, -1)
            && topic.assignments.is_empty()
            && groups.any(|configs| configs.get(DEAD_LETTER_TOPIC) == Some(&topic.name))
    };
    let is_broker = request.extensions().get() == Some(&ServiceRole::Broker);
    if is_broker && !request.get_ref().topics.iter().all(is_for_dead_letters) {
        return Err(Status::permission_denied(
            "a broker may create only topics for dead letters",
        ));
    }
    Ok(())
}

/// Defines the handler of one call: runs `admin::$name` here if this controller leads, else forwards it to the leader.
macro_rules! decided_by_leader {
    ($name:ident, $request:ty, $response:ty, $timeout:expr $(, $guard:path)?) => {
        // What `async_trait` generates for an `async fn`; it does not look into macros.
        fn $name<'a, 'b>(&'a self, request: Request<$request>) -> ResponseFuture<'b, $response>
        where
            'a: 'b,
            Self: 'b,
        {
            const FORWARD: LeaderCall<$request, $response> = leader_call!(admin, $name);
            $(if let Err(refusal) = $guard(&self.controller.image(), &request) {
                return Box::pin(std::future::ready(Err(refusal)));
            })?
            let span = control_plane_server_span(&request, concat!("controller.", stringify!($name)));
            let timeout: fn(&$request) -> u32 = $timeout;
            let extra = Duration::from_millis(u64::from(timeout(request.get_ref())));
            let local = move |request: Request<$request>| async move {
                let request = request.into_inner();
                let work = |own| async move { admin::$name(&own, request).await };
                let response = work_pools::run(&self.controller, WorkKind::Calls, work).await?;
                Ok(self.controller.respond(response))
            };
            let response = self.controller.on_leader(request, extra, FORWARD, local);
            Box::pin(run_traced(span, response))
        }
    };
}

#[tonic::async_trait]
impl Admin for AdminRpc {
    decided_by_leader!(
        create_topics,
        v1::CreateTopicsRequest,
        v1::CreateTopicsResponse,
        |request| request.timeout_ms,
        check_creator
    );
    decided_by_leader!(
        delete_topics,
        v1::DeleteTopicsRequest,
        v1::TopicResults,
        |request| request.timeout_ms
    );
    decided_by_leader!(
        create_partitions,
        v1::CreatePartitionsRequest,
        v1::TopicResults,
        |request| request.timeout_ms
    );
    decided_by_leader!(
        alter_topic_configs,
        v1::AlterTopicConfigsRequest,
        v1::TopicResults,
        |_| 0
    );
    decided_by_leader!(
        alter_resource_configs,
        v1::AlterResourceConfigsRequest,
        v1::AlterResourceConfigsResponse,
        |_| 0
    );
    decided_by_leader!(
        allocate_producer_ids,
        v1::AllocateProducerIdsRequest,
        v1::AllocateProducerIdsResponse,
        |_| 0
    );
    decided_by_leader!(
        report_record_deletion,
        v1::ReportRecordDeletionRequest,
        v1::ReportRecordDeletionResponse,
        |_| 0
    );
    decided_by_leader!(
        alter_reassignments,
        v1::AlterReassignmentsRequest,
        v1::PartitionResults,
        |_| 0
    );
    decided_by_leader!(
        list_reassignments,
        v1::ListReassignmentsRequest,
        v1::ListReassignmentsResponse,
        |_| 0
    );
    decided_by_leader!(
        elect_leaders,
        v1::ElectLeadersRequest,
        v1::PartitionResults,
        |request| request.timeout_ms
    );
    decided_by_leader!(
        set_broker_drain,
        v1::SetBrokerDrainRequest,
        v1::BrokerResult,
        |_| 0
    );
    decided_by_leader!(
        unregister_broker,
        v1::UnregisterBrokerRequest,
        v1::BrokerResult,
        |_| 0
    );
    decided_by_leader!(
        describe_quorum,
        v1::DescribeQuorumRequest,
        v1::DescribeQuorumResponse,
        |_| 0
    );
    decided_by_leader!(
        alter_cluster_settings,
        v1::AlterClusterSettingsRequest,
        v1::ClusterSettings,
        |_| 0
    );
}

#[cfg(test)]
mod tests {
    use chronik_types::resource_configs::{ALL_BROKERS, ResourceEntry};

    use super::*;

    #[test]
    fn a_broker_creates_only_the_topic_of_a_groups_dead_letters() {
        let may_create = |image: &ClusterImage, role: ServiceRole, name: &str, partition_count| {
            let topics = vec![v1::NewTopic {
                name: name.to_owned(),
                partition_count,
                replication_factor: -1,
                ..Default::default()
            }];
            let mut request = Request::new(v1::CreateTopicsRequest {
                topics,
                ..Default::default()
            });
            request.extensions_mut().insert(role);
            check_creator(image, &request).is_ok()
        };
        let mut image = ClusterImage::default();
        for (kind, name, config, value, is_allowed) in [
            (
                ResourceKind::Group,
                "g",
                DEAD_LETTER_TOPIC,
                "dlq.jobs",
                false,
            ),
            (
                ResourceKind::Broker,
                ALL_BROKERS,
                DEAD_LETTER_AUTO_CREATE,
                "true",
                true,
            ),
        ] {
            let (name, configs) = (
                name.to_owned(),
                [(config.to_owned(), value.to_owned())].into(),
            );
            image.resource_configs.set(ResourceEntry {
                kind,
                name,
                configs,
            });
            assert_eq!(
                may_create(&image, ServiceRole::Broker, "dlq.jobs", -1),
                is_allowed
            );
        }
        assert!(!may_create(&image, ServiceRole::Broker, "dlq.jobs", 1000));
        assert!(!may_create(&image, ServiceRole::Broker, "dlq.other", -1));
        assert!(may_create(&image, ServiceRole::Gateway, "other", 1000));
    }
}
