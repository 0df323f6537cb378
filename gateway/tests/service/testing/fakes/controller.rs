//! A fake controller: serves the cluster image that a test sets, and the sessions and the
//! watch that every gateway needs.
//!
//! Invariant: each change of the image raises its revision.

mod admin;
mod security;

use std::net::SocketAddr;
use std::sync::Arc;

use chronik_proto::settings::SettingsService;
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Controller, Partition, Topic};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::{LeaderEpoch, PartitionEpoch};
use chronik_types::facts::ClusterFact;
use chronik_types::id::{BrokerId, ControllerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use futures::StreamExt;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::broker::FakeBroker;
use super::{Outgoing, Process, RpcResult, serve, setting};
use crate::testing::live_broker;

/// A running fake controller; stops when dropped.
pub struct FakeController {
    pub address: SocketAddr,
    pub image: Arc<watch::Sender<ClusterImage>>,
    pub process: Process,
}

impl FakeController {
    /// Starts a cluster with these brokers and no topics.
    pub fn start(brokers: &[&FakeBroker]) -> Self {
        let mut image = ClusterImage {
            cluster_id: "test-cluster".to_owned(),
            revision: 1,
            ..ClusterImage::default()
        };
        image.set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
        for broker in brokers {
            let broker = live_broker(broker.broker_id, broker.address.to_string());
            image.brokers.insert(broker.broker_id, broker);
        }
        let image = Arc::new(watch::Sender::new(image));
        let service = ControllerService {
            image: image.clone(),
        };
        let (address, process) = serve(move |server| {
            server
                .add_service(v1::sessions_server::SessionsServer::new(service.clone()))
                .add_service(v1::watch_server::WatchServer::new(service.clone()))
                .add_service(v1::security_server::SecurityServer::new(service.clone()))
                .add_service(v1::admin_server::AdminServer::new(service))
                .add_service(v1::settings_server::SettingsServer::new(SettingsService(
                    vec![
                        setting("num.partitions", "6", "1"),
                        setting("default.replication.factor", "3", "3"),
                    ],
                )))
        });
        let controller_id = ControllerId(1);
        let controller = Controller {
            controller_id,
            rpc_address: address.to_string(),
            rest_address: String::new(),
        };
        image.send_modify(|image| drop(image.controllers.insert(controller_id, controller)));
        Self {
            address,
            image,
            process,
        }
    }

    /// Adds a topic whose partition `i` is led by `leaders[i]`; Raft groups are `first_group + i`.
    pub fn add_topic(&self, name: &str, first_group: u64, leaders: &[Option<i32>]) -> Uuid {
        add_topic(&self.image, name, first_group, leaders)
    }

    pub fn change_image(&self, change: impl FnOnce(&mut ClusterImage)) {
        change_image(&self.image, change);
    }
}

fn change_image(image: &watch::Sender<ClusterImage>, change: impl FnOnce(&mut ClusterImage)) {
    image.send_modify(|image| {
        change(image);
        image.revision += 1;
    });
}

fn add_topic(
    image: &watch::Sender<ClusterImage>,
    name: &str,
    first_group: u64,
    leaders: &[Option<i32>],
) -> Uuid {
    let topic_id = Uuid::from_u128(u128::from(first_group));
    change_image(image, |image| {
        let replicas: Vec<ReplicaId> = image
            .brokers
            .keys()
            .map(|id| ReplicaId {
                broker_id: *id,
                incarnation: 1,
            })
            .collect();
        let partitions = leaders.iter().enumerate().map(|(index, leader)| Partition {
            partition: PartitionIndex(index as i32),
            raft_group_id: RaftGroupId(first_group + index as u64),
            replicas: replicas.clone(),
            isr: image.brokers.keys().copied().collect(),
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            ..Partition::default()
        });
        let topic = Topic {
            topic_id: TopicId(topic_id),
            name: name.into(),
            configs: Default::default(),
            partitions: partitions.collect(),
        };
        image.put_topic(Arc::new(topic));
    });
    topic_id
}

#[derive(Clone)]
struct ControllerService {
    image: Arc<watch::Sender<ClusterImage>>,
}

#[tonic::async_trait]
impl v1::sessions_server::Sessions for ControllerService {
    async fn register_broker(
        &self,
        _: Request<v1::RegisterBrokerRequest>,
    ) -> RpcResult<v1::RegisterBrokerResponse> {
        Err(Status::unimplemented("brokers are fakes"))
    }

    async fn broker_heartbeat(
        &self,
        _: Request<v1::BrokerHeartbeatRequest>,
    ) -> RpcResult<v1::BrokerHeartbeatResponse> {
        Err(Status::unimplemented("brokers are fakes"))
    }

    async fn report_partitions(
        &self,
        _: Request<v1::ReportPartitionsRequest>,
    ) -> RpcResult<v1::ReportPartitionsResponse> {
        Err(Status::unimplemented("brokers are fakes"))
    }

    async fn register_gateway(
        &self,
        request: Request<v1::RegisterGatewayRequest>,
    ) -> RpcResult<v1::RegisterGatewayResponse> {
        let request = request.into_inner();
        let gateway = v1::Gateway {
            gateway_id: request.gateway_id,
            incarnation_id: request.incarnation_id,
            rack: request.rack,
            endpoints: request.endpoints,
            named_endpoints: request.named_endpoints,
            transaction_version: request.transaction_version,
        };
        let gateway = chronik_types::cluster_image::Gateway::try_from(gateway).unwrap();
        change_image(&self.image, |image| {
            image.gateways.insert(gateway.gateway_id.clone(), gateway);
        });
        Ok(Response::new(v1::RegisterGatewayResponse {
            session_timeout_ms: 3000,
            heartbeat_interval_ms: 100,
            cluster_id: "test-cluster".to_owned(),
            ..Default::default()
        }))
    }

    async fn gateway_heartbeat(
        &self,
        request: Request<v1::GatewayHeartbeatRequest>,
    ) -> RpcResult<v1::GatewayHeartbeatResponse> {
        let request = request.into_inner();
        if request.leaving {
            change_image(&self.image, |image| {
                image.gateways.remove(&request.gateway_id);
            });
        }
        let expired = !self
            .image
            .borrow()
            .gateways
            .contains_key(&request.gateway_id);
        Ok(Response::new(v1::GatewayHeartbeatResponse { expired }))
    }
}

#[tonic::async_trait]
impl v1::watch_server::Watch for ControllerService {
    type WatchImageStream = Outgoing<v1::WatchEvent>;

    async fn watch_image(&self, _: Request<v1::WatchRequest>) -> RpcResult<Self::WatchImageStream> {
        let images = tokio_stream::wrappers::WatchStream::new(self.image.subscribe());
        let events = images.map(|image| Ok(v1::WatchEvent::from_image(&image)));
        Ok(Response::new(events.boxed()))
    }
}
