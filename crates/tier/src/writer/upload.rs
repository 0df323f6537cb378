//! Uploads one segment, in parts if it is large, and its index.
//!
//! Invariant: nothing reads these objects until a manifest names them.

use bytes::{Bytes, BytesMut};
use chronik_types::record_batch::crc32c;

use super::Writer;
use crate::Bucket;
use crate::bucket::{Multipart, Part, Result};
use crate::layout::{INDEX, Place, SEGMENT, tagged_name};
use crate::manifest::{Chunk, Segment};
use crate::object::PART_BYTES;

/// Consecutive batches, of about `CHUNK_BYTES`. All their transactions have ended.
pub struct Batches {
    pub batches: Vec<Bytes>,
    pub end_offset: i64,
    pub max_timestamp: i64,
    /// As in `Chunk`.
    pub aborted: Vec<(i64, i64)>,
}

/// A segment that is being uploaded. It holds at most a part and a chunk in memory.
pub struct Upload {
    bucket: Bucket,
    place: Place,
    segment: Segment,
    chunks: Vec<Chunk>,
    unsent: BytesMut,
    multipart: Option<(Multipart, Vec<Part>)>,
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
            unsent: BytesMut::new(),
            multipart: None,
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
        let from = self.unsent.len();
        self.unsent
            .reserve(batches.batches.iter().map(Bytes::len).sum());
        batches
            .batches
            .iter()
            .for_each(|batch| self.unsent.extend_from_slice(batch));
        let bytes = &self.unsent[from..];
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

    /// Sends the parts that are full.
    pub async fn send(&mut self) -> Result<()> {
        while self.unsent.len() > PART_BYTES {
            self.send_part(PART_BYTES).await?;
        }
        Ok(())
    }

    /// Makes the objects of a segment with at least one chunk.
    pub async fn finish(&mut self, now_ms: i64) -> Result<Segment> {
        assert!(!self.chunks.is_empty(), "{:?}", self.segment);
        if self.multipart.is_some() {
            self.send_part(self.unsent.len()).await?;
        }
        match &self.multipart {
            Some((upload, parts)) => {
                self.bucket
                    .complete(upload, parts.clone(), self.segment.size_bytes)
                    .await?
            }
            None => {
                self.bucket
                    .put(
                        &self.place.key(&self.segment.name, SEGMENT),
                        self.unsent.split().freeze(),
                    )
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

    async fn send_part(&mut self, size: usize) -> Result<()> {
        let (upload, parts) = match &mut self.multipart {
            Some(begun) => begun,
            none => none.insert((
                self.bucket
                    .begin(&self.place.key(&self.segment.name, SEGMENT))
                    .await?,
                Vec::new(),
            )),
        };
        let bytes = self.unsent.split_to(size).freeze();
        parts.push(
            self.bucket
                .put_part(upload, parts.len() as i32 + 1, bytes)
                .await?,
        );
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some((upload, _)) = self.multipart.take() {
            let bucket = self.bucket.clone();
            // If this fails, `clean` aborts it later.
            self.bucket
                .spawn(async move { drop(bucket.abort(upload).await) });
        }
    }
}
