//! Changes the voters among the controllers: admits one that was added or has a new disk, and removes one.
//!
//! Invariant: apart from a change under way, at most one node per controller votes. Each step follows from the current
//! membership, so any controller can retry, even after a crash.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::ControllerId;
use futures::future::{BoxFuture, join_all};
use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::type_config::async_runtime::WatchReceiver;

use super::introduction;
use super::node::{ControllersRaft, Leadership, RaftNode};
use super::type_config::{Membership, TypeConfig};
use crate::identity::NodeId;
use crate::raft::founding::OTHER_HISTORY;

/// Most entries that a new member may lack when it becomes a voter.
const LAG_ENTRIES_MAX: u64 = 100;
/// Longest wait for a majority to accept a change of the membership.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Result of a request to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    NotLeader,
    /// A step was made, or could not be made yet: ask again.
    UnderWay,
    /// The node is a voter, and the only node of its controller.
    Done,
    Refused(String),
}

/// Why a controller was not removed.
#[derive(Debug, PartialEq, Eq)]
pub enum RemovalError {
    Refused(String),
    /// Nothing was changed. A leader that is to be removed hands over, and answers this.
    NotLeader,
    UnknownOutcome,
}

/// The next step towards admitting a node.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Nothing,
    AddLearner,
    /// The node has to catch up with the log first.
    AwaitLog,
    ChangeVoters(BTreeSet<u64>),
    /// Former nodes of the controller that do not vote.
    RemoveLearners(BTreeSet<u64>),
}

impl RaftNode {
    /// Makes one step towards `joiner` being a voter in place of its controller's former nodes.
    pub async fn admit(&self, joiner: NodeId) -> Admission {
        let _one_at_a_time = self.membership_lock().lock().await;
        let Some((_, raft)) = self.member() else {
            return Admission::NotLeader;
        };
        if !matches!(*self.leadership().borrow(), Leadership::Local { .. })
            || !has_applied_own_term(raft)
        {
            return Admission::NotLeader;
        }
        let step = next_step(&membership(raft), joiner, has_log(raft, joiner));
        if step == Step::Nothing {
            return Admission::Done;
        }
        // A request that was delayed may come from a disk that has been lost since.
        if let Err(why) = self.confirm(joiner).await {
            return Admission::Refused(why);
        }
        let done = match step {
            Step::Nothing | Step::AwaitLog => return Admission::UnderWay,
            Step::AddLearner => {
                tracing::info!(node = %joiner, "controller becomes a learner");
                change(raft.add_learner(joiner.to_raft(), (), false)).await
            }
            Step::ChangeVoters(voters) => {
                tracing::info!(node = %joiner, ?voters, "controller becomes a voter");
                change(raft.change_membership(voters, false)).await
            }
            Step::RemoveLearners(gone) => {
                let remove = ChangeMembers::RemoveNodes(gone);
                change(raft.change_membership(remove, false)).await
            }
        };
        if matches!(done, Changed::Yes) {
            self.metrics().membership_changes.inc();
        }
        match done {
            Changed::Yes | Changed::NotNow => Admission::UnderWay,
            Changed::NotLeader => Admission::NotLeader,
        }
    }

    /// Takes all nodes of a controller out of the group, if a majority of the remaining voters is up and has the log.
    /// The caller holds `membership_lock` until the image has the removal, or the controller would be admitted again.
    pub fn remove(&self, id: u64) -> BoxFuture<'_, Result<(), RemovalError>> {
        Box::pin(async move {
            let (own, raft) = self.member().ok_or(RemovalError::NotLeader)?;
            let is_its = |node: &u64| NodeId::of_raft(*node).controller_id() == id;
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
                    .map(NodeId::of_raft)
                    .map(async |node| {
                        // The first call may use the connection to a process that has been restarted since.
                        let answers = node == own
                            || self.confirm(node).await.is_ok()
                            || self.confirm(node).await.is_ok();
                        (!answers || !has_log(raft, node)).then_some(node.controller_id())
                    });
                let down = Vec::from_iter(join_all(checks).await.into_iter().flatten());
                if self.quorum().is_none() {
                    return Err(RemovalError::NotLeader);
                }
                check_majority(id, voters.len(), &down).map_err(RemovalError::Refused)?;
                if id == self.controller_id() {
                    self.hand_over().await;
                    return Err(RemovalError::NotLeader);
                }
                self.removed(change(raft.change_membership(voters, false)).await)?;
            }
            let learners =
                BTreeSet::from_iter(membership(raft).non_write_voter_ids().filter(is_its));
            if !learners.is_empty() {
                self.removed(
                    change(raft.change_membership(ChangeMembers::RemoveNodes(learners), false))
                        .await,
                )?;
            }
            Ok(())
        })
    }

    fn removed(&self, changed: Changed) -> Result<(), RemovalError> {
        // A change has two entries, so a leader that has stepped down may have written the first.
        let Changed::Yes = changed else {
            return Err(RemovalError::UnknownOutcome);
        };
        self.metrics().membership_changes.inc();
        Ok(())
    }

    /// The controllers that vote, by this one's log. During a change, the old and the new ones.
    pub fn voter_ids(&self) -> BTreeSet<u64> {
        self.voters()
            .into_iter()
            .map(NodeId::controller_id)
            .collect()
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        let voters = self
            .member()
            .map(|(_, raft)| membership(raft).voter_ids().map(NodeId::of_raft).collect());
        voters.unwrap_or_default()
    }

    /// Whether this node is a voter and the only node of its controller, as seen by itself.
    pub fn is_settled(&self) -> bool {
        self.member().is_some_and(|(own_id, raft)| {
            next_step(&membership(raft), own_id, true) == Step::Nothing
        })
    }

    /// Verifies that `joiner` is a member and still runs, by asking at the address of its controller.
    async fn confirm(&self, joiner: NodeId) -> Result<(), String> {
        let id = joiner.controller_id();
        let image = self.peers().image();
        let channel = self
            .peers()
            .channel(id)
            .filter(|_| image.controllers.contains_key(&ControllerId(id)));
        let channel = channel.ok_or_else(|| format!("controller {id} has not been added"))?;
        let own = self.standing().identity;
        let is_other = |history: String| own.is_other_history(Some(&history));
        match introduction::describe(channel, self.controller_id(), id).await {
            Ok(found) if ClusterLevel::reported(found.rules) < image.level() => Err(format!(
                "controller {id} does not support cluster level {}: upgrade it",
                image.level()
            )),
            Ok(found) if found.standing.identity.history().is_some_and(is_other) => {
                Err(OTHER_HISTORY.to_owned())
            }
            Ok(found) if found.standing.identity.node_id == Some(joiner) => Ok(()),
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

fn check_majority(removed: u64, remaining: usize, down: &[u64]) -> Result<(), String> {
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

/// Until then, a new leader's image may lack a removal.
fn has_applied_own_term(raft: &ControllersRaft) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics
        .last_applied
        .is_some_and(|log_id| super::codec::log_id_to_wire(&log_id).term == metrics.current_term)
}

fn membership(raft: &ControllersRaft) -> Membership {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.membership().clone()
}

/// Whether `joiner` has nearly all of the leader's log.
fn has_log(raft: &ControllersRaft, joiner: NodeId) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let replication = metrics.replication.as_ref();
    let matching = replication.and_then(|all| all.get(&joiner.to_raft()).copied().flatten());
    matching.is_some_and(|log_id| {
        log_id.index.saturating_add(LAG_ENTRIES_MAX) >= metrics.last_log_index.unwrap_or(0)
    })
}

fn next_step(membership: &Membership, joiner: NodeId, has_log: bool) -> Step {
    let id = joiner.to_raft();
    let is_former = |other: u64| {
        other != id && NodeId::of_raft(other).controller_id() == joiner.controller_id()
    };
    let sets = membership.get_joint_config();
    let target = sets.last().cloned().unwrap_or_default();
    let nodes: BTreeSet<u64> = membership.nodes().map(|(node, ())| *node).collect();
    if !nodes.contains(&id) {
        return Step::AddLearner;
    }
    if !target.contains(&id) && !has_log {
        return Step::AwaitLog;
    }
    let mut voters: BTreeSet<u64> = target.iter().copied().filter(|o| !is_former(*o)).collect();
    voters.insert(id);
    // A change that was interrupted leaves two sets of voters.
    if voters != target || sets.len() > 1 {
        return Step::ChangeVoters(voters);
    }
    let gone: BTreeSet<u64> = nodes
        .into_iter()
        .filter(|other| is_former(*other))
        .collect();
    match gone.is_empty() {
        true => Step::Nothing,
        false => Step::RemoveLearners(gone),
    }
}

enum Changed {
    Yes,
    NotNow,
    NotLeader,
}

type Change<T> = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

async fn change<T>(change: impl Future<Output = Change<T>>) -> Changed {
    match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
        Ok(Ok(_)) => Changed::Yes,
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Changed::NotLeader,
        Ok(Err(RaftError::Fatal(_))) => Changed::NotLeader,
        Ok(Err(RaftError::APIError(error))) => {
            tracing::info!(%error, "cannot change the controllers' membership yet");
            Changed::NotNow
        }
        Err(_) => Changed::NotNow,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(voters: &[&[u64]], learners: &[u64], joiner: NodeId, has_log: bool) -> Step {
        let voters: Vec<BTreeSet<u64>> = voters
            .iter()
            .map(|set| set.iter().copied().collect())
            .collect();
        let nodes: BTreeSet<u64> = learners.iter().copied().collect();
        next_step(
            &Membership::new_with_defaults(voters, nodes),
            joiner,
            has_log,
        )
    }

    #[test]
    fn a_new_disk_learns_then_votes_and_replaces_the_old_one() {
        let joiner = NodeId::new(2, 5).unwrap();
        let id = joiner.to_raft();
        let voters = || BTreeSet::from([1, 3, id]);
        assert_eq!(check(&[&[1, 2, 3]], &[], joiner, false), Step::AddLearner);
        assert_eq!(check(&[&[1, 2, 3]], &[id], joiner, false), Step::AwaitLog);
        let change = || Step::ChangeVoters(voters());
        assert_eq!(check(&[&[1, 2, 3]], &[id], joiner, true), change());
        // The leader died between the two entries of the change.
        let half_done = check(&[&[1, 2, 3], &[1, 3, id]], &[], joiner, false);
        assert_eq!(half_done, change());
        assert_eq!(check(&[&[1, 3, id]], &[], joiner, false), Step::Nothing);
        // The previous disk was lost while it was still a learner.
        let before = NodeId::new(2, 4).unwrap().to_raft();
        let removed = check(&[&[1, 3, id]], &[before], joiner, true);
        assert_eq!(removed, Step::RemoveLearners([before].into()));
        let founder = NodeId::founder(2);
        assert_eq!(check(&[&[1, 2, 3]], &[], founder, false), Step::Nothing);
    }
}
