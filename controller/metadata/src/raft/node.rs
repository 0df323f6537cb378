//! The Raft node: starts Raft, proposes commands, follows leadership, stops.
//!
//! Invariants: a proposal ends as applied, as certainly not appended, or with an unknown outcome. It never
//! succeeds without a majority. Until this controller's node id is decided, it neither votes nor appends entries.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use chronik_service::process::ServiceConfig;
use chronik_telemetry::metrics::{FollowerLagTracker, RaftMetrics};
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_types::clock::now_ms;
use chronik_types::cluster_level::LevelTooLow;
use futures::future::BoxFuture;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::type_config::async_runtime::WatchReceiver;
use openraft::{Raft, ReadPolicy, ServerState, SnapshotPolicy};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::gauges::ElectionTracker;
use super::log_bound::enforce_log_size_limit;
use super::log_store::{ControllerLogStore, RaftLogSize};
use super::membership_watch::MembershipState;
use super::network::{ControllerRaftService, PeerClientFactory};
use super::peer_rpc;
use super::state_machine::MetadataStateMachine;
use super::type_config::{EncodedCommand, TypeConfig};
use crate::command::{Command, CommandOutcome};
use crate::config::Config;
use crate::db::{DbContents, DbError, MetadataDb};
use crate::identity::{ControllerIdentity, ControllerNodeId};
use crate::image_feed::ImageFeed;
use crate::opaque_arc::OpaqueArc;
use crate::peers::ControllerPeers;
use crate::raft::founding::BootstrapState;
use crate::state::StateDump;
use crate::state_hash::{StateHash, StateHasher};

/// Longest wait for a successor when the leader stops.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1500);
/// Pause between two checks whether the peers of a new group have started Raft, which takes them milliseconds.
const FIRST_CONTACT_RETRY: Duration = Duration::from_millis(10);

pub type ControllersRaft = Raft<TypeConfig, MetadataStateMachine>;

/// The leader, as seen by this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftLeadership {
    Unknown,
    Local { term: u64 },
    Remote { controller_id: u64 },
}

/// Why a proposal was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this controller does not lead, or lost its majority; nothing was changed")]
    NotLeader,
    #[error("no majority answered in time; the outcome is unknown")]
    UnknownOutcome,
    #[error("this controller is stopping: {0}")]
    Stopped(String),
    #[error("the command cannot be encoded: {0}")]
    Unencodable(String),
    #[error("{0}")]
    Behind(String),
    #[error(transparent)]
    LevelTooLow(#[from] LevelTooLow),
}

/// Numbers for metrics and the REST API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub term: u64,
    pub last_log_index: u64,
    pub applied_log_index: u64,
    pub snapshot_log_index: u64,
    pub purged_log_index: u64,
}

/// Handle of the Raft node. Cheap to clone.
#[derive(Clone)]
pub struct RaftNode {
    inner: OpaqueArc<RaftNodeShared>,
}

struct RaftNodeShared {
    controller_id: u64,
    write_timeout: Duration,
    founds_alone: bool,
    peers: ControllerPeers,
    leadership: watch::Receiver<RaftLeadership>,
    /// Set once Raft is started.
    member: OnceLock<(ControllerNodeId, ControllersRaft)>,
    /// The voters by the applied state at the start.
    stored_voters: Vec<ControllerNodeId>,
    bootstrap_state: Mutex<BootstrapState>,
    membership_state: MembershipState,
    /// Peers that have to respond before this controller's node id can be decided.
    awaited_peers: Mutex<BTreeSet<u64>>,
    awaited_contact: Notify,
    /// Held during each step of a membership change.
    membership_lock: tokio::sync::Mutex<()>,
    metrics: Arc<RaftMetrics>,
    log_size: RaftLogSize,
    log_ends: Mutex<FollowerLagTracker>,
    hasher: StateHasher,
}

/// Raft could not provide the applied state, because it has stopped or its storage has failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SnapshotUnavailable(String);

/// A node that has not started Raft yet.
pub struct UnstartedNode {
    node: RaftNode,
    config: openraft::Config,
    log_store: ControllerLogStore,
    log_bytes_max: u64,
    machine: MetadataStateMachine,
    leadership: watch::Sender<RaftLeadership>,
}

/// Why the node could not be started.
#[derive(Debug, thiserror::Error)]
pub enum RaftStartError {
    #[error(transparent)]
    Db(#[from] DbError),
    #[error("raft configuration: {0}")]
    Config(String),
    #[error("raft: {0}")]
    Raft(String),
}

impl UnstartedNode {
    pub fn node(&self) -> &RaftNode {
        &self.node
    }

    /// Starts Raft with the decided identity, which is already on disk.
    pub async fn start(self, identity: ControllerIdentity) -> Result<(), RaftStartError> {
        let Some(node_id) = identity.node_id else {
            return Err(RaftStartError::Raft("no node id was decided".into()));
        };
        let history = identity.history_id();
        // Publish the identity before this node can vote: a peer that still sees an empty disk may found a group.
        self.node.inner.bootstrap_state.lock().identity = identity;
        let log_size = self.log_store.log_size();
        let raft = Raft::new(
            node_id.to_raft(),
            Arc::new(self.config),
            PeerClientFactory::new(
                self.node.inner.peers.clone(),
                self.node.metrics().clone(),
                history,
            ),
            self.log_store,
            self.machine,
        )
        .await
        .map_err(|error| RaftStartError::Raft(error.to_string()))?;
        let elections = ElectionTracker::new(self.node.metrics().clone());
        watch_leadership(node_id, &raft, self.leadership, elections);
        // Cannot be set already, because `start` consumes `self`.
        let _ = self.node.inner.member.set((node_id, raft.clone()));
        let ended = self.node.leadership();
        tokio::spawn(enforce_log_size_limit(
            raft,
            log_size,
            self.log_bytes_max,
            ended,
        ));
        Ok(())
    }
}

impl RaftNode {
    /// Recovers from the database. `restored_backup` names the restored backup that a group would be founded with.
    pub fn prepare(
        config: &Config,
        peers: ControllerPeers,
        db: MetadataDb,
        mut contents: DbContents,
        restored_backup: String,
    ) -> Result<(UnstartedNode, ImageFeed), RaftStartError> {
        let stored_voters = contents
            .applied
            .as_ref()
            .map(super::codec::applied_voters)
            .transpose()?;
        let group = match &stored_voters {
            Some(voters) if !restored_backup.is_empty() && !config.discovery.is_empty() => {
                voters.iter().map(|node| node.controller_id()).collect()
            }
            _ => config.founder_ids(),
        };
        let bootstrap_state = BootstrapState {
            identity: contents.identity.clone(),
            restored_backup,
            configured_ids: group,
        };
        let metrics = db.metrics().clone();
        let log_store = ControllerLogStore::new(
            db.clone(),
            &mut contents,
            config.memory_budget().share_bytes(4),
        )?;
        let (machine, feed) =
            MetadataStateMachine::new(db, &mut contents, config.watch_history_max)?;
        let (leadership, watched) = watch::channel(RaftLeadership::Unknown);
        let inner = RaftNodeShared {
            controller_id: config.controller_id,
            write_timeout: config.write_timeout(),
            founds_alone: config.founds_alone(),
            peers,
            leadership: watched,
            member: OnceLock::new(),
            stored_voters: stored_voters.unwrap_or_default(),
            bootstrap_state: Mutex::new(bootstrap_state),
            membership_state: MembershipState::default(),
            awaited_peers: Mutex::default(),
            awaited_contact: Notify::new(),
            membership_lock: tokio::sync::Mutex::default(),
            metrics,
            log_size: log_store.log_size(),
            log_ends: Mutex::default(),
            hasher: feed.hasher.clone(),
        };
        let unstarted = UnstartedNode {
            node: RaftNode {
                inner: OpaqueArc::new(inner),
            },
            config: raft_config(config, feed.applied_image().controllers.len())
                .map_err(RaftStartError::Config)?,
            log_store,
            log_bytes_max: config.raft.snapshot_log_bytes,
            machine,
            leadership,
        };
        Ok((unstarted, feed))
    }

    pub fn controller_id(&self) -> u64 {
        self.inner.controller_id
    }

    /// This controller's node id and its Raft; `None` until Raft is started.
    pub(super) fn running_raft(&self) -> Option<(ControllerNodeId, &ControllersRaft)> {
        self.inner.member.get().map(|(id, raft)| (*id, raft))
    }

    pub(super) fn stored_voters(&self) -> &[ControllerNodeId] {
        &self.inner.stored_voters
    }

    pub(super) fn peers(&self) -> &ControllerPeers {
        &self.inner.peers
    }

    pub(super) fn metrics(&self) -> &Arc<RaftMetrics> {
        &self.inner.metrics
    }

    pub(super) fn log_bytes(&self) -> u64 {
        self.inner.log_size.bytes()
    }

    pub(super) fn lock_lag_tracker(&self) -> MutexGuard<'_, FollowerLagTracker> {
        self.inner.log_ends.lock()
    }

    pub fn membership_state(&self) -> &MembershipState {
        &self.inner.membership_state
    }

    pub fn membership_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.membership_lock
    }

    /// See [`Config::founds_alone`].
    pub(super) fn founds_alone(&self) -> bool {
        self.inner.founds_alone
    }

    /// What this controller reports about itself to its peers.
    pub fn bootstrap_state(&self) -> BootstrapState {
        self.inner.bootstrap_state.lock().clone()
    }

    /// Records that `peer` has sent a request, so it is up and can be probed at once.
    pub(super) fn record_contact(&self, peer: u64) {
        if self.inner.awaited_peers.lock().remove(&peer) {
            self.inner.awaited_contact.notify_one();
        }
    }

    /// Sets the peers that `wait_for_awaited_peer` waits for.
    pub fn set_awaited_peers(&self, awaited: BTreeSet<u64>) {
        *self.inner.awaited_peers.lock() = awaited;
    }

    pub(crate) async fn wait_for_awaited_peer(&self) {
        self.inner.awaited_contact.notified().await;
    }

    /// Writes the first membership if the group has none. Every founder writes the same
    /// voters, so the first entry is the same on all of them, whichever starts first.
    pub(crate) async fn initialize_membership(
        &self,
        config: &Config,
    ) -> Result<(), RaftStartError> {
        let Some((_, raft)) = self.running_raft() else {
            return Ok(());
        };
        let initialized = raft.is_initialized().await;
        if initialized.map_err(|error| RaftStartError::Raft(error.to_string()))? {
            return Ok(());
        }
        // The settings may have changed since the decision.
        let founders = self.bootstrap_state().identity.founders;
        let mut voters = BTreeSet::from_iter(
            founders
                .iter()
                .map(|one| ControllerNodeId::founder(one.controller_id).to_raft()),
        );
        if voters.is_empty() {
            voters = config.founder_ids();
        }
        match raft.initialize(voters).await {
            // Refused: the leader of the group was faster and has already written to this log.
            Ok(()) | Err(RaftError::APIError(_)) => Ok(()),
            Err(RaftError::Fatal(error)) => Err(RaftStartError::Raft(error.to_string())),
        }
    }

    /// Starts the first election as soon as a majority has started Raft, instead of waiting for an election timeout.
    /// Only the controller with the lowest id does so, because two candidates would split the votes.
    pub(crate) async fn start_first_election(&self) {
        let (group, own_id) = (
            self.bootstrap_state().configured_ids,
            self.inner.controller_id,
        );
        let mut waiting = Vec::from_iter(group.iter().copied().filter(|id| *id != own_id));
        let Some((_, raft)) = self.running_raft() else {
            return;
        };
        if waiting.iter().any(|peer| *peer < own_id) {
            return;
        }
        let majority = group.len() / 2 + 1;
        while *self.inner.leadership.borrow() == RaftLeadership::Unknown {
            let probes = futures::future::join_all(waiting.into_iter().map(async |peer| {
                let channel = self.inner.peers.channel(peer)?;
                let response = peer_rpc::fetch_peer_description(channel, own_id, peer).await;
                (!response.is_ok_and(|response| response.runs_raft)).then_some(peer)
            }));
            waiting = probes.await.into_iter().flatten().collect();
            if group.len() - waiting.len() >= majority {
                // An error means that Raft has stopped, which `wait_for_failure` reports.
                let _ = raft.trigger().elect(true).await;
                return;
            }
            tokio::time::sleep(FIRST_CONTACT_RETRY).await;
        }
    }

    /// Proposes the command, waits until it is applied, and returns its result.
    pub fn propose<'a>(
        &'a self,
        command: &'a Command,
    ) -> BoxFuture<'a, Result<CommandOutcome, ProposeError>> {
        Box::pin(async move {
            let proposal = EncodedCommand::encode_with_time(command, now_ms())
                .map_err(|error| ProposeError::Unencodable(error.to_string()))?;
            let Some((_, raft)) = self.running_raft() else {
                return Err(ProposeError::NotLeader);
            };
            let (_proposing, began) = (self.metrics().track_proposals(1), Instant::now());
            let step = ControlPlaneSpan::child("raft.propose");
            step.set_text_attribute("command", proposal.name());
            let write = raft.client_write(proposal.with_trace(step.context()));
            let result = match tokio::time::timeout(self.inner.write_timeout, write).await {
                Ok(Ok(response)) => {
                    let took = began.elapsed().as_secs_f64();
                    self.metrics()
                        .commit_seconds
                        .observe_traced(took, step.context());
                    Ok(response.data)
                }
                Ok(Err(RaftError::APIError(error))) => Err(match error {
                    ClientWriteError::ForwardToLeader(_)
                    | ClientWriteError::ChangeMembershipError(_) => ProposeError::NotLeader,
                    _ => ProposeError::UnknownOutcome,
                }),
                Ok(Err(RaftError::Fatal(error))) => Err(ProposeError::Stopped(error.to_string())),
                Err(_) => Err(ProposeError::UnknownOutcome),
            };
            result.inspect_err(|error| step.set_error(error))
        })
    }

    /// A linearizable read: true once a majority has confirmed this leader, and all that was committed before the call
    /// is applied here. It uses no lease, and so no clock.
    pub fn confirm_leadership(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some((_, raft)) = self.running_raft() else {
                return false;
            };
            let read = raft.ensure_linearizable(ReadPolicy::ReadIndex);
            let confirmed = tokio::time::timeout(self.inner.write_timeout, read).await;
            matches!(confirmed, Ok(Ok(_)))
        })
    }

    pub fn leadership(&self) -> watch::Receiver<RaftLeadership> {
        self.inner.leadership.clone()
    }

    pub fn status(&self) -> RaftStatus {
        let Some((_, raft)) = self.running_raft() else {
            return RaftStatus::default();
        };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        RaftStatus {
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_log_index: metrics.last_applied.map_or(0, |id| id.index),
            snapshot_log_index: metrics.snapshot.map_or(0, |id| id.index),
            purged_log_index: metrics.purged.map_or(0, |id| id.index),
        }
    }

    /// The applied state; `None` if nothing has been applied yet.
    pub fn dump_state(&self) -> BoxFuture<'_, Result<Option<StateDump>, SnapshotUnavailable>> {
        Box::pin(async move {
            let Some((_, raft)) = self.running_raft() else {
                return Ok(None);
            };
            let snapshot = raft
                .get_snapshot()
                .await
                .map_err(|error| SnapshotUnavailable(error.to_string()))?;
            Ok(snapshot.map(|snapshot| snapshot.snapshot))
        })
    }

    /// The hashes of the published image and of the counters.
    pub fn state_hashes(&self) -> BoxFuture<'_, [Option<StateHash>; 2]> {
        Box::pin(async move {
            let hasher = &self.inner.hasher;
            let counters = hasher.counters_hash();
            [hasher.hash_image(self.inner.peers.image()).await, counters]
        })
    }

    /// The gRPC service for the other controllers.
    pub fn rpc_service(&self) -> ControllerRaftService {
        ControllerRaftService { node: self.clone() }
    }

    /// Waits until Raft has stopped by itself, and returns the reason. The process has to stop then.
    pub fn wait_for_failure(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let mut leadership = self.leadership();
            // The task of `watch_leadership` ends with Raft's core.
            while leadership.changed().await.is_ok() {}
            let error = self.running_raft().and_then(|(_, raft)| {
                let metrics = raft.metrics();
                metrics.borrow_watched().running_state.clone().err()
            });
            error.map_or_else(|| "raft stopped".to_owned(), |error| error.to_string())
        })
    }

    /// Hands over leadership if this node leads, so that the others need not wait for an election timeout.
    pub fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let RaftLeadership::Local { .. } = *self.inner.leadership.borrow() else {
                return;
            };
            let Some((_, raft)) = self.running_raft() else {
                return;
            };
            let Some(successor) = self.best_transfer_target() else {
                return;
            };
            let mut leadership = self.leadership();
            let handover = async {
                raft.trigger().transfer_leader(successor).await.ok()?;
                let remote = |l: &RaftLeadership| matches!(l, RaftLeadership::Remote { .. });
                leadership.wait_for(remote).await.ok().map(|_| ())
            };
            let handed_over = tokio::select! {
                outcome = tokio::time::timeout(HANDOVER_TIMEOUT, handover) => matches!(outcome, Ok(Some(()))),
                // While another controller runs, it may take over, even if it is not the successor.
                () = peer_rpc::wait_until_all_unreachable(&self.inner.peers, self.inner.controller_id) => false,
            };
            let successor = ControllerNodeId::from_raft(successor);
            tracing::info!(%successor, handed_over, "this controller stops leading");
        })
    }

    pub fn shut_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some((_, raft)) = self.running_raft()
                && let Err(error) = raft.shutdown().await
            {
                tracing::warn!(%error, "raft did not stop cleanly");
            }
        })
    }

    /// Of the voters with the longest log, the one that has responded last. It may lack entries that are in flight, and
    /// then waits for them before it campaigns.
    fn best_transfer_target(&self) -> Option<u64> {
        let (own_id, raft) = self.running_raft()?;
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        metrics
            .replication
            .iter()
            .flatten()
            .filter(|(id, _)| **id != own_id.to_raft() && voters.contains(id))
            .filter_map(|(id, matching)| Some((id, matching.as_ref()?.index)))
            .max_by_key(|(id, index)| {
                let heartbeats = metrics.heartbeat.as_ref();
                let last_response = heartbeats.and_then(|all| all.get(id).copied()?);
                (*index, last_response.map(|sent| *sent))
            })
            .map(|(id, _)| *id)
    }
}

fn raft_config(config: &Config, member_count: usize) -> Result<openraft::Config, String> {
    let raft = &config.raft;
    openraft::Config {
        cluster_name: "chronik-controllers".to_owned(),
        heartbeat_interval: raft.heartbeat_interval_ms,
        election_timeout_min: raft.election_timeout_min_ms,
        election_timeout_max: raft.election_timeout_max_ms,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(raft.snapshot_log_entries),
        max_in_snapshot_log_to_keep: raft.retained_log_entries,
        api_channel_size: Some(1024),
        notification_channel_size: Some(1024),
        state_machine_channel_size: Some(64),
        enable_pre_vote: Some(true),
        // Detects a leader that a partial network partition keeps without a majority. That takes more than 3 voters.
        quorum_loss_probe_interval: (member_count.max(config.founder_ids().len()) > 3)
            .then(|| raft.election_timeout_max_ms.saturating_mul(3)),
        ..Default::default()
    }
    .validate()
    .map_err(|error| error.to_string())
}

/// Follows which node leads. Ends when Raft's core ends.
fn watch_leadership(
    own_id: ControllerNodeId,
    raft: &ControllersRaft,
    leadership: watch::Sender<RaftLeadership>,
    mut elections: ElectionTracker,
) {
    let mut metrics = raft.server_metrics();
    let own_id = own_id.to_raft();
    tokio::spawn(async move {
        loop {
            let current = {
                let metrics = metrics.borrow_watched();
                elections.record_server_state(metrics.state, metrics.vote.leader_id.term);
                match metrics.current_leader {
                    Some(id) if id == own_id && metrics.state == ServerState::Leader => {
                        RaftLeadership::Local {
                            term: metrics.vote.leader_id.term,
                        }
                    }
                    Some(id) if id != own_id => RaftLeadership::Remote {
                        controller_id: ControllerNodeId::from_raft(id).controller_id(),
                    },
                    _ => RaftLeadership::Unknown,
                }
            };
            leadership.send_if_modified(|known| std::mem::replace(known, current) != current);
            if metrics.changed().await.is_err() {
                return;
            }
        }
    });
}
