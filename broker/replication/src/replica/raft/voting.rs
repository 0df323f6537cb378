//! A replica's answers to vote requests and hand-overs from the other replicas of its group.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};

use super::config::{LogId, Raft, TypeConfig, Vote};
use super::engine::Engine;
use crate::replica::error::Stopped;

/// A vote request in this term only asks for the replica's vote and log end. No candidate has it, so brokers before
/// 0.2 refuse the request, with the same answer.
pub const SURVEY_TERM: u64 = 0;

/// A request for `vote`. With `ignores_lease`, voters do not wait for the lease of their leader to end. That is safe,
/// since no read relies on a lease.
///
/// openraft expects the name of the leader that hands over, while the wire has only a flag. So the candidate's vote
/// stands in until the voter names its own leader (`answer_vote`).
pub fn vote_request(
    vote: Vote,
    last_log_id: Option<LogId>,
    ignores_lease: bool,
) -> VoteRequest<TypeConfig> {
    VoteRequest {
        vote,
        last_log_id,
        leadership_transfer_from: ignores_lease.then_some(vote),
    }
}

pub fn ignores_lease(request: &VoteRequest<TypeConfig>) -> bool {
    request.leadership_transfer_from.is_some()
}

impl Engine {
    /// Answers a candidate. Opens the Raft instance only if the replica cannot vote at rest.
    pub async fn answer_vote(
        self: &Arc<Self>,
        mut request: VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, Stopped> {
        if let Some(refusal) = self.veto(&request) {
            return Ok(refusal);
        }
        if pre_vote {
            return Ok(self.answer_pre_vote(&request));
        }
        if let Some(answer) = self.vote_at_rest(&request).await {
            return Ok(answer);
        }
        let raft = self.wake().await.map_err(Stopped::because)?;
        if let Some(leader) = &mut request.leadership_transfer_from {
            *leader = self.vote();
        }
        raft.vote(request).await.map_err(Stopped::because)
    }
}

/// Takes over from a leader that hands over to this replica.
///
/// openraft waits until this instance has written the leader's last entry, which never happens for an entry that it
/// found at its start. The wait is needless once the log has the entry: the candidate's vote is written after it.
pub async fn accept_transfer(
    raft: &Raft,
    request: TransferLeaderRequest<TypeConfig>,
) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
    let last = raft.data_metrics().borrow_watched().last_log;
    let missing = request.last_log_id().copied().filter(|id| last < Some(*id));
    let request =
        TransferLeaderRequest::new(*request.from_leader(), *request.to_node_id(), missing);
    raft.handle_transfer_leader(request).await
}
