//! Opens a partition's manifest, and uploads again from the disk what a lost, old or rebuilt one lacks.
//!
//! Invariant: the manifest is replaced only once it reaches as far as the Raft log claims. If the disk lacks records
//! for that, nothing in the bucket changes, since segments that the manifest does not name may have them.

use chronik_broker_replication::replica::Replica;
use chronik_tier::TierError;
use chronik_tier::manifest::Manifest;
use chronik_tier::object::Listed;
use chronik_tier::writer::{Writer, read_manifest};
use chronik_types::offset::Offset;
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
    let opened = match read_manifest(&tier.bucket, place).await {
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
        return Ok((writer, false));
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
    Ok((writer, true))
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
