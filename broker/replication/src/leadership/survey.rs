//! Brings an incomplete replica back: asks all other replicas for their terms and log ends, until the leader has
//! refilled it. `broker/raft/src/raft/incomplete.rs` has the rules.
//!
//! Invariant: incomplete replicas respond too, and no controller is needed. So a group whose replicas are all
//! incomplete continues from the newest log as soon as all of them run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::SurveyResult;
use chronik_client::ClusterView;
use chronik_types::backoff::Backoff;
use chronik_types::id::ReplicaId;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::ReplicaAssignment;
use super::campaign::request_take_over;
use super::newer_members::NewerMemberLinks;
use super::witnesses::{SurveyWitnesses, are_older_than};
use crate::peers::{PeerRoute, PeerTransport};
use crate::replica::raft::survey::SurveyResponse;
use crate::replica::{RaftMembers, Replica};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between two surveys; doubles each time.
const REPEAT_MIN: Duration = Duration::from_millis(50);
const REPEAT_MAX: Duration = Duration::from_secs(1);
/// A replica whose survey has no result after this time logs a warning.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The survey of one replica, for one assignment.
pub struct ReplicaSurveyor {
    pub peers: PeerTransport,
    pub newer_members: NewerMemberLinks,
    pub view: watch::Receiver<ClusterView>,
    pub replica: Arc<Replica>,
    pub assignment: ReplicaAssignment,
    pub witnesses: SurveyWitnesses,
}

/// The other replicas that have to respond, and whether their brokers respond.
type WitnessReachability = BTreeMap<ReplicaId, bool>;
type SurveyResponses = BTreeMap<ReplicaId, SurveyResponse>;

impl ReplicaSurveyor {
    /// Returns when the replica's log is complete.
    pub async fn run_until_complete(mut self) {
        let replica = self.replica.clone();
        let (engine, log) = (replica.engine(), replica.log());
        let had_up_to = log.log_end_offset();
        (self.witnesses).add_memberships(&engine.respond_to_survey().await.memberships);
        if engine.awaits_survey() {
            // The loss may have been found while the replica ran.
            engine.step_down();
            request_take_over(
                &replica,
                &Vec::from_iter(self.witness_reachability().into_keys()),
            )
            .await;
        }
        if timeout(WARN_AFTER, self.repeat_surveys()).await.is_err() {
            if engine.awaits_survey() {
                self.warn_of_obstacles().await;
            }
            self.repeat_surveys().await;
        }
        let (partition, log_end_offset) = (log.name(), log.log_end_offset());
        if self.witness_reachability().is_empty() {
            warn!(
                %partition,
                %log_end_offset,
                "incomplete replica is the only one: if it lost records, their offsets are used again"
            );
        } else if log_end_offset > had_up_to {
            info!(%partition, %had_up_to, %log_end_offset, "incomplete replica refilled");
        } else {
            debug!(%partition, "incomplete replica lacks no records");
        }
    }

    /// Names the brokers whose replicas do not respond, and those whose logs are not filled yet.
    async fn warn_of_obstacles(&mut self) {
        let responses = self.query_witnesses(&self.witness_reachability()).await;
        let (mut silent, mut unfilled) = (Vec::new(), Vec::new());
        for witness in self.witness_reachability().keys() {
            match responses.get(witness) {
                None => silent.push(witness.broker_id.0),
                Some(_) if self.may_have_lost_log(witness, &responses) => {
                    unfilled.push(witness.broker_id.0)
                }
                Some(_) => {}
            }
        }
        let partition = self.replica.log().name();
        if !silent.is_empty() {
            warn!(
                %partition,
                brokers = ?silent,
                "incomplete replica does not vote until all other replicas answer"
            );
        }
        if !unfilled.is_empty() {
            warn!(
                %partition,
                brokers = ?unfilled,
                "incomplete replica does not vote while another replica's log is empty or half filled"
            );
        }
    }

    async fn repeat_surveys(&mut self) {
        let engine = self.replica.engine().clone();
        let mut backoff = Backoff::new(REPEAT_MIN, REPEAT_MAX);
        while !engine.try_mark_log_complete() {
            let reachability = self.witness_reachability();
            let responses = self.query_witnesses(&reachability).await;
            let lacks_only_links = reachability
                .iter()
                .all(|(id, is_up)| !is_up || responses.contains_key(id));
            match self.combine_responses(&responses) {
                Some(survey) => engine.accept_survey(survey),
                None if engine.awaits_survey()
                    && lacks_only_links
                    && responses.len() < reachability.len() =>
                {
                    self.wait_for_reachability_change(&reachability).await;
                    continue;
                }
                None => {}
            }
            if !engine.try_mark_log_complete() {
                sleep(backoff.next_delay()).await;
            }
        }
    }

    /// Also connects to the witnesses that the image does not have.
    fn witness_reachability(&self) -> WitnessReachability {
        let (assigned, image) = (&self.assignment, self.view.borrow().image.clone());
        // The assignment arrives later than its image.
        let partition = assigned
            .topic_partition
            .find_in_image(&image, assigned.group);
        let is_of_image = partition.is_some_and(|it| it.replicas == assigned.replicas);
        let revision = if is_of_image { image.revision } else { 0 };
        let mut required = (self.witnesses).required_replicas(&assigned.replicas, revision, |at| {
            image.is_revision_forgotten(at)
        });
        required.remove(&self.replica.replica_id());
        self.newer_members.connect(&required);
        let links = self.peers.watch_links();
        let links = links.borrow();
        let with_link = |id: ReplicaId| (id, links.status(id.broker_id).is_responsive());
        required.into_iter().map(with_link).collect()
    }

    /// Asks those that are reachable, even if others are not: their responses may show that the others were removed.
    async fn query_witnesses(&mut self, reachability: &WitnessReachability) -> SurveyResponses {
        let (group, from, peers) = (
            self.assignment.group,
            self.replica.replica_id(),
            &self.peers,
        );
        let reached = Vec::from_iter(reachability.keys().copied().filter(|id| reachability[id]));
        let responses = join_all(reached.into_iter().map(|to| async move {
            let response = timeout(
                RESPONSE_TIMEOUT,
                peers.send_survey(PeerRoute { group, from, to }),
            );
            Some((to, response.await.ok()?.ok()?))
        }));
        let responses = BTreeMap::from_iter(responses.await.into_iter().flatten());
        for response in responses.values() {
            self.witnesses.add_memberships(&response.memberships);
        }
        responses
    }

    /// `None` if a witness has not responded, or may have lost its log.
    fn combine_responses(&self, responses: &SurveyResponses) -> Option<SurveyResult> {
        let mut survey = SurveyResult::default();
        for witness in self.witness_reachability().keys() {
            let response = responses.get(witness)?;
            if self.may_have_lost_log(witness, responses) {
                return None;
            }
            survey.term = survey.term.max(response.vote.term);
            survey.last_log_id = survey.last_log_id.max(response.last_log_id);
        }
        Some(survey)
    }

    /// Whether the report of this witness may lack entries that its broker has helped to commit.
    fn may_have_lost_log(&self, witness: &ReplicaId, responses: &SurveyResponses) -> bool {
        // A learner reports only committed entries, and a crash can make it forget all commits. Its memberships still
        // show that it has entries.
        let response = &responses[witness];
        let is_empty = response.last_log_id.is_none() && response.memberships.is_empty();
        // While replicas are being added, an empty log is no sign of a lost disk.
        let is_emptied = is_empty
            && self.assignment.reassignment_epoch.is_none()
            && self.replica.log().last_entry_id().is_some();
        is_emptied || self.is_unfilled_replacement(witness, responses)
    }

    /// Whether the witness replaces a lost replica, and no log of the survey is known to have that replica's entries.
    fn is_unfilled_replacement(&self, witness: &ReplicaId, responses: &SurveyResponses) -> bool {
        let has_moved_in = self.assignment.adding.contains(witness)
            && !self.witnesses.has_earlier_replica_on_broker(witness);
        let own = RaftMembers::from_replica(&self.replica).map(|it| it.nodes);
        let others = responses
            .values()
            .flat_map(SurveyResponse::reported_members);
        self.assignment.replicas.contains(witness)
            && !has_moved_in
            && are_older_than(own.iter().flatten().chain(others), witness)
    }

    /// This may take days, so it waits without a timer.
    async fn wait_for_reachability_change(&self, reachability: &WitnessReachability) {
        let (mut links, mut view) = (self.peers.watch_links(), self.view.clone());
        // A change of the assignment starts another survey anyway.
        let depends_on_image = reachability
            .keys()
            .any(|id| !self.assignment.replicas.contains(id));
        while self.witness_reachability() == *reachability {
            tokio::select! {
                biased;
                Ok(()) = links.changed() => {}
                Ok(()) = view.changed(), if depends_on_image => {}
                // The broker is stopping.
                else => std::future::pending().await,
            }
        }
    }
}
