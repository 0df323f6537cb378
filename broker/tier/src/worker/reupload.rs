//! Opens a partition's manifest, and uploads again from the disk what a lost, old or rebuilt one lacks, and the
//! objects that the local retention has found lost.
//!
//! Invariant: the manifest is replaced only once it reaches as far as the Raft log claims. If the disk lacks records
//! for that, nothing in the bucket changes, since segments that the manifest does not name may have them.

use chronik_broker_replication::replica::Replica;
use chronik_tier::TierError;
use chronik_tier::manifest::PartitionManifest;
use chronik_tier::object::ListedObject;
use chronik_tier::range_check::{self, UnreadableRange};
use chronik_tier::writer::PartitionWriter;
use chronik_types::offset::Offset;
use tokio::time::Instant;
use tracing::warn;

use super::compare::{LogComparison, SegmentObject, compare_with_log};
use super::pass::{TierPass, TierPassError};
use super::{TierWorker, history, upload};
use crate::manifests::partition_location;

/// Returns the writer, and whether anything was uploaded again. A backup's compaction turn must be held.
pub async fn open_or_reupload(
    pass: &TierPass,
    tier: &TierWorker,
    own: PartitionManifest,
) -> Result<(PartitionWriter, bool), TierPassError> {
    let (replica, location) = (
        &pass.replica,
        partition_location(pass.replica.log_config().topic_partition),
    );
    let (log_start, local_start) = (replica.log_start_offset().0, replica.local_start_offset().0);
    let has_all = local_start <= log_start;
    let cannot_reupload = |cause| TierPassError::CannotReupload {
        cause,
        topic: own.topic.clone(),
        local_start,
    };
    let foreign = |why| TierError::Foreign {
        key: location.manifest_key(),
        why,
    };
    tier.check_controllers_share_bucket().await?;
    let opened = match tier.reads.manifests.read_and_record(replica).await {
        Ok(found) => {
            if let Some((manifest, _)) = &found {
                history::check_same_history(pass, tier, manifest, &own).await?;
            }
            PartitionWriter::open_with_manifest(tier.bucket.clone(), location, own.clone(), found)
                .await
        }
        Err(error) => Err(error),
    };
    let (mut writer, is_lost) = match opened {
        Err(cause @ (TierError::Missing(_) | TierError::Damaged { .. })) => {
            if !has_all {
                return Err(cannot_reupload(cause));
            }
            (
                PartitionWriter::replace_lost_manifest(tier.bucket.clone(), location, own.clone())
                    .await?,
                true,
            )
        }
        // Release 0.1 has left such segments if it was interrupted between its first upload and the manifest.
        Err(TierError::Unaccounted { segments, .. })
            if log_has_same_records(tier, replica, &segments).await? =>
        {
            (
                PartitionWriter::create_manifest(tier.bucket.clone(), location, own.clone())
                    .await?,
                false,
            )
        }
        opened => (opened?, false),
    };
    let (start, end) = (writer.manifest().start_offset, writer.manifest().end_offset);
    let is_short = end.max(log_start) < own.end_offset;
    if is_short && end < local_start && !has_all {
        let why = format!(
            "ends at offset {end}, but it had reached {}",
            own.end_offset
        );
        return Err(cannot_reupload(foreign(why)));
    }
    if !is_lost && !is_short && start <= local_start {
        let is_reuploaded = replace_lost_object(tier, replica, &mut writer).await?;
        return Ok((writer, is_reuploaded));
    }
    if own.is_compacted || !(start..=end).contains(&local_start) {
        writer.begin_replacing_all(local_start).await?;
    }
    let until = if own.is_compacted {
        replica.read_limits().last_stable_offset
    } else {
        Offset(own.end_offset)
    };
    let _permit = tier.upload_permits.acquire().await;
    upload::upload_all(tier, replica, &mut writer, until).await?;
    warn!(partition = %replica.log().name(), "manifest was lost or incomplete, and is uploaded again from the disk");
    tier.failed_checks.clear(replica);
    Ok((writer, true))
}

/// Uploads the records of the object that the last check could not read, if it is lost and the disk has them all.
async fn replace_lost_object(
    tier: &TierWorker,
    replica: &Replica,
    writer: &mut PartitionWriter,
) -> Result<bool, TierPassError> {
    if !tier.failed_checks.needs_reupload_pass(replica) {
        return Ok(false);
    }
    let Some(lost) = confirm_object_loss(tier, replica, writer.manifest()).await? else {
        tier.failed_checks.clear(replica);
        return Ok(false);
    };
    let end = Offset(writer.manifest().end_offset);
    if lost.offsets.start.max(writer.manifest().start_offset) < replica.local_start_offset().0 {
        return Ok(false);
    }
    let _permit = tier.upload_permits.acquire().await;
    let later = writer.begin_replacing_range(lost.offsets.clone()).await?;
    while upload::upload_next_segment(tier, replica, writer, Offset(lost.offsets.end)).await? {}
    if writer.manifest().end_offset == lost.offsets.end {
        for segment in later {
            writer.stage_segment(segment).await?;
        }
    }
    upload::upload_all(tier, replica, writer, end).await?;
    warn!(partition = %replica.log().name(), error = %lost.cause, "lost object uploaded again from the disk");
    tier.failed_checks.clear(replica);
    Ok(true)
}

/// Checks the object again, by the manifest that this leader has just read.
async fn confirm_object_loss(
    tier: &TierWorker,
    replica: &Replica,
    manifest: &PartitionManifest,
) -> Result<Option<UnreadableRange>, TierError> {
    let suspect = tier.failed_checks.unreadable_offsets(replica);
    let Some(first) = suspect
        .map(|offsets| offsets.start.max(manifest.start_offset))
        .filter(|first| *first < manifest.end_offset)
    else {
        return Ok(None);
    };
    let location = partition_location(replica.log_config().topic_partition);
    let found = range_check::check_readable(
        &tier.bucket,
        location,
        manifest,
        first..first + 1,
        Instant::now(),
    );
    match found.await.failure {
        Some(failure) if failure.cause.is_bucket_wide() => Err(failure.cause),
        lost => Ok(lost),
    }
}

/// Whether the log has all records of the segments, unless they are deleted.
async fn log_has_same_records(
    tier: &TierWorker,
    replica: &Replica,
    listed: &[ListedObject],
) -> Result<bool, TierPassError> {
    let location = partition_location(replica.log_config().topic_partition);
    let segments = Vec::from_iter(listed.iter().map(|one| SegmentObject {
        key: one.key.clone(),
        start_offset: Offset(location.parse_key_offset(&one.key).unwrap_or_default()),
        size_bytes: one.size_bytes,
    }));
    Ok(
        compare_with_log(tier, replica, &segments, replica.log_start_offset()).await?
            == LogComparison::Same,
    )
}
