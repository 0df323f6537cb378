//! Uploads one segment, in parts if it is large, and its index.
//!
//! Invariant: nothing reads these objects until a manifest names them.

use std::collections::VecDeque;

use bytes::Bytes;
use chronik_types::record_batch::crc32c;
use tokio_util::task::AbortOnDropHandle;

use super::Writer;
use crate::bucket::{Multipart, Part, Result};
use crate::layout::{INDEX, Place, SEGMENT, tagged_name};
use crate::manifest::{Chunk, Segment};
use crate::object::PART_BYTES;
use crate::{Bucket, TierError};

/// Consecutive batches, of about `CHUNK_BYTES`. All their transactions have ended.
pub struct Batches {
    pub batches: Vec<Bytes>,
    pub end_offset: i64,
    pub max_timestamp: i64,
    /// As in `Chunk`.
    pub aborted: Vec<(i64, i64)>,
}

/// A segment that is being uploaded. Besides the parts under way, it holds at most a part and a chunk in memory.
pub struct Upload {
    bucket: Bucket,
    place: Place,
    segment: Segment,
    chunks: Vec<Chunk>,
    /// Parts that are full, and have bytes after them.
    full: VecDeque<Bytes>,
    /// The last part. Its capacity is at most that of a part.
    filling: Vec<u8>,
    /// With the parts that the server has confirmed.
    multipart: Option<(Multipart, Vec<Part>)>,
    /// The parts after those, in order.
    under_way: VecDeque<AbortOnDropHandle<Result<Part>>>,
    under_way_max: usize,
}

impl Writer {
    /// Begins the segment at the manifest's end.
    pub fn upload(&self) -> Upload {
        let start_offset = self.manifest.end_offset;
        let segment = Segment {
            name: tagged_name(start_offset, self.manifest.tag()),
            start_offset,
            end_offset: start_offset,
            max_timestamp: -1,
            ..Segment::default()
        };
        let (bucket, place) = (self.bucket.clone(), self.place);
        Upload {
            bucket,
            place,
            segment,
            chunks: Vec::new(),
            full: VecDeque::new(),
            filling: Vec::new(),
            multipart: None,
            under_way: VecDeque::new(),
            under_way_max: 1,
        }
    }
}

impl Upload {
    pub fn end_offset(&self) -> i64 {
        self.segment.end_offset
    }

    pub fn size_bytes(&self) -> u64 {
        self.segment.size_bytes
    }

    /// Copies and checksums the batches. Call it on a thread that may block, then `send`.
    pub fn add(&mut self, batches: Batches) {
        let (before, end) = (self.segment.end_offset, batches.end_offset);
        assert!(before < end, "a chunk from {before} to {end}");
        let bytes = &batches.batches.concat();
        drop(batches.batches);
        self.fill_parts(bytes);
        self.chunks.push(Chunk {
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

    fn fill_parts(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.filling.len() == PART_BYTES {
                self.full
                    .push_back(std::mem::take(&mut self.filling).into());
            }
            let (filled, is_large) = (self.filling.len(), !self.chunks.is_empty());
            let (now, later) = bytes.split_at(bytes.len().min(PART_BYTES - filled));
            self.filling.reserve_exact(if is_large {
                PART_BYTES - filled
            } else {
                now.len()
            });
            self.filling.extend_from_slice(now);
            bytes = later;
        }
    }

    /// Whether `send` would wait for the parts under way, on a link that is fast enough for more of them.
    pub fn wants_more_parts(&self) -> bool {
        let is_busy =
            self.under_way.len() >= self.under_way_max && !self.under_way[0].is_finished();
        !self.full.is_empty() && is_busy && self.bucket.was_last_part_quick()
    }

    pub fn allow_more_parts(&mut self, count: usize) {
        self.under_way_max += count;
    }

    /// Begins to send the parts that are full.
    pub async fn send(&mut self) -> Result<()> {
        while let Some(part) = self.full.pop_front() {
            self.send_part(part).await?;
        }
        Ok(())
    }

    /// Makes the objects of a segment with at least one chunk.
    pub async fn finish(&mut self, now_ms: i64) -> Result<Segment> {
        assert!(!self.chunks.is_empty(), "{:?}", self.segment);
        self.send().await?;
        let last = Bytes::from(std::mem::take(&mut self.filling));
        if self.multipart.is_some() {
            self.send_part(last.clone()).await?;
            self.wait_for_parts(0).await?;
        }
        match &self.multipart {
            Some((upload, parts)) => {
                self.bucket
                    .complete(upload, parts.clone(), self.segment.size_bytes)
                    .await?
            }
            None => {
                self.bucket
                    .put(&self.place.key(&self.segment.name, SEGMENT), last)
                    .await?
            }
        }
        self.multipart = None;
        match &self.chunks[..] {
            [only] if only.aborted.is_empty() => self.segment.crc32c = Some(only.crc32c),
            _ => {
                self.bucket
                    .put(
                        &self.place.key(&self.segment.name, INDEX),
                        self.bucket.encode(&self.chunks)?,
                    )
                    .await?
            }
        }
        let newest_ms = Some(self.segment.max_timestamp)
            .filter(|newest| *newest >= 0)
            .unwrap_or(now_ms);
        Ok(Segment {
            newest_ms,
            ..self.segment.clone()
        })
    }

    async fn send_part(&mut self, bytes: Bytes) -> Result<()> {
        self.wait_for_parts(self.under_way_max - 1).await?;
        let (upload, parts) = match &mut self.multipart {
            Some(begun) => begun,
            none => none.insert((
                self.bucket
                    .begin(&self.place.key(&self.segment.name, SEGMENT))
                    .await?,
                Vec::new(),
            )),
        };
        let (bucket, upload) = (self.bucket.clone(), upload.clone());
        let number = (parts.len() + self.under_way.len() + 1) as i32;
        let sent = self
            .bucket
            .spawn(async move { bucket.put_part(&upload, number, bytes).await });
        self.under_way.push_back(AbortOnDropHandle::new(sent));
        Ok(())
    }

    async fn wait_for_parts(&mut self, left_max: usize) -> Result<()> {
        while self.under_way.len() > left_max
            && let Some((sent, (_, parts))) =
                self.under_way.pop_front().zip(self.multipart.as_mut())
        {
            parts.push(
                sent.await
                    .map_err(|error| TierError::unavailable(error.to_string()))??,
            );
        }
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.under_way.clear();
        if let Some((upload, _)) = self.multipart.take() {
            let bucket = self.bucket.clone();
            // If this fails, `clean` aborts it later.
            self.bucket
                .spawn(async move { drop(bucket.abort(upload).await) });
        }
    }
}
