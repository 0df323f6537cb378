//! Changes the voters among the controllers: admits one that was added or has a new disk, and removes one.
//!
//! Invariant: apart from a change under way, at most one node per controller votes. Each step follows from the current
//! membership, so any controller can retry, even after a crash.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_types::cluster_level::{BELOW_FLOOR_ADVICE, ClusterLevel};
use chronik_types::id::ControllerId;
use futures::future::{BoxFuture, join_all};
use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::type_config::async_runtime::WatchReceiver;

use super::node::{ControllersRaft, RaftLeadership, RaftNode};
use super::peer_rpc;
use super::type_config::{RaftMembership, TypeConfig};
use crate::identity::ControllerNodeId;
use crate::raft::founding::OTHER_HISTORY_MESSAGE;

/// Most entries that a new member may lack when it becomes a voter.
const LAG_ENTRIES_MAX: u64 = 100;
/// Longest wait for a majority to accept a change of the membership.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Result of a request to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinOutcome {
    NotLeader,
    /// A step was made, or could not be made yet: repeat the request.
    InProgress,
    /// The node is a voter, and the only node of its controller.
    Done,
    Refused(String),
}

/// Why a controller was not removed.
#[derive(Debug, PartialEq, Eq)]
pub enum ControllerRemovalError {
    Refused(String),
    /// Nothing was changed. A leader that is to be removed hands over, and returns this.
    NotLeader,
    UnknownOutcome,
}

/// The next step towards admitting a node.
#[derive(Debug, PartialEq, Eq)]
enum AdmissionStep {
    Nothing,
    AddLearner,
    /// The node has to catch up with the log first.
    AwaitCatchUp,
    ChangeVoters(BTreeSet<u64>),
    /// Former nodes of the controller that do not vote.
    RemoveLearners(BTreeSet<u64>),
}

impl RaftNode {
    /// Makes one step towards `joiner` being a voter in place of its controller's former nodes.
    pub async fn advance_admission(&self, joiner: ControllerNodeId) -> JoinOutcome {
        let _one_at_a_time = self.membership_lock().lock().await;
        let Some((_, raft)) = self.running_raft() else {
            return JoinOutcome::NotLeader;
        };
        if !matches!(*self.leadership().borrow(), RaftLeadership::Local { .. })
            || !has_applied_own_term(raft)
        {
            return JoinOutcome::NotLeader;
        }
        let step =
            next_admission_step(&membership(raft), joiner, is_joiner_caught_up(raft, joiner));
        if step == AdmissionStep::Nothing {
            return JoinOutcome::Done;
        }
        // A request that was delayed may come from a disk that has been lost since.
        if let Err(why) = self.verify_joiner(joiner).await {
            return JoinOutcome::Refused(why);
        }
        let done = match step {
            AdmissionStep::Nothing | AdmissionStep::AwaitCatchUp => return JoinOutcome::InProgress,
            AdmissionStep::AddLearner => {
                tracing::info!(node = %joiner, "controller becomes a learner");
                await_membership_change(raft.add_learner(joiner.to_raft(), (), false)).await
            }
            AdmissionStep::ChangeVoters(voters) => {
                tracing::info!(node = %joiner, ?voters, "controller becomes a voter");
                await_membership_change(raft.change_membership(voters, false)).await
            }
            AdmissionStep::RemoveLearners(former_nodes) => {
                let remove = ChangeMembers::RemoveNodes(former_nodes);
                await_membership_change(raft.change_membership(remove, false)).await
            }
        };
        if matches!(done, MembershipChangeOutcome::Applied) {
            self.metrics().membership_changes.inc();
        }
        match done {
            MembershipChangeOutcome::Applied | MembershipChangeOutcome::TryLater => {
                JoinOutcome::InProgress
            }
            MembershipChangeOutcome::NotLeader => JoinOutcome::NotLeader,
        }
    }

    /// Takes all nodes of a controller out of the group, if a majority of the remaining voters is up and has the log.
    /// The caller holds `membership_lock` until the image has the removal, or the controller would be admitted again.
    pub fn remove_controller(&self, id: u64) -> BoxFuture<'_, Result<(), ControllerRemovalError>> {
        Box::pin(async move {
            let (own, raft) = self
                .running_raft()
                .ok_or(ControllerRemovalError::NotLeader)?;
            let is_its = |node: &u64| ControllerNodeId::from_raft(*node).controller_id() == id;
            if self.voter_ids().contains(&id) {
                let mut voters = membership(raft)
                    .get_joint_config()
                    .last()
                    .cloned()
                    .unwrap_or_default();
                voters.retain(|node| !is_its(node));
                let checks = voters
                    .clone()
                    .into_iter()
                    .map(ControllerNodeId::from_raft)
                    .map(async |node| {
                        // The first call may use the connection to a process that has been restarted since.
                        let responds = node == own
                            || self.verify_joiner(node).await.is_ok()
                            || self.verify_joiner(node).await.is_ok();
                        (!responds || !is_joiner_caught_up(raft, node))
                            .then_some(node.controller_id())
                    });
                let down = Vec::from_iter(join_all(checks).await.into_iter().flatten());
                if self.quorum_state().is_none() {
                    return Err(ControllerRemovalError::NotLeader);
                }
                check_remaining_majority(id, voters.len(), &down)
                    .map_err(ControllerRemovalError::Refused)?;
                if id == self.controller_id() {
                    self.transfer_leadership().await;
                    return Err(ControllerRemovalError::NotLeader);
                }
                self.record_removal_outcome(
                    await_membership_change(raft.change_membership(voters, false)).await,
                )?;
            }
            let learners =
                BTreeSet::from_iter(membership(raft).non_write_voter_ids().filter(is_its));
            if !learners.is_empty() {
                self.record_removal_outcome(
                    await_membership_change(
                        raft.change_membership(ChangeMembers::RemoveNodes(learners), false),
                    )
                    .await,
                )?;
            }
            Ok(())
        })
    }

    fn record_removal_outcome(
        &self,
        changed: MembershipChangeOutcome,
    ) -> Result<(), ControllerRemovalError> {
        // A change has two entries, so a leader that has stepped down may have written the first.
        let MembershipChangeOutcome::Applied = changed else {
            return Err(ControllerRemovalError::UnknownOutcome);
        };
        self.metrics().membership_changes.inc();
        Ok(())
    }

    /// The controllers that vote, by this one's log. During a change, the old and the new ones.
    pub fn voter_ids(&self) -> BTreeSet<u64> {
        self.voters()
            .into_iter()
            .map(ControllerNodeId::controller_id)
            .collect()
    }

    pub(super) fn voters(&self) -> Vec<ControllerNodeId> {
        let voters = self.running_raft().map(|(_, raft)| {
            membership(raft)
                .voter_ids()
                .map(ControllerNodeId::from_raft)
                .collect()
        });
        voters.unwrap_or_default()
    }

    /// Whether this node is a voter and the only node of its controller, as seen by itself.
    pub fn is_fully_admitted(&self) -> bool {
        self.running_raft().is_some_and(|(own_id, raft)| {
            next_admission_step(&membership(raft), own_id, true) == AdmissionStep::Nothing
        })
    }

    /// Verifies that `joiner` is a member and still runs, with a request to the address of its controller.
    async fn verify_joiner(&self, joiner: ControllerNodeId) -> Result<(), String> {
        let id = joiner.controller_id();
        let image = self.peers().image();
        let channel = self
            .peers()
            .channel(id)
            .filter(|_| image.controllers.contains_key(&ControllerId(id)));
        let channel = channel.ok_or_else(|| format!("controller {id} has not been added"))?;
        let own = self.bootstrap_state().identity;
        let is_other = |history: String| own.is_other_history(Some(&history));
        match peer_rpc::fetch_peer_description(channel, self.controller_id(), id).await {
            Ok(found) if found.supported_level < ClusterLevel::FLOOR => Err(format!(
                "controller {id} does not support cluster level {}: {BELOW_FLOOR_ADVICE}",
                image.level()
            )),
            Ok(found) if found.supported_level < image.level() => Err(format!(
                "controller {id} does not support cluster level {}: upgrade it",
                image.level()
            )),
            Ok(found) if found.state.identity.history_id().is_some_and(is_other) => {
                Err(OTHER_HISTORY_MESSAGE.to_owned())
            }
            Ok(found) if found.state.identity.node_id == Some(joiner) => Ok(()),
            Ok(_) => Err(format!(
                "another process answers at the address of controller {id}"
            )),
            Err(status) => Err(format!(
                "controller {id} does not answer: {}",
                status.message()
            )),
        }
    }
}

fn check_remaining_majority(removed: u64, remaining: usize, down: &[u64]) -> Result<(), String> {
    if remaining == 0 {
        return Err(format!("controller {removed} is the only voter"));
    }
    if remaining - down.len() > remaining / 2 {
        return Ok(());
    }
    Err(format!(
        "without controller {removed}, no majority of the {remaining} remaining voters is up: first start or remove \
         controllers {down:?}"
    ))
}

/// Until this is true, a new leader's image may lack a removal.
fn has_applied_own_term(raft: &ControllersRaft) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics
        .last_applied
        .is_some_and(|log_id| super::codec::log_id_to_wire(&log_id).term == metrics.current_term)
}

fn membership(raft: &ControllersRaft) -> RaftMembership {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.membership().clone()
}

/// Whether `joiner` has nearly all of the leader's log.
fn is_joiner_caught_up(raft: &ControllersRaft, joiner: ControllerNodeId) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let replication = metrics.replication.as_ref();
    let matching = replication.and_then(|all| all.get(&joiner.to_raft()).copied().flatten());
    matching.is_some_and(|log_id| {
        log_id.index.saturating_add(LAG_ENTRIES_MAX) >= metrics.last_log_index.unwrap_or(0)
    })
}

fn next_admission_step(
    membership: &RaftMembership,
    joiner: ControllerNodeId,
    has_log: bool,
) -> AdmissionStep {
    let id = joiner.to_raft();
    let is_former = |other: u64| {
        other != id && ControllerNodeId::from_raft(other).controller_id() == joiner.controller_id()
    };
    let sets = membership.get_joint_config();
    let target = sets.last().cloned().unwrap_or_default();
    let nodes: BTreeSet<u64> = membership.nodes().map(|(node, ())| *node).collect();
    if !nodes.contains(&id) {
        return AdmissionStep::AddLearner;
    }
    if !target.contains(&id) && !has_log {
        return AdmissionStep::AwaitCatchUp;
    }
    let mut voters: BTreeSet<u64> = target.iter().copied().filter(|o| !is_former(*o)).collect();
    voters.insert(id);
    // A change that was interrupted leaves two sets of voters.
    if voters != target || sets.len() > 1 {
        return AdmissionStep::ChangeVoters(voters);
    }
    let former_nodes: BTreeSet<u64> = nodes
        .into_iter()
        .filter(|other| is_former(*other))
        .collect();
    match former_nodes.is_empty() {
        true => AdmissionStep::Nothing,
        false => AdmissionStep::RemoveLearners(former_nodes),
    }
}

enum MembershipChangeOutcome {
    Applied,
    TryLater,
    NotLeader,
}

type RaftWriteResult<T> = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

async fn await_membership_change<T>(
    change: impl Future<Output = RaftWriteResult<T>>,
) -> MembershipChangeOutcome {
    match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
        Ok(Ok(_)) => MembershipChangeOutcome::Applied,
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
            MembershipChangeOutcome::NotLeader
        }
        Ok(Err(RaftError::Fatal(_))) => MembershipChangeOutcome::NotLeader,
        Ok(Err(RaftError::APIError(error))) => {
            tracing::info!(%error, "cannot change the controllers' membership yet");
            MembershipChangeOutcome::TryLater
        }
        Err(_) => MembershipChangeOutcome::TryLater,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(
        voters: &[&[u64]],
        learners: &[u64],
        joiner: ControllerNodeId,
        has_log: bool,
    ) -> AdmissionStep {
        let voters: Vec<BTreeSet<u64>> = voters
            .iter()
            .map(|set| set.iter().copied().collect())
            .collect();
        let nodes: BTreeSet<u64> = learners.iter().copied().collect();
        next_admission_step(
            &RaftMembership::new_with_defaults(voters, nodes),
            joiner,
            has_log,
        )
    }

    #[test]
    fn a_new_disk_learns_then_votes_and_replaces_the_old_one() {
        let joiner = ControllerNodeId::new(2, 5).unwrap();
        let id = joiner.to_raft();
        let voters = || BTreeSet::from([1, 3, id]);
        assert_eq!(
            check(&[&[1, 2, 3]], &[], joiner, false),
            AdmissionStep::AddLearner
        );
        assert_eq!(
            check(&[&[1, 2, 3]], &[id], joiner, false),
            AdmissionStep::AwaitCatchUp
        );
        let change = || AdmissionStep::ChangeVoters(voters());
        assert_eq!(check(&[&[1, 2, 3]], &[id], joiner, true), change());
        // The leader died between the two entries of the change.
        let half_done = check(&[&[1, 2, 3], &[1, 3, id]], &[], joiner, false);
        assert_eq!(half_done, change());
        assert_eq!(
            check(&[&[1, 3, id]], &[], joiner, false),
            AdmissionStep::Nothing
        );
        // The previous disk was lost while it was still a learner.
        let before = ControllerNodeId::new(2, 4).unwrap().to_raft();
        let removed = check(&[&[1, 3, id]], &[before], joiner, true);
        assert_eq!(removed, AdmissionStep::RemoveLearners([before].into()));
        let founder = ControllerNodeId::founder(2);
        assert_eq!(
            check(&[&[1, 2, 3]], &[], founder, false),
            AdmissionStep::Nothing
        );
    }
}
