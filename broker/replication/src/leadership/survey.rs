//! Brings an incomplete replica back: asks all other replicas for their terms and log ends, until the leader has
//! refilled it. `broker/raft/src/raft/incomplete.rs` has the rules.
//!
//! Invariant: incomplete replicas answer too, and no controller is needed. So a group whose replicas are all incomplete
//! continues from the newest log as soon as all of them run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::Survey;
use chronik_client::ClusterView;
use chronik_types::backoff::Backoff;
use chronik_types::id::ReplicaId;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::ReplicaAssignment;
use super::campaign::pass_on;
use super::newer_members::NewerMembers;
use super::witnesses::Witnesses;
use crate::peers::{Peers, Route};
use crate::replica::Replica;
use crate::replica::raft::survey::SurveyResponse;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between two surveys; doubles each time.
const REPEAT_MIN: Duration = Duration::from_millis(50);
const REPEAT_MAX: Duration = Duration::from_secs(1);
/// A replica that has not heard all others after this time logs a warning.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The survey of one replica, for one assignment.
pub struct Surveyor {
    pub peers: Peers,
    pub newer_members: NewerMembers,
    pub view: watch::Receiver<ClusterView>,
    pub replica: Arc<Replica>,
    pub assigned: ReplicaAssignment,
    pub witnesses: Witnesses,
}

/// The other replicas that have to be heard, and whether their brokers respond.
type Reach = BTreeMap<ReplicaId, bool>;

impl Surveyor {
    /// Returns when the replica's log is complete.
    pub async fn until_complete(mut self) {
        let replica = self.replica.clone();
        let (engine, log) = (replica.engine(), replica.log());
        let had_up_to = log.log_end_offset();
        (self.witnesses).add(&engine.answer_survey().await.memberships);
        if engine.awaits_survey() {
            // The loss may have been found while the replica ran.
            engine.step_down();
            pass_on(&replica, &Vec::from_iter(self.reach().into_keys())).await;
        }
        if timeout(WARN_AFTER, self.repeat()).await.is_err() {
            if engine.awaits_survey() {
                let brokers = Vec::from_iter(self.reach().keys().map(|id| id.broker_id.0));
                warn!(
                    partition = %log.name(),
                    ?brokers,
                    "incomplete replica does not vote until all other replicas answer"
                );
            }
            self.repeat().await;
        }
        let (partition, log_end_offset) = (log.name(), log.log_end_offset());
        if self.reach().is_empty() {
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

    async fn repeat(&mut self) {
        let engine = self.replica.engine().clone();
        let mut backoff = Backoff::new(REPEAT_MIN, REPEAT_MAX);
        while !engine.try_complete() {
            let reach = self.reach();
            let responses = self.ask(&reach).await;
            let lacks_only_links = reach
                .iter()
                .all(|(id, is_up)| !is_up || responses.contains_key(id));
            match self.conclude(&responses) {
                Some(survey) => engine.accept_survey(survey),
                None if engine.awaits_survey()
                    && lacks_only_links
                    && responses.len() < reach.len() =>
                {
                    self.until_changed(&reach).await;
                    continue;
                }
                None => {}
            }
            if !engine.try_complete() {
                sleep(backoff.next_delay()).await;
            }
        }
    }

    /// Also connects to the witnesses that the image does not have.
    fn reach(&self) -> Reach {
        let (assigned, image) = (&self.assigned, self.view.borrow().image.clone());
        // The assignment arrives later than its image.
        let partition = assigned.place.find(&image, assigned.group);
        let is_of_image = partition.is_some_and(|it| it.replicas == assigned.replicas);
        let revision = if is_of_image { image.revision } else { 0 };
        let mut required =
            (self.witnesses).required(&assigned.replicas, revision, |at| image.is_forgotten(at));
        required.remove(&self.replica.replica_id());
        self.newer_members.connect(&required);
        let links = self.peers.links();
        let links = links.borrow();
        let with_link = |id: ReplicaId| (id, links.status(id.broker_id).is_answered());
        required.into_iter().map(with_link).collect()
    }

    /// Asks those that are reachable, even if others are not: their responses may show that the others were removed.
    async fn ask(&mut self, reach: &Reach) -> BTreeMap<ReplicaId, SurveyResponse> {
        let (group, from, peers) = (self.assigned.group, self.replica.replica_id(), &self.peers);
        let reached = Vec::from_iter(reach.keys().copied().filter(|id| reach[id]));
        let responses = join_all(reached.into_iter().map(|to| async move {
            let response = timeout(RESPONSE_TIMEOUT, peers.survey(Route { group, from, to }));
            Some((to, response.await.ok()?.ok()?))
        }));
        let responses = BTreeMap::from_iter(responses.await.into_iter().flatten());
        for response in responses.values() {
            self.witnesses.add(&response.memberships);
        }
        responses
    }

    /// `None` if a witness has not responded, or has lost its whole log.
    fn conclude(&self, responses: &BTreeMap<ReplicaId, SurveyResponse>) -> Option<Survey> {
        // While replicas are being added, an empty log is no sign of a lost disk.
        let may_be_empty =
            self.assigned.moving.is_some() || self.replica.log().last_entry_id().is_none();
        let mut survey = Survey::default();
        for witness in self.reach().keys() {
            let response = responses.get(witness)?;
            if response.last_log_id.is_none() && !may_be_empty {
                return None;
            }
            survey.term = survey.term.max(response.vote.term);
            survey.last_log_id = survey.last_log_id.max(response.last_log_id);
        }
        Some(survey)
    }

    /// This may take days, so it waits without a timer.
    async fn until_changed(&self, reach: &Reach) {
        let (mut links, mut view) = (self.peers.links(), self.view.clone());
        // A change of the assignment starts another survey anyway.
        let depends_on_image = reach.keys().any(|id| !self.assigned.replicas.contains(id));
        while self.reach() == *reach {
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
