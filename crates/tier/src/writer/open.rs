//! Decides which cluster and leader may write a partition's manifest, and when a new one may be started.
//!
//! Invariant: no manifest is started over segments that nothing accounts for. The first manifest is written before the
//! first segment, so segments without one mean that it was lost, or that release 0.1 wrote them.

use chronik_types::topic_config::SCHEMAS_TOPIC;

use super::{PartitionWriter, read_manifest};
use crate::bucket::{PutCondition, Result};
use crate::layout::{PartitionLocation, SEGMENT_SUFFIX, name_has_writer_tag, parse_name_offset};
use crate::manifest::{OwnerCluster, PartitionManifest, is_of_later_format};
use crate::object::ListedObject;
use crate::{Bucket, TierError};

/// An attempt fails if the previous owner writes at the same moment.
const TAKE_OVER_ATTEMPTS: usize = 8;

impl PartitionWriter {
    /// Continues the partition's manifest, or begins with `own`. `own` names the writer, and the offsets that its Raft
    /// group expects in the bucket. The manifest may have fewer, if it is an old version or was rebuilt.
    pub async fn open(
        bucket: Bucket,
        location: PartitionLocation,
        own: PartitionManifest,
    ) -> Result<PartitionWriter> {
        let found = read_manifest(&bucket, location).await?;
        PartitionWriter::open_with_manifest(bucket, location, own, found).await
    }

    /// Like `open`, for a caller that has examined what `read_manifest` returned.
    pub async fn open_with_manifest(
        bucket: Bucket,
        location: PartitionLocation,
        own: PartitionManifest,
        found: Option<(PartitionManifest, PutCondition)>,
    ) -> Result<PartitionWriter> {
        let expected_offsets = own.start_offset..own.end_offset;
        let Some((found, condition)) = found else {
            if !expected_offsets.is_empty() {
                return Err(TierError::Missing(location.manifest_key()));
            }
            check_no_later_segments(&bucket, location, &own).await?;
            return PartitionWriter::create_manifest(bucket, location, own).await;
        };
        if let Some(why) = found.refusal_reason(&own) {
            return Err(foreign_manifest_error(location, why));
        }
        let manifest = PartitionManifest {
            founding_id: own.founding_id,
            log_id: own.log_id,
            raft_group_id: own.raft_group_id,
            recovery_epoch: own.recovery_epoch,
            leader_epoch: own.leader_epoch,
            topic: own.topic,
            is_compacted: own.is_compacted,
            ..found
        };
        Ok(PartitionWriter {
            expected_offsets,
            ..PartitionWriter::new(bucket, location, manifest, condition)
        })
    }

    /// Writes the first manifest. The caller has accounted for the segments that `open` has reported.
    pub async fn create_manifest(
        bucket: Bucket,
        location: PartitionLocation,
        own: PartitionManifest,
    ) -> Result<PartitionWriter> {
        let mut writer = PartitionWriter::new(bucket, location, own, PutCondition::Absent);
        writer.write_manifest().await.map(|()| writer)
    }

    /// Begins to replace a manifest that is missing or damaged. Add all records of `own` before the first write.
    pub async fn replace_lost_manifest(
        bucket: Bucket,
        location: PartitionLocation,
        own: PartitionManifest,
    ) -> Result<PartitionWriter> {
        let key = location.manifest_key();
        let condition = match bucket.get(&key).await {
            Ok(object) => match PartitionManifest::decode(&key, &object.bytes) {
                Ok(_) => return Err(TierError::Replaced(key)),
                Err(error) if is_of_later_format(&object.bytes) => return Err(error),
                Err(_) => PutCondition::Matches(object.etag),
            },
            Err(TierError::Missing(_)) => PutCondition::Absent,
            Err(error) => return Err(error),
        };
        check_no_later_segments(&bucket, location, &own).await?;
        let mut writer = PartitionWriter::new(bucket, location, own, condition);
        writer.manifest.end_offset = writer.manifest.start_offset;
        writer.manifest.given_up_below = writer.manifest.start_offset;
        // The lost sequence is unknown, and its versions must not come back.
        writer.manifest.sequence = rand::random::<u32>().into();
        Ok(writer)
    }

    /// Makes the partition that of another cluster. The cluster before can no longer write it.
    pub async fn take_over(
        bucket: Bucket,
        location: PartitionLocation,
        owner: impl Into<OwnerCluster>,
        topic: &str,
    ) -> Result<PartitionManifest> {
        let owner = owner.into();
        let taken = |found: PartitionManifest| PartitionManifest {
            cluster_id: owner.cluster_id.clone(),
            founding_id: owner.founding_id.clone(),
            topic: topic.to_owned(),
            leader_epoch: 0,
            take_over_count: match topic == SCHEMAS_TOPIC {
                true => Some(found.take_over_count.unwrap_or(0).saturating_add(1)),
                false => found.take_over_count,
            },
            ..found
        };
        for _ in 0..TAKE_OVER_ATTEMPTS {
            let (manifest, condition) = match read_manifest(&bucket, location).await? {
                Some((found, _)) if found.is_deleted => {
                    let why = format!(
                        "is of a topic that cluster {} has deleted",
                        found.cluster_id
                    );
                    return Err(foreign_manifest_error(location, why));
                }
                Some((found, condition)) => (taken(found), condition),
                None => {
                    let new = taken(PartitionManifest {
                        log_id: rand::random::<u64>().max(1),
                        ..PartitionManifest::default()
                    });
                    check_no_later_segments(&bucket, location, &new).await?;
                    (new, PutCondition::Absent)
                }
            };
            let mut writer = PartitionWriter::new(bucket.clone(), location, manifest, condition);
            match writer.write_manifest().await {
                Err(TierError::Replaced(_)) => {}
                written => return written.map(|()| writer.manifest),
            }
        }
        let why = format!(
            "was not taken over in {TAKE_OVER_ATTEMPTS} attempts: its cluster keeps writing it, or the server refuses \
             a matching ETag"
        );
        Err(foreign_manifest_error(location, why))
    }

    /// Marks the manifest of a deleted topic, so that no other cluster takes it over while its objects are removed.
    /// Returns false if one has done so before.
    pub(crate) async fn mark_deleted(
        bucket: &Bucket,
        location: PartitionLocation,
        owner: impl Into<OwnerCluster>,
    ) -> Result<bool> {
        let owner = owner.into();
        match read_manifest(bucket, location).await? {
            Some((found, _)) if !found.belongs_to(&owner) => Ok(false),
            Some((found, condition)) if !found.is_deleted => {
                let manifest = PartitionManifest {
                    is_deleted: true,
                    ..found
                };
                let mut writer =
                    PartitionWriter::new(bucket.clone(), location, manifest, condition);
                writer.write_manifest().await.map(|()| true)
            }
            _ => Ok(true),
        }
    }

    fn new(
        bucket: Bucket,
        location: PartitionLocation,
        manifest: PartitionManifest,
        condition: PutCondition,
    ) -> PartitionWriter {
        PartitionWriter {
            bucket,
            location,
            expected_offsets: manifest.start_offset..manifest.end_offset,
            manifest,
            condition,
        }
    }
}

impl PartitionManifest {
    /// Why the writer of `own` may not continue this manifest.
    pub fn refusal_reason(&self, own: &PartitionManifest) -> Option<String> {
        if !self.belongs_to(&own.owner()) {
            let founding = if self.cluster_id == own.cluster_id {
                " of another founding"
            } else {
                ""
            };
            Some(format!(
                "belongs to cluster {}{founding}: to undo a take-over, run `chronik tier take-back {}`",
                self.cluster_id, own.topic
            ))
        } else if self.log_id != own.log_id && self.end_offset > 0 {
            Some(
                "belongs to another log of the partition, whose replicas were all lost or reset"
                    .to_owned(),
            )
        } else if self.leader_epoch > own.leader_epoch {
            Some(format!(
                "was written by a later leader, in epoch {}",
                self.leader_epoch
            ))
        } else {
            None
        }
    }
}

/// Refuses if another writer has uploaded segments past the end of `own`. They may be the last copy of their records.
async fn check_no_later_segments(
    bucket: &Bucket,
    location: PartitionLocation,
    own: &PartitionManifest,
) -> Result<()> {
    let is_unknown = |name: &str| {
        parse_name_offset(name) >= Some(own.end_offset)
            && !name_has_writer_tag(name, own.writer_tag())
    };
    let is_unaccounted = |one: &ListedObject| {
        one.key.ends_with(SEGMENT_SUFFIX)
            && location.parse_object_name(&one.key).is_some_and(is_unknown)
    };
    let segments = bucket
        .list_matching(&location.prefix(), &is_unaccounted)
        .await?;
    if segments.is_empty() {
        return Ok(());
    }
    Err(TierError::Unaccounted {
        key: location.manifest_key(),
        topic: own.topic.clone(),
        segments,
    })
}

fn foreign_manifest_error(location: PartitionLocation, why: String) -> TierError {
    TierError::Foreign {
        key: location.manifest_key(),
        why,
    }
}
