//! The gRPC server for gateways, controllers and other brokers, on one port.
//!
//! Invariant: it stops as soon as its token is cancelled, and cuts off open streams.

use std::path::PathBuf;
use std::sync::Arc;

use chronik_client::{ProcessSampler, rpc};
use chronik_coordinator::consumer_group::ConsumerGroups;
use chronik_coordinator::transactions::Transactions;
use chronik_proto::MESSAGE_SIZE_MAX;
use chronik_proto::settings::SettingsService;
use chronik_proto::v1::assigned_groups_server::AssignedGroupsServer;
use chronik_proto::v1::broker_health_server::BrokerHealthServer;
use chronik_proto::v1::broker_mirrors_server::BrokerMirrorsServer;
use chronik_proto::v1::broker_samples_server::BrokerSamplesServer;
use chronik_proto::v1::data_server::DataServer;
use chronik_proto::v1::groups_server::GroupsServer;
use chronik_proto::v1::holdings_server::HoldingsServer;
use chronik_proto::v1::segments_server::SegmentsServer;
use chronik_proto::v1::settings_server::SettingsServer;
use chronik_proto::v1::tier_server::TierServer;
use chronik_proto::v1::transactions_server::TransactionsServer;
use chronik_service::shards::Shards;
use chronik_storage::Storage;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::disk::file_system::FileSystems;
use crate::memory::Memory;
use crate::metrics::BrokerMetrics;
use crate::mirror::MirrorStatus;
use crate::peers::Peers;
use crate::replicas::Replicas;
use crate::rpc::assigned_groups::AssignedGroupsService;
use crate::rpc::data::DataService;
use crate::rpc::groups::GroupsService;
use crate::rpc::health::HealthService;
use crate::rpc::holdings::HoldingsService;
use crate::rpc::mirrors::MirrorsService;
use crate::rpc::samples::SamplesService;
use crate::rpc::segments::SegmentsService;
use crate::rpc::tier::TierService;
use crate::rpc::transactions::TransactionsService;
use crate::share::SharePartitions;
use crate::upkeep::tier::Tier;

pub(super) struct Services<'a> {
    pub(super) cluster: rpc::OwnCluster,
    pub(super) shards: Shards,
    pub(super) replicas: &'a Replicas,
    pub(super) groups: &'a Arc<ConsumerGroups>,
    pub(super) shares: &'a Arc<SharePartitions>,
    pub(super) tier: Option<Arc<Tier>>,
    pub(super) mirrors: MirrorStatus,
    pub(super) transactions: &'a Arc<Transactions>,
    pub(super) peers: &'a Peers,
    pub(super) storage: &'a Storage,
    pub(super) metrics: &'a BrokerMetrics,
    pub(super) memory: &'a Memory,
    pub(super) holdings: HoldingsService,
    pub(super) folder: PathBuf,
    pub(super) file_systems: FileSystems,
    pub(super) settings: SettingsService,
    pub(super) health: HealthService,
}

pub(super) fn serve_rpc(
    listener: TcpListener,
    services: Services<'_>,
    stop: CancellationToken,
) -> impl Future<Output = anyhow::Result<&'static str>> + use<> {
    let data = DataService::new(
        services.replicas.clone(),
        services.peers.links(),
        services.storage.clone(),
        services.folder,
        services.shares.clone(),
        services.memory,
    );
    let data = DataServer::new(data)
        .max_decoding_message_size(MESSAGE_SIZE_MAX)
        .max_encoding_message_size(MESSAGE_SIZE_MAX);
    let coordinators = services.groups;
    let groups = GroupsServer::new(GroupsService::new(coordinators.clone()))
        .max_decoding_message_size(MESSAGE_SIZE_MAX)
        .max_encoding_message_size(MESSAGE_SIZE_MAX);
    let assigned = AssignedGroupsServer::new(AssignedGroupsService(coordinators.clone()))
        .max_decoding_message_size(MESSAGE_SIZE_MAX)
        .max_encoding_message_size(MESSAGE_SIZE_MAX);
    let transactions =
        TransactionsService::new(services.transactions.clone(), coordinators.clone());
    let transactions = TransactionsServer::new(transactions)
        .max_decoding_message_size(MESSAGE_SIZE_MAX)
        .max_encoding_message_size(MESSAGE_SIZE_MAX);
    let segments = SegmentsService::new(services.replicas.clone(), services.metrics.clone());
    let segments = SegmentsServer::new(segments)
        .max_decoding_message_size(MESSAGE_SIZE_MAX)
        .max_encoding_message_size(MESSAGE_SIZE_MAX);
    let tier = TierService {
        replicas: services.replicas.clone(),
        tier: services.tier,
    };
    let samples = SamplesService {
        incarnation: services.health.incarnation,
        file_systems: services.file_systems,
        storage: services.storage.clone(),
        replicas: services.replicas.clone(),
        groups: coordinators.clone(),
        metrics: services.metrics.clone(),
        process: ProcessSampler::new(services.memory.budget),
    };
    let routes = Routes::new(assigned)
        .add_service(BrokerHealthServer::new(services.health))
        .add_service(BrokerMirrorsServer::new(MirrorsService(services.mirrors)))
        .add_service(BrokerSamplesServer::new(samples))
        .add_service(data)
        .add_service(groups)
        .add_service(HoldingsServer::new(services.holdings))
        .add_service(segments)
        .add_service(TierServer::new(tier))
        .add_service(transactions)
        .add_service(SettingsServer::new(services.settings))
        .add_service(services.peers.service());
    let server = rpc::serve_on_shards(listener, routes, services.cluster, services.shards);
    async move {
        // Streams of gateways and peers never end by themselves, so do not wait for them.
        stop.run_until_cancelled(server).await;
        Ok("gRPC server")
    }
}
