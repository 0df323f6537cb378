//! Handles the requests of a peer: votes, heartbeats, snapshots and leadership transfers.
//!
//! Invariant: every request gets one response by a deadline, so that a stuck replica cannot use up the peer's open
//! requests. A request to a replica id that does not run here gets an error.

use std::sync::Arc;

use chronik_broker_raft::{RaftRequest, RaftResponse, SnapshotResponse, VoteRequest, VoteResponse};
use chronik_proto::v1;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::timeout;
use v1::peer_answer::Answer as WireResponse;
use v1::peer_error::Code;

use super::{InboundConnection, peer_error};
use crate::peers::codec::{self, InvalidPeerMessage, PeerRoute};
use crate::peers::endpoint::RaftEndpoint;
use crate::peers::survey::{self, SURVEY_TERM};
use crate::peers::{CampaignRequest, LogCopyRequest, PeerTransport};

/// How long a replica may take to respond, as a multiple of `LinkTiming::silence`. Its disk may be stuck.
const RESPONSE_TIMEOUT_FACTOR: u32 = 5;

impl InboundConnection {
    /// The replica that a message is meant for, if it runs here under exactly that id. An incomplete replica responds
    /// only to surveys until all other replicas have responded to its own.
    pub(super) fn find_endpoint(
        &self,
        route: Option<v1::RaftRoute>,
        is_survey: bool,
    ) -> Result<(PeerRoute, Arc<dyn RaftEndpoint>), v1::PeerError> {
        let route = codec::route_from_wire(route)
            .map_err(|error| peer_error(Code::Invalid, &error.to_string()))?;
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

    pub(super) fn handle_request(
        &self,
        request: v1::PeerRequest,
    ) -> BoxFuture<'static, v1::PeerAnswer> {
        let request_id = request.request_id;
        let response = self.dispatch(request);
        let response = response.unwrap_or_else(|error| ready_response(WireResponse::Error(error)));
        let limit = self
            .peers
            .timing()
            .silence
            .saturating_mul(RESPONSE_TIMEOUT_FACTOR);
        Box::pin(async move {
            let late = |_| WireResponse::Error(peer_error(Code::Stopped, "no answer in time"));
            v1::PeerAnswer {
                request_id,
                answer: Some(timeout(limit, response).await.unwrap_or_else(late)),
            }
        })
    }

    fn dispatch(
        &self,
        wire: v1::PeerRequest,
    ) -> Result<BoxFuture<'static, WireResponse>, v1::PeerError> {
        let request = wire.request.ok_or(InvalidPeerMessage::Missing("request"));
        let request = request.and_then(codec::request_from_wire);
        let request = request.map_err(|error| peer_error(Code::Invalid, &error.to_string()))?;
        let is_survey =
            matches!(request, Some(RaftRequest::Vote(it)) if it.vote.term == SURVEY_TERM);
        let (route, endpoint) = self.find_endpoint(wire.route, is_survey)?;
        Ok(match request {
            None => ready_response(self.handle_lost_entries(&*endpoint)),
            Some(_) if is_survey => {
                // A leader refills the replica that asks.
                endpoint.contact_follower(route.from);
                // Thousands of responses that waited for their replicas would hold up the connection's pings.
                let response = endpoint.respond_to_survey().now_or_never();
                let starting = || peer_error(Code::Stopped, "the replica is starting");
                ready_response(survey::response_to_wire(response.ok_or_else(starting)?))
            }
            Some(request) => self.pass_to_raft(route, &*endpoint, request),
        })
    }

    fn pass_to_raft(
        &self,
        route: PeerRoute,
        endpoint: &dyn RaftEndpoint,
        request: RaftRequest,
    ) -> BoxFuture<'static, WireResponse> {
        let peers = self.peers.clone();
        let has_live_leader = peers.leader_is_alive(route, endpoint);
        let record_contact = |vote| {
            let own_vote = endpoint.current_vote();
            (peers.leader_contacts()).record(route.group, vote, own_vote, self.incarnation);
        };
        match request {
            RaftRequest::Heartbeat(request) => record_contact(request.vote),
            RaftRequest::Snapshot(request) => record_contact(request.vote),
            // A follower that campaigns against its leader has had no contact from it. One that forces the election has
            // another reason, and an append would end its pre-vote.
            RaftRequest::PreVote(request) if !request.is_forced => {
                endpoint.contact_follower(route.from)
            }
            RaftRequest::TimeoutNow(_) => {
                peers.metrics().leader_transfers.inc();
            }
            RaftRequest::PreVote(_) | RaftRequest::Vote(_) => {}
        }
        let response = endpoint.request(request, has_live_leader);
        Box::pin(async move {
            match response.await {
                Ok(response) => {
                    request_copy_or_campaign(&peers, route, request, response, has_live_leader);
                    codec::response_to_wire(response)
                }
                Err(stopped) => WireResponse::Error(peer_error(Code::Stopped, &stopped.0)),
            }
        })
    }

    /// A loss that the storage has not noticed itself may affect every log of the folder.
    fn handle_lost_entries(&self, endpoint: &dyn RaftEndpoint) -> WireResponse {
        if endpoint.is_incomplete() || self.peers.folder().mark_stale(self.broker) {
            WireResponse::LostEntries(v1::LostEntries {})
        } else {
            WireResponse::Error(peer_error(Code::Stopped, "the log cannot be marked"))
        }
    }
}

/// Starts the work that a response calls for: a copy of the leader's log, or a campaign.
fn request_copy_or_campaign(
    peers: &PeerTransport,
    route: PeerRoute,
    request: RaftRequest,
    response: RaftResponse,
    has_live_leader: bool,
) {
    let group = route.group;
    // The candidate cannot win against this longer log. Campaign now, not only when it is this replica's turn.
    let campaign_if_ahead = |request: VoteRequest, response: VoteResponse, term| {
        let is_leaderless = request.is_forced || !has_live_leader;
        if is_leaderless && response.last_log_id > request.last_log_id {
            peers.request_campaign(CampaignRequest { group, term });
        }
    };
    match (request, response) {
        (RaftRequest::Vote(request), RaftResponse::Vote(response)) => {
            campaign_if_ahead(request, response, request.vote.term)
        }
        // The candidate has not taken the term yet.
        (RaftRequest::PreVote(request), RaftResponse::Vote(response)) => {
            campaign_if_ahead(request, response, request.vote.term.saturating_sub(1));
        }
        (RaftRequest::Snapshot(request), RaftResponse::Snapshot(SnapshotResponse::Behind)) => {
            let (leader, term) = (route.from, request.vote.term);
            peers.request_log_copy(LogCopyRequest {
                group,
                leader,
                term,
                purged_index: request.last_log_id.index,
            });
        }
        _ => {}
    }
}

fn ready_response(response: WireResponse) -> BoxFuture<'static, WireResponse> {
    Box::pin(std::future::ready(response))
}
