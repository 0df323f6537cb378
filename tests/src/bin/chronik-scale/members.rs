//! Simulated brokers and gateways. Each has its own connections, session and watch; they share one decoded image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use chronik_client::rpc::{self, OwnCluster, ServiceChannel, ServiceRole};
use chronik_proto::{uuid_bytes, v1};
use chronik_types::cluster_image::{ClusterImage, TRANSACTION_VERSION};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, PartitionIndex, TopicId};
use parking_lot::Mutex;
use prost::bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Status;
use uuid::Uuid;

use crate::{broker_service, pause, watchers};

const HEARTBEAT_INTERVAL_MS: u64 = 1000;
const RACK_COUNT: i32 = 3;

pub type PartitionKey = (TopicId, PartitionIndex);

/// What all simulated members share.
#[derive(Default)]
pub struct World {
    pub controllers: Vec<String>,
    pub image: watch::Sender<Arc<ClusterImage>>,
    /// Those that run.
    pub brokers: Mutex<BTreeMap<BrokerId, Arc<Member>>>,
    pub gateways: Mutex<Vec<Arc<Member>>>,
    /// Each broker's replicas, as its sample has them.
    pub logs: Mutex<BTreeMap<BrokerId, BTreeMap<PartitionKey, v1::SampledLog>>>,
    /// Partitions about which a broker may have something to report.
    pub unsettled: Mutex<BTreeSet<PartitionKey>>,
    /// Makes all watchers start again without an image.
    pub forget_images: watch::Sender<()>,
    pub finished_move_count: AtomicUsize,
    pub lost_session_count: AtomicUsize,
}

/// One process.
pub struct Member {
    pub incarnation_id: Bytes,
    /// How far its watch has got.
    pub revision: AtomicU64,
    channels: Vec<ServiceChannel>,
    turn: AtomicUsize,
}

impl Member {
    /// `turn` chooses its first controller.
    pub fn new(world: &World, turn: usize) -> Arc<Self> {
        let channel = |address: &String| {
            rpc::channel(address, ServiceRole::Controller, &OwnCluster::default())
                .expect("a valid address")
        };
        Arc::new(Self {
            incarnation_id: uuid_bytes(Uuid::new_v4()),
            revision: AtomicU64::new(0),
            channels: world.controllers.iter().map(channel).collect(),
            turn: AtomicUsize::new(turn),
        })
    }

    /// Tries one controller after the other until the call succeeds.
    pub async fn call<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        call: impl Fn(ServiceChannel) -> F,
    ) -> T {
        loop {
            let turn = self.turn.load(Relaxed);
            if let Ok(response) = call(self.channels[turn % self.channels.len()].clone()).await {
                return response;
            }
            self.turn.fetch_max(turn + 1, Relaxed);
            pause(100).await;
        }
    }
}

impl World {
    pub fn image(&self) -> Arc<ClusterImage> {
        self.image.borrow().clone()
    }

    pub fn members(&self) -> Vec<Arc<Member>> {
        self.brokers
            .lock()
            .values()
            .chain(&*self.gateways.lock())
            .cloned()
            .collect()
    }

    /// The broker runs until its tasks are dropped.
    pub async fn start_broker(self: &Arc<Self>, broker_id: i32) -> std::io::Result<JoinSet<()>> {
        let (member, listener) = (
            Member::new(self, broker_id as usize),
            TcpListener::bind("127.0.0.1:0").await?,
        );
        let registration = v1::RegisterBrokerRequest {
            broker_id,
            incarnation_id: member.incarnation_id.clone(),
            rpc_address: listener.local_addr()?.to_string(),
            rack: Some(format!("rack-{}", broker_id % RACK_COUNT)),
            storage_id: uuid_bytes(Uuid::from_u128(broker_id as u128)),
            transaction_version: TRANSACTION_VERSION,
            level_max: ClusterLevel::TOP.0,
            ..Default::default()
        };
        self.brokers
            .lock()
            .insert(BrokerId(broker_id), member.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(broker_service::serve(
            self.clone(),
            BrokerId(broker_id),
            member.incarnation_id.clone(),
            listener,
        ));
        tasks.spawn(watchers::skim(self.clone(), member.clone(), false));
        tasks.spawn(self.clone().keep_broker_session(member, registration));
        Ok(tasks)
    }

    pub fn start_gateway(self: &Arc<Self>, number: u16) {
        let member = Member::new(self, number.into());
        self.gateways.lock().push(member.clone());
        tokio::spawn(watchers::skim(self.clone(), member.clone(), true));
        tokio::spawn(
            self.clone()
                .keep_gateway_session(member, format!("gateway-{number}")),
        );
    }

    async fn keep_broker_session(
        self: Arc<Self>,
        member: Arc<Member>,
        registration: v1::RegisterBrokerRequest,
    ) {
        loop {
            let registered = member.call(|channel| async {
                rpc::sessions(channel)
                    .register_broker(registration.clone())
                    .await
            });
            let broker_epoch = registered.await.into_inner().broker_epoch;
            let heartbeat = |channel| async {
                let request = v1::BrokerHeartbeatRequest {
                    broker_id: registration.broker_id,
                    broker_epoch,
                    revision: member.revision.load(Relaxed),
                    transaction_version: TRANSACTION_VERSION,
                    level_max: ClusterLevel::TOP.0,
                    ..Default::default()
                };
                Ok::<_, Status>(
                    rpc::sessions(channel)
                        .broker_heartbeat(request)
                        .await?
                        .into_inner(),
                )
            };
            while !member.call(heartbeat).await.fenced {
                pause(HEARTBEAT_INTERVAL_MS).await;
            }
            self.lost_session_count.fetch_add(1, Relaxed);
        }
    }

    async fn keep_gateway_session(self: Arc<Self>, member: Arc<Member>, gateway_id: String) {
        let registration = v1::RegisterGatewayRequest {
            gateway_id: gateway_id.clone(),
            incarnation_id: member.incarnation_id.clone(),
            // Nothing connects to it.
            endpoints: vec![v1::Endpoint {
                host: format!("{gateway_id}.invalid"),
                port: 9092,
                listener: None,
            }],
            transaction_version: TRANSACTION_VERSION,
            level_max: ClusterLevel::TOP.0,
            ..Default::default()
        };
        let request = v1::GatewayHeartbeatRequest {
            gateway_id,
            incarnation_id: member.incarnation_id.clone(),
            transaction_version: TRANSACTION_VERSION,
            level_max: ClusterLevel::TOP.0,
            sample: Some(v1::GatewaySample::default()),
            ..Default::default()
        };
        let heartbeat = |channel| async {
            rpc::sessions(channel)
                .gateway_heartbeat(request.clone())
                .await
        };
        loop {
            member
                .call(|channel| async {
                    rpc::sessions(channel)
                        .register_gateway(registration.clone())
                        .await
                })
                .await;
            while !member.call(heartbeat).await.into_inner().expired {
                pause(HEARTBEAT_INTERVAL_MS).await;
            }
            self.lost_session_count.fetch_add(1, Relaxed);
        }
    }
}
