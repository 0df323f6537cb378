//! Writes one partition: uploads segments, replaces the manifest, and deletes leftovers.
//!
//! ```text
//!  uploader:  read manifest (ETag E) --> put objects --> replace manifest if it is still E
//!  cleaner:   list objects --> replace manifest --> delete the listed leftovers
//! ```
//!
//! Invariant: no referenced object is deleted. An uploader reads the ETag before it puts an object, and a cleaner
//! replaces the manifest after listing it, so one of the two conditional writes fails. This holds for any number of
//! leaders and for late requests. A writer that has failed must be dropped.
//!
//! An object is not a leftover just because the manifest does not name it: the manifest may be old or rebuilt. Either
//! the manifest records that it was discarded (`given_up`), or this Raft group uploaded it and the manifest has all
//! that the group relies on.

#[cfg(test)]
mod listing_order_test;
mod open;
mod referenced;
mod upload;
#[cfg(test)]
mod writer_test;

use std::collections::HashSet;
use std::mem::take;
use std::ops::Range;

pub(crate) use referenced::ReferencedObjects;
pub use upload::{ChunkBatches, SegmentUpload};

use crate::bucket::{DELETE_KEYS_MAX, PutCondition, Result};
use crate::layout::{
    PAGE_SUFFIX, PartitionLocation, SEGMENT_SUFFIX, name_has_writer_tag, new_tagged_object_name,
    parse_name_offset,
};
use crate::manifest::{BucketSegment, PartitionManifest};
use crate::{Bucket, TierError};

/// The size that chunks should have.
pub const CHUNK_BYTES: usize = 4 << 20;
/// A manifest with twice as many segments moves so many into a page.
const PAGE_SEGMENTS: usize = if cfg!(test) { 4 } else { 250 };
/// A cleaning deletes the leftovers that it has found once it holds so many.
const LEFTOVERS_MAX: usize = if cfg!(test) { 8 } else { DELETE_KEYS_MAX };

/// Writes one partition to the bucket. It lives for one leader epoch at most.
pub struct PartitionWriter {
    bucket: Bucket,
    location: PartitionLocation,
    manifest: PartitionManifest,
    condition: PutCondition,
    /// The offsets that the Raft group expects the bucket to have.
    expected_offsets: Range<i64>,
}

/// The manifest, and the condition under which it is still the same. Returns `None` if there is no manifest.
pub async fn read_manifest(
    bucket: &Bucket,
    location: PartitionLocation,
) -> Result<Option<(PartitionManifest, PutCondition)>> {
    let key = location.manifest_key();
    match bucket.get(&key).await {
        Ok(object) => Ok(Some((
            PartitionManifest::decode(&key, &object.bytes)?,
            PutCondition::Matches(object.etag),
        ))),
        Err(TierError::Missing(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The manifest's segments that end above `offset`, also those in pages.
pub async fn read_segments_above(
    bucket: &Bucket,
    location: PartitionLocation,
    manifest: &PartitionManifest,
    offset: i64,
) -> Result<Vec<BucketSegment>> {
    let mut all = Vec::new();
    for page in manifest
        .pages
        .iter()
        .filter(|page| offset < page.end_offset)
    {
        all.extend(read_page(bucket, location, page).await?);
    }
    all.extend_from_slice(&manifest.segments);
    all.retain(|segment| offset < segment.end_offset);
    Ok(all)
}

/// The manifest's segment that has this offset. Reads at most one page.
pub async fn read_segment_with_offset(
    bucket: &Bucket,
    location: PartitionLocation,
    manifest: &PartitionManifest,
    offset: i64,
) -> Result<Option<BucketSegment>> {
    let has_offset = |part: &&BucketSegment| (part.start_offset..part.end_offset).contains(&offset);
    Ok(match manifest.pages.iter().find(has_offset) {
        Some(page) => read_page(bucket, location, page)
            .await?
            .iter()
            .find(has_offset)
            .cloned(),
        None => manifest.segments.iter().find(has_offset).cloned(),
    })
}

pub(crate) async fn read_page(
    bucket: &Bucket,
    location: PartitionLocation,
    page: &BucketSegment,
) -> Result<Vec<BucketSegment>> {
    let key = location.object_key(&page.name, PAGE_SUFFIX);
    page.decode_page(&key, &bucket.get(&key).await?.bytes)
}

impl PartitionWriter {
    pub fn manifest(&self) -> &PartitionManifest {
        &self.manifest
    }

    /// Takes effect with the next write.
    pub fn set_compacted(&mut self, is_compacted: bool) {
        self.manifest.is_compacted = is_compacted;
    }

    /// Stored with the next write.
    pub fn set_compacted_end_offset(&mut self, offset: Option<i64>) {
        self.manifest.compacted_end_offset = offset;
    }

    /// Adds what the last `upload` has finished.
    pub async fn commit_segment(&mut self, segment: BucketSegment) -> Result<()> {
        self.stage_segment(segment).await?;
        self.write_manifest().await
    }

    /// Like `commit_segment`, but the manifest in the bucket stays as it is until the next write.
    pub async fn stage_segment(&mut self, segment: BucketSegment) -> Result<()> {
        assert_eq!(segment.start_offset, self.manifest.end_offset);
        self.manifest.end_offset = segment.end_offset;
        self.manifest.segments.push(segment);
        if self.manifest.segments.len() >= 2 * PAGE_SEGMENTS {
            let segments: Vec<BucketSegment> =
                self.manifest.segments.drain(..PAGE_SEGMENTS).collect();
            let page = summarize_page(&segments, self.manifest.writer_tag());
            self.bucket
                .put(
                    &self.location.object_key(&page.name, PAGE_SUFFIX),
                    self.bucket.encode(&segments)?,
                )
                .await?;
            self.manifest.pages.push(page);
        }
        Ok(())
    }

    /// Begins to replace all segments. Add the new ones before the next write, which discards the old ones.
    pub async fn begin_replacing_all(&mut self, start_offset: i64) -> Result<()> {
        self.discard_from(i64::MIN).await?;
        (self.manifest.start_offset, self.manifest.end_offset) = (start_offset, start_offset);
        Ok(())
    }

    /// With the next write, discards the pages and segments that have no record below `end_offset`.
    pub async fn lower_end_offset(&mut self, end_offset: i64) -> Result<()> {
        let start_offset = self.manifest.start_offset;
        let from = if end_offset > start_offset {
            end_offset
        } else {
            i64::MIN
        };
        self.discard_from(from).await?;
        let last = self.manifest.pages_and_segments().last();
        self.manifest.end_offset = last.map_or(start_offset, |last| last.end_offset);
        self.expected_offsets.end = self.expected_offsets.end.min(end_offset);
        Ok(())
    }

    /// Begins to replace the segment or the page with these offsets. Returns the segments after it, to be added again
    /// once the gap is filled. There are none if a page of theirs is lost too.
    pub async fn begin_replacing_range(&mut self, lost: Range<i64>) -> Result<Vec<BucketSegment>> {
        let (bucket, location) = (&self.bucket, self.location);
        let later = match read_segments_above(bucket, location, &self.manifest, lost.end).await {
            Err(error) if error.is_bucket_wide() => return Err(error),
            later => later.unwrap_or_default(),
        };
        let mut pages = self.manifest.pages.iter();
        let page =
            pages.find(|page| page.start_offset < lost.start && lost.start < page.end_offset);
        let (from, mut earlier) = match page {
            _ if lost.start <= self.manifest.start_offset => (i64::MIN, Vec::new()),
            Some(page) => (page.start_offset, read_page(bucket, location, page).await?),
            None => (lost.start, Vec::new()),
        };
        earlier.retain(|segment| segment.end_offset <= lost.start);
        self.discard_from(from).await?;
        let manifest = &mut self.manifest;
        let kept = HashSet::<&String>::from_iter(earlier.iter().chain(&later).map(|one| &one.name));
        manifest.given_up.retain(|name| !kept.contains(name));
        manifest.segments.extend(earlier);
        manifest.end_offset = lost.start.max(manifest.start_offset);
        Ok(later)
    }

    async fn discard_from(&mut self, offset: i64) -> Result<()> {
        let (tag, manifest) = (self.manifest.writer_tag(), &mut self.manifest);
        let is_discarded = |part: &mut BucketSegment| part.start_offset >= offset;
        let pages: Vec<BucketSegment> = manifest.pages.extract_if(.., is_discarded).collect();
        let mut discarded: Vec<BucketSegment> =
            manifest.segments.extract_if(.., is_discarded).collect();
        for page in pages {
            match read_page(&self.bucket, self.location, &page).await {
                Err(error) if error.is_bucket_wide() => return Err(error),
                // A lost page must not prevent its own replacement.
                segments => discarded.extend(segments.unwrap_or_default()),
            }
            discarded.push(page);
        }
        let names = discarded.into_iter().map(|part| part.name);
        manifest
            .given_up
            .extend(names.filter(|name| !name_has_writer_tag(name, tag)));
        Ok(())
    }

    /// Raises the start offset, and deletes the segments below it. It may lie above the end: those records were
    /// deleted before their upload.
    pub async fn raise_start_offset(&mut self, start_offset: i64) -> Result<()> {
        let before = self.manifest.start_offset;
        assert!(before <= start_offset, "from {before} to {start_offset}");
        self.expected_offsets.start = start_offset;
        let (tag, manifest) = (self.manifest.writer_tag(), &mut self.manifest);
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
            let mut segments = read_page(&self.bucket, self.location, page).await?;
            segments.retain(|segment| segment.end_offset > start_offset);
            if segments[0].start_offset > page.start_offset {
                *page = summarize_page(&segments, tag);
                self.bucket
                    .put(
                        &self.location.object_key(&page.name, PAGE_SUFFIX),
                        self.bucket.encode(&segments)?,
                    )
                    .await?;
            }
        }
        // No manifest will ever name an object that begins below the first one of this manifest.
        let first = self
            .manifest
            .pages_and_segments()
            .next()
            .map_or(start_offset, |first| first.start_offset);
        self.manifest.given_up_below = first;
        self.write_manifest().await?;
        let until = self.location.object_key(&format!("{first:020}"), "");
        let mut listing = self
            .bucket
            .paged_listing(&self.location.prefix(), Some(&until));
        while let Some(page) = listing.next_page().await? {
            let keys = page.into_iter().map(|listed| listed.key);
            let below = keys.filter(|key| {
                self.location
                    .parse_key_offset(key)
                    .is_some_and(|at| at < first)
            });
            self.bucket.delete(below.collect()).await?;
        }
        Ok(())
    }

    /// When the first segment was uploaded, by the bucket's clock. `None` if there is none, or it is not listed.
    pub async fn first_upload_ms(&self) -> Result<Option<i64>> {
        let Some(first) = self
            .segments_and_pages_oldest_first()
            .await?
            .into_iter()
            .next()
        else {
            return Ok(None);
        };
        let key = self.location.object_key(&first.name, SEGMENT_SUFFIX);
        let listed = self
            .bucket
            .list(&self.location.prefix(), Some(&key))
            .await?;
        let found = listed.into_iter().find(|one| one.key == key);
        Ok(found.map(|one| one.modified_ms))
    }

    /// The segments of the first page, and then the other pages and the segments.
    pub async fn segments_and_pages_oldest_first(&self) -> Result<Vec<BucketSegment>> {
        let Some(page) = self.manifest.pages.first() else {
            return Ok(self.manifest.segments.clone());
        };
        let mut all = read_page(&self.bucket, self.location, page).await?;
        all.extend(self.manifest.pages_and_segments().skip(1).cloned());
        Ok(all)
    }

    /// Deletes the objects that were discarded, and leftovers that were written before this time. Returns their number.
    pub async fn delete_unreferenced(&mut self, before_ms: i64) -> Result<usize> {
        let (manifest, expected_offsets, tag) = (
            &self.manifest,
            &self.expected_offsets,
            self.manifest.writer_tag(),
        );
        let is_complete = expected_offsets.is_empty()
            || manifest.start_offset <= expected_offsets.start
                && expected_offsets.end <= manifest.end_offset;
        let given_up: HashSet<String> = manifest.given_up.iter().cloned().collect();
        let (location, given_up_below) = (self.location, manifest.given_up_below);
        let may_delete = |name: &str, modified_ms: i64| {
            parse_name_offset(name).is_some_and(|offset| {
                offset < given_up_below
                    || given_up.contains(name)
                    || is_complete && name_has_writer_tag(name, tag) && modified_ms < before_ms
            })
        };
        let mut named = ReferencedObjects::new(&self.bucket, location, manifest);
        let mut listing = self.bucket.paged_listing(&location.prefix(), None);
        let (mut keys, mut count) = (Vec::new(), 0);
        while let Some(page) = listing.next_page().await? {
            for one in page {
                if named
                    .find_and_mark_seen(&self.manifest, &one.key)
                    .await?
                    .is_none()
                    && location
                        .parse_object_name(&one.key)
                        .is_some_and(|name| may_delete(name, one.modified_ms))
                {
                    keys.push(one.key);
                }
            }
            if keys.len() >= LEFTOVERS_MAX {
                count += self
                    .delete_orphan_objects(&mut named, take(&mut keys))
                    .await?;
            }
        }
        count += self.delete_orphan_objects(&mut named, keys).await?;
        if !self.manifest.given_up.is_empty() {
            self.manifest.given_up.clear();
            self.write_manifest().await?;
        }
        self.bucket
            .abort_uploads_before(&self.location.prefix(), before_ms)
            .await?;
        Ok(count)
    }

    /// Deletes objects that were listed before this call, unless a page is lost or another writer has come between.
    async fn delete_orphan_objects(
        &mut self,
        named: &mut ReferencedObjects,
        keys: Vec<String>,
    ) -> Result<usize> {
        named.check_pages_readable(&self.manifest).await?;
        let count = keys.len();
        if count > 0 {
            self.write_manifest().await?;
            self.bucket.delete(keys).await?;
        }
        Ok(count)
    }

    /// Replaces the manifest, which fences all writers that read it before.
    pub async fn write_manifest(&mut self) -> Result<()> {
        // No reader would accept it, and it would replace one that they do.
        assert!(self.manifest.is_contiguous(), "{:?}", self.manifest);
        self.manifest.sequence += 1;
        let (key, bytes) = (
            self.location.manifest_key(),
            self.bucket.encode(&self.manifest)?,
        );
        self.condition = PutCondition::Matches(
            self.bucket
                .put_conditionally(&key, bytes, self.condition.clone())
                .await?,
        );
        Ok(())
    }
}

/// A new page for these segments.
fn summarize_page(segments: &[BucketSegment], tag: u32) -> BucketSegment {
    let largest = |of: fn(&BucketSegment) -> i64| segments.iter().map(of).max().unwrap_or(-1);
    BucketSegment {
        name: new_tagged_object_name(segments[0].start_offset, tag),
        start_offset: segments[0].start_offset,
        end_offset: largest(|segment| segment.end_offset),
        size_bytes: segments.iter().map(|segment| segment.size_bytes).sum(),
        max_timestamp: largest(|segment| segment.max_timestamp),
        newest_ms: largest(|segment| segment.newest_ms),
        crc32c: None,
    }
}
