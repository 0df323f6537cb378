//! Writes one partition: uploads segments, replaces the manifest, and deletes unreferenced objects.
//!
//! ```text
//!  uploader:  read manifest (ETag E) --> put objects --> replace manifest if it is still E
//!  cleaner:   list objects --> replace manifest --> delete the listed, unreferenced objects
//! ```
//!
//! Invariant: no referenced object is deleted. An uploader reads the ETag before it puts an object, and a cleaner
//! replaces the manifest after listing it, so one of the two conditional writes fails. This holds for any number of
//! leaders and for late requests. A writer that has failed must be dropped.

use std::collections::HashSet;

use bytes::{Bytes, BytesMut};
use chronik_types::record_batch::crc32c;

use crate::bucket::{Condition, Multipart, Part, Result};
use crate::layout::{INDEX, PAGE, Place, SEGMENT, new_name};
use crate::manifest::{Chunk, Manifest, Segment, encode};
use crate::{Bucket, TierError};

/// The size that chunks should have.
pub const CHUNK_BYTES: usize = 4 << 20;
/// A larger segment is uploaded in parts of this size.
pub const PART_BYTES: usize = 16 << 20;
/// A manifest with twice as many segments moves so many into a page.
const PAGE_SEGMENTS: usize = if cfg!(test) { 4 } else { 250 };

/// Lives for one leader epoch at most.
pub struct Writer {
    bucket: Bucket,
    place: Place,
    manifest: Manifest,
    condition: Condition,
}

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

/// The manifest, and the condition under which it is still the same. None: there is none.
pub async fn read_manifest(bucket: &Bucket, place: Place) -> Result<Option<(Manifest, Condition)>> {
    let key = place.manifest();
    match bucket.get(&key).await {
        Ok(object) => Ok(Some((
            Manifest::decode(&key, &object.bytes)?,
            Condition::Matches(object.etag),
        ))),
        Err(TierError::Missing(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) async fn read_page(
    bucket: &Bucket,
    place: Place,
    page: &Segment,
) -> Result<Vec<Segment>> {
    let key = place.key(&page.name, PAGE);
    page.decode_page(&key, &bucket.get(&key).await?.bytes)
}

impl Writer {
    /// Continues the partition's manifest, or begins with `own`. `own` says who writes, and how far the manifest has
    /// to reach at least.
    pub async fn open(bucket: Bucket, place: Place, own: Manifest) -> Result<Writer> {
        let foreign = |why: String| {
            Err(TierError::Foreign {
                key: place.manifest(),
                why,
            })
        };
        let (manifest, condition) = match read_manifest(&bucket, place).await? {
            None if own.start_offset < own.end_offset => {
                return Err(TierError::Missing(place.manifest()));
            }
            None => (own, Condition::Absent),
            Some((found, _)) if found.cluster_id != own.cluster_id => {
                return foreign(format!("belongs to cluster {}", found.cluster_id));
            }
            Some((found, _)) if found.log_id != own.log_id => {
                return foreign(
                    "belongs to an earlier log of the partition, whose replicas were all lost"
                        .to_owned(),
                );
            }
            Some((found, _)) if found.leader_epoch > own.leader_epoch => {
                return foreign(format!(
                    "was written by a later leader, in epoch {}",
                    found.leader_epoch
                ));
            }
            Some((found, _))
                if found.end_offset < own.end_offset && own.start_offset < own.end_offset =>
            {
                return foreign(format!(
                    "ends at offset {}, but it had reached {}",
                    found.end_offset, own.end_offset
                ));
            }
            Some((found, condition)) => (
                Manifest {
                    leader_epoch: own.leader_epoch,
                    topic: own.topic,
                    ..found
                },
                condition,
            ),
        };
        Ok(Writer {
            bucket,
            place,
            manifest,
            condition,
        })
    }

    /// Makes the partition that of another cluster, whatever is there. The cluster before can no longer write it.
    pub async fn take_over(
        bucket: Bucket,
        place: Place,
        cluster_id: &str,
        topic: &str,
    ) -> Result<Manifest> {
        loop {
            let new = || {
                (
                    Manifest {
                        log_id: rand::random(),
                        ..Manifest::default()
                    },
                    Condition::Absent,
                )
            };
            let (found, condition) = read_manifest(&bucket, place).await?.unwrap_or_else(new);
            if found.is_deleted {
                return Err(TierError::Foreign {
                    key: place.manifest(),
                    why: format!(
                        "is of a topic that cluster {} has deleted",
                        found.cluster_id
                    ),
                });
            }
            let manifest = Manifest {
                cluster_id: cluster_id.to_owned(),
                topic: topic.to_owned(),
                leader_epoch: 0,
                ..found
            };
            let mut writer = Writer {
                bucket: bucket.clone(),
                place,
                manifest,
                condition,
            };
            match writer.write().await {
                Err(TierError::Replaced(_)) => {}
                written => return written.map(|()| writer.manifest),
            }
        }
    }

    /// Marks the manifest of a deleted topic, so that no other cluster takes it over while its objects are removed.
    /// Returns false if one has done so before.
    pub(crate) async fn mark_deleted(
        bucket: &Bucket,
        place: Place,
        cluster_id: &str,
    ) -> Result<bool> {
        match read_manifest(bucket, place).await? {
            Some((found, _)) if found.cluster_id != cluster_id => Ok(false),
            Some((found, condition)) if !found.is_deleted => {
                let manifest = Manifest {
                    is_deleted: true,
                    ..found
                };
                let mut writer = Writer {
                    bucket: bucket.clone(),
                    place,
                    manifest,
                    condition,
                };
                writer.write().await.map(|()| true)
            }
            _ => Ok(true),
        }
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Begins the segment at the manifest's end.
    pub fn upload(&self) -> Upload {
        let start_offset = self.manifest.end_offset;
        let segment = Segment {
            name: new_name(start_offset),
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

    /// Adds what the last `upload` has finished.
    pub async fn append(&mut self, segment: Segment) -> Result<()> {
        assert_eq!(segment.start_offset, self.manifest.end_offset);
        self.manifest.end_offset = segment.end_offset;
        self.manifest.segments.push(segment);
        if self.manifest.segments.len() >= 2 * PAGE_SEGMENTS {
            let segments: Vec<Segment> = self.manifest.segments.drain(..PAGE_SEGMENTS).collect();
            let page = sum(&segments);
            self.bucket
                .put(&self.place.key(&page.name, PAGE), encode(&segments))
                .await?;
            self.manifest.pages.push(page);
        }
        self.write().await
    }

    /// Raises the start offset, and deletes the segments below it. It may lie above the end: those records were
    /// deleted before their upload.
    pub async fn raise_start(&mut self, start_offset: i64) -> Result<()> {
        let manifest = &mut self.manifest;
        (manifest.start_offset, manifest.end_offset) =
            (start_offset, manifest.end_offset.max(start_offset));
        manifest.pages.retain(|page| page.end_offset > start_offset);
        manifest
            .segments
            .retain(|segment| segment.end_offset > start_offset);
        if let Some(page) = manifest
            .pages
            .first_mut()
            .filter(|page| page.start_offset < start_offset)
        {
            let mut segments = read_page(&self.bucket, self.place, page).await?;
            segments.retain(|segment| segment.end_offset > start_offset);
            if segments[0].start_offset > page.start_offset {
                *page = sum(&segments);
                self.bucket
                    .put(&self.place.key(&page.name, PAGE), encode(&segments))
                    .await?;
            }
        }
        self.write().await?;
        // No manifest will ever name an object that begins below the first one of this manifest.
        let first = self
            .manifest
            .parts()
            .next()
            .map_or(start_offset, |first| first.start_offset);
        let until = self.place.key(&format!("{first:020}"), "");
        let keys = self
            .bucket
            .list(&self.place.prefix(), Some(&until))
            .await?
            .into_iter()
            .map(|listed| listed.key);
        self.bucket
            .delete(
                keys.filter(|key| self.place.offset_of(key).is_some_and(|at| at < first))
                    .collect(),
            )
            .await
    }

    /// The segments of the first page, and then the other pages and the segments.
    pub async fn oldest_first(&self) -> Result<Vec<Segment>> {
        let Some(page) = self.manifest.pages.first() else {
            return Ok(self.manifest.segments.clone());
        };
        let mut all = read_page(&self.bucket, self.place, page).await?;
        all.extend(self.manifest.parts().skip(1).cloned());
        Ok(all)
    }

    /// Deletes the objects that were written before this time and are not named. Returns their number.
    pub async fn clean(&mut self, before_ms: i64) -> Result<usize> {
        let listed = self.bucket.list(&self.place.prefix(), None).await?;
        let named: HashSet<String> = named(&self.bucket, self.place, &self.manifest)
            .await?
            .into_iter()
            .map(|(key, _)| key)
            .collect();
        let old = listed
            .into_iter()
            .filter(|listed| listed.modified_ms < before_ms)
            .map(|listed| listed.key);
        let orphans: Vec<String> = old
            .filter(|key| self.place.offset_of(key).is_some() && !named.contains(key))
            .collect();
        let count = orphans.len();
        if count > 0 {
            self.write().await?;
            self.bucket.delete(orphans).await?;
        }
        self.bucket
            .abort_older(&self.place.prefix(), before_ms)
            .await?;
        Ok(count)
    }

    async fn write(&mut self) -> Result<()> {
        self.manifest.sequence += 1;
        let (key, bytes) = (self.place.manifest(), encode(&self.manifest));
        self.condition = Condition::Matches(
            self.bucket
                .put_if(&key, bytes, self.condition.clone())
                .await?,
        );
        Ok(())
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
            chunks => {
                self.bucket
                    .put(&self.place.key(&self.segment.name, INDEX), encode(&chunks))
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

/// The keys of all objects that a manifest leads to, with the sizes of the segments.
pub(crate) async fn named(
    bucket: &Bucket,
    place: Place,
    manifest: &Manifest,
) -> Result<Vec<(String, Option<u64>)>> {
    let (mut all, mut segments) = (Vec::new(), Vec::new());
    for page in &manifest.pages {
        all.push((place.key(&page.name, PAGE), None));
        segments.extend(read_page(bucket, place, page).await?);
    }
    for segment in segments.iter().chain(&manifest.segments) {
        all.push((place.key(&segment.name, SEGMENT), Some(segment.size_bytes)));
        all.extend(
            segment
                .crc32c
                .is_none()
                .then(|| (place.key(&segment.name, INDEX), None)),
        );
    }
    Ok(all)
}

/// A new page for these segments.
fn sum(segments: &[Segment]) -> Segment {
    let largest = |of: fn(&Segment) -> i64| segments.iter().map(of).max().unwrap_or(-1);
    Segment {
        name: new_name(segments[0].start_offset),
        start_offset: segments[0].start_offset,
        end_offset: largest(|segment| segment.end_offset),
        size_bytes: segments.iter().map(|segment| segment.size_bytes).sum(),
        max_timestamp: largest(|segment| segment.max_timestamp),
        newest_ms: largest(|segment| segment.newest_ms),
        crc32c: None,
    }
}
