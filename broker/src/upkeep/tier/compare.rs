//! Compares segments in the bucket with the local log, batch by batch.
//!
//! Invariant: only one chunk or one batch of a segment is in memory at a time.

use chronik_storage::PartitionLog;
use chronik_tier::object::Listed;
use chronik_tier::writer::CHUNK_BYTES;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, InvalidBatch, batches};

use super::Tier;
use super::pass::PassError;
use crate::replica::Replica;

/// A larger length in a batch's header counts as damage.
const BATCH_BYTES_MAX: usize = 128 << 20;

/// Whether each batch of the segments is committed on the disk too, or lies below the log start offset.
pub async fn are_copies(
    tier: &Tier,
    replica: &Replica,
    segments: &[Listed],
) -> Result<bool, PassError> {
    let _turn = tier.uploads.acquire().await;
    for segment in segments {
        let mut position = 0;
        while position < segment.size_bytes {
            let mut headers = headers_at(tier, segment, position).await?;
            if headers.is_empty() {
                return Ok(false);
            }
            position += headers
                .iter()
                .map(|one| one.size_bytes() as u64)
                .sum::<u64>();
            let log_start = replica.log_start_offset();
            headers.retain(|one| last_offset(one) >= log_start);
            let (log, local) = (
                replica.log().clone(),
                replica.local_start_offset()..replica.high_watermark(),
            );
            if !headers.iter().all(|one| local.contains(&last_offset(one))) {
                return Ok(false);
            }
            let compared = tier
                .reading
                .run(move || has_all(&log, &headers, local.end))
                .await;
            if !compared.ok_or_else(|| PassError::Log("the broker stops".to_owned()))?? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// The headers of the next batches. Empty if no batch begins at `position`.
async fn headers_at(
    tier: &Tier,
    segment: &Listed,
    position: u64,
) -> Result<Vec<BatchHeader>, PassError> {
    let read = |size: usize| {
        let end = segment.size_bytes.min(position + size as u64);
        tier.bucket.get_range(&segment.key, position..end)
    };
    let mut bytes = read(CHUNK_BYTES).await?;
    if let Err(InvalidBatch::Truncated { needed, .. }) = BatchHeader::parse(&bytes)
        && needed <= BATCH_BYTES_MAX
    {
        bytes = read(needed).await?;
    }
    Ok(batches(&bytes)
        .map_while(|batch| Some(batch.ok()?.1))
        .collect())
}

/// A header contains the checksum of its records.
fn has_all(
    log: &PartitionLog,
    headers: &[BatchHeader],
    high_watermark: Offset,
) -> Result<bool, PassError> {
    for header in headers {
        let local = log.read(last_offset(header), high_watermark, 1)?;
        if local
            .first()
            .and_then(|batch| BatchHeader::parse(batch).ok())
            != Some(*header)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The header may be damaged, so the sum must not overflow.
fn last_offset(header: &BatchHeader) -> Offset {
    Offset(
        header
            .base_offset
            .0
            .saturating_add(header.last_offset_delta.into()),
    )
}
