//! The transport's interface to the replicas of this broker, which receive Raft messages from their peers.

use std::sync::Arc;

use chronik_broker_raft::{Request, Response, Vote};
use chronik_types::id::{RaftGroupId, ReplicaId};
use futures::future::BoxFuture;

use crate::replica::raft::entry::AppendRequest;
use crate::replica::raft::network::InboundSession;
use crate::replica::raft::survey::SurveyResponse;
use crate::replica::{Replica, Stopped};
use crate::replicas::WeakReplicas;

/// A replica that answers its peers. `Engine` describes the methods.
pub trait RaftEndpoint: Send + Sync + 'static {
    fn replica_id(&self) -> ReplicaId;

    fn append(&self, session: Arc<dyn InboundSession>, request: AppendRequest);

    fn request(
        &self,
        request: Request,
        hears_leader: bool,
    ) -> BoxFuture<'static, Result<Response, Stopped>>;

    fn answer_survey(&self) -> BoxFuture<'static, SurveyResponse>;

    fn awaits_survey(&self) -> bool;

    fn is_incomplete(&self) -> bool;

    fn current_vote(&self) -> Vote;

    fn contact(&self, follower: ReplicaId);

    fn step_down_before(&self, term: u64);
}

/// Finds the replicas of this broker.
pub trait RaftGroups: Send + Sync + 'static {
    fn endpoint(&self, group: RaftGroupId) -> Option<Arc<dyn RaftEndpoint>>;
}

impl RaftGroups for WeakReplicas {
    fn endpoint(&self, group: RaftGroupId) -> Option<Arc<dyn RaftEndpoint>> {
        Some(self.get(group)?)
    }
}

impl RaftEndpoint for Replica {
    fn replica_id(&self) -> ReplicaId {
        Replica::replica_id(self)
    }

    fn append(&self, session: Arc<dyn InboundSession>, request: AppendRequest) {
        self.engine().append(session, request);
    }

    fn request(
        &self,
        request: Request,
        hears_leader: bool,
    ) -> BoxFuture<'static, Result<Response, Stopped>> {
        self.engine().request(request, hears_leader)
    }

    fn answer_survey(&self) -> BoxFuture<'static, SurveyResponse> {
        let engine = self.engine().clone();
        Box::pin(async move { engine.answer_survey().await })
    }

    fn awaits_survey(&self) -> bool {
        self.engine().awaits_survey()
    }

    fn is_incomplete(&self) -> bool {
        self.log().is_incomplete()
    }

    fn current_vote(&self) -> Vote {
        self.vote()
    }

    fn contact(&self, follower: ReplicaId) {
        self.engine().contact(follower);
    }

    fn step_down_before(&self, term: u64) {
        self.engine().step_down_before(term);
    }
}
