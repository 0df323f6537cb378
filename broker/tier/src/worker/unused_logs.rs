//! What the tier does for a log that no replica uses: it asks the partition's leader which records only the bucket may
//! have, and puts lost objects back.
//!
//! Invariant: an object is put back under its own name, and with the bytes that it had. The manifest is not written, so
//! this needs no leadership, and cannot lose a race with a busy leader.

use std::time::Duration;

use chronik_broker_core::reconcile::UnusedLogTier;
use chronik_broker_replication::replica::{TierReader, TopicIdPartition, UploadedRange};
use chronik_storage::PartitionLog;
use chronik_tier::TierError;
use chronik_tier::layout::{INDEX_SUFFIX, PartitionLocation};
use chronik_tier::manifest::{BucketSegment, OwnerCluster, SegmentChunk};
use chronik_tier::writer::{CHUNK_BYTES, ChunkBatches, SegmentUpload, read_segment_with_offset};
use chronik_types::clock::now_ms;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use futures::future::BoxFuture;
use tokio::time::timeout;
use tracing::warn;

use super::pass::TierPassError;
use super::{TierWorker, upload};
use crate::manifests::{partition_location, require_start_listed};

/// How long the leader may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

impl UnusedLogTier for TierWorker {
    fn reader(&self) -> &dyn TierReader {
        &*self.reads
    }

    fn ask_leader(
        &self,
        partition: TopicIdPartition,
        group: RaftGroupId,
    ) -> BoxFuture<'_, Option<UploadedRange>> {
        Box::pin(async move {
            let image = self.image.load_full();
            let leader = partition.find_in_image(&image, group)?.leader?;
            let call = (self.peers).describe_leader(image.brokers.get(&leader)?, group);
            let described = timeout(RESPONSE_TIMEOUT, call).await.ok()??;
            // Later records are on the leader's disk, and leave it only through the same gate.
            let end = described.local_start_offset;
            Some(UploadedRange {
                partition,
                log_id: described.log_id,
                offsets: Offset(described.log_start_offset)..Offset(end),
            })
        })
    }

    fn upload_again<'a>(
        &'a self,
        log: &'a PartitionLog,
        lost: &'a UploadedRange,
        committed_end: Offset,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let retry = |error| format!("the upload has failed, and is tried again: {error}");
            let segment = match find_lost_segment(self, lost).await {
                Ok(segment) => segment,
                Err(error) if error.is_bucket_wide() => return Err(retry(error)),
                Err(error) => return Err(format!("see `chronik tier check`, since {error}")),
            };
            let (location, end) = (partition_location(lost.partition), segment.end_offset);
            match upload_segment(self, log, location, segment, committed_end).await {
                Ok(()) => {
                    let (partition, offset) = (log.name(), lost.offsets.start.0);
                    warn!(%partition, offset, "lost object uploaded again from a kept log");
                    Ok(())
                }
                Err(error) if error.is_bucket_wide() => Err(retry(error)),
                Err(error) => {
                    let why = match error {
                        TierPassError::Log(why) => why,
                        other => other.to_string(),
                    };
                    Err(format!(
                        "it cannot replace that object ({why}), so put the object back from a copy, or delete the \
                         records below offset {end}"
                    ))
                }
            }
        })
    }
}

/// The segment with the first lost offset, in a manifest that this cluster writes.
async fn find_lost_segment(
    tier: &TierWorker,
    lost: &UploadedRange,
) -> Result<BucketSegment, TierPassError> {
    tier.check_controllers_share_bucket().await?;
    let manifests = &tier.reads.manifests;
    let manifest = manifests.read_without_replica(lost.partition).await?;
    require_start_listed(&manifest, lost)?;
    let (location, offset) = (partition_location(lost.partition), lost.offsets.start.0);
    let segment = read_segment_with_offset(&tier.bucket, location, &manifest, offset).await?;
    let is_own = manifest.belongs_to(&OwnerCluster::from_image(&tier.image.load()));
    let foreign = || TierError::Foreign {
        key: location.manifest_key(),
        why: "is no longer that of this cluster's topic".to_owned(),
    };
    let segment = segment.filter(|_| is_own && !manifest.is_deleted && !manifest.is_compacted);
    Ok(segment.ok_or_else(foreign)?)
}

async fn upload_segment(
    tier: &TierWorker,
    log: &PartitionLog,
    location: PartitionLocation,
    segment: BucketSegment,
    committed_end: Offset,
) -> Result<(), TierPassError> {
    let (start, end) = (Offset(segment.start_offset), Offset(segment.end_offset));
    let lacking = || TierPassError::Log("it has only a part of its records".to_owned());
    if start < log.log_start_offset() || log.log_end_offset() < end {
        return Err(lacking());
    }
    let mut chunks = read_chunks(tier, location, &segment).await?.into_iter();
    if chunks.len() == 0 && committed_end < end {
        let why = "the index is lost too, and the log's records are not known to be the same";
        return Err(TierPassError::Log(why.to_owned()));
    }
    let _permit = tier.upload_permits.acquire().await;
    let mut upload = SegmentUpload::again(tier.bucket.clone(), location, segment);
    while upload.end_offset() < end.0 {
        let (log, chunk, before) = (log.clone(), chunks.next(), upload.size_bytes());
        let add = move || match chunk {
            Some(chunk) => add_known_chunk(&log, upload, &chunk),
            None => upload::add_chunk(&log, upload, end, committed_end, CHUNK_BYTES),
        };
        let added = tier.read_pool.run(add).await;
        upload = added.ok_or_else(|| TierPassError::Log("the broker stops".to_owned()))??;
        let size_bytes = upload.size_bytes() - before;
        if size_bytes == 0 {
            return Err(lacking());
        }
        upload.send_full_parts().await?;
        tier.throttle.charge_and_wait(size_bytes as usize).await;
    }
    upload.finish(now_ms()).await?;
    tier.metrics.uploaded_bytes.inc_by(upload.size_bytes());
    Ok(())
}

/// The segment's chunks with their checksums. There are none if its index is lost.
async fn read_chunks(
    tier: &TierWorker,
    location: PartitionLocation,
    segment: &BucketSegment,
) -> Result<Vec<SegmentChunk>, TierError> {
    if let Some(only) = segment.only_chunk() {
        return Ok(vec![only]);
    }
    let key = location.object_key(&segment.name, INDEX_SUFFIX);
    let index = tier.bucket.get(&key).await;
    match index.and_then(|index| segment.decode_index(&key, &index.bytes)) {
        Err(TierError::Missing(_) | TierError::Damaged { .. }) => Ok(Vec::new()),
        chunks => chunks,
    }
}

/// Fails unless the log's next batches are exactly that chunk.
fn add_known_chunk(
    log: &PartitionLog,
    mut upload: SegmentUpload,
    chunk: &SegmentChunk,
) -> Result<SegmentUpload, TierPassError> {
    let differs = || TierPassError::Log("it has other records at those offsets".to_owned());
    let (mut next, end) = (Offset(upload.end_offset()), Offset(chunk.end_offset));
    let mut batches = Vec::new();
    while next < end {
        let read = log.read(next, end, CHUNK_BYTES)?;
        let last = read.last().and_then(|last| BatchHeader::parse(last).ok());
        next = last.ok_or_else(differs)?.next_offset();
        batches.extend(read);
    }
    upload.add_chunk(ChunkBatches {
        batches,
        end_offset: chunk.end_offset,
        max_timestamp: chunk.max_timestamp,
        aborted: chunk.aborted.clone(),
    });
    match upload.last_chunk() == Some(chunk) {
        true => Ok(upload),
        false => Err(differs()),
    }
}
