//! Creates and removes this broker's replicas, so that they match what the cluster image assigns to it. Nothing else
//! creates or removes replicas.
//!
//! Invariant: level-triggered, safe to repeat. A log is deleted only on a recorded decision (see `plan`), never because
//! the image lacks it. Logs that nothing accounts for are kept until they are assigned again or an operator deletes
//! them.

mod assignment;
mod before_restores;
mod bucket_checks;
mod contradicted_file;
mod deletions;
mod holdings;
mod open;
mod other_histories;
mod plan;
mod release;

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use chronik_broker_replication::timing::RaftTiming;
use chronik_storage::Storage;
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::incarnation::have_same_lock;
use futures::StreamExt;
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use self::assignment::BrokerAssignment;
pub use self::before_restores::EarlierImages;
use self::before_restores::PreRestoreImages;
use self::bucket_checks::BucketChecks;
pub use self::bucket_checks::UnusedLogTier;
use self::contradicted_file::ContradictedFile;
use self::deletions::LogDeletionQueue;
pub use self::holdings::HoldingsRequest;
use chronik_broker_replication::leadership::{GroupEvent, ReplicaAssignment};
use chronik_broker_replication::peers::PeerTransport;
use chronik_broker_replication::replica::{PartitionSettings, ReplicaDependencies};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_client::{ChangeTraces, ClusterView, SavedImage};

use self::open::{close_replica, open_logs, open_replica};
use self::plan::{
    ImageTrust, LastOpenedReplica, LogsOnDisk, ReplicaPlan, image_trust, plan_replicas,
    record_adopted_replicas,
};

/// Replicas opened or closed at the same time.
const PARALLEL_MAX: usize = 64;
/// Logs opened in one blocking call, which may read from disk.
const OPEN_CHUNK: usize = 256;
/// Queued requests of the controllers.
const REQUESTS_MAX: usize = 16;
/// Delay before the retry of a pass that left something undone.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Inputs of the [`ReplicaReconciler`].
pub struct ReplicaReconcilerOptions {
    pub broker_id: BrokerId,
    pub incarnation: Uuid,
    pub data_dir: PathBuf,
    pub storage: Storage,
    pub replicas: ReplicaRegistry,
    pub peers: PeerTransport,
    pub timing: RaftTiming,
    /// The address with which this broker registers.
    pub rpc_address: String,
    pub saved_image: SavedImage,
    pub traces: ChangeTraces,
    /// Set to each revision whose assignment the broker runs exactly.
    pub acted_revision: Arc<AtomicU64>,
    pub group_events: mpsc::UnboundedSender<GroupEvent>,
    pub dependencies: ReplicaDependencies,
    /// `None` if the broker has no bucket.
    pub tier: Option<Arc<dyn UnusedLogTier>>,
    /// The number of replicas that are assigned to this broker but do not run.
    pub missing: watch::Sender<usize>,
    pub logs_kept: Gauge,
    pub forced_recoveries: Counter,
    pub stop: CancellationToken,
}

struct RunningReplica {
    replica_id: ReplicaId,
    assigned: ReplicaAssignment,
    state: watch::Sender<PartitionSettings>,
}

/// The worker. Owns the set of running replicas.
pub struct ReplicaReconciler {
    options: ReplicaReconcilerOptions,
    running: HashMap<RaftGroupId, RunningReplica>,
    /// The logs on disk, without those in `deletions`.
    logs: LogsOnDisk,
    before_restores: PreRestoreImages,
    contradicted_file: ContradictedFile,
    requests: (
        mpsc::Sender<HoldingsRequest>,
        mpsc::Receiver<HoldingsRequest>,
    ),
    bucket_checks: BucketChecks,
    deletions: LogDeletionQueue,
    assignment: BrokerAssignment,
    /// How far the image was trusted in the last pass; `None` if that pass left something undone.
    completed_trust: Option<ImageTrust>,
    /// The kept logs and the lost replicas of the last plan.
    kept: BTreeSet<RaftGroupId>,
    lost: BTreeSet<RaftGroupId>,
}

impl ReplicaReconciler {
    pub fn new(options: ReplicaReconcilerOptions) -> anyhow::Result<Self> {
        let saved = options.saved_image.get();
        // A copy of a whole disk looks like the disk after a reboot. At another address, the original may still work
        // with some of the peers.
        if saved.brokers.get(&options.broker_id).is_some_and(|last| {
            last.rpc_address != options.rpc_address
                && have_same_lock(last.incarnation_id, options.incarnation) == Some(false)
        }) {
            warn!(
                "data folder has moved and may be a copy: its replicas are compared with the others"
            );
            let marked = options.storage.mark_all_incomplete();
            marked.context("cannot mark the logs of a moved data folder")?;
        }
        let contradicted_file = ContradictedFile::load(&options.data_dir)?;
        let contradicted = &options.dependencies.contradicted;
        contradicted.send_replace(contradicted_file.saved().clone());
        let groups = options.storage.group_ids().into_iter();
        Ok(Self {
            contradicted_file,
            assignment: BrokerAssignment::new(options.broker_id),
            bucket_checks: BucketChecks::new(options.tier.clone()),
            deletions: LogDeletionQueue::new(options.storage.clone()),
            before_restores: PreRestoreImages::load(&options.data_dir, options.broker_id, &saved)?,
            options,
            running: HashMap::new(),
            logs: groups.map(|group| (group, None)).collect(),
            requests: mpsc::channel(REQUESTS_MAX),
            completed_trust: None,
            kept: BTreeSet::new(),
            lost: BTreeSet::new(),
        })
    }

    pub fn earlier_images(&self) -> EarlierImages {
        self.before_restores.earlier_images()
    }

    pub fn request_sender(&self) -> mpsc::Sender<HoldingsRequest> {
        self.requests.0.clone()
    }

    /// Follows the image until the token is cancelled.
    pub fn run(self, view: watch::Receiver<ClusterView>) -> BoxFuture<'static, ()> {
        Box::pin(self.run_until_stopped(view))
    }

    async fn run_until_stopped(mut self, mut view: watch::Receiver<ClusterView>) {
        let stop = self.options.stop.clone();
        let mut contradicted = self.options.dependencies.contradicted.subscribe();
        let mut new_remnants = self.options.dependencies.new_remnants.subscribe();
        let mut saved_image = self.options.saved_image.subscribe();
        let mut request = None;
        loop {
            let now = view.borrow_and_update().clone();
            saved_image.mark_unchanged();
            let complete = self.reconcile_traced(&now).await;
            if let Some(request) = request.take() {
                self.handle_holdings_request(request).await;
                if complete && self.completed_trust.is_none() {
                    continue;
                }
            }
            let retry = async {
                match complete {
                    true => std::future::pending().await,
                    false => tokio::time::sleep(RETRY_DELAY).await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = view.changed() => if changed.is_err() {
                    return;
                },
                () = retry => {}
                _ = saved_image.changed(), if !complete => {}
                _ = contradicted.changed() => self.completed_trust = None,
                _ = new_remnants.changed() => self.completed_trust = None,
                () = self.bucket_checks.changed() => self.completed_trust = None,
                next = self.requests.1.recv() => request = next,
                never = self.deletions.run() => match never {},
            }
        }
    }

    /// A pass appears in the trace of each change that it sees first. What it starts belongs to the last of them.
    async fn reconcile_traced(&mut self, view: &ClusterView) -> bool {
        let causes = self
            .options
            .traces
            .take_through_revision(view.image.revision);
        let mut steps = Vec::from_iter(
            causes
                .iter()
                .map(|cause| ControlPlaneSpan::child_of(Some(cause), "broker.reconcile")),
        );
        for step in &steps {
            step.set_number_attribute("broker_id", self.options.broker_id.0)
                .set_number_attribute("revision", view.image.revision);
        }
        let last = steps.pop().unwrap_or_default();
        last.run_within(self.reconcile(view)).await
    }

    /// Runs one pass. Returns `false` if something failed and must be retried.
    pub fn reconcile<'a>(&'a mut self, view: &'a ClusterView) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let options = &self.options;
            let trust = image_trust(view, options.broker_id, options.incarnation);
            let registered = view.image.brokers.get(&options.broker_id);
            let is_other = registered.is_some_and(|broker| {
                have_same_lock(broker.incarnation_id, options.incarnation) == Some(false)
            });
            let is_other_registered = &options.dependencies.is_other_registered;
            is_other_registered
                .send_if_modified(|was| std::mem::replace(was, is_other) != is_other);
            let outdated = self.before_restores.apply_image(&view.image).await;
            if view.image.last_restore_revision()
                != self.assignment.groups().image().last_restore_revision()
            {
                self.completed_trust = None;
            }
            let change = self.assignment.apply(&view.image, outdated);
            options
                .peers
                .set_addresses(&self.assignment.peer_addresses(&view.image));
            self.update_running_replicas(&change.updated);
            // Any change may decide about a kept log, a log that is being checked, or a lost replica.
            let has_no_kept_or_lost =
                self.kept.is_empty() && self.bucket_checks.is_empty() && self.lost.is_empty();
            if !change.has_own_replica_changes
                && has_no_kept_or_lost
                && self.completed_trust == Some(trust)
            {
                self.set_acted_revision(view.image.revision);
                return true;
            }
            self.completed_trust = None;
            if trust == ImageTrust::Full {
                record_adopted_replicas(&view.image, self.assignment.desired(), &mut self.logs);
            }
            self.add_new_remnants();
            let is_list_current = self.update_contradicted(trust).await;
            let running = self
                .running
                .iter()
                .map(|(group, running)| (*group, running.replica_id));
            let desired = self.assignment.desired();
            let running = running.collect();
            let mut plan = plan_replicas(
                self.assignment.groups(),
                desired,
                &running,
                &self.logs,
                trust,
            );
            self.keep_divergent_logs(&mut plan);
            plan.assert_consistent(desired, &running, &self.logs, trust);
            self.close_replicas(&plan).await;
            self.delete_or_keep_logs(&mut plan, trust);
            self.set_lost_replicas(plan.lost.clone());
            let complete = self.open_replicas(&plan).await && is_list_current;
            let missing = self.assignment.desired().keys();
            let missing = missing.filter(|group| {
                !self.running.contains_key(group)
                    && !plan.lost.contains(group)
                    && !plan.kept.contains(group)
            });
            self.options.missing.send_replace(missing.count());
            if complete && trust == ImageTrust::Full {
                self.options.storage.stop_marking_logs_incomplete();
            }
            if complete {
                self.completed_trust = Some(trust);
                self.set_acted_revision(view.image.revision);
            }
            complete
        })
    }

    fn set_acted_revision(&self, revision: u64) {
        let acted = &self.options.acted_revision;
        acted.store(revision, Ordering::Relaxed);
    }

    /// Publishes changes to replicas that keep running.
    fn update_running_replicas(&mut self, groups: &[RaftGroupId]) {
        for group in groups {
            let (Some(running), Some(desired)) = (
                self.running.get_mut(group),
                self.assignment.desired().get(group),
            ) else {
                continue;
            };
            if running.replica_id != desired.replica_id {
                // The change is meant for the replica that replaces this one.
                continue;
            }
            let log_config = running.state.borrow().log;
            running.state.send_if_modified(|state| {
                let changed = *state != desired.state;
                if changed {
                    state.clone_from(&desired.state);
                }
                changed
            });
            if log_config != desired.state.log
                && let Some(replica) = self.options.replicas.get(*group)
            {
                replica.request_maintenance();
            }
            if running.assigned != desired.assigned {
                if running.assigned.voters != desired.assigned.voters
                    && let Some(replica) = self.options.replicas.get(*group)
                {
                    replica.record_assignment_trace();
                }
                running.assigned.clone_from(&desired.assigned);
                let event = GroupEvent::Assigned(desired.assigned.clone());
                self.options.group_events.send(event).ok();
            }
        }
    }

    /// Warns once about each replica that is lost from now on.
    fn set_lost_replicas(&mut self, lost: BTreeSet<RaftGroupId>) {
        let name = |group| Some(self.assignment.desired().get(group)?.name());
        let partitions: Vec<String> = lost.difference(&self.lost).filter_map(name).collect();
        if !partitions.is_empty() {
            warn!(
                ?partitions,
                "replicas are not opened: their logs are missing in this data folder"
            );
        }
        self.lost = lost;
    }

    async fn close_replicas(&mut self, plan: &ReplicaPlan) {
        futures::stream::iter(&plan.close)
            .for_each_concurrent(PARALLEL_MAX, |group| close_replica(&self.options, *group))
            .await;
        for group in &plan.close {
            let closed = self.running.remove(group);
            assert!(closed.is_some(), "{group:?} is closed, but did not run");
        }
    }

    async fn open_replicas(&mut self, plan: &ReplicaPlan) -> bool {
        let mut count = 0usize;
        for groups in plan.open.chunks(OPEN_CHUNK) {
            count = count.saturating_add(self.open_replica_batch(groups).await);
        }
        if count > 0 {
            info!(
                opened = count,
                running = self.running.len(),
                "replicas opened"
            );
        }
        count == plan.open.len()
    }

    /// Returns how many were opened.
    async fn open_replica_batch(&mut self, groups: &[RaftGroupId]) -> usize {
        let mut ready = Vec::with_capacity(groups.len());
        let saved = self.options.saved_image.get();
        for group in groups {
            if self.assignment.desired()[group].has_other_saved_id(&saved) {
                self.options.saved_image.request_save();
                continue;
            }
            if self.logs.contains_key(group) && self.is_discarded_by_recovery(*group) {
                continue;
            }
            ready.push(*group);
        }
        let groups = self.deletions.clear_for_reuse(&ready).await;
        let logs = open_logs(&self.options.storage, groups).await;
        let mut to_open = Vec::with_capacity(logs.len());
        for (group, log) in logs {
            if let Some(desired) = self.assignment.desired().get(&group) {
                to_open.push((group, desired.clone(), log));
            }
        }
        let options = &self.options;
        let mut opened = futures::stream::iter(to_open)
            .map(|(group, desired, log)| async move {
                let result = open_replica(options, group, &desired, log).await;
                (group, desired, result)
            })
            .buffer_unordered(PARALLEL_MAX);
        let mut count = 0usize;
        while let Some((group, desired, result)) = opened.next().await {
            match result {
                Ok(state) => {
                    count += 1;
                    let image = self.assignment.groups().image();
                    let last = LastOpenedReplica {
                        incarnation: desired.replica_id.incarnation,
                        revision: image.revision,
                        leadership: image.leadership_id_at_revision(image.revision),
                        recovery: desired.recovery,
                    };
                    self.logs.insert(group, Some(last));
                    let running = RunningReplica {
                        replica_id: desired.replica_id,
                        assigned: desired.assigned,
                        state,
                    };
                    let replaced = self.running.insert(group, running);
                    assert!(replaced.is_none(), "{group:?} has two replicas here");
                }
                Err(error) => error!(
                    partition = desired.name(),
                    raft_group_id = group.0,
                    error = &error as &dyn std::error::Error,
                    "replica cannot be opened, will retry"
                ),
            }
        }
        count
    }
}

#[cfg(test)]
#[path = "reconcile_test.rs"]
mod tests;
