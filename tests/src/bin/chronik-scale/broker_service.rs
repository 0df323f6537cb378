//! The gRPC services of a simulated broker: its health, and a sample with traffic in all topics that it leads.

use std::sync::Arc;
use std::time::Instant;

use chronik_client::rpc::{self, OwnCluster};
use chronik_proto::v1::broker_health_server::{BrokerHealth, BrokerHealthServer};
use chronik_proto::v1::broker_samples_server::{BrokerSamples, BrokerSamplesServer};
use chronik_proto::{uuid_bytes, v1};
use chronik_types::clock::now_ms;
use chronik_types::id::BrokerId;
use prost::bytes::Bytes;
use tokio::net::TcpListener;
use tonic::{Request, Response, Status};

use crate::members::World;

const DISK_BYTES: u64 = 4 << 40;

#[derive(Clone)]
struct SimulatedBrokerService {
    world: Arc<World>,
    broker_id: BrokerId,
    incarnation_id: Bytes,
    started: Instant,
}

pub async fn serve(
    world: Arc<World>,
    broker_id: BrokerId,
    incarnation_id: Bytes,
    listener: TcpListener,
) {
    let responses = SimulatedBrokerService {
        world,
        broker_id,
        incarnation_id,
        started: Instant::now(),
    };
    tonic::transport::Server::builder()
        .add_service(BrokerSamplesServer::new(responses.clone()))
        .add_service(BrokerHealthServer::new(responses))
        .serve_with_incoming(rpc::incoming(listener, &OwnCluster::default()))
        .await
        .expect("the socket is bound");
}

#[tonic::async_trait]
impl BrokerSamples for SimulatedBrokerService {
    async fn take_sample(
        &self,
        _: Request<v1::TakeSampleRequest>,
    ) -> Result<Response<v1::BrokerSample>, Status> {
        let count = self.started.elapsed().as_millis() as u64;
        let traffic = |topic_id| v1::TrafficSample {
            topic_id,
            records_in: count,
            bytes_in: count * 100,
            bytes_out: count * 100,
        };
        let mut all = self.world.logs.lock();
        let logs = all.entry(self.broker_id).or_default();
        let mut topics = Vec::from_iter(
            logs.iter()
                .filter_map(|((topic_id, _), log)| log.leader_epoch.and(Some(topic_id.0))),
        );
        topics.dedup();
        Ok(Response::new(v1::BrokerSample {
            incarnation_id: self.incarnation_id.clone(),
            clock_ms: now_ms(),
            total_bytes: DISK_BYTES,
            available_bytes: DISK_BYTES / 2,
            traffic: Some(traffic(Bytes::new())),
            topics: topics.into_iter().map(uuid_bytes).map(traffic).collect(),
            logs: logs.values().copied().collect(),
            ..Default::default()
        }))
    }

    async fn describe_replicas(
        &self,
        _: Request<v1::DescribeReplicasRequest>,
    ) -> Result<Response<v1::DescribeReplicasResponse>, Status> {
        Err(Status::unimplemented("a simulated replica has no Raft log"))
    }
}

#[tonic::async_trait]
impl BrokerHealth for SimulatedBrokerService {
    async fn describe_health(
        &self,
        request: Request<v1::DescribeHealthRequest>,
    ) -> Result<Response<v1::DescribeHealthResponse>, Status> {
        let mut health = v1::DescribeHealthResponse {
            incarnation_id: self.incarnation_id.clone(),
            ..Default::default()
        };
        if !request.get_ref().version_only {
            let mut all = self.world.logs.lock();
            let led = all
                .entry(self.broker_id)
                .or_default()
                .values()
                .filter(|log| log.leader_epoch.is_some());
            health.led.extend(led.map(|log| v1::LedPartition {
                raft_group_id: log.raft_group_id,
                voters: vec![v1::VoterReach {
                    voter_count: 3,
                    reached: vec![self.broker_id.0; 3],
                }],
            }));
        }
        Ok(Response::new(health))
    }
}
