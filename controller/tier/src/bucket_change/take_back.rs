//! `tier take-back`: takes topics back from another cluster, or from the history before a reset of the disks.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_proto::v1::{self, AdminError};
use chronik_tier::Bucket;
use chronik_tier::layout::PartitionLocation;
use chronik_tier::manifest::{BucketSegment, OwnerCluster, PartitionManifest};
use chronik_tier::rebuild::{ManifestSnapshot, manifest_with_segments};
use chronik_types::cluster_image::Topic;
use tokio::time::{Instant, sleep};

use super::{
    ManifestPlan, PartitionLeaderStates, describe_lost_offsets, new_owned_manifest, query_leaders,
};
use crate::controller::TierController;
use crate::invalid_request;

/// How long a take-back waits for leaders to compare their manifests. After a failure, they try again within this time.
const COMPARISON_WAIT: Duration = Duration::from_secs(30);
const COMPARISON_CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl ManifestPlan {
    /// Both sides have given out the offsets after a take-over or a reset, so the other one's uploads are cut off.
    pub(super) async fn plan_take_back(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
        topic: Arc<Topic>,
    ) -> Result<(), AdminRefusal> {
        let image = controller.image();
        let mut found = Vec::new();
        for partition in &topic.partitions {
            let location = PartitionLocation {
                topic_id: topic.topic_id,
                partition: partition.partition,
            };
            found.push(ManifestSnapshot::read(bucket, location).await?);
        }
        let leaders = wait_for_leader_comparison(controller, &topic, &found).await?;
        for (snapshot, (location, leader)) in found.into_iter().zip(leaders) {
            let Some(theirs) = snapshot.manifest.clone() else {
                continue;
            };
            let is_own = theirs.belongs_to(&OwnerCluster::from_image(&image));
            let (leader, other) = (leader?, &theirs.cluster_id);
            let conflict = leader.conflict;
            // The manifest may have been mended since the leader compared it.
            if is_own && conflict.is_none_or(|conflict| conflict.sequence != theirs.sequence) {
                continue;
            }
            if theirs.is_deleted {
                return Err(invalid_request(format!(
                    "cluster {other} is deleting topic '{}'",
                    topic.name
                )));
            }
            let segments = snapshot.segments.clone()?;
            let (ours, mut losses) = truncate_manifest_to_leader(
                new_owned_manifest(&image, &topic, &leader),
                &theirs,
                segments,
                &leader,
            );
            losses.extend(describe_lost_offsets(&ours, &leader));
            let what = match is_own {
                true => "take back from the history before the reset".to_owned(),
                false => format!("take back from cluster {other}"),
            };
            self.add_manifest_write(location, snapshot, ours, &what, losses);
        }
        Ok(())
    }
}

/// `ours` with the segments that the leader's log has uploaded, and what is lost of the others.
fn truncate_manifest_to_leader(
    ours: PartitionManifest,
    theirs: &PartitionManifest,
    segments: Vec<BucketSegment>,
    leader: &v1::TierPartition,
) -> (PartitionManifest, Vec<String>) {
    // The other cluster's schemas may have records elsewhere, so the next restore must still skip its ids.
    let ours = PartitionManifest {
        take_over_count: theirs.take_over_count,
        ..ours
    };
    // The log has nothing of its own yet, and the bucket may have the only copy.
    if leader.is_mounting {
        return (
            manifest_with_segments(ours, segments, theirs.start_offset..theirs.end_offset),
            Vec::new(),
        );
    }
    let (start, end) = (leader.log_start_offset, leader.bucket_end_offset);
    // The other side may have compacted this one's records away. The leader has them all, and uploads them again.
    let end = if theirs.is_compacted && theirs.leader_epoch > 0 {
        start
    } else {
        end
    };
    let mut given_up = theirs.given_up.clone();
    let dropped = segments
        .iter()
        .filter(|one| one.end_offset <= start || end < one.end_offset);
    given_up.extend(dropped.chain(&theirs.pages).map(|one| one.name.clone()));
    let last = theirs.end_offset - 1;
    let loss = match leader.conflict {
        Some(conflict) => {
            let first = conflict.different_offset.unwrap_or(leader.high_watermark);
            let first = first.max(theirs.start_offset);
            (first <= last).then(|| {
                format!("the bucket has the last copy of offsets {first} to {last} from before the reset")
            })
        }
        None => {
            let (other, first) = (&theirs.cluster_id, leader.bucket_end_offset);
            (first <= last)
                .then(|| format!("cluster {other} loses its uploads of offsets {first} to {last}"))
        }
    };
    (
        manifest_with_segments(PartitionManifest { given_up, ..ours }, segments, start..end),
        Vec::from_iter(loss),
    )
}

/// Like `query_leaders`, once each of them has accepted its manifest in `found`, or has reported a conflict with it.
async fn wait_for_leader_comparison(
    controller: &TierController,
    topic: &Arc<Topic>,
    found: &[ManifestSnapshot],
) -> Result<PartitionLeaderStates, AdminRefusal> {
    let (owner, deadline) = (
        OwnerCluster::from_image(&controller.image()),
        Instant::now() + COMPARISON_WAIT,
    );
    loop {
        let leaders = query_leaders(controller, topic).await;
        let pending = found
            .iter()
            .zip(&leaders)
            .find_map(|(snapshot, (location, leader))| {
                let (manifest, leader) = (snapshot.manifest.as_ref()?, leader.as_ref().ok()?);
                (manifest.belongs_to(&owner) && awaits_comparison(manifest, leader))
                    .then_some((location.partition, &leader.failure))
            });
        let Some((partition, failure)) = pending else {
            return Ok(leaders);
        };
        if Instant::now() > deadline {
            let cause = if failure.is_empty() {
                "try again"
            } else {
                failure
            };
            let why = format!(
                "the leader of {}-{partition} has not compared its log with the bucket yet: {cause}",
                topic.name
            );
            return Err(AdminRefusal::new(AdminError::LeaderNotAvailable, why));
        }
        sleep(COMPARISON_CHECK_INTERVAL).await;
    }
}

/// Whether the manifest has records that the leader neither lists as uploaded nor has found to be in conflict.
fn awaits_comparison(manifest: &PartitionManifest, leader: &v1::TierPartition) -> bool {
    let is_compared = |conflict: v1::ManifestConflict| conflict.sequence >= manifest.sequence;
    manifest.has_records()
        && leader.bucket_end_offset < manifest.end_offset
        && !leader.is_mounting
        && !leader.conflict.is_some_and(is_compared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_take_back_waits_until_the_leader_has_judged_the_later_records() {
        let manifest = PartitionManifest {
            sequence: 7,
            end_offset: 20,
            ..PartitionManifest::default()
        };
        let awaits = |bucket_end_offset, compared: Option<u64>| {
            let leader = v1::TierPartition {
                bucket_end_offset,
                conflict: compared.map(|sequence| v1::ManifestConflict {
                    sequence,
                    ..Default::default()
                }),
                ..Default::default()
            };
            awaits_comparison(&manifest, &leader)
        };
        assert!(awaits(10, None) && awaits(10, Some(6)));
        assert!(!awaits(10, Some(7)) && !awaits(20, None) && !awaits(30, None));
    }

    #[test]
    fn a_take_back_gives_up_no_later_segment_without_naming_the_loss() {
        let segments = [0, 10].map(|start_offset: i64| BucketSegment {
            name: start_offset.to_string(),
            start_offset,
            end_offset: start_offset + 10,
            ..BucketSegment::default()
        });
        let theirs = PartitionManifest {
            end_offset: 20,
            take_over_count: Some(3),
            ..PartitionManifest::default()
        };
        let cut = |bucket_end_offset, is_mounting| {
            let leader = v1::TierPartition {
                bucket_end_offset,
                is_mounting,
                ..Default::default()
            };
            let (ours, losses) = truncate_manifest_to_leader(
                PartitionManifest::default(),
                &theirs,
                segments.to_vec(),
                &leader,
            );
            assert_eq!(ours.take_over_count, Some(3));
            (ours.end_offset, ours.given_up.len(), losses.len())
        };
        assert_eq!(cut(20, false), (20, 0, 0));
        assert_eq!(cut(10, false), (10, 1, 1));
        assert_eq!(cut(0, false), (0, 2, 1));
        assert_eq!(cut(0, true), (20, 0, 0));
    }
}
