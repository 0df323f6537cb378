//! The transport's interface to the replicas of this broker, which receive Raft messages from their peers.

use std::sync::Arc;

use chronik_types::id::{RaftGroupId, ReplicaId};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::Peers;
use crate::peers::contact::contact_follower;
use crate::replica::raft::append_session;
use crate::replica::raft::config::{AppendAnswer, LogId, TypeConfig, Vote};
use crate::replica::raft::voting::accept_transfer;
use crate::replica::{RaftMembers, Replica, Stopped};
use crate::replicas::WeakReplicas;

pub type AppendRequests = BoxStream<'static, AppendEntriesRequest<TypeConfig>>;
pub type AppendResults = BoxStream<'static, Result<AppendAnswer, Stopped>>;

/// A replica that answers its peers.
pub trait RaftEndpoint: Send + Sync + 'static {
    fn replica_id(&self) -> ReplicaId;
    /// Answers pipelined appends in order. Ends after the first answer that is not a match.
    fn append_stream(&self, requests: AppendRequests) -> AppendResults;
    fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<AppendAnswer, Stopped>>;
    /// Called for a pre-vote only if no live leader is known.
    fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, Stopped>>;
    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<TransferLeaderResponse<TypeConfig>, Stopped>>;
    /// Whether the replica has all entries up to this one, after which the leader's log begins.
    fn has_entry(&self, last_log_id: &LogId) -> bool;
    /// Whether a fetch waits for records at this replica.
    fn has_readers(&self) -> bool;
    /// The replica's current vote.
    fn current_vote(&self) -> Vote;
    /// Whether that replica is a voter of the group. Also true if this replica cannot tell without opening Raft.
    fn is_voter(&self, replica: ReplicaId) -> bool;
    /// Whether this replica leads now.
    fn is_leader(&self) -> bool;
    /// As the leader, contacts a follower that has not heard from it.
    fn contact_follower(
        self: Arc<Self>,
        peers: Peers,
        follower: ReplicaId,
    ) -> BoxFuture<'static, ()>;
}

/// Finds the replicas of this broker.
pub trait RaftGroups: Send + Sync + 'static {
    fn endpoint(&self, group: RaftGroupId) -> Option<Arc<dyn RaftEndpoint>>;
    /// The replica behind `endpoint`, if that is one with a log.
    fn replica(&self, _group: RaftGroupId) -> Option<Arc<Replica>> {
        None
    }
}

impl RaftGroups for WeakReplicas {
    fn replica(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        self.get(group)
    }

    fn endpoint(&self, group: RaftGroupId) -> Option<Arc<dyn RaftEndpoint>> {
        self.get(group)
            .map(|replica| replica as Arc<dyn RaftEndpoint>)
    }
}

impl RaftEndpoint for Replica {
    fn replica_id(&self) -> ReplicaId {
        Replica::replica_id(self)
    }

    fn append_stream(&self, requests: AppendRequests) -> AppendResults {
        let answers = append_session::answers(self.engine().clone(), requests);
        Box::pin(answers.map(|answer| answer.map_err(Stopped::because)))
    }

    fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<AppendAnswer, Stopped>> {
        let engine = self.engine().clone();
        Box::pin(async move {
            if engine.is_contradicted_by(&request) {
                return Err(Stopped::because("its log is of another history"));
            }
            if let Some(answer) = engine.follow_at_rest(&request).await {
                return Ok(answer);
            }
            let raft = engine.wake().await.map_err(Stopped::because)?;
            raft.append_entries(request).await.map_err(Stopped::because)
        })
    }

    fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, Stopped>> {
        let engine = self.engine().clone();
        Box::pin(async move { engine.answer_vote(request, pre_vote).await })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<TransferLeaderResponse<TypeConfig>, Stopped>> {
        let engine = self.engine().clone();
        Box::pin(async move {
            // The successor campaigns only once it has the leader's last entry.
            if !engine.covers_losses(request.last_log_id().copied()) {
                return Err(Stopped::because("its log is incomplete"));
            }
            let raft = engine.wake().await.map_err(Stopped::because)?;
            accept_transfer(&raft, request)
                .await
                .map_err(Stopped::because)
        })
    }

    fn has_entry(&self, last_log_id: &LogId) -> bool {
        Replica::has_entry(self, last_log_id)
    }

    fn has_readers(&self) -> bool {
        self.watermark().has_waiters()
    }

    fn current_vote(&self) -> Vote {
        self.vote()
    }

    fn is_voter(&self, replica: ReplicaId) -> bool {
        RaftMembers::of(self).is_none_or(|members| members.all_voters().contains(&replica))
    }

    fn is_leader(&self) -> bool {
        self.leadership().borrow().is_leader
    }

    fn contact_follower(
        self: Arc<Self>,
        peers: Peers,
        follower: ReplicaId,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // An unreachable follower is contacted once it is reachable. A removed replica may still ask for votes, and
            // is ignored.
            let is_reached = peers.links().borrow().status(follower.broker_id).is_up();
            let is_member =
                || RaftMembers::of(&self).is_some_and(|members| members.nodes.contains(&follower));
            if is_reached && is_member() {
                contact_follower(&peers, &self, follower).await;
            }
        })
    }
}
