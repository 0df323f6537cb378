//! The service `BrokerHealth`, through which the controllers ask what is wrong with this broker.
//!
//! Invariant: a request changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::peers::{LinkState, LinkTable};
use chronik_broker_replication::replica::EngineStatus;
use chronik_broker_replication::replica::{RaftMembers, Replica};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_client::ClusterView;
use chronik_client::memory_health;
use chronik_proto::{uuid_bytes, v1};
use chronik_service::memory::MemoryMeter;
use chronik_storage::{Storage, StorageFolder};
use chronik_telemetry::rpc::control_plane_server_span;
use chronik_types::cluster_image::Partition;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use uuid::Uuid;

/// Lists what a feature has found. It must return at once.
pub type FeatureFindings = Arc<dyn Fn() -> Vec<v1::FeatureFinding> + Send + Sync>;

#[derive(Clone)]
pub struct BrokerHealthService {
    pub broker_id: BrokerId,
    pub incarnation: Uuid,
    pub storage: Storage,
    pub replicas: ReplicaRegistry,
    pub view: watch::Receiver<ClusterView>,
    pub links: watch::Receiver<LinkTable>,
    pub memory: MemoryMeter,
    pub features: Vec<FeatureFindings>,
}

#[tonic::async_trait]
impl v1::broker_health_server::BrokerHealth for BrokerHealthService {
    async fn describe_health(
        &self,
        request: Request<v1::DescribeHealthRequest>,
    ) -> Result<Response<v1::DescribeHealthResponse>, Status> {
        let _step = control_plane_server_span(&request, "broker.describe_health");
        if request.get_ref().version_only {
            return Ok(Response::new(self.identity_only_response()));
        }
        let service = self.clone();
        let report = blocking::spawn(move || service.build_health_report()).await;
        report
            .map(Response::new)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

impl BrokerHealthService {
    fn identity_only_response(&self) -> v1::DescribeHealthResponse {
        v1::DescribeHealthResponse {
            incarnation_id: uuid_bytes(self.incarnation),
            version: chronik_telemetry::build::VERSION.to_owned(),
            ..Default::default()
        }
    }

    /// It queries the disk and locks every log.
    pub fn build_health_report(&self) -> v1::DescribeHealthResponse {
        let image = self.view.borrow().image.clone();
        let links = self.links.borrow().clone();
        let folders = self.storage.folders();
        let failed = links
            .0
            .iter()
            .filter(|(_, link)| !link.is_responsive() && link.state != LinkState::Connecting);
        let mut report = v1::DescribeHealthResponse {
            findings: self.features.iter().flat_map(|list| list()).collect(),
            disk: Some(disk_health(&folders.data)),
            wal_disk: folders.wal.as_deref().map(disk_health),
            unreachable_peers: failed.map(|(peer, _)| peer.0).collect(),
            damaged: self
                .storage
                .damaged_logs()
                .iter()
                .map(|damage| damage.group.0)
                .collect(),
            incomplete: self
                .storage
                .incomplete_logs()
                .iter()
                .map(|group| group.0)
                .collect(),
            set_aside_file_count: self.storage.set_aside_folder().file_count() as u64,
            memory: Some(memory_health(&self.memory)),
            ..self.identity_only_response()
        };
        for partition in image.topics.values().flat_map(|topic| &topic.partitions) {
            let Some(assigned) = partition.replica_on_broker(self.broker_id) else {
                continue;
            };
            let running = self
                .replicas
                .get(partition.raft_group_id)
                .filter(|replica| {
                    replica.replica_id() == assigned
                        && replica.engine().status() != EngineStatus::Failed
                });
            match running {
                Some(replica) => report
                    .led
                    .extend(describe_led_partition(&replica, partition, &links)),
                None => report.not_running.push(partition.raft_group_id.0),
            }
        }
        // A kept log has no replica that could be refilled, and is reported as kept.
        let not_running = BTreeSet::from_iter(&report.not_running);
        report.incomplete.retain(|group| {
            not_running.contains(group) || self.replicas.get(RaftGroupId(*group)).is_some()
        });
        report
    }
}

pub(super) fn disk_health(folder: &StorageFolder) -> v1::DiskHealth {
    let space = folder.space();
    v1::DiskHealth {
        is_full: space.is_full,
        is_stuck: folder.is_stuck() || folder.is_missing(),
        is_missing: folder.is_missing(),
        total_bytes: space.total_bytes,
        available_bytes: space.available_bytes,
        reserve_bytes: space.reserve_bytes,
    }
}

/// `None` if the replica does not lead, has stalled, or refuses records because the bucket has later ones.
fn describe_led_partition(
    replica: &Replica,
    partition: &Partition,
    links: &LinkTable,
) -> Option<v1::LedPartition> {
    let is_ready = replica.watch_leadership().borrow().ready;
    if !is_ready || replica.is_stalled() || replica.is_behind_bucket() {
        return None;
    }
    // A voter whose disk was replaced is no longer assigned, although its broker responds.
    let is_reached = |voter: &&ReplicaId| {
        **voter == replica.replica_id()
            || (partition.replicas.contains(voter) && links.status(voter.broker_id).is_responsive())
    };
    let reach = |voters: &BTreeSet<ReplicaId>| v1::VoterReach {
        voter_count: u32::try_from(voters.len()).unwrap_or(u32::MAX),
        reached: voters
            .iter()
            .filter(is_reached)
            .map(|voter| voter.broker_id.0)
            .collect(),
    };
    let voters = match RaftMembers::from_replica(replica) {
        Some(members) => members.voters,
        None => vec![partition.replicas.iter().copied().collect()],
    };
    Some(v1::LedPartition {
        raft_group_id: partition.raft_group_id.0,
        voters: voters.iter().map(reach).collect(),
    })
}
