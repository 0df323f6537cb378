//! Answers the requests of a peer: votes, heartbeats, snapshots and leadership transfers.
//!
//! Invariant: every request gets one answer by a deadline, so that a stuck replica cannot use up the peer's open
//! requests. A request to a replica id that does not run here gets an error.

use std::sync::Arc;

use chronik_broker_raft::{Request, Response, SnapshotResponse, VoteRequest, VoteResponse};
use chronik_proto::v1;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::timeout;
use v1::peer_answer::Answer;
use v1::peer_error::Code;

use super::{InboundPeer, peer_error};
use crate::peers::codec::{self, InvalidPeerMessage, Route};
use crate::peers::endpoint::RaftEndpoint;
use crate::peers::survey::{self, SURVEY_TERM};
use crate::peers::{CampaignRequest, LogCopyRequest, Peers};

/// How long a replica may take to answer, as a multiple of `LinkTiming::silence`. Its disk may be stuck.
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
        let endpoint = self.peers.groups().endpoint(route.group);
        match endpoint.filter(|endpoint| endpoint.replica_id() == route.to) {
            Some(endpoint) if !is_survey && endpoint.awaits_survey() => {
                Err(peer_error(Code::UnknownReplica, "its log is incomplete"))
            }
            Some(endpoint) => Ok((route, endpoint)),
            None => Err(peer_error(Code::UnknownReplica, "")),
        }
    }

    pub(super) fn request(&self, request: v1::PeerRequest) -> BoxFuture<'static, v1::PeerAnswer> {
        let request_id = request.request_id;
        let answer = self.dispatch(request);
        let answer = answer.unwrap_or_else(|error| ready(Answer::Error(error)));
        let limit = self.peers.timing().silence.saturating_mul(ANSWER_SILENCES);
        Box::pin(async move {
            let late = |_| Answer::Error(peer_error(Code::Stopped, "no answer in time"));
            v1::PeerAnswer {
                request_id,
                answer: Some(timeout(limit, answer).await.unwrap_or_else(late)),
            }
        })
    }

    fn dispatch(&self, wire: v1::PeerRequest) -> Result<BoxFuture<'static, Answer>, v1::PeerError> {
        let request = wire.request.ok_or(InvalidPeerMessage::Missing("request"));
        let request = request.and_then(codec::request_from_wire);
        let request = request.map_err(|error| peer_error(Code::Invalid, &error.to_string()))?;
        let is_survey = matches!(request, Some(Request::Vote(it)) if it.vote.term == SURVEY_TERM);
        let (route, endpoint) = self.endpoint(wire.route, is_survey)?;
        Ok(match request {
            None => ready(self.lost_entries(&*endpoint)),
            Some(_) if is_survey => {
                // A leader refills the replica that asks.
                endpoint.contact(route.from);
                // Thousands of responses that waited for their replicas would hold up the connection's pings.
                let response = endpoint.answer_survey().now_or_never();
                let starting = || peer_error(Code::Stopped, "the replica is starting");
                ready(survey::response_to_wire(response.ok_or_else(starting)?))
            }
            Some(request) => self.pass_to_raft(route, &*endpoint, request),
        })
    }

    fn pass_to_raft(
        &self,
        route: Route,
        endpoint: &dyn RaftEndpoint,
        request: Request,
    ) -> BoxFuture<'static, Answer> {
        let peers = self.peers.clone();
        let hears_leader = peers.leader_is_alive(route, endpoint);
        let record_contact = |vote| {
            let held = endpoint.current_vote();
            (peers.leader_contacts()).record(route.group, vote, held, self.incarnation);
        };
        match request {
            Request::Heartbeat(request) => record_contact(request.vote),
            Request::Snapshot(request) => record_contact(request.vote),
            // A follower that campaigns against its leader has not heard from it. One that forces the election has
            // another reason, and an append would end its pre-vote.
            Request::PreVote(request) if !request.is_forced => endpoint.contact(route.from),
            // Released leaders send it to all voters.
            Request::TimeoutNow(request) if request.successor == route.to => {
                peers.metrics().leader_transfers.inc();
            }
            Request::PreVote(_) | Request::Vote(_) | Request::TimeoutNow(_) => {}
        }
        let response = endpoint.request(request, hears_leader);
        Box::pin(async move {
            match response.await {
                Ok(response) => {
                    follow_up(&peers, route, request, response, hears_leader);
                    codec::response_to_wire(response)
                }
                Err(stopped) => Answer::Error(peer_error(Code::Stopped, &stopped.0)),
            }
        })
    }

    /// A loss that the storage has not noticed itself may affect every log of the folder.
    fn lost_entries(&self, endpoint: &dyn RaftEndpoint) -> Answer {
        if endpoint.is_incomplete() || self.peers.folder().found_stale(self.broker) {
            Answer::LostEntries(v1::LostEntries {})
        } else {
            Answer::Error(peer_error(Code::Stopped, "the log cannot be marked"))
        }
    }
}

/// Starts the work that a response calls for: a copy of the leader's log, or a campaign.
fn follow_up(
    peers: &Peers,
    route: Route,
    request: Request,
    response: Response,
    hears_leader: bool,
) {
    let group = route.group;
    // The candidate cannot win against this longer log. Campaign now, not only when it is this replica's turn.
    let outbid = |request: VoteRequest, response: VoteResponse, term| {
        let is_leaderless = request.is_forced || !hears_leader;
        if is_leaderless && response.last_log_id > request.last_log_id {
            peers.nudge(CampaignRequest { group, term });
        }
    };
    match (request, response) {
        (Request::Vote(request), Response::Vote(response)) => {
            outbid(request, response, request.vote.term)
        }
        // The candidate has not taken the term yet.
        (Request::PreVote(request), Response::Vote(response)) => {
            outbid(request, response, request.vote.term.saturating_sub(1));
        }
        (Request::Snapshot(request), Response::Snapshot(SnapshotResponse::Behind)) => {
            let (leader, term) = (route.from, request.vote.term);
            peers.behind(LogCopyRequest {
                group,
                leader,
                term,
                purged_index: request.last_log_id.index,
            });
        }
        _ => {}
    }
}

fn ready(answer: Answer) -> BoxFuture<'static, Answer> {
    Box::pin(std::future::ready(answer))
}
