//! Answers the requests of a peer: votes, heartbeats, snapshots and leadership transfers.
//!
//! Invariant: every request gets one answer by a deadline, so that a stuck replica cannot use up the peer's open
//! requests. A request to a replica id that does not run here gets an error.

use std::sync::Arc;

use chronik_proto::v1;
use futures::future::BoxFuture;
use openraft::raft::VoteResponse;
use tokio::time::timeout;
use v1::peer_answer::Answer;
use v1::peer_error::Code;
use v1::peer_request::Request as RaftRequest;

use super::{InboundPeer, peer_error};
use crate::peers::codec::{self, InvalidPeerMessage, Route};
use crate::peers::endpoint::RaftEndpoint;
use crate::peers::{CampaignRequest, LogCopyRequest};
use crate::replica::Stopped;
use crate::replica::raft::voting::{SURVEY_TERM, ignores_lease, vote_request};

/// How long a replica may take to answer, as a multiple of `LinkTiming::silence`. openraft has no limit of its
/// own, and sends no further heartbeat while one is unanswered.
const ANSWER_SILENCES: u32 = 5;

impl InboundPeer {
    /// The replica that a message is meant for, if it runs here under exactly that id. An incomplete replica that has
    /// not heard all others answers only their surveys.
    pub(super) fn endpoint(
        &self,
        route: Option<v1::RaftRoute>,
        is_survey: bool,
    ) -> Result<(Route, Arc<dyn RaftEndpoint>), v1::PeerError> {
        let route =
            codec::route(route).map_err(|error| peer_error(Code::Invalid, &error.to_string()))?;
        if route.from.broker_id != self.broker {
            return Err(peer_error(
                Code::Invalid,
                "the sender is not the connected broker",
            ));
        }
        let replica = self.peers.groups().replica(route.group);
        if !is_survey && replica.is_some_and(|replica| replica.engine().awaits_survey()) {
            return Err(peer_error(Code::UnknownReplica, "its log is incomplete"));
        }
        match self.peers.groups().endpoint(route.group) {
            Some(endpoint) if endpoint.replica_id() == route.to => Ok((route, endpoint)),
            _ => Err(peer_error(Code::UnknownReplica, "")),
        }
    }

    pub(super) fn request(&self, request: v1::PeerRequest) -> BoxFuture<'static, v1::PeerAnswer> {
        let request_id = request.request_id;
        let is_survey =
            matches!(&request.request, Some(RaftRequest::Vote(wire)) if is_survey(wire));
        let answer = match self.endpoint(request.route, is_survey) {
            Err(error) => Box::pin(std::future::ready(Answer::Error(error))),
            Ok((route, endpoint)) => match request.request {
                None => invalid(InvalidPeerMessage::Missing("request")),
                Some(request) => self.dispatch(route, endpoint, request),
            },
        };
        let limit = self.peers.timing().silence.saturating_mul(ANSWER_SILENCES);
        Box::pin(async move {
            let late = |_| Answer::Error(peer_error(Code::Stopped, "no answer in time"));
            v1::PeerAnswer {
                request_id,
                answer: Some(timeout(limit, answer).await.unwrap_or_else(late)),
            }
        })
    }

    fn dispatch(
        &self,
        route: Route,
        endpoint: Arc<dyn RaftEndpoint>,
        request: RaftRequest,
    ) -> BoxFuture<'static, Answer> {
        match request {
            RaftRequest::Heartbeat(wire) => match codec::heartbeat_from_wire(wire) {
                Err(error) => invalid(error),
                Ok(request) => {
                    let (peers, broker, incarnation) =
                        (self.peers.clone(), self.broker, self.incarnation);
                    Box::pin(async move {
                        let result = endpoint.heartbeat(request).await;
                        if matches!(result, Ok(Ok(_))) {
                            peers.leader_contacts().record(
                                route.group,
                                &*endpoint,
                                broker,
                                incarnation,
                            );
                        }
                        answer(result, |result| {
                            Answer::Heartbeat(codec::outcome_to_wire(&result))
                        })
                    })
                }
            },
            RaftRequest::LostEntries(_) => Box::pin(std::future::ready(self.lost_entries(route))),
            RaftRequest::Vote(wire) if is_survey(&wire) => self.survey(route, endpoint, wire),
            RaftRequest::Vote(wire) => self.vote(route, endpoint, wire, false),
            RaftRequest::PreVote(wire) => self.vote(route, endpoint, wire, true),
            RaftRequest::Snapshot(wire) => {
                Box::pin(std::future::ready(self.snapshot(route, &*endpoint, wire)))
            }
            RaftRequest::TransferLeader(wire) => match codec::transfer_from_wire(wire) {
                Err(error) => invalid(error),
                Ok(request) => {
                    // The other voters get the request, too.
                    if *request.to_node_id() == route.to {
                        self.peers.metrics().leader_transfers.inc();
                    }
                    Box::pin(async move {
                        answer(endpoint.transfer_leader(request).await, |response| {
                            Answer::TransferLeader(codec::transfer_answer_to_wire(&response))
                        })
                    })
                }
            },
        }
    }

    /// Checks whether this replica has the log up to where the leader's log begins, and requests a copy if it does not.
    /// A leader of an older term learns the newer term in any case.
    fn snapshot(
        &self,
        route: Route,
        endpoint: &dyn RaftEndpoint,
        wire: v1::RaftSnapshotRequest,
    ) -> Answer {
        let request = match codec::snapshot_from_wire(wire) {
            Ok(request) => request,
            Err(error) => return Answer::Error(peer_error(Code::Invalid, &error.to_string())),
        };
        let own = endpoint.current_vote();
        if own > request.vote || endpoint.has_entry(&request.last_log_id) {
            let vote = Some(codec::vote_to_wire(&own));
            return Answer::Snapshot(v1::RaftSnapshotAnswer { vote });
        }
        self.peers.behind(LogCopyRequest {
            group: route.group,
            leader: route.from,
            term: request.vote.leader_id.term,
        });
        Answer::Error(peer_error(Code::Behind, "the replica fetches a copy"))
    }

    /// A loss that the storage has not noticed itself may affect every log of the folder.
    fn lost_entries(&self, route: Route) -> Answer {
        let replica = self.peers.groups().replica(route.group);
        let is_known = replica.is_none_or(|replica| replica.log().is_incomplete());
        if is_known || self.peers.folder().found_stale(self.broker) {
            Answer::LostEntries(v1::LostEntries {})
        } else {
            Answer::Error(peer_error(Code::Stopped, "the log cannot be marked"))
        }
    }

    /// Reports this replica's vote and log end to an incomplete one. A leader also contacts it, to refill it.
    fn survey(
        &self,
        route: Route,
        endpoint: Arc<dyn RaftEndpoint>,
        wire: v1::RaftVoteRequest,
    ) -> BoxFuture<'static, Answer> {
        // As a pre-vote, the request changes nothing.
        let response = match codec::vote_request_from_wire(wire) {
            Ok(request) => endpoint.vote(request, true),
            Err(error) => return invalid(error),
        };
        if endpoint.is_leader() {
            self.peers.contact_follower(route, endpoint);
        }
        Box::pin(async move {
            answer(response.await, |response| {
                Answer::Vote(codec::vote_answer_to_wire(&response))
            })
        })
    }

    fn vote(
        &self,
        route: Route,
        endpoint: Arc<dyn RaftEndpoint>,
        wire: v1::RaftVoteRequest,
        pre_vote: bool,
    ) -> BoxFuture<'static, Answer> {
        let request = match codec::vote_request_from_wire(wire) {
            Ok(request) => request,
            Err(error) => return invalid(error),
        };
        let peers = self.peers.clone();
        Box::pin(async move {
            let is_alive = peers.leader_is_alive(route, &*endpoint);
            if pre_vote && is_alive {
                // A group at rest has no lease in Raft. The connection to its leader's broker takes the place of the
                // lease.
                let refused = VoteResponse::new(endpoint.current_vote(), None, false);
                if endpoint.is_leader() {
                    peers.contact_follower(route, endpoint);
                }
                return Answer::Vote(codec::vote_answer_to_wire(&refused));
            }
            // The links decide whether there is a leader. If there is none, ignore Raft's lease, which runs on for a
            // while after the leader's broker is gone.
            let is_leaderless = ignores_lease(&request) || !is_alive;
            let request = vote_request(request.vote, request.last_log_id, is_leaderless);
            let candidate_last = request.last_log_id;
            // In a pre-vote, the candidate has not taken the term yet.
            let term = request.vote.leader_id.term;
            let term = term.saturating_sub(u64::from(pre_vote));
            let result = endpoint.vote(request, pre_vote).await;
            if let Ok(response) = &result
                && is_leaderless
                && !response.vote_granted
                && response.last_log_id > candidate_last
            {
                // The candidate cannot win against this longer log. Campaign now, not only when it is this replica's
                // turn.
                let group = route.group;
                peers.nudge(CampaignRequest { group, term });
            }
            answer(result, |response| {
                Answer::Vote(codec::vote_answer_to_wire(&response))
            })
        })
    }
}

fn is_survey(request: &v1::RaftVoteRequest) -> bool {
    request
        .vote
        .as_ref()
        .is_some_and(|vote| vote.term == SURVEY_TERM)
}

fn invalid(error: InvalidPeerMessage) -> BoxFuture<'static, Answer> {
    let error = peer_error(Code::Invalid, &error.to_string());
    Box::pin(std::future::ready(Answer::Error(error)))
}

fn answer<T>(result: Result<T, Stopped>, to_wire: impl FnOnce(T) -> Answer) -> Answer {
    match result {
        Ok(value) => to_wire(value),
        Err(Stopped(why)) => Answer::Error(peer_error(Code::Stopped, &why)),
    }
}
