//! The broker's client for the controllers: registers the broker, keeps its session alive, follows the cluster image
//! and reports the partitions led here.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_client::names::NameResolver;
use chronik_client::{
    CALL_TIMEOUT, COUNTER_HEADER, JoinPolicy, LAST_EPOCH_HEADER, SecurityReporter, SessionGrant,
    SessionHandle, SessionMember, SessionRpcClient, SessionThread, is_duplicate_process_refusal,
    request_with_number_header, rpc,
};
use chronik_client::{ClusterView, ControllerClientError, UnsupportedLevel};
use chronik_proto::v1;
use chronik_service::tls::ProcessTls;
use chronik_types::cluster_image::{ClusterImage, TRANSACTION_VERSION};
use chronik_types::cluster_level::{ClusterLevel, RecordedLevel};
use chronik_types::epoch::BrokerEpoch;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::members::MemberId;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::info;
use uuid::Uuid;

use crate::reporter::{CatchUpReport, PartitionReportSink, PendingReport, ReportError};

/// Identity and address of this broker.
#[derive(Debug, Clone)]
pub struct BrokerRegistration {
    pub broker_id: BrokerId,
    pub incarnation_id: Uuid,
    pub rpc_address: String,
    pub rpc_ip: Option<IpAddr>,
    pub rack: Option<String>,
    pub storage_id: Uuid,
}

/// Inputs of [`ControllerClient::open`].
pub struct BrokerClientOptions {
    pub registration: BrokerRegistration,
    pub controllers: Vec<String>,
    pub data_dir: PathBuf,
    pub level: RecordedLevel,
    pub held_logs: HeldLogs,
    pub security: SecurityReporter,
    pub tls: ProcessTls,
    pub names: NameResolver,
    pub stop: CancellationToken,
}

/// The logs on this broker's disk, each with the incarnation of the replica that runs on it.
#[derive(Clone)]
pub struct HeldLogs(Arc<dyn Fn() -> Vec<(RaftGroupId, Option<u64>)> + Send + Sync>);

impl HeldLogs {
    pub fn new(held: impl Fn() -> Vec<(RaftGroupId, Option<u64>)> + Send + Sync + 'static) -> Self {
        Self(Arc::new(held))
    }
}

/// Cheap to clone; clones share one client.
#[derive(Clone)]
pub struct BrokerControllerClient {
    client: chronik_client::ControllerClient,
    session: SessionHandle<BrokerEpoch>,
    broker: BrokerMember,
}

/// This broker as the controllers see it.
#[derive(Clone)]
struct BrokerMember {
    registration: Arc<BrokerRegistration>,
    held_logs: HeldLogs,
    security: SecurityReporter,
    /// Incarnations of this broker's replicas in the image that was saved before it started.
    saved_incarnations: Arc<HashMap<RaftGroupId, u64>>,
    client: chronik_client::ControllerClient,
    /// The last revision that `reconcile` has fully applied.
    acted_revision: Arc<AtomicU64>,
    /// The broker epoch of the last session of this process; 0 before the first.
    last_epoch: Arc<AtomicU64>,
    /// Rises by random steps, so that of two copies of this process one falls behind.
    heartbeat_counter: Arc<AtomicU64>,
    clone_detected: CancellationToken,
}

impl BrokerControllerClient {
    /// Loads the saved image. Contacts no controller before `start`.
    pub fn open(
        options: BrokerClientOptions,
        thread: &SessionThread,
    ) -> Result<Self, ControllerClientError> {
        let own = &options.registration;
        let cluster = rpc::OwnCluster::default()
            .with_tls(options.tls)
            .with_name_resolver(options.names);
        let client_options = chronik_client::ControllerClientOptions {
            controllers: options.controllers,
            data_dir: options.data_dir,
            join_policy: JoinPolicy::ClusterOfDataDir,
            level: options.level,
            cluster: cluster.with_member(
                MemberId::Broker(own.broker_id),
                &own.rpc_address,
                own.rpc_ip,
            ),
            stop: options.stop,
        };
        let client =
            chronik_client::ControllerClient::open_on_session_thread(client_options, thread)?;
        let saved =
            replica_incarnations(&client.saved_image().get(), options.registration.broker_id);
        let broker = BrokerMember {
            registration: Arc::new(options.registration),
            held_logs: options.held_logs,
            security: options.security,
            saved_incarnations: Arc::new(saved),
            client: client.clone(),
            acted_revision: Arc::default(),
            last_epoch: Arc::default(),
            heartbeat_counter: Arc::new(AtomicU64::new(1)),
            clone_detected: CancellationToken::new(),
        };
        Ok(Self {
            client,
            session: SessionHandle::default(),
            broker,
        })
    }

    /// Registers the broker and follows the image until the token is cancelled.
    pub fn start(&self) {
        self.client
            .start_session(self.broker.clone(), &self.session);
    }

    pub fn saved_image(&self) -> &chronik_client::SavedImage {
        self.client.saved_image()
    }

    pub fn traces(&self) -> &chronik_client::ChangeTraces {
        self.client.traces()
    }

    /// The cluster image, updated with every change.
    pub fn view(&self) -> watch::Receiver<ClusterView> {
        self.client.watch_view()
    }

    /// Ends when the cluster turns out to be at a level at which this program cannot work.
    pub fn wait_for_unsupported_level(&self) -> BoxFuture<'static, UnsupportedLevel> {
        self.client.wait_for_unsupported_level()
    }

    /// The cluster to which the broker belongs.
    pub fn cluster(&self) -> rpc::OwnCluster {
        self.client.cluster().clone()
    }

    /// This process, as it registers.
    pub fn registration(&self) -> Arc<BrokerRegistration> {
        self.broker.registration.clone()
    }

    /// Cancelled once another process is known to run as this broker, if this one has logs or has had a session. It
    /// never registers then.
    pub fn clone_detection_token(&self) -> CancellationToken {
        self.broker.clone_detected.clone()
    }

    /// The broker epoch of the current session, if there is one.
    pub fn epoch(&self) -> watch::Receiver<Option<BrokerEpoch>> {
        self.session.subscribe()
    }

    /// The revision that heartbeats report. `reconcile` sets it.
    pub fn acted_revision(&self) -> Arc<AtomicU64> {
        self.broker.acted_revision.clone()
    }

    /// Also succeeds if the topic exists, or has no leader yet. The error is the cause in words.
    pub fn create_topic(&self, topic: v1::NewTopic) -> BoxFuture<'_, Result<(), String>> {
        use v1::AdminError as E;
        let request = v1::CreateTopicsRequest {
            topics: vec![topic],
            ..Default::default()
        };
        let create = |channel| async move { rpc::admin(channel).create_topics(request).await };
        Box::pin(async move {
            let response = self
                .client
                .controllers()
                .call_once(CALL_TIMEOUT, create)
                .await;
            let response = response.map_err(|status| status.message().to_owned())?;
            let created = response
                .into_inner()
                .topics
                .pop()
                .ok_or("the response names no topic")?;
            match E::try_from(created.error) {
                Ok(E::None | E::TopicAlreadyExists | E::TimedOut) => Ok(()),
                _ => Err(created.error_message),
            }
        })
    }

    /// Reports that this broker is shutting down. Returns `false` if no controller accepts the report within `limit`.
    pub fn report_shutting_down(&self, limit: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.session.leave(limit).await })
    }

    /// Waits for the client's tasks, which end when its token is cancelled.
    pub fn wait_until_stopped(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.client.wait_stopped().await;
        })
    }
}

impl PartitionReportSink for BrokerControllerClient {
    fn report(&self, reports: Vec<v1::PartitionReport>, progress: CatchUpReport) -> PendingReport {
        let own = self.clone();
        Box::pin(async move {
            let epoch = *own.session.subscribe().borrow();
            let epoch = epoch.ok_or(ReportError::NotRegistered)?;
            let request = v1::ReportPartitionsRequest {
                broker_id: own.broker.registration.broker_id.0,
                broker_epoch: epoch.0,
                reports,
                progress: progress.moves,
                lagging: progress.lagging,
                copies: progress.copies,
            };
            let report =
                |channel| async move { rpc::sessions(channel).report_partitions(request).await };
            let response = own
                .client
                .controllers()
                .call_once(CALL_TIMEOUT, report)
                .await;
            let response = response.map_err(|status| ReportError::Unavailable(Box::new(status)))?;
            if response.get_ref().fenced {
                own.session.mark_lost(epoch);
                return Err(ReportError::NotRegistered);
            }
            Ok(())
        })
    }
}

impl BrokerMember {
    /// The replicas whose logs are on this broker's disk. For those that do not run yet, the incarnation comes from the
    /// saved image.
    fn held_replicas(&self) -> Vec<v1::HeldReplica> {
        let held = (self.held_logs.0)().into_iter();
        let replicas = held.map(|(group, running)| {
            let saved = || self.saved_incarnations.get(&group).copied();
            v1::HeldReplica {
                raft_group_id: group.0,
                incarnation: running.or_else(saved).unwrap_or(0),
            }
        });
        replicas.collect()
    }
}

impl SessionMember for BrokerMember {
    type Session = BrokerEpoch;

    const CHECKS_PASSWORDS: bool = false;

    async fn register(
        &self,
        mut controller: SessionRpcClient,
        cluster_id: String,
    ) -> Result<SessionGrant<BrokerEpoch>, Status> {
        if self.clone_detected.is_cancelled() {
            return Err(Status::already_exists(
                "another process runs as this broker",
            ));
        }
        let broker = &self.registration;
        let image = self.client.newest_known_image();
        let request = v1::RegisterBrokerRequest {
            rpc_ip: broker.rpc_ip.map(|ip| ip.to_string()).unwrap_or_default(),
            broker_id: broker.broker_id.0,
            incarnation_id: chronik_proto::uuid_bytes(broker.incarnation_id),
            rpc_address: broker.rpc_address.clone(),
            rack: broker.rack.clone(),
            storage_id: chronik_proto::uuid_bytes(broker.storage_id),
            cluster_id,
            held_replicas: self.held_replicas(),
            names_held_replicas: true,
            revision: image.revision,
            leadership: chronik_proto::uuid_bytes(image.leadership_id_at_revision(image.revision)),
            transaction_version: TRANSACTION_VERSION,
            level_max: ClusterLevel::TOP.0,
            build: Some(chronik_client::own_build()),
        };
        let last_epoch = self.last_epoch.load(Ordering::Relaxed);
        let has_served = last_epoch > 0 || !request.held_replicas.is_empty();
        let request = request_with_number_header(request, LAST_EPOCH_HEADER, last_epoch);
        let response = controller.register_broker(request).await;
        if has_served && response.as_ref().is_err_and(is_duplicate_process_refusal) {
            self.clone_detected.cancel();
        }
        let response = response?.into_inner();
        let (broker_id, broker_epoch) = (broker.broker_id.0, response.broker_epoch);
        self.last_epoch.store(broker_epoch, Ordering::Relaxed);
        info!(broker_id, broker_epoch, "broker registered");
        Ok(SessionGrant {
            session: BrokerEpoch(broker_epoch),
            cluster_id: response.cluster_id,
            heartbeat_interval_ms: response.heartbeat_interval_ms,
        })
    }

    async fn heartbeat(
        &self,
        mut controller: SessionRpcClient,
        session: BrokerEpoch,
        leaves: bool,
    ) -> Result<bool, Status> {
        let revision = self.acted_revision.load(Ordering::Relaxed);
        let leadership = (self.client.newest_known_image()).leadership_id_at_revision(revision);
        let request = v1::BrokerHeartbeatRequest {
            broker_id: self.registration.broker_id.0,
            broker_epoch: session.0,
            revision,
            leadership: chronik_proto::uuid_bytes(leadership),
            shutting_down: leaves,
            security: Some(self.security.report(revision)),
            transaction_version: TRANSACTION_VERSION,
            level_max: ClusterLevel::TOP.0,
            build: Some(chronik_client::own_build()),
        };
        let counter = self.heartbeat_counter.load(Ordering::Relaxed);
        let request = request_with_number_header(request, COUNTER_HEADER, counter);
        let response = controller.broker_heartbeat(request).await;
        if response.as_ref().is_err_and(is_duplicate_process_refusal) {
            self.clone_detected.cancel();
        }
        let is_live = !response?.into_inner().fenced;
        // Only an accepted heartbeat counts, or a copy that is cut off would overtake the process that serves.
        if is_live {
            let step = 1 + (Uuid::new_v4().as_u64_pair().1 & 0xffff);
            self.heartbeat_counter.fetch_add(step, Ordering::Relaxed);
        }
        Ok(is_live)
    }
}

fn replica_incarnations(image: &ClusterImage, broker_id: BrokerId) -> HashMap<RaftGroupId, u64> {
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let ours = partitions.filter_map(|partition| {
        let replica = partition.replica_on_broker(broker_id)?;
        Some((partition.raft_group_id, replica.incarnation))
    });
    ours.collect()
}
