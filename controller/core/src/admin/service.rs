//! The gRPC service for administrative requests of Kafka clients and REST. `admin` does the work.

use std::time::Duration;

use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin;
use chronik_telemetry::rpc::server_step;
use chronik_telemetry::step::Step;
use tonic::{Request, Status};

use crate::admin;
use crate::controller::Controller;
use crate::controller::forwarding::{LeaderCall, ResponseFuture};
use crate::controller::work_pools::{self, WorkKind};
use crate::leader_call;

#[derive(Clone)]
pub struct AdminRpc {
    controller: Controller,
}

impl AdminRpc {
    pub fn new(controller: Controller) -> Self {
        Self { controller }
    }
}

/// An error's message stays out of the trace, because it can quote the request.
async fn rpc_step<T>(
    step: Step,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    step.run(call)
        .await
        .inspect_err(|status| step.fail(status.code()))
}

/// Defines the handler of one call: runs `admin::$name` here if this controller leads, else forwards it to the leader.
macro_rules! decided_by_leader {
    ($name:ident, $request:ty, $response:ty, $timeout:expr) => {
        // What `async_trait` generates for an `async fn`; it does not look into macros.
        fn $name<'a, 'b>(&'a self, request: Request<$request>) -> ResponseFuture<'b, $response>
        where
            'a: 'b,
            Self: 'b,
        {
            const FORWARD: LeaderCall<$request, $response> = leader_call!(admin, $name);
            let step = server_step(&request, concat!("controller.", stringify!($name)));
            let timeout: fn(&$request) -> u32 = $timeout;
            let extra = Duration::from_millis(u64::from(timeout(request.get_ref())));
            let local = move |request: Request<$request>| async move {
                let request = request.into_inner();
                let work = |own| async move { admin::$name(&own, request).await };
                let response = work_pools::run(&self.controller, WorkKind::Calls, work).await?;
                Ok(self.controller.respond(response))
            };
            let response = self.controller.on_leader(request, extra, FORWARD, local);
            Box::pin(rpc_step(step, response))
        }
    };
}

#[tonic::async_trait]
impl Admin for AdminRpc {
    decided_by_leader!(
        create_topics,
        v1::CreateTopicsRequest,
        v1::CreateTopicsResponse,
        |request| request.timeout_ms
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
