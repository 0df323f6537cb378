//! What a replica reports to the survey of an incomplete one.

use std::collections::BTreeSet;

use chronik_broker_raft::{LogId, Membership, Vote};
use chronik_types::id::ReplicaId;

use super::engine::{PartitionRaft, RaftEngine};
use super::stored;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurveyResponse {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    /// The last committed membership, and all later ones.
    pub memberships: Vec<LoggedMembership>,
}

impl SurveyResponse {
    /// The members that the log names up to `last_log_id`. A learner does not report its later entries.
    pub fn reported_members(&self) -> impl Iterator<Item = &ReplicaId> {
        let end = self.last_log_id.map(|id| id.index);
        let reported = (self.memberships.iter()).filter(move |logged| Some(logged.index) <= end);
        reported.flat_map(|logged| &logged.members)
    }
}

/// The voters and learners that a log has at one entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoggedMembership {
    pub index: u64,
    pub is_committed: bool,
    pub members: BTreeSet<ReplicaId>,
}

impl LoggedMembership {
    fn new(index: u64, is_committed: bool, membership: &Membership) -> LoggedMembership {
        LoggedMembership {
            index,
            is_committed,
            members: membership.members().clone(),
        }
    }
}

impl RaftEngine {
    /// Waits while the log is read, because only Raft has the uncommitted memberships.
    pub async fn respond_to_survey(&self) -> SurveyResponse {
        while self.wait_until_started().await.is_ok() {
            if let Ok(response) = self.with_raft(survey_response) {
                return response;
            }
        }
        let applied = self.state.membership();
        let applied = applied.map(|(index, it)| LoggedMembership::new(index, true, &it));
        SurveyResponse {
            vote: stored::stored_vote(&self.log, self.replica_id),
            last_log_id: stored::last_log_id(&self.log),
            memberships: Vec::from_iter(applied),
        }
    }
}

fn survey_response(raft: &PartitionRaft) -> SurveyResponse {
    let committed = |index| LoggedMembership::new(index, true, raft.committed_membership());
    let later = raft.uncommitted_memberships().iter();
    let later = later.map(|(index, membership)| LoggedMembership::new(*index, false, membership));
    SurveyResponse {
        vote: raft.vote(),
        last_log_id: raft.respond_to_survey().last_log_id,
        memberships: (raft.commit_index().map(committed).into_iter().chain(later)).collect(),
    }
}
