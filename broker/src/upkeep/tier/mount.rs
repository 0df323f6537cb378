//! Mounts a partition that another cluster has uploaded. Nothing is downloaded: the manifest's offsets go into the Raft
//! log, then empty batches pad the log to its end.
//!
//! Invariant: the tier's state is committed before the high watermark rises, so no consumer gets an empty batch.

use std::time::Duration;

use chronik_tier::writer::read_manifest;
use chronik_tier::{Bucket, TierError};
use chronik_types::offset::Offset;
use tokio::time::Instant;

use super::pass::{Pass, PassError, with_manifest};
use crate::replica::TierState;

/// In place of no limit: the batches have their offsets, so they must not be proposed twice in one leader epoch.
const SKIP_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Once for a partition that was taken over, and again and again for a read-only one.
pub async fn follow(pass: &Pass, bucket: &Bucket) -> Result<(), PassError> {
    let config = pass.replica.log_config();
    let known = pass.replica.tier_state().unwrap_or_default();
    let key = config.place.manifest();
    let state = match read_manifest(bucket, config.place).await? {
        None if known.end_offset > Offset::ZERO => return Err(TierError::Missing(key).into()),
        None if config.tier.is_read_only() => known,
        // The partition was added later.
        None => TierState {
            log_id: rand::random::<u64>().max(1),
            ..known
        },
        Some((found, _))
            if known.log_id != 0
                && (found.log_id != known.log_id || found.end_offset < known.end_offset.0) =>
        {
            return Err(TierError::Foreign {
                key,
                why: "is not a continuation of the one that was mounted".to_owned(),
            }
            .into());
        }
        Some((found, _)) => {
            let state = TierState {
                log_id: found.log_id,
                start_offset: Offset(found.start_offset),
                foreign_end_offset: Offset(found.end_offset),
                ..known
            };
            with_manifest(state, &found)
        }
    };
    let end = pass.publish(state).await?.foreign_end_offset;
    let deadline = Instant::now() + SKIP_TIMEOUT;
    let skipped = pass.replica.skip_to(&pass.leadership, end, deadline);
    Ok(skipped.await?)
}
