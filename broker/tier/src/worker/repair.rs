//! Opens a partition's manifest, and uploads again from the disk what a lost, old or rebuilt one lacks, and the
//! objects that the local retention has found lost.
//!
//! Invariant: the manifest is replaced only once it reaches as far as the Raft log claims. If the disk lacks records
//! for that, nothing in the bucket changes, since segments that the manifest does not name may have them.

use chronik_broker_replication::replica::Replica;
use chronik_tier::TierError;
use chronik_tier::manifest::Manifest;
use chronik_tier::object::Listed;
use chronik_tier::presence::{self, UnreadableRange};
use chronik_tier::writer::Writer;
use chronik_types::offset::Offset;
use tokio::time::Instant;
use tracing::warn;

use super::compare::{Comparison, SegmentObject, compare};
use super::pass::{Pass, PassError};
use super::{Tier, history, upload};
use crate::manifests::bucket_place;

/// Returns the writer, and whether the manifest was repaired. A backup's compaction turn must be held.
pub async fn open(pass: &Pass, tier: &Tier, own: Manifest) -> Result<(Writer, bool), PassError> {
    let (replica, place) = (&pass.replica, bucket_place(pass.replica.log_config().place));
    let (log_start, local_start) = (replica.log_start_offset().0, replica.local_start_offset().0);
    let has_all = local_start <= log_start;
    let beyond_repair = |cause| PassError::BeyondRepair {
        cause,
        topic: own.topic.clone(),
        local_start,
    };
    let foreign = |why| TierError::Foreign {
        key: place.manifest(),
        why,
    };
    tier.check_bucket().await?;
    let opened = match tier.reads.manifests.read_now(replica).await {
        Ok(found) => {
            if let Some((manifest, _)) = &found {
                history::check(pass, tier, manifest, &own).await?;
            }
            Writer::open_found(tier.bucket.clone(), place, own.clone(), found).await
        }
        Err(error) => Err(error),
    };
    let (mut writer, is_lost) = match opened {
        Err(cause @ (TierError::Missing(_) | TierError::Damaged { .. })) => {
            if !has_all {
                return Err(beyond_repair(cause));
            }
            (
                Writer::replace_lost(tier.bucket.clone(), place, own.clone()).await?,
                true,
            )
        }
        // Release 0.1 uploads the first segment before the manifest, and may have been interrupted between the two.
        Err(TierError::Unaccounted { segments, .. })
            if are_copies(tier, replica, &segments).await? =>
        {
            (
                Writer::start(tier.bucket.clone(), place, own.clone()).await?,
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
        return Err(beyond_repair(foreign(why)));
    }
    if !is_lost && !is_short && start <= local_start {
        let is_repaired = replace_lost_object(tier, replica, &mut writer).await?;
        return Ok((writer, is_repaired));
    }
    if own.is_compacted || !(start..=end).contains(&local_start) {
        writer.start_again(local_start).await?;
    }
    let until = if own.is_compacted {
        replica.ends().last_stable_offset
    } else {
        Offset(own.end_offset)
    };
    let _turn = tier.uploads.acquire().await;
    upload::all(tier, replica, &mut writer, until).await?;
    warn!(partition = %replica.log().name(), "manifest was lost or incomplete, and is repaired from the disk");
    tier.failed_checks.forget(replica);
    Ok((writer, true))
}

/// Uploads the records of the object that the last check could not read, if it is lost and the disk has them all.
async fn replace_lost_object(
    tier: &Tier,
    replica: &Replica,
    writer: &mut Writer,
) -> Result<bool, PassError> {
    if !tier.failed_checks.needs_pass(replica) {
        return Ok(false);
    }
    let Some(lost) = confirmed_loss(tier, replica, writer.manifest()).await? else {
        tier.failed_checks.forget(replica);
        return Ok(false);
    };
    let end = Offset(writer.manifest().end_offset);
    if lost.offsets.start.max(writer.manifest().start_offset) < replica.local_start_offset().0 {
        return Ok(false);
    }
    let _turn = tier.uploads.acquire().await;
    let later = writer.cut_out(lost.offsets.clone()).await?;
    while upload::next(tier, replica, writer, Offset(lost.offsets.end)).await? {}
    if writer.manifest().end_offset == lost.offsets.end {
        for segment in later {
            writer.add(segment).await?;
        }
    }
    upload::all(tier, replica, writer, end).await?;
    warn!(partition = %replica.log().name(), error = %lost.cause, "lost object uploaded again from the disk");
    tier.failed_checks.forget(replica);
    Ok(true)
}

/// Checks the object again, by the manifest that this leader has just read.
async fn confirmed_loss(
    tier: &Tier,
    replica: &Replica,
    manifest: &Manifest,
) -> Result<Option<UnreadableRange>, TierError> {
    let suspect = tier.failed_checks.unreadable_offsets(replica);
    let Some(first) = suspect
        .map(|offsets| offsets.start.max(manifest.start_offset))
        .filter(|first| *first < manifest.end_offset)
    else {
        return Ok(None);
    };
    let place = bucket_place(replica.log_config().place);
    let found = presence::check(
        &tier.bucket,
        place,
        manifest,
        first..first + 1,
        Instant::now(),
    );
    match found.await.failure {
        Some(failure) if failure.cause.is_of_bucket() => Err(failure.cause),
        lost => Ok(lost),
    }
}

/// Whether the log has all records of the segments, unless they are deleted.
async fn are_copies(tier: &Tier, replica: &Replica, listed: &[Listed]) -> Result<bool, PassError> {
    let place = bucket_place(replica.log_config().place);
    let segments = Vec::from_iter(listed.iter().map(|one| SegmentObject {
        key: one.key.clone(),
        start_offset: Offset(place.offset_of(&one.key).unwrap_or_default()),
        size_bytes: one.size_bytes,
    }));
    Ok(compare(tier, replica, &segments, replica.log_start_offset()).await? == Comparison::Same)
}
