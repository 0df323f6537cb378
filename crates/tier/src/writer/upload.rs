//! Uploads one segment, in parts if it is large, and its index.
//!
//! Invariant: nothing reads these objects until a manifest names them. An object that is uploaded again gets the bytes
//! that it had.

use std::collections::VecDeque;

use bytes::Bytes;
use chronik_types::record_batch::crc32c;
use tokio_util::task::AbortOnDropHandle;

use super::PartitionWriter;
use crate::bucket::{MultipartUploadId, Result, UploadedPart};
use crate::layout::{INDEX_SUFFIX, PartitionLocation, SEGMENT_SUFFIX, new_tagged_object_name};
use crate::manifest::{BucketSegment, SegmentChunk};
use crate::object::PART_BYTES;
use crate::{Bucket, TierError};

/// Consecutive batches, of about `CHUNK_BYTES`. All their transactions have ended.
pub struct ChunkBatches {
    pub batches: Vec<Bytes>,
    pub end_offset: i64,
    pub max_timestamp: i64,
    /// As in `SegmentChunk`.
    pub aborted: Vec<(i64, i64)>,
}

/// A segment that is being uploaded. Besides the parts under way, it holds at most a part and a chunk in memory.
pub struct SegmentUpload {
    bucket: Bucket,
    location: PartitionLocation,
    segment: BucketSegment,
    /// What the manifest says of the segment, if that is uploaded again.
    listed: Option<BucketSegment>,
    chunks: Vec<SegmentChunk>,
    /// Parts that are full, and have bytes after them.
    full_parts: VecDeque<Bytes>,
    /// The last part. Its capacity is at most that of a part.
    current_part: Vec<u8>,
    /// The multipart upload, with the parts that the server has confirmed.
    multipart: Option<(MultipartUploadId, Vec<UploadedPart>)>,
    /// The parts after those, in order.
    in_flight: VecDeque<AbortOnDropHandle<Result<UploadedPart>>>,
    in_flight_max: usize,
}

impl PartitionWriter {
    /// Begins the segment at the manifest's end.
    pub fn begin_upload(&self) -> SegmentUpload {
        let start_offset = self.manifest.end_offset;
        let name = new_tagged_object_name(start_offset, self.manifest.writer_tag());
        SegmentUpload::new(self.bucket.clone(), self.location, name, start_offset)
    }
}

impl SegmentUpload {
    /// Begins to put back a segment that the manifest names, and that the bucket has lost. The manifest stays as it is,
    /// so any holder of the records may do that, beside the leader. Add only the batches that the segment had.
    pub fn again(
        bucket: Bucket,
        location: PartitionLocation,
        lost: BucketSegment,
    ) -> SegmentUpload {
        let mut upload = SegmentUpload::new(bucket, location, lost.name.clone(), lost.start_offset);
        upload.listed = Some(lost);
        upload
    }

    fn new(
        bucket: Bucket,
        location: PartitionLocation,
        name: String,
        start_offset: i64,
    ) -> SegmentUpload {
        let segment = BucketSegment {
            name,
            start_offset,
            end_offset: start_offset,
            max_timestamp: -1,
            ..BucketSegment::default()
        };
        SegmentUpload {
            bucket,
            location,
            segment,
            listed: None,
            chunks: Vec::new(),
            full_parts: VecDeque::new(),
            current_part: Vec::new(),
            multipart: None,
            in_flight: VecDeque::new(),
            in_flight_max: 1,
        }
    }

    /// The chunk that was added last.
    pub fn last_chunk(&self) -> Option<&SegmentChunk> {
        self.chunks.last()
    }

    pub fn end_offset(&self) -> i64 {
        self.segment.end_offset
    }

    pub fn size_bytes(&self) -> u64 {
        self.segment.size_bytes
    }

    /// Copies and checksums the batches. Call it on a thread that may block, then `send_full_parts`.
    pub fn add_chunk(&mut self, batches: ChunkBatches) {
        let (before, end) = (self.segment.end_offset, batches.end_offset);
        assert!(before < end, "a chunk from {before} to {end}");
        let bytes = &batches.batches.concat();
        drop(batches.batches);
        self.buffer_into_parts(bytes);
        self.chunks.push(SegmentChunk {
            end_offset: batches.end_offset,
            position: self.segment.size_bytes,
            size_bytes: u32::try_from(bytes.len()).expect("a batch is smaller than 2 GiB"),
            max_timestamp: batches.max_timestamp,
            crc32c: crc32c(bytes),
            aborted: batches.aborted,
        });
        self.segment.size_bytes += bytes.len() as u64;
        self.segment.end_offset = batches.end_offset;
        self.segment.max_timestamp = self.segment.max_timestamp.max(batches.max_timestamp);
    }

    fn buffer_into_parts(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.current_part.len() == PART_BYTES {
                self.full_parts
                    .push_back(std::mem::take(&mut self.current_part).into());
            }
            let (filled, is_large) = (self.current_part.len(), !self.chunks.is_empty());
            let (now, later) = bytes.split_at(bytes.len().min(PART_BYTES - filled));
            self.current_part.reserve_exact(if is_large {
                PART_BYTES - filled
            } else {
                now.len()
            });
            self.current_part.extend_from_slice(now);
            bytes = later;
        }
    }

    /// Whether `send_full_parts` would wait for the parts under way, on a link that is fast enough for more of them.
    pub fn needs_more_parallel_parts(&self) -> bool {
        let is_busy =
            self.in_flight.len() >= self.in_flight_max && !self.in_flight[0].is_finished();
        !self.full_parts.is_empty() && is_busy && self.bucket.was_last_part_quick()
    }

    pub fn allow_more_parallel_parts(&mut self, count: usize) {
        self.in_flight_max += count;
    }

    /// Begins to send the parts that are full.
    pub async fn send_full_parts(&mut self) -> Result<()> {
        while let Some(part) = self.full_parts.pop_front() {
            self.send_part(part).await?;
        }
        Ok(())
    }

    /// Makes the objects of a segment with at least one chunk.
    pub async fn finish(&mut self, now_ms: i64) -> Result<BucketSegment> {
        assert!(!self.chunks.is_empty(), "{:?}", self.segment);
        let extent = |segment: &BucketSegment| (segment.end_offset, segment.size_bytes);
        if (self.listed.as_ref()).is_some_and(|listed| extent(listed) != extent(&self.segment)) {
            let key = self.location.object_key(&self.segment.name, SEGMENT_SUFFIX);
            return Err(TierError::damaged(
                &key,
                "it had other records than this log",
            ));
        }
        self.send_full_parts().await?;
        let last = Bytes::from(std::mem::take(&mut self.current_part));
        if self.multipart.is_some() {
            self.send_part(last.clone()).await?;
            self.wait_for_parts(0).await?;
        }
        match &self.multipart {
            Some((upload, parts)) => {
                self.bucket
                    .complete_multipart(upload, parts.clone(), self.segment.size_bytes)
                    .await?
            }
            None => {
                self.bucket
                    .put(
                        &self.location.object_key(&self.segment.name, SEGMENT_SUFFIX),
                        last,
                    )
                    .await?
            }
        }
        self.multipart = None;
        let had_index = (self.listed.as_ref()).is_some_and(|listed| listed.crc32c.is_none());
        match &self.chunks[..] {
            [only] if only.aborted.is_empty() && !had_index => {
                self.segment.crc32c = Some(only.crc32c)
            }
            _ => {
                self.bucket
                    .put(
                        &self.location.object_key(&self.segment.name, INDEX_SUFFIX),
                        self.bucket.encode(&self.chunks)?,
                    )
                    .await?
            }
        }
        let newest_ms = Some(self.segment.max_timestamp)
            .filter(|newest| *newest >= 0)
            .unwrap_or(now_ms);
        Ok(BucketSegment {
            newest_ms,
            ..self.segment.clone()
        })
    }

    async fn send_part(&mut self, bytes: Bytes) -> Result<()> {
        self.wait_for_parts(self.in_flight_max - 1).await?;
        let (upload, parts) = match &mut self.multipart {
            Some(begun) => begun,
            none => none.insert((
                self.bucket
                    .begin_multipart(&self.location.object_key(&self.segment.name, SEGMENT_SUFFIX))
                    .await?,
                Vec::new(),
            )),
        };
        let (bucket, upload) = (self.bucket.clone(), upload.clone());
        let number = (parts.len() + self.in_flight.len() + 1) as i32;
        let sent = self
            .bucket
            .spawn(async move { bucket.put_part(&upload, number, bytes).await });
        self.in_flight.push_back(AbortOnDropHandle::new(sent));
        Ok(())
    }

    async fn wait_for_parts(&mut self, left_max: usize) -> Result<()> {
        while self.in_flight.len() > left_max
            && let Some((sent, (_, parts))) =
                self.in_flight.pop_front().zip(self.multipart.as_mut())
        {
            parts.push(
                sent.await
                    .map_err(|error| TierError::unavailable(error.to_string()))??,
            );
        }
        Ok(())
    }
}

impl Drop for SegmentUpload {
    fn drop(&mut self) {
        self.in_flight.clear();
        if let Some((upload, _)) = self.multipart.take() {
            let bucket = self.bucket.clone();
            // If this fails, `clean` aborts it later.
            self.bucket
                .spawn(async move { drop(bucket.abort_multipart(upload).await) });
        }
    }
}
