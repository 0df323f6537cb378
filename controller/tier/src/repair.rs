//! Operators' repairs in the bucket: taking topics back from another cluster or history, and rebuilding manifests.
//!
//! Invariant: all partitions are planned before one is written, and a repair that gives up records has to be forced.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller_metadata::refused::Refused;
use chronik_proto::v1::repair_bucket_request::Action;
use chronik_proto::v1::{self, AdminError};
use chronik_tier::layout::Place;
use chronik_tier::manifest::{Manifest, Owner, Segment};
use chronik_tier::repair::{Present, chain, list_segments, with_segments};
use chronik_tier::{Bucket, inventory};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::topic_config::tier::{TierConfig, is_backed_up, is_compacted};
use tokio::time::{Instant, sleep};

use crate::backup::{self, Backup};
use crate::contents::name_of;
use crate::controller::TierController;
use crate::{bucket_of, goes_ahead, invalid, purge, source, status, strays};

/// How long a take-back waits for leaders to compare their manifests. After a failure, they try again within this time.
const COMPARISON_WAIT: Duration = Duration::from_secs(30);
const COMPARISON_CHECK_INTERVAL: Duration = Duration::from_millis(200);

type Leaders = Vec<(Place, Result<v1::TierPartition, Refused>)>;

/// The manifests to write, and what the operator is shown.
#[derive(Default)]
struct Plan {
    writes: Vec<(Present, Manifest)>,
    answer: v1::BucketRepair,
}

pub async fn repair_bucket(
    controller: &TierController,
    request: v1::RepairBucketRequest,
) -> v1::BucketRepair {
    let _turn = controller.turn().await;
    repair(controller, &request)
        .await
        .unwrap_or_else(|refused| v1::BucketRepair {
            error: refused.error.into(),
            error_message: refused.message,
            ..Default::default()
        })
}

async fn repair(
    controller: &TierController,
    request: &v1::RepairBucketRequest,
) -> Result<v1::BucketRepair, Refused> {
    let (bucket, image) = (bucket_of(controller)?, controller.image());
    let by_id = || image.topic(TopicId(request.topic.parse().ok()?));
    let named = image.topic_by_name(&request.topic).or_else(by_id).cloned();
    let is_read_only = |topic: &Topic| TierConfig::new(&topic.configs).is_read_only();
    let mut plan = Plan::default();
    match (request.action(), named) {
        (Action::Unspecified, _) => {
            return Err(invalid(
                "the leading controller does not support this repair",
            ));
        }
        (Action::Purge, None) => return purge::on_request(controller, bucket, request).await,
        (_, Some(topic)) if is_read_only(&topic) => {
            return Err(invalid(format!("topic '{}' is read-only here", topic.name)));
        }
        (Action::Purge, Some(topic)) => {
            return strays::purge(controller, bucket, &topic, request).await;
        }
        (Action::TakeBack, Some(topic)) => plan.take_back(controller, bucket, topic).await?,
        (Action::TakeBack, None) if request.topic.is_empty() => {
            for topic in status::tiered(&image) {
                if !is_read_only(&topic) {
                    plan.take_back(controller, bucket, topic).await?;
                }
            }
        }
        (Action::TakeBack, None) => return Err(unknown(&request.topic)),
        (Action::Rebuild, Some(topic)) => plan.rebuild_own(controller, bucket, topic).await?,
        (Action::Rebuild, None) => {
            plan.rebuild_absent(controller, bucket, &request.topic)
                .await?
        }
    }
    if goes_ahead(request, &plan.answer)? {
        for ((present, manifest), change) in plan.writes.into_iter().zip(&plan.answer.changes) {
            present.replace(bucket, manifest).await?;
            tracing::info!(change, "replaced a manifest on request");
        }
    }
    Ok(plan.answer)
}

impl Plan {
    /// Both sides have given out the offsets after a take-over or a reset, so the other one's uploads are cut off.
    async fn take_back(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
        topic: Arc<Topic>,
    ) -> Result<(), Refused> {
        let image = controller.image();
        let mut found = Vec::new();
        for partition in &topic.partitions {
            let place = Place {
                topic_id: topic.topic_id,
                partition: partition.partition,
            };
            found.push(Present::read(bucket, place).await?);
        }
        let leaders = leaders_after_comparison(controller, &topic, &found).await?;
        for (present, (place, leader)) in found.into_iter().zip(leaders) {
            let Some(theirs) = present.manifest.clone() else {
                continue;
            };
            let is_own = theirs.belongs_to(&Owner::of(&image));
            let (leader, other) = (leader?, &theirs.cluster_id);
            let conflict = leader.conflict;
            // The manifest may have been mended since the leader compared it.
            if is_own && conflict.is_none_or(|conflict| conflict.sequence != theirs.sequence) {
                continue;
            }
            if theirs.is_deleted {
                return Err(invalid(format!(
                    "cluster {other} is deleting topic '{}'",
                    topic.name
                )));
            }
            let segments = present.segments.clone()?;
            let (ours, mut losses) = cut_back(
                own_manifest(&image, &topic, &leader),
                &theirs,
                segments,
                &leader,
            );
            losses.extend(lost_offsets(&ours, &leader));
            let what = match is_own {
                true => "take back from the history before the reset".to_owned(),
                false => format!("take back from cluster {other}"),
            };
            self.add(place, present, ours, &what, losses);
        }
        Ok(())
    }

    async fn rebuild_own(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
        topic: Arc<Topic>,
    ) -> Result<(), Refused> {
        let image = controller.image();
        for (place, leader) in leaders(controller, &topic).await {
            let present = Present::read(bucket, place).await?;
            // An older version of the manifest may have been put back.
            let reached = leader.as_ref().map_or(0, |leader| leader.bucket_end_offset);
            let is_old = present
                .manifest
                .as_ref()
                .is_some_and(|one| one.end_offset < reached);
            let is_foreign = present
                .manifest
                .as_ref()
                .is_some_and(|one| !one.belongs_to(&Owner::of(&image)));
            if is_foreign || present.segments.is_ok() && !is_old {
                continue;
            }
            let start = leader.as_ref().map_or(0, |leader| leader.log_start_offset);
            let mut found = chain(bucket, place, start).await?;
            let has_uploaded = leader
                .as_ref()
                .is_ok_and(|leader| start < leader.bucket_end_offset);
            if present.is_missing()
                && found.segments.is_empty()
                && found.left_out.is_empty()
                && !has_uploaded
            {
                continue;
            }
            // Without a log to fit, all segments count: the partition is about to be mounted or recovered.
            let leader = match leader {
                Ok(leader) => Some(leader).filter(|leader| leader.log_id != 0),
                Err(refused)
                    if topic.partitions[place.partition.0 as usize]
                        .leader
                        .is_some() =>
                {
                    return Err(refused);
                }
                Err(_) => None,
            };
            let blank = own_manifest(&image, &topic, &leader.clone().unwrap_or_default());
            let leader =
                leader.filter(|leader| !leader.is_mounting && leader.bucket_end_offset > 0);
            let end = leader
                .as_ref()
                .map_or(i64::MAX, |leader| leader.high_watermark);
            let manifest = with_segments(blank, found.segments, start..end);
            found.left_out.extend(
                leader
                    .iter()
                    .flat_map(|leader| lost_offsets(&manifest, leader)),
            );
            self.add(
                place,
                present,
                manifest,
                "rebuild the manifest",
                found.left_out,
            );
        }
        if !self.writes.is_empty() {
            let backups = backup::of_all_clusters(bucket).await?.0;
            let holders = source::other_holders(controller, &backups, topic.topic_id);
            let running = source::first_running(controller, bucket, &holders).await?;
            let loss = running.map(|other| {
                format!(
                    "{}: cluster {other} has it too, and may have written segments",
                    topic.name
                )
            });
            self.answer.losses.extend(loss);
        }
        Ok(())
    }

    /// For a topic that a restore has left out. It keeps its owner.
    async fn rebuild_absent(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
        asked: &str,
    ) -> Result<(), Refused> {
        let mut backups = backup::of_all_clusters(bucket).await?.0;
        backups.sort_by_key(|backup| std::cmp::Reverse(backup.created_ms));
        let topic_id = find_id(&backups, asked)?;
        let holders = source::other_holders(controller, &backups, topic_id);
        if let Some(other) = source::first_running(controller, bucket, &holders).await? {
            return Err(invalid(format!(
                "cluster {other} is still running, and has the topic: rebuild it there"
            )));
        }
        let survey = inventory::survey(bucket, topic_id).await?;
        if survey.partition_count() == 0 {
            return Err(unknown(asked));
        }
        let saved = backups.iter().find_map(|backup| {
            let topic = backup.with_retention(backup.writable(topic_id)?);
            Some((backup.owner(), is_compacted(&topic.configs)))
        });
        let (owner, compacted) = saved.unwrap_or_else(|| (Owner::of(&controller.image()), false));
        let name = name_of(topic_id, &survey, &backups);
        let model = survey
            .first()
            .cloned()
            .unwrap_or_else(|| blank(owner, name, compacted));
        for place in inventory::partitions(bucket, topic_id).await? {
            let present = Present::read(bucket, place).await?;
            if present.is_missing() && !survey.broken.contains_key(&place) {
                continue;
            }
            let new = || Manifest {
                log_id: new_log_id(),
                ..blank(model.owner(), model.topic.clone(), model.is_compacted)
            };
            let manifest = present.manifest.clone().unwrap_or_else(new);
            let (start, end) = (manifest.start_offset, manifest.end_offset);
            // A readable manifest is rebuilt only if it is an older version, which segments continue.
            if present.segments.is_ok()
                && list_segments(bucket, place)
                    .await?
                    .iter()
                    .all(|(offset, _)| *offset != end)
            {
                continue;
            }
            let found = chain(bucket, place, start).await?;
            let manifest = with_segments(manifest, found.segments, start..i64::MAX);
            self.add(
                place,
                present,
                manifest,
                "rebuild the manifest",
                found.left_out,
            );
        }
        Ok(())
    }

    fn add(
        &mut self,
        place: Place,
        present: Present,
        manifest: Manifest,
        what: &str,
        losses: Vec<String>,
    ) {
        let name = format!("{}-{}", manifest.topic, place.partition);
        self.answer.changes.push(if manifest.segments.is_empty() {
            format!("{name}: {what}, without records")
        } else {
            format!(
                "{name}: {what}, with offsets {} to {}",
                manifest.start_offset,
                manifest.end_offset - 1
            )
        });
        self.answer
            .losses
            .extend(losses.iter().map(|loss| format!("{name}: {loss}")));
        self.writes.push((present, manifest));
    }
}

/// `ours` with the segments that the leader's log has uploaded, and what is lost of the others.
fn cut_back(
    ours: Manifest,
    theirs: &Manifest,
    segments: Vec<Segment>,
    leader: &v1::TierPartition,
) -> (Manifest, Vec<String>) {
    // The other cluster's schemas may have records elsewhere, so the next restore must still skip its ids.
    let ours = Manifest {
        take_over_count: theirs.take_over_count,
        ..ours
    };
    // The log has nothing of its own yet, and the bucket may have the only copy.
    if leader.is_mounting {
        return (
            with_segments(ours, segments, theirs.start_offset..theirs.end_offset),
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
        with_segments(Manifest { given_up, ..ours }, segments, start..end),
        Vec::from_iter(loss),
    )
}

/// The offsets that neither the manifest nor the leader's disk has.
fn lost_offsets(manifest: &Manifest, leader: &v1::TierPartition) -> Vec<String> {
    let local = leader.local_start_offset;
    let gaps = [
        leader.log_start_offset..manifest.start_offset.min(local),
        manifest.end_offset.max(leader.log_start_offset)..local,
    ];
    let gaps = gaps.into_iter().filter(|gap| !gap.is_empty());
    gaps.map(|gap| {
        format!(
            "offsets {} to {} are gone, and consumers stop there",
            gap.start,
            gap.end - 1
        )
    })
    .collect()
}

/// Like `leaders`, once each of them has accepted its manifest in `found`, or has reported a conflict with it.
async fn leaders_after_comparison(
    controller: &TierController,
    topic: &Arc<Topic>,
    found: &[Present],
) -> Result<Leaders, Refused> {
    let (owner, deadline) = (
        Owner::of(&controller.image()),
        Instant::now() + COMPARISON_WAIT,
    );
    loop {
        let leaders = leaders(controller, topic).await;
        let pending = found
            .iter()
            .zip(&leaders)
            .find_map(|(present, (place, leader))| {
                let (manifest, leader) = (present.manifest.as_ref()?, leader.as_ref().ok()?);
                (manifest.belongs_to(&owner) && awaits_comparison(manifest, leader))
                    .then_some((place.partition, &leader.failure))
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
            return Err(Refused::new(AdminError::LeaderNotAvailable, why));
        }
        sleep(COMPARISON_CHECK_INTERVAL).await;
    }
}

/// Whether the manifest has records that the leader neither lists as uploaded nor has found to be in conflict.
fn awaits_comparison(manifest: &Manifest, leader: &v1::TierPartition) -> bool {
    let is_compared = |conflict: v1::ManifestConflict| conflict.sequence >= manifest.sequence;
    manifest.has_records()
        && leader.bucket_end_offset < manifest.end_offset
        && !leader.is_mounting
        && !leader.conflict.is_some_and(is_compared)
}

/// Each partition, with the state of its leader.
async fn leaders(controller: &TierController, topic: &Arc<Topic>) -> Leaders {
    let mut known = status::of(controller, std::slice::from_ref(topic)).await;
    let all = topic.partitions.iter().map(|one| {
        let why = format!(
            "the leader of {}-{} does not answer",
            topic.name, one.partition
        );
        let leader = known
            .remove(&one.raft_group_id)
            .ok_or_else(|| Refused::new(AdminError::LeaderNotAvailable, why));
        (
            Place {
                topic_id: topic.topic_id,
                partition: one.partition,
            },
            leader,
        )
    });
    all.collect()
}

fn own_manifest(image: &ClusterImage, topic: &Topic, leader: &v1::TierPartition) -> Manifest {
    Manifest {
        log_id: if leader.log_id == 0 {
            new_log_id()
        } else {
            leader.log_id
        },
        ..blank(
            Owner::of(image),
            topic.name.to_string(),
            is_backed_up(image, topic),
        )
    }
}

fn blank(owner: Owner, topic: String, is_compacted: bool) -> Manifest {
    Manifest {
        cluster_id: owner.cluster_id,
        founding_id: owner.founding_id,
        topic,
        is_compacted,
        ..Manifest::default()
    }
}

fn new_log_id() -> u64 {
    rand::random::<u64>().max(1)
}

fn find_id(backups: &[Backup], asked: &str) -> Result<TopicId, Refused> {
    if let Ok(id) = asked.parse() {
        return Ok(TopicId(id));
    }
    let mut named = backups
        .iter()
        .flat_map(|backup| &backup.topics)
        .filter(|topic| topic.name == asked);
    let topic_id = named.next().ok_or_else(|| unknown(asked))?.topic_id;
    if named.any(|other| other.topic_id != topic_id) {
        return Err(invalid(format!(
            "several clusters have a topic '{asked}': name it by its id"
        )));
    }
    Ok(topic_id)
}

fn unknown(topic: &str) -> Refused {
    Refused::new(
        AdminError::UnknownTopic,
        format!("there is no topic '{topic}'"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_take_back_waits_until_the_leader_has_judged_the_later_records() {
        let manifest = Manifest {
            sequence: 7,
            end_offset: 20,
            ..Manifest::default()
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
        let segments = [0, 10].map(|start_offset: i64| Segment {
            name: start_offset.to_string(),
            start_offset,
            end_offset: start_offset + 10,
            ..Segment::default()
        });
        let theirs = Manifest {
            end_offset: 20,
            take_over_count: Some(3),
            ..Manifest::default()
        };
        let cut = |bucket_end_offset, is_mounting| {
            let leader = v1::TierPartition {
                bucket_end_offset,
                is_mounting,
                ..Default::default()
            };
            let (ours, losses) = cut_back(Manifest::default(), &theirs, segments.to_vec(), &leader);
            assert_eq!(ours.take_over_count, Some(3));
            (ours.end_offset, ours.given_up.len(), losses.len())
        };
        assert_eq!(cut(20, false), (20, 0, 0));
        assert_eq!(cut(10, false), (10, 1, 1));
        assert_eq!(cut(0, false), (0, 2, 1));
        assert_eq!(cut(0, true), (20, 0, 0));
    }
}
