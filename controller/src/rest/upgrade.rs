//! Routes that show the cluster level, and raise it at the end of an upgrade.

use axum::Json;
use axum::extract::State;
use chronik_proto::v1;
use chronik_proto::v1::decisions_server::Decisions;
use chronik_types::cluster_level::ClusterLevel;
use serde::Serialize;
use tonic::{Code, Request, Status};
use utoipa::ToSchema;

use super::Api;
use super::error::Problem;
use crate::decision::Decision;
use crate::rpc::decisions::DecisionsRpc;
use crate::upgrade::blockers;

#[derive(Debug, Serialize, ToSchema)]
pub struct UpgradeStatus {
    pub level: u32,
    /// The level after the upgrade is finalized.
    pub level_max: u32,
    pub members: Vec<UpgradeMember>,
    /// Why the upgrade cannot be finalized yet.
    pub blockers: Vec<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct UpgradeMember {
    /// `controller`, `broker` or `gateway`.
    pub role: String,
    pub id: String,
    /// The highest level that the member supports; null if it has not reported one.
    pub level_max: Option<u32>,
}

/// The cluster level, and the highest level that each member supports.
#[utoipa::path(get, path = "/v1/cluster/upgrade", tag = "cluster",
    responses((status = 200, body = UpgradeStatus),
        (status = 409, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub async fn describe_upgrade(State(api): State<Api>) -> Result<Json<UpgradeStatus>, Problem> {
    let (leader, request) = (
        DecisionsRpc(api.controller),
        Request::new(v1::DescribeLevelsRequest {}),
    );
    let answer = leader
        .describe_levels(request)
        .await
        .map_err(name_old_leader)?
        .into_inner();
    let mut blockers = blockers(&answer.members, ClusterLevel::TOP);
    if ClusterLevel::TOP.0 <= answer.level {
        blockers.clear();
    }
    let member = |v1::MemberLevel {
                      role,
                      id,
                      level_max,
                  }| UpgradeMember {
        role,
        id,
        level_max,
    };
    Ok(Json(UpgradeStatus {
        level: answer.level,
        level_max: ClusterLevel::TOP.0,
        members: answer.members.into_iter().map(member).collect(),
        blockers,
    }))
}

/// Raises the cluster level. From then on, no service can go back to an earlier release.
#[utoipa::path(post, path = "/v1/cluster/upgrade/finalize", tag = "cluster",
    responses((status = 200, body = UpgradeStatus),
        (status = 409, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub async fn finalize_upgrade(State(api): State<Api>) -> Result<Json<UpgradeStatus>, Problem> {
    let leader = DecisionsRpc(api.controller.clone());
    leader
        .submit(&Decision::RaiseLevel(ClusterLevel::TOP))
        .await
        .map_err(name_old_leader)?;
    tracing::info!(level = ClusterLevel::TOP.0, "the upgrade is finalized");
    describe_upgrade(State(api))
        .await
        .map_err(|_| Problem::not_shown())
}

fn name_old_leader(status: Status) -> Status {
    if status.code() == Code::Unimplemented {
        return Status::failed_precondition(
            "the leading controller supports only level 1: upgrade it",
        );
    }
    status
}
