//! Routes that show the cluster level, and raise it at the end of an upgrade.

use axum::Json;
use axum::extract::State;
use chronik_controller_core::rpc::decisions::DecisionsRpc;
use chronik_controller_core::upgrade::upgrade_blockers;
use chronik_controller_metadata::command::decision::OperatorDecision;
use chronik_proto::v1;
use chronik_proto::v1::decisions_server::Decisions;
use chronik_rest::error::ApiError;
use chronik_rest_types::{UpgradeMember, UpgradeStatus};
use chronik_types::cluster_level::ClusterLevel;
use tonic::Request;

use crate::api::AdminApiState;

/// The cluster level, and the version and highest level of each member.
#[utoipa::path(get, path = "/v1/cluster/upgrade", tag = "cluster",
    responses((status = 200, body = UpgradeStatus)))]
pub async fn describe_upgrade(
    State(api): State<AdminApiState>,
) -> Result<Json<UpgradeStatus>, ApiError> {
    let leader = DecisionsRpc(api.controller.clone());
    let request = Request::new(v1::DescribeLevelsRequest {});
    let response = leader.describe_levels(request).await?.into_inner();
    let (level, members) = (response.level, response.members);
    let mut blockers = upgrade_blockers(&members, ClusterLevel::TOP);
    if ClusterLevel::TOP.0 <= level {
        blockers.clear();
    }
    Ok(Json(UpgradeStatus {
        level,
        level_max: ClusterLevel::TOP.0,
        members: members.into_iter().map(describe_member).collect(),
        blockers,
    }))
}

/// Raises the cluster level. From then on, no service can go back to an earlier release.
#[utoipa::path(post, path = "/v1/cluster/upgrade/finalize", tag = "cluster",
    responses((status = 200, body = UpgradeStatus)))]
pub async fn finalize_upgrade(
    State(api): State<AdminApiState>,
) -> Result<Json<UpgradeStatus>, ApiError> {
    let leader = DecisionsRpc(api.controller.clone());
    leader
        .submit(&OperatorDecision::RaiseLevel(ClusterLevel::TOP))
        .await?;
    tracing::info!(level = ClusterLevel::TOP.0, "the upgrade is finalized");
    describe_upgrade(State(api))
        .await
        .map_err(|_| ApiError::not_yet_in_effect())
}

fn describe_member(member: v1::MemberLevel) -> UpgradeMember {
    let (version, commit) = member
        .build
        .map(|build| (build.version, build.commit))
        .unzip();
    UpgradeMember {
        role: member.role,
        id: member.id,
        version,
        commit,
        level_max: member.level_max,
    }
}
