//! Creates and removes this broker's replicas, so that they match what the cluster image assigns to it. Nothing else
//! creates or removes replicas.
//!
//! Invariant: level-triggered, safe to repeat. Only an image known to be newer than any this broker has acted on can
//! delete a log: it must come from a controller and list this process as registered. Logs that the controllers lost
//! track of in a restore from a backup are never deleted.

mod assignment;
mod deletions;
mod open;
mod plan;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_storage::Storage;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use futures::StreamExt;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use self::assignment::Assignment;
use self::deletions::Deletions;
use self::open::{close_one, open_logs, open_one};
use self::plan::{Plan, Trust, plan, trust};
use crate::controller_client::{ClusterView, ControllerClient};
use crate::leadership::{Assigned, GroupEvent};
use crate::peers::Peers;
use crate::replica::{PartitionState, Upkeep};
use crate::replicas::Replicas;

/// Replicas opened or closed at the same time.
const PARALLEL_MAX: usize = 64;
/// Logs opened in one blocking call, which may read from disk.
const OPEN_CHUNK: usize = 256;
/// Delay before the retry of a pass that left something undone.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Inputs of the [`Reconciler`].
pub struct ReconcileOptions {
    pub broker_id: BrokerId,
    pub incarnation: Uuid,
    pub storage: Storage,
    pub replicas: Replicas,
    pub peers: Peers,
    pub raft_config: Arc<openraft::Config>,
    pub client: ControllerClient,
    pub groups: mpsc::UnboundedSender<GroupEvent>,
    pub upkeep: Upkeep,
    /// The number of replicas that are assigned to this broker but do not run.
    pub missing: watch::Sender<usize>,
    pub stop: CancellationToken,
}

struct RunningReplica {
    replica_id: ReplicaId,
    assigned: Assigned,
    state: watch::Sender<PartitionState>,
}

/// The worker. Owns the set of running replicas.
pub struct Reconciler {
    options: ReconcileOptions,
    running: HashMap<RaftGroupId, RunningReplica>,
    /// Groups with a log, except for those in `deletions`.
    on_disk: BTreeSet<RaftGroupId>,
    deletions: Deletions,
    assignment: Assignment,
    /// How far the image was trusted in the last pass; `None` if that pass left something undone.
    done: Option<Trust>,
    /// Groups already named in a warning about a restore.
    warned_about: BTreeSet<RaftGroupId>,
}

impl Reconciler {
    pub fn new(options: ReconcileOptions) -> Self {
        let on_disk = options.storage.group_ids().into_iter().collect();
        Self {
            assignment: Assignment::new(options.broker_id),
            deletions: Deletions::new(options.storage.clone()),
            options,
            running: HashMap::new(),
            on_disk,
            done: None,
            warned_about: BTreeSet::new(),
        }
    }

    /// Follows the image until the token is cancelled.
    pub async fn run(mut self, mut view: watch::Receiver<ClusterView>) {
        let stop = self.options.stop.clone();
        loop {
            let now = view.borrow_and_update().clone();
            let complete = self.reconcile(&now).await;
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
                never = self.deletions.run() => match never {},
            }
        }
    }

    /// Runs one pass. Returns `false` if something failed and must be retried.
    pub async fn reconcile(&mut self, view: &ClusterView) -> bool {
        let options = &self.options;
        let trust = trust(view, options.broker_id, options.incarnation);
        let change = self.assignment.apply(&view.image);
        options
            .peers
            .set_addresses(&self.assignment.peer_addresses(&view.image));
        self.update(&change.updated);
        if !change.moved && self.done == Some(trust) {
            self.options.client.acted_on(view.image.revision);
            return true;
        }
        self.done = None;
        let running = self
            .running
            .iter()
            .map(|(group, running)| (*group, running.replica_id));
        let wanted = self.assignment.wanted();
        let running = running.collect();
        let plan = plan(&view.image, wanted, &running, &self.on_disk, trust);
        self.warn_after_restore(&plan);
        self.close(&plan).await;
        self.remove(&plan).await;
        let complete = self.open(&plan).await;
        let missing = self.assignment.wanted().keys();
        let missing =
            missing.filter(|group| !self.running.contains_key(group) && !plan.lost.contains(group));
        self.options.missing.send_replace(missing.count());
        if complete {
            self.done = Some(trust);
            self.options.client.acted_on(view.image.revision);
        }
        complete
    }

    /// Publishes changes to replicas that keep running.
    fn update(&mut self, groups: &[RaftGroupId]) {
        for group in groups {
            let (Some(running), Some(wanted)) = (
                self.running.get_mut(group),
                self.assignment.wanted().get(group),
            ) else {
                continue;
            };
            let log_config = running.state.borrow().log;
            running.state.send_if_modified(|state| {
                let changed = *state != wanted.state;
                if changed {
                    state.clone_from(&wanted.state);
                }
                changed
            });
            if log_config != wanted.state.log
                && let Some(replica) = self.options.replicas.get(*group)
            {
                replica.ask_upkeep();
            }
            if running.assigned != wanted.assigned {
                running.assigned.clone_from(&wanted.assigned);
                let event = GroupEvent::Assigned(wanted.assigned.clone());
                self.options.groups.send(event).ok();
            }
        }
    }

    /// Warns, once for each group, about logs and replicas that no longer match after a restore.
    fn warn_after_restore(&mut self, plan: &Plan) {
        let warned_about = &mut self.warned_about;
        let mut new_ones = |groups: &[RaftGroupId]| -> Vec<u64> {
            let new_ones = groups.iter().filter(|group| warned_about.insert(**group));
            new_ones.map(|group| group.0).collect()
        };
        let kept = new_ones(&[&plan.close[..], &plan.unknown].concat());
        if !kept.is_empty() {
            warn!(
                raft_group_ids = ?kept,
                "replica logs are unknown to the controllers since a restore from a backup; they are kept on disk \
                 but not served"
            );
        }
        let lost = new_ones(&plan.lost);
        if !lost.is_empty() {
            warn!(
                raft_group_ids = ?lost,
                "replicas are not opened: the controllers' restored backup assigns them to this broker, but their \
                 logs are missing"
            );
        }
    }

    /// Stops replicas but keeps their logs.
    async fn close(&mut self, plan: &Plan) {
        for group in &plan.close {
            self.running.remove(group);
            close_one(&self.options, *group).await;
        }
    }

    /// Stops replicas, and then queues their logs for deletion.
    async fn remove(&mut self, plan: &Plan) {
        futures::stream::iter(&plan.remove)
            .for_each_concurrent(PARALLEL_MAX, |group| close_one(&self.options, *group))
            .await;
        for group in plan.remove.iter().chain(&plan.delete) {
            self.running.remove(group);
            self.on_disk.remove(group);
            self.deletions.add(*group);
        }
    }

    async fn open(&mut self, plan: &Plan) -> bool {
        let mut count = 0usize;
        for groups in plan.open.chunks(OPEN_CHUNK) {
            count = count.saturating_add(self.open_chunk(groups).await);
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
    async fn open_chunk(&mut self, groups: &[RaftGroupId]) -> usize {
        let groups = self.deletions.clear_for_reuse(groups).await;
        let logs = open_logs(&self.options.storage, groups).await;
        let mut to_open = Vec::with_capacity(logs.len());
        for (group, log) in logs {
            if let Some(wanted) = self.assignment.wanted().get(&group) {
                to_open.push((group, wanted.clone(), log));
            }
        }
        let options = &self.options;
        let mut opened = futures::stream::iter(to_open)
            .map(|(group, wanted, log)| async move {
                let result = open_one(options, group, &wanted, log).await;
                (group, wanted, result)
            })
            .buffer_unordered(PARALLEL_MAX);
        let mut count = 0usize;
        while let Some((group, wanted, result)) = opened.next().await {
            match result {
                Ok(state) => {
                    count += 1;
                    self.on_disk.insert(group);
                    let running = RunningReplica {
                        replica_id: wanted.replica_id,
                        assigned: wanted.assigned,
                        state,
                    };
                    self.running.insert(group, running);
                }
                Err(error) => error!(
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
