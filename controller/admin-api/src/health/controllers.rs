//! Checks the controllers: which of them respond, which get the leader's log, and whether their metadata is the same.
//!
//! Invariant: the checks run at the same time, and end in bounded time also without a leader.

use std::collections::BTreeMap;

use chronik_controller_core::controller::{ControllerHandle, ControllerRole};
use chronik_controller_core::health::problem_if_any;
use chronik_controller_core::members;
use chronik_controller_metadata::raft;
use chronik_controller_metadata::state_hash;
use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin as _;
use chronik_rest_types::{HealthProblem, ProblemKind};
use futures::TryFutureExt as _;
use futures::future::join_all;
use tokio::time::timeout;

use super::HEALTH_RESPONSE_TIMEOUT;
use crate::api::AdminApiState;

/// A controller gets no metadata if it last had the leader's whole log longer ago than this.
const LAG_MAX_MS: u64 = 5_000;

/// The other controllers by id. One that does not respond has no description.
type PeerDescriptions = BTreeMap<u64, Option<raft::PeerDescription>>;

/// The problems, and a warning.
pub async fn controller_findings(
    api: &AdminApiState,
) -> (Vec<HealthProblem>, Option<HealthProblem>) {
    let controller = &api.controller;
    let (peers, quorum, divergent) = tokio::join!(
        describe_peers(controller),
        fetch_quorum(api),
        find_divergent(controller)
    );
    let mut unresponsive = unresponsive_ids(&peers);
    let voters = controller.node().voter_ids();
    let live = voters
        .iter()
        .filter(|id| !unresponsive.contains(id))
        .count();
    unresponsive = Vec::from_iter(
        members::member_ids(controller)
            .into_iter()
            .filter(|id| unresponsive.contains(id) || !voters.contains(id)),
    );
    let mut problems = Vec::new();
    // A leader that has lost its majority may not have noticed it yet.
    let quorum = quorum.filter(|_| live > voters.len() / 2);
    if quorum.is_none() {
        problems.push(HealthProblem {
            kind: ProblemKind::NoControllerLeader.into(),
            count: 1,
            detail: "the controllers have no leader: nothing can be changed, and the rest here may be out of date"
                .to_owned(),
        });
    }
    if let Some(quorum) = quorum.as_ref().filter(|quorum| !quorum.behind.is_empty()) {
        problems.push(HealthProblem {
            kind: ProblemKind::ControllersBehind.into(),
            count: 1,
            detail: quorum.behind.clone(),
        });
    }
    let named = |ids: &[u64]| Vec::from_iter(ids.iter().map(|id| format!("controller {id}")));
    let what = "controllers that do not answer or do not take part yet";
    problems.extend(problem_if_any(
        ProblemKind::ControllersDown,
        what,
        &named(&unresponsive),
    ));
    let mut lagging = quorum.as_ref().map(lagging_voters).unwrap_or_default();
    lagging.retain(|id| !unresponsive.contains(id));
    let what = "controllers that get no metadata from their leader";
    problems.extend(problem_if_any(
        ProblemKind::ControllersLagging,
        what,
        &named(&lagging),
    ));
    let what = "controllers whose metadata differs from that of another one at the same revision";
    problems.extend(problem_if_any(
        ProblemKind::ControllersDisagree,
        what,
        &named(&divergent),
    ));
    (problems, lone_founder_warning(controller, &peers))
}

async fn find_divergent(controller: &ControllerHandle) -> Vec<u64> {
    let own_id = controller.config().controller_id;
    let hashes = join_all(members::member_ids(controller).into_iter().map(async |id| {
        let hashes = match id == own_id {
            true => controller.node().state_hashes().await,
            false => raft::fetch_state_hashes(controller.peers().channel(id)?, own_id, id).await,
        };
        Some((id, hashes))
    }));
    let responses = Vec::from_iter(hashes.await.into_iter().flatten());
    let mut found = Vec::new();
    for part in [0_usize, 1] {
        let known = responses
            .iter()
            .filter_map(|(id, own)| Some((*id, own[part]?)));
        found.extend(state_hash::divergent_controllers(&Vec::from_iter(known)));
    }
    found.sort_unstable();
    found.dedup();
    found
}

/// The other controllers that do not respond, or have not started Raft.
pub async fn find_unresponsive(controller: &ControllerHandle) -> Vec<u64> {
    unresponsive_ids(&describe_peers(controller).await)
}

fn unresponsive_ids(peers: &PeerDescriptions) -> Vec<u64> {
    let unresponsive = peers
        .iter()
        .filter(|(_, peer)| !peer.as_ref().is_some_and(|peer| peer.runs_raft));
    unresponsive.map(|(id, _)| *id).collect()
}

/// Adding a controller is refused in this state, but 0.5 allowed it, and settings can be changed afterwards.
fn lone_founder_warning(
    controller: &ControllerHandle,
    peers: &PeerDescriptions,
) -> Option<HealthProblem> {
    let config = controller.config();
    let own = (config.founds_alone() && members::member_ids(controller).len() > 1)
        .then_some(config.controller_id);
    let others = peers
        .iter()
        .filter(|(_, peer)| peer.as_ref().is_some_and(|peer| peer.founds_alone));
    let ids = own.into_iter().chain(others.map(|(id, _)| *id));
    problem_if_any(
        ProblemKind::ControllersFoundAlone,
        "controllers whose settings name no other one, so that they would found a second cluster on an empty disk",
        &Vec::from_iter(ids.map(|id| format!("controller {id}"))),
    )
}

async fn describe_peers(controller: &ControllerHandle) -> PeerDescriptions {
    let own_id = controller.config().controller_id;
    let probes = join_all(members::member_ids(controller).into_iter().map(async |id| {
        let channel = controller.peers().channel(id)?;
        let describe = || raft::fetch_peer_description(channel.clone(), own_id, id);
        // The first call may use the connection to a process that has been restarted since.
        let response = timeout(HEALTH_RESPONSE_TIMEOUT, describe().or_else(|_| describe())).await;
        Some((id, response.ok().and_then(Result::ok)))
    }));
    probes.await.into_iter().flatten().collect()
}

/// The group as its leader reports it, or `None` if no leader responds.
pub(super) async fn fetch_quorum(api: &AdminApiState) -> Option<v1::DescribeQuorumResponse> {
    if *api.controller.role().borrow() == ControllerRole::Waiting {
        return None;
    }
    let request = tonic::Request::new(v1::DescribeQuorumRequest::default());
    let response = timeout(HEALTH_RESPONSE_TIMEOUT, api.admin.describe_quorum(request)).await;
    Some(response.ok()?.ok()?.into_inner())
}

/// Compares only times of the leader's clock.
pub(super) fn lagging_voters(quorum: &v1::DescribeQuorumResponse) -> Vec<u64> {
    let members = quorum.members.iter();
    let now = members
        .clone()
        .filter_map(|member| member.last_contact_unix_ms)
        .max();
    let limit = now.map(|now| now.saturating_sub(LAG_MAX_MS));
    let lagging = members.filter(|member| member.is_voter && member.caught_up_unix_ms < limit);
    lagging.map(|member| member.controller_id).collect()
}
