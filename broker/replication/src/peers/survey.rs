//! Sends the survey of an incomplete replica, and converts its response. On the wire, it is a vote request.

use chronik_broker_raft::{RaftRequest, Vote, VoteRequest};
use chronik_proto::v1;
use chronik_telemetry::metrics::RaftRpcKind;
use chronik_types::id::ReplicaId;
use v1::peer_answer::Answer as WireResponse;

use super::PeerTransport;
use super::codec::{self, InvalidPeerMessage, PeerRoute};
use crate::replica::raft::network::RaftNetworkError;
use crate::replica::raft::survey::{LoggedMembership, SurveyResponse};

/// A vote request in this term only asks for the replica's state. No candidate has it.
pub const SURVEY_TERM: u64 = 0;

impl PeerTransport {
    pub async fn send_survey(&self, route: PeerRoute) -> Result<SurveyResponse, RaftNetworkError> {
        let request = codec::request_to_wire(RaftRequest::Vote(VoteRequest {
            vote: Vote::new(SURVEY_TERM, route.from),
            last_log_id: None,
            is_forced: false,
        }));
        let (link, metrics) = (self.get_or_create_link(route.to.broker_id), self.metrics());
        let call = link.request(route, request);
        let response = metrics.rpc(RaftRpcKind::Survey).measure(call).await?;
        Ok(response_from_wire(response)?)
    }
}

pub fn response_to_wire(response: SurveyResponse) -> WireResponse {
    let to_wire = |logged: LoggedMembership| v1::RaftLoggedMembers {
        index: logged.index,
        is_committed: logged.is_committed,
        members: logged.members.into_iter().map(Into::into).collect(),
    };
    WireResponse::Vote(v1::RaftVoteAnswer {
        vote: Some(codec::vote_to_wire(&response.vote)),
        granted: false,
        last_log_id: response.last_log_id.as_ref().map(codec::log_id_to_wire),
        memberships: response.memberships.into_iter().map(to_wire).collect(),
    })
}

fn response_from_wire(wire: WireResponse) -> Result<SurveyResponse, InvalidPeerMessage> {
    let WireResponse::Vote(wire) = wire else {
        return Err(InvalidPeerMessage::Missing("vote"));
    };
    let from_wire = |wire: v1::RaftLoggedMembers| LoggedMembership {
        index: wire.index,
        is_committed: wire.is_committed,
        members: wire.members.into_iter().map(ReplicaId::from).collect(),
    };
    Ok(SurveyResponse {
        vote: codec::vote_from_wire(wire.vote)?,
        last_log_id: wire.last_log_id.map(codec::log_id_from_wire),
        memberships: wire.memberships.into_iter().map(from_wire).collect(),
    })
}
