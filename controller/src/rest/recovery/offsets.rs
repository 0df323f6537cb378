//! The part of a recovery's plan that concerns the offsets of groups.
//!
//! Invariant: a bucket that cannot be read is an obstacle, and is never taken for one without a backup.

use std::collections::{BTreeSet, HashSet};

use chronik_rest_types::{PlannedRecovery, SavedOffsets};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::recovery::RecoverySource;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::conflict;
use crate::command::decision::PartitionRecovery;
use crate::controller::Controller;
use crate::rest::error::ApiError;
use crate::tier::offset_restore::SavedGroups;

/// Lets the partitions of `__consumer_offsets` that start empty get their offsets from the newest backup.
pub async fn add_restores(
    controller: &Controller,
    image: &ClusterImage,
    plans: &mut [(PlannedRecovery, PartitionRecovery)],
) {
    let lost = plans.iter().filter(|(shown, _)| !shown.has_majority);
    let lost = HashSet::<_>::from_iter(lost.map(|(_, one)| (one.at.topic_id, one.at.partition.0)));
    let emptied = Vec::from_iter(plans.iter_mut().filter(|(shown, recovery)| {
        shown.topic == CONSUMER_OFFSETS && recovery.source == RecoverySource::Empty
    }));
    let Some(bucket) = controller.bucket().filter(|_| !emptied.is_empty()) else {
        return;
    };
    let saved = SavedGroups::read(bucket, image).await;
    let can_restore = image.level() >= ClusterLevel::V0_4;
    for (shown, recovery) in emptied {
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
            Err(error) if can_restore => {
                let why = format!(
                    "the bucket may have the groups' offsets, which --skip-offsets gives up: {error}"
                );
                shown.obstacle = Some(why);
            }
            Ok(None) | Err(_) => {}
        }
    }
}

/// A restored offset must be within its partition's log, so the groups would wait for a partition that stays offline.
pub fn check_needed(chosen: &[PlannedRecovery]) -> Result<(), ApiError> {
    let name = |plan: &PlannedRecovery| format!("{}-{}", plan.topic, plan.partition);
    let names = HashSet::<_>::from_iter(chosen.iter().map(name));
    for plan in chosen {
        let mut needed = plan
            .saved_offsets
            .iter()
            .flat_map(|saved| &saved.needed_partitions);
        if let Some(offline) = needed.find(|one| !names.contains(*one)) {
            return Err(conflict(format!(
                "groups of {} read {offline}, which is offline: recover that too, start its brokers, or give up the \
                 groups' offsets with --skip-offsets",
                name(plan)
            )));
        }
    }
    Ok(())
}
