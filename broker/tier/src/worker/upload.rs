//! Uploads the next range of a log as one segment of the bucket. It need not match a local one: replicas seal theirs at
//! different offsets.
//!
//! Invariant: the batches are read as for a consumer, with their checksums verified.

use chronik_broker_replication::replica::{Replica, filler};
use chronik_storage::{PartitionLog, SegmentSummary, TimestampWindow};
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_tier::writer::{CHUNK_BYTES, ChunkBatches, PartitionWriter, SegmentUpload};
use chronik_types::clock::now_ms;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;

use super::TierWorker;
use super::pass::TierPassError;

/// So many parts fit into the memory of an upload.
const PARTS_PER_PERMIT: usize = 2;

/// Uploads one segment and adds it to the writer, whose manifest the caller has to write. `until` is at most the last
/// stable offset. Returns whether there was anything to upload.
pub async fn upload_next_segment(
    tier: &TierWorker,
    replica: &Replica,
    writer: &mut PartitionWriter,
    until: Offset,
) -> Result<bool, TierPassError> {
    let mut upload = writer.begin_upload();
    let segments = replica.log().segments_above(Offset(upload.end_offset()));
    let window = TimestampWindow::new(replica.log_config().merge_window_ms());
    let until = end_of_window(&segments, window).map_or(until, |end| end.min(until));
    let mut borrowed_permits = Vec::new();
    let step = ControlPlaneSpan::child("tier.write_segment");
    step.set_number_attribute("base_offset", upload.end_offset());
    while upload.end_offset() < until.0 && upload.size_bytes() < tier.settings.object_bytes {
        let log = replica.log().clone();
        let high_watermark = replica.high_watermark();
        let before = upload.size_bytes();
        let max_bytes = usize::try_from(tier.settings.object_bytes - before)
            .map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
        let added = tier
            .read_pool
            .run(move || add_chunk(&log, upload, until, high_watermark, max_bytes))
            .await;
        upload = added.ok_or_else(|| TierPassError::Log("the broker stops".to_owned()))??;
        let size_bytes = upload.size_bytes() - before;
        if size_bytes == 0 {
            break;
        }
        // One connection is slower than a disk, so a busy partition also takes the permits that no other one needs.
        if upload.needs_more_parallel_parts()
            && let Ok(permit) = tier.upload_permits.try_acquire()
        {
            borrowed_permits.push(permit);
            upload.allow_more_parallel_parts(PARTS_PER_PERMIT);
        }
        upload.send_full_parts().await?;
        tier.throttle.charge_and_wait(size_bytes as usize).await;
    }
    if upload.size_bytes() == 0 {
        return Ok(false);
    }
    let (end, high_watermark) = (upload.end_offset(), replica.high_watermark());
    assert!(
        end <= high_watermark.0,
        "an upload to {end} above {high_watermark}"
    );
    step.set_number_attribute("bytes", upload.size_bytes());
    writer.stage_segment(upload.finish(now_ms()).await?).await?;
    tier.metrics.uploaded_bytes.inc_by(upload.size_bytes());
    Ok(true)
}

/// Uploads all records below `until`, and only then writes the manifest.
pub async fn upload_all(
    tier: &TierWorker,
    replica: &Replica,
    writer: &mut PartitionWriter,
    until: Offset,
) -> Result<(), TierPassError> {
    let work = async {
        while upload_next_segment(tier, replica, writer, until).await? {}
        let end = writer.manifest().end_offset;
        if end < until.0 {
            return Err(TierPassError::Log(format!(
                "it has no batch between offsets {end} and {until}"
            )));
        }
        Ok(ControlPlaneSpan::child("tier.write_manifest")
            .run_and_end_span(writer.write_manifest())
            .await?)
    };
    replica
        .trace_event("tier.upload_all")
        .run_and_end_span(work)
        .await
}

/// Where an object has to end so that its records do not expire much later than their segments would. `None` if all
/// fit. It never ends with a compacted segment, whose last offsets may have no batch.
fn end_of_window(segments: &[SegmentSummary], mut window: TimestampWindow) -> Option<Offset> {
    let mut end = None;
    for segment in segments.iter().filter(|segment| segment.size_bytes > 0) {
        if !window.try_add(segment.newest_ms) && end.is_some() {
            return end;
        }
        end = (!segment.is_compacted).then_some(segment.next_offset);
    }
    None
}

/// Reads the next batches of the upload from the log.
pub fn add_chunk(
    log: &PartitionLog,
    mut upload: SegmentUpload,
    until: Offset,
    high_watermark: Offset,
    max_bytes: usize,
) -> Result<SegmentUpload, TierPassError> {
    let mut batches = log.read(Offset(upload.end_offset()), until, max_bytes)?;
    // A read from the bucket has to find the batch that follows a filler.
    let mut last = batches.len().saturating_sub(1);
    while let Some(next) = filler::offset_after_fillers(&batches[last..], until) {
        last = batches.len();
        batches.extend(log.read(next, until, 1)?);
    }
    let transactions = log.resolve_batch_transactions(&batches, high_watermark)?;
    if let Some((producer_id, offset)) = transactions.open.iter().next() {
        return Err(TierPassError::Log(format!(
            "the transaction of producer {producer_id} at offset {offset} has no marker"
        )));
    }
    let (mut end_offset, mut max_timestamp) = (None, -1);
    for batch in &batches {
        let header =
            BatchHeader::parse(batch).map_err(|error| TierPassError::Log(error.to_string()))?;
        end_offset = Some(header.next_offset().0);
        max_timestamp = max_timestamp.max(chronik_records::max_timestamp(&header, batch));
    }
    if let Some(end_offset) = end_offset {
        let aborted = transactions
            .aborted
            .iter()
            .map(|one| (one.producer_id.0, one.first_offset.0))
            .collect();
        upload.add_chunk(ChunkBatches {
            batches,
            end_offset,
            max_timestamp,
            aborted,
        });
    }
    Ok(upload)
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::values::segments;
    use chronik_storage::SegmentState::{Active, Sealed};

    use super::*;

    #[test]
    fn an_object_ends_before_a_segment_that_would_make_its_records_younger() {
        let mut log = segments(&[
            (Sealed, 9, 50),
            (Sealed, 9, 60),
            (Sealed, 9, 61),
            (Active, 9, 99),
        ]);
        let end = |log: &[SegmentSummary], length| end_of_window(log, TimestampWindow::new(length));
        assert_eq!(end(&log, Some(10)), Some(Offset(200)));
        assert_eq!(end(&log, Some(0)), Some(Offset(100)));
        assert_eq!((end(&log, Some(49)), end(&log, None)), (None, None));
        log[1].is_compacted = true;
        assert_eq!(end(&log, Some(10)), Some(Offset(300)));
    }
}
