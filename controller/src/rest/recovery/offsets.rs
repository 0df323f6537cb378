//! The part of a recovery's plan that concerns the offsets of groups.
//!
//! Invariant: a bucket that cannot be read is reported, and is never taken for one without a backup.

use std::collections::{BTreeSet, HashSet};

use chronik_rest_types::{PlannedRecovery, SavedOffsets};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::PartitionIndex;
use chronik_types::recovery::RecoverySource;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use crate::command::decision::{Decision, PartitionRecovery};
use crate::controller::Controller;
use crate::rest::error::ApiError;
use crate::rpc::decisions::DecisionsRpc;
use crate::tier::offset_restore::SavedGroups;

/// Lets the partitions of `__consumer_offsets` get the offsets that they lack from the newest backup. That includes
/// those with a survivor, which may have been far behind.
pub async fn add_restores(
    controller: &Controller,
    image: &ClusterImage,
    plans: &mut [(PlannedRecovery, PartitionRecovery)],
) {
    let lost = plans.iter().filter(|(shown, _)| !shown.has_majority);
    let lost = HashSet::<_>::from_iter(lost.map(|(_, one)| (one.at.topic_id, one.at.partition.0)));
    let can_restore = image.level() >= ClusterLevel::V0_4;
    let of_groups = Vec::from_iter(plans.iter_mut().filter(|(shown, recovery)| {
        shown.topic == CONSUMER_OFFSETS && (can_restore || recovery.source == RecoverySource::Empty)
    }));
    let Some(bucket) = controller.bucket().filter(|_| !of_groups.is_empty()) else {
        return;
    };
    let saved = SavedGroups::read(bucket, image).await;
    for (shown, recovery) in of_groups {
        match &saved {
            Ok(Some(saved)) => {
                let groups = saved.of(recovery.at.partition);
                let needed = groups
                    .iter()
                    .flat_map(|(_, group)| &group.offsets)
                    .filter(|one| can_restore && lost.contains(&(one.topic_id, one.partition)))
                    .filter_map(|one| {
                        Some(format!(
                            "{}-{}",
                            image.topic(one.topic_id)?.name,
                            one.partition
                        ))
                    });
                shown.saved_offsets = Some(SavedOffsets {
                    backup_ms: saved.created_ms,
                    group_count: groups.len(),
                    needed_partitions: Vec::from_iter(BTreeSet::from_iter(needed)),
                    needs_finalize: !can_restore,
                });
                recovery.restores_offsets = can_restore;
            }
            Err(error) if can_restore && recovery.source == RecoverySource::Empty => {
                let why = format!(
                    "the bucket may have the groups' offsets, which --skip-offsets gives up: {error}"
                );
                shown.obstacle = Some(why);
            }
            // A survivor has offsets of its own, so its recovery does not wait for the bucket.
            Err(error) => shown.backup_error = Some(error.to_string()),
            Ok(None) => {}
        }
    }
}

/// The partitions of `__consumer_offsets` whose restores need no further recovery. A restored offset must be within its
/// partition's log, so the others may wait for a later request.
pub fn unblocked_restores(chosen: &[PlannedRecovery]) -> Vec<PartitionIndex> {
    let name = |plan: &PlannedRecovery| format!("{}-{}", plan.topic, plan.partition);
    let names = HashSet::<_>::from_iter(chosen.iter().map(name));
    let is_unblocked = |plan: &&PlannedRecovery| {
        let saved = plan.saved_offsets.as_ref();
        saved.is_some_and(|saved| {
            saved
                .needed_partitions
                .iter()
                .all(|one| names.contains(one))
        })
    };
    let unblocked = chosen.iter().filter(is_unblocked);
    unblocked
        .map(|plan| PartitionIndex(plan.partition))
        .collect()
}

/// Lets the groups that wait in the chosen partitions go on without the offsets that they still lack.
pub async fn end_waits(
    controller: &Controller,
    chosen: &[PlannedRecovery],
) -> Result<(), ApiError> {
    let image = controller.image();
    let mut restores = Vec::new();
    for plan in chosen.iter().filter(|plan| plan.waits_for_offsets) {
        let index = PartitionIndex(plan.partition);
        restores.extend(
            image
                .facts
                .restoring_offsets
                .get(&index)
                .map(|at| (index, *at)),
        );
    }
    if !restores.is_empty() {
        let partition_count = restores.len();
        DecisionsRpc(controller.clone())
            .submit(&Decision::FinishOffsetRestores(restores))
            .await?;
        tracing::warn!(
            partition_count,
            "an operator has given up the restore of group offsets"
        );
    }
    Ok(())
}
