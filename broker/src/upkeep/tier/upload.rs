//! Uploads the next range of a log as one segment of the bucket. It need not match a local one: replicas seal theirs at
//! different offsets.
//!
//! Invariant: the batches are read as for a consumer, with their checksums verified.

use std::collections::BTreeMap;

use chronik_storage::PartitionLog;
use chronik_telemetry::step::Step;
use chronik_tier::manifest::Unmarked;
use chronik_tier::writer::{Batches, CHUNK_BYTES, Upload, Writer};
use chronik_types::clock::now_ms;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;

use super::Tier;
use super::pass::PassError;
use crate::replica::{AbortedBatches, Replica, filler};

/// By producer id.
type AllUnmarked = BTreeMap<i64, Unmarked>;

/// Uploads one segment and adds it to the writer, whose manifest the caller has to write. `until` is at most the last
/// stable offset. Returns whether there was anything to upload.
pub async fn next(
    tier: &Tier,
    replica: &Replica,
    writer: &mut Writer,
    until: Offset,
) -> Result<bool, PassError> {
    let mut upload = writer.upload();
    let mut unmarked = AllUnmarked::new();
    for one in &writer.manifest().unmarked {
        unmarked.insert(one.producer_id, *one);
    }
    let step = Step::child("tier.write_segment");
    step.number("base_offset", upload.end_offset());
    while upload.end_offset() < until.0 && upload.size_bytes() < tier.settings.object_bytes {
        let log = replica.log().clone();
        let high_watermark = replica.high_watermark();
        let before = upload.size_bytes();
        let max_bytes = usize::try_from(tier.settings.object_bytes - before)
            .map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
        let added = tier
            .reading
            .run(move || add_chunk(&log, upload, unmarked, until, high_watermark, max_bytes))
            .await;
        (upload, unmarked) =
            added.ok_or_else(|| PassError::Log("the broker stops".to_owned()))??;
        let size_bytes = upload.size_bytes() - before;
        if size_bytes == 0 {
            break;
        }
        upload.send().await?;
        tier.throttle.passed(size_bytes as usize).await;
    }
    if upload.size_bytes() == 0 {
        return Ok(false);
    }
    step.number("bytes", upload.size_bytes());
    writer.add(upload.finish(now_ms()).await?).await?;
    writer.set_unmarked(unmarked.into_values().collect());
    tier.metrics.uploaded_bytes.inc_by(upload.size_bytes());
    Ok(true)
}

/// Uploads all records below `until`, and only then writes the manifest.
pub async fn all(
    tier: &Tier,
    replica: &Replica,
    writer: &mut Writer,
    until: Offset,
) -> Result<(), PassError> {
    let work = async {
        while next(tier, replica, writer, until).await? {}
        let end = writer.manifest().end_offset;
        if end < until.0 {
            return Err(PassError::Log(format!(
                "it has no batch between offsets {end} and {until}"
            )));
        }
        Ok(Step::child("tier.write_manifest")
            .finish(writer.write())
            .await?)
    };
    replica.step("tier.upload_all").finish(work).await
}

fn add_chunk(
    log: &PartitionLog,
    mut upload: Upload,
    mut unmarked: AllUnmarked,
    until: Offset,
    high_watermark: Offset,
    max_bytes: usize,
) -> Result<(Upload, AllUnmarked), PassError> {
    let mut batches = log.read(Offset(upload.end_offset()), until, max_bytes)?;
    // A read from the bucket has to find the batch that follows a filler.
    let mut last = batches.len().saturating_sub(1);
    while let Some(next) = filler::skip(&batches[last..], until) {
        last = batches.len();
        batches.extend(log.read(next, until, 1)?);
    }
    let transactions = log.transactions_of(&batches, high_watermark)?;
    if let Some((producer_id, offset)) = transactions.open.iter().next() {
        return Err(PassError::Log(format!(
            "the transaction of producer {producer_id} at offset {offset} has no marker"
        )));
    }
    let (mut end_offset, mut max_timestamp) = (None, -1);
    let mut aborted = AbortedBatches::new(&transactions.aborted);
    for batch in &batches {
        let header =
            BatchHeader::parse(batch).map_err(|error| PassError::Log(error.to_string()))?;
        note(&mut unmarked, &header, aborted.contains(&header));
        end_offset = Some(header.next_offset().0);
        max_timestamp = max_timestamp.max(chronik_records::max_timestamp(&header, batch));
    }
    if let Some(end_offset) = end_offset {
        let aborted = transactions
            .aborted
            .iter()
            .map(|one| (one.producer_id.0, one.first_offset.0))
            .collect();
        upload.add(Batches {
            batches,
            end_offset,
            max_timestamp,
            aborted,
        });
    }
    Ok((upload, unmarked))
}

/// Follows the transactions through the uploaded batches, in their order.
fn note(unmarked: &mut AllUnmarked, header: &BatchHeader, is_abort: bool) {
    let producer_id = header.producer_id.0;
    if header.is_control() {
        unmarked.remove(&producer_id);
    } else if header.is_transactional() {
        let one = Unmarked {
            producer_id,
            producer_epoch: header.producer_epoch.0,
            is_abort,
        };
        unmarked.insert(producer_id, one);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::batches::{commit_marker, idempotent, transactional};

    #[test]
    fn transactions_are_unmarked_until_their_markers_are_uploaded() {
        let mut unmarked = AllUnmarked::new();
        for (batch, is_abort) in [
            (transactional(7, 0, 0, 1), false),
            (transactional(8, 2, 0, 1), true),
            (transactional(9, 0, 0, 1), false),
            (idempotent(3, 0, 0, 1), false),
            (commit_marker(0, 1).batch(0), false),
        ] {
            note(
                &mut unmarked,
                &BatchHeader::parse(&batch).unwrap(),
                is_abort,
            );
        }
        let left = unmarked
            .values()
            .map(|one| (one.producer_id, one.producer_epoch, one.is_abort));
        assert_eq!(Vec::from_iter(left), [(8, 2, true), (9, 0, false)]);
    }
}
