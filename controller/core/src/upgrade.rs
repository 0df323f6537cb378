//! Finds out which cluster level the members support, and gives a new or old cluster its first usable level.
//!
//! Invariant: the level rises above the floor only when every controller, and every registered broker and gateway, has
//! reported that it supports the new one. A member that does not respond blocks it.

use std::time::Duration;

use chronik_controller_metadata::command::decision::OperatorDecision;
use chronik_controller_metadata::command::{ClusterFounding, Command};
use chronik_controller_metadata::raft;
use chronik_proto::v1;
use chronik_types::cluster_level::{BELOW_FLOOR_ADVICE, ClusterLevel};
use futures::future::{BoxFuture, join_all};
use uuid::Uuid;

use crate::controller::ControllerHandle;
use crate::controller::member_reports::{MemberReport, registered_processes};

/// How often the first leader asks for the levels of controllers that do not respond, and the pause in between.
const FOUNDING_ATTEMPTS: usize = 10;
const FOUNDING_PAUSE: Duration = Duration::from_millis(200);
/// Pause between two attempts to raise the level to the floor.
const RAISE_RETRY: Duration = Duration::from_millis(20);

/// All controllers, brokers and gateways. Only the leader has the levels of the last two.
pub fn fetch_member_levels(controller: &ControllerHandle) -> BoxFuture<'_, Vec<v1::MemberLevel>> {
    Box::pin(async move {
        let member = |role: &str, id, report: Option<MemberReport>| v1::MemberLevel {
            role: role.to_owned(),
            id,
            level_max: report.as_ref().map(|report| report.level_max.0),
            build: report.and_then(|report| report.build),
        };
        let controllers = fetch_controller_reports(controller).await.into_iter();
        let mut members: Vec<_> = controllers
            .map(|(id, report)| member("controller", id.to_string(), report))
            .collect();
        let (image, levels) = (controller.image(), controller.member_reports());
        let others = registered_processes(&image)
            .map(|(role, id, process)| member(role, id, levels.process_report(process).cloned()));
        members.extend(others);
        members
    })
}

/// Why the cluster cannot rise to `level`.
pub fn upgrade_blockers(members: &[v1::MemberLevel], level: ClusterLevel) -> Vec<String> {
    let blocker = |v1::MemberLevel {
                       role,
                       id,
                       level_max,
                       ..
                   }: &v1::MemberLevel| match level_max {
        None => Some(format!("{role} {id} has not reported its level: start it")),
        Some(max) if *max < level.0 => {
            Some(format!("{role} {id} supports only level {max}: upgrade it"))
        }
        Some(_) => None,
    };
    members.iter().filter_map(blocker).collect()
}

/// For a leader that has taken over, before it serves or resumes from a backup. The controller has checked that no older
/// program runs before it started Raft.
pub(crate) async fn raise_to_floor(controller: &ControllerHandle) {
    let (level, floor) = (
        controller.feed().applied_image().level(),
        ClusterLevel::FLOOR,
    );
    if level >= floor {
        return;
    }
    let decision = OperatorDecision::RaiseLevel(floor);
    let command = Command::Decide { decision };
    while let Err(error) = controller.propose(command.clone()).await {
        tracing::debug!(%error, "cannot raise the cluster level yet");
        tokio::time::sleep(RAISE_RETRY).await;
    }
    let (from, to) = (level.0, floor.0);
    tracing::info!(from, to, "raised the cluster level to the floor");
}

/// A new cluster starts at the highest level that all controllers support, or at the floor if one does not respond.
/// Waits for as long as one below the floor responds. Returns `None` if the cluster exists.
pub(crate) async fn plan_founding(controller: &ControllerHandle) -> Option<ClusterFounding> {
    if !controller.feed().applied_image().cluster_id.is_empty() {
        return None;
    }
    let (mut attempts, mut reported_id) = (0, None);
    let level = loop {
        let reports = fetch_controller_reports(controller).await.into_iter();
        let levels = Vec::from_iter(reports.map(|(id, one)| (id, one.map(|one| one.level_max))));
        let too_old = levels
            .iter()
            .find(|(_, level)| level.is_some_and(|level| level < ClusterLevel::FLOOR));
        if let Some(&(id, _)) = too_old {
            if reported_id.replace(id) != Some(id) {
                let why = format!("controller {id} runs an older program: {BELOW_FLOOR_ADVICE}");
                tracing::error!(why, "the controllers' group cannot be founded");
            }
        } else if let Some(lowest) = levels.iter().map(|(_, level)| *level).min().flatten() {
            break lowest;
        } else {
            attempts += 1;
            if attempts == FOUNDING_ATTEMPTS {
                tracing::warn!(
                    "a controller does not answer, so the new cluster needs `chronik cluster upgrade finalize`"
                );
                break ClusterLevel::FLOOR;
            }
        }
        tokio::time::sleep(FOUNDING_PAUSE).await;
    };
    Some(ClusterFounding {
        founding_id: Uuid::new_v4(),
        level,
    })
}

/// The report of each controller; `None` if it does not respond.
async fn fetch_controller_reports(
    controller: &ControllerHandle,
) -> Vec<(u64, Option<MemberReport>)> {
    let own_id = controller.config().controller_id;
    let level_of = async |id| {
        if id == own_id {
            return Some(MemberReport::from_reported(
                ClusterLevel::TOP.0,
                Some(chronik_client::own_build()),
            ));
        }
        let response = raft::fetch_peer_description(controller.peers().channel(id)?, own_id, id)
            .await
            .ok()?;
        Some(MemberReport::from_reported(
            response.supported_level.0,
            response.build,
        ))
    };
    let ids = controller.peers().expected_controller_ids();
    let levels = join_all(ids.iter().copied().map(level_of)).await;
    ids.into_iter().zip(levels).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_silent_members_block_the_upgrade() {
        let members =
            [("1", Some(6)), ("2", Some(5)), ("3", None)].map(|(id, level_max)| v1::MemberLevel {
                role: "broker".to_owned(),
                id: id.to_owned(),
                level_max,
                build: None,
            });
        assert_eq!(
            upgrade_blockers(&members, ClusterLevel::V0_6),
            [
                "broker 2 supports only level 5: upgrade it",
                "broker 3 has not reported its level: start it"
            ]
        );
    }
}
