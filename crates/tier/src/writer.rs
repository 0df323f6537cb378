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
//! the manifest records that it was given up, or this Raft group uploaded it and the manifest has all that the group
//! relies on.

mod named;
mod open;
mod upload;
#[cfg(test)]
mod writer_test;

use std::collections::HashSet;
use std::mem::take;
use std::ops::Range;

pub(crate) use named::NamedObjects;
pub use upload::{Batches, Upload};

use crate::bucket::{Condition, DELETED_MAX, Result};
use crate::layout::{PAGE, Place, SEGMENT, has_tag, offset_in, tagged_name};
use crate::manifest::{Manifest, Segment};
use crate::{Bucket, TierError};

/// The size that chunks should have.
pub const CHUNK_BYTES: usize = 4 << 20;
/// A manifest with twice as many segments moves so many into a page.
const PAGE_SEGMENTS: usize = if cfg!(test) { 4 } else { 250 };
/// A cleaning deletes the leftovers that it has found once it holds so many.
const LEFTOVERS_MAX: usize = if cfg!(test) { 8 } else { DELETED_MAX };

/// Lives for one leader epoch at most.
pub struct Writer {
    bucket: Bucket,
    place: Place,
    manifest: Manifest,
    condition: Condition,
    /// The offsets that the Raft group expects the bucket to have.
    needed: Range<i64>,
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

/// The manifest's segments that end above `offset`, also those in pages.
pub async fn segments_above(
    bucket: &Bucket,
    place: Place,
    manifest: &Manifest,
    offset: i64,
) -> Result<Vec<Segment>> {
    let mut all = Vec::new();
    for page in manifest
        .pages
        .iter()
        .filter(|page| offset < page.end_offset)
    {
        all.extend(read_page(bucket, place, page).await?);
    }
    all.extend_from_slice(&manifest.segments);
    all.retain(|segment| offset < segment.end_offset);
    Ok(all)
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
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Takes effect with the next write.
    pub fn set_compacted(&mut self, is_compacted: bool) {
        self.manifest.is_compacted = is_compacted;
    }

    /// Adds what the last `upload` has finished.
    pub async fn append(&mut self, segment: Segment) -> Result<()> {
        self.add(segment).await?;
        self.write().await
    }

    /// Like `append`, but the manifest in the bucket stays as it is until the next write.
    pub async fn add(&mut self, segment: Segment) -> Result<()> {
        assert_eq!(segment.start_offset, self.manifest.end_offset);
        self.manifest.end_offset = segment.end_offset;
        self.manifest.segments.push(segment);
        if self.manifest.segments.len() >= 2 * PAGE_SEGMENTS {
            let segments: Vec<Segment> = self.manifest.segments.drain(..PAGE_SEGMENTS).collect();
            let page = sum(&segments, self.manifest.tag());
            self.bucket
                .put(
                    &self.place.key(&page.name, PAGE),
                    self.bucket.encode(&segments)?,
                )
                .await?;
            self.manifest.pages.push(page);
        }
        Ok(())
    }

    /// Begins to replace all segments. Add the new ones before the next write, which gives up the old ones.
    pub async fn start_again(&mut self, start_offset: i64) -> Result<()> {
        self.give_up_from(i64::MIN).await?;
        (self.manifest.start_offset, self.manifest.end_offset) = (start_offset, start_offset);
        Ok(())
    }

    /// With the next write, gives up the pages and segments that have no record below `end_offset`.
    pub async fn lower_end(&mut self, end_offset: i64) -> Result<()> {
        let start_offset = self.manifest.start_offset;
        let from = if end_offset > start_offset {
            end_offset
        } else {
            i64::MIN
        };
        self.give_up_from(from).await?;
        let last = self.manifest.parts().last();
        self.manifest.end_offset = last.map_or(start_offset, |last| last.end_offset);
        self.needed.end = self.needed.end.min(end_offset);
        Ok(())
    }

    /// Begins to replace the segment or the page with these offsets. Returns the segments after it, to be added again
    /// once the gap is filled. There are none if a page of theirs is lost too.
    pub async fn cut_out(&mut self, lost: Range<i64>) -> Result<Vec<Segment>> {
        let (bucket, place) = (&self.bucket, self.place);
        let later = match segments_above(bucket, place, &self.manifest, lost.end).await {
            Err(error) if error.is_of_bucket() => return Err(error),
            later => later.unwrap_or_default(),
        };
        let mut pages = self.manifest.pages.iter();
        let page =
            pages.find(|page| page.start_offset < lost.start && lost.start < page.end_offset);
        let (from, mut earlier) = match page {
            _ if lost.start <= self.manifest.start_offset => (i64::MIN, Vec::new()),
            Some(page) => (page.start_offset, read_page(bucket, place, page).await?),
            None => (lost.start, Vec::new()),
        };
        earlier.retain(|segment| segment.end_offset <= lost.start);
        self.give_up_from(from).await?;
        let manifest = &mut self.manifest;
        let kept = HashSet::<&String>::from_iter(earlier.iter().chain(&later).map(|one| &one.name));
        manifest.given_up.retain(|name| !kept.contains(name));
        manifest.segments.extend(earlier);
        manifest.end_offset = lost.start.max(manifest.start_offset);
        Ok(later)
    }

    async fn give_up_from(&mut self, offset: i64) -> Result<()> {
        let (tag, manifest) = (self.manifest.tag(), &mut self.manifest);
        let goes = |part: &mut Segment| part.start_offset >= offset;
        let pages: Vec<Segment> = manifest.pages.extract_if(.., goes).collect();
        let mut gone: Vec<Segment> = manifest.segments.extract_if(.., goes).collect();
        for page in pages {
            match read_page(&self.bucket, self.place, &page).await {
                Err(error) if error.is_of_bucket() => return Err(error),
                // A lost page must not prevent its own replacement.
                segments => gone.extend(segments.unwrap_or_default()),
            }
            gone.push(page);
        }
        let names = gone.into_iter().map(|part| part.name);
        manifest
            .given_up
            .extend(names.filter(|name| !has_tag(name, tag)));
        Ok(())
    }

    /// Raises the start offset, and deletes the segments below it. It may lie above the end: those records were
    /// deleted before their upload.
    pub async fn raise_start(&mut self, start_offset: i64) -> Result<()> {
        let before = self.manifest.start_offset;
        assert!(before <= start_offset, "from {before} to {start_offset}");
        self.needed.start = start_offset;
        let (tag, manifest) = (self.manifest.tag(), &mut self.manifest);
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
                *page = sum(&segments, tag);
                self.bucket
                    .put(
                        &self.place.key(&page.name, PAGE),
                        self.bucket.encode(&segments)?,
                    )
                    .await?;
            }
        }
        // No manifest will ever name an object that begins below the first one of this manifest.
        let first = self
            .manifest
            .parts()
            .next()
            .map_or(start_offset, |first| first.start_offset);
        self.manifest.given_up_below = first;
        self.write().await?;
        let until = self.place.key(&format!("{first:020}"), "");
        let mut listing = self.bucket.listing(&self.place.prefix(), Some(&until));
        while let Some(page) = listing.next_page().await? {
            let keys = page.into_iter().map(|listed| listed.key);
            let below = keys.filter(|key| self.place.offset_of(key).is_some_and(|at| at < first));
            self.bucket.delete(below.collect()).await?;
        }
        Ok(())
    }

    /// When the first segment was uploaded, by the bucket's clock. `None` if there is none, or it is not listed.
    pub async fn first_upload_ms(&self) -> Result<Option<i64>> {
        let Some(first) = self.oldest_first().await?.into_iter().next() else {
            return Ok(None);
        };
        let key = self.place.key(&first.name, SEGMENT);
        let listed = self.bucket.list(&self.place.prefix(), Some(&key)).await?;
        let found = listed.into_iter().find(|one| one.key == key);
        Ok(found.map(|one| one.modified_ms))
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

    /// Deletes the objects that were given up, and leftovers that were written before this time. Returns their number.
    pub async fn clean(&mut self, before_ms: i64) -> Result<usize> {
        let (manifest, needed, tag) = (&self.manifest, &self.needed, self.manifest.tag());
        let is_complete = needed.is_empty()
            || manifest.start_offset <= needed.start && needed.end <= manifest.end_offset;
        let given_up: HashSet<String> = manifest.given_up.iter().cloned().collect();
        let (place, given_up_below) = (self.place, manifest.given_up_below);
        let may_go = |name: &str, modified_ms: i64| {
            offset_in(name).is_some_and(|offset| {
                offset < given_up_below
                    || given_up.contains(name)
                    || is_complete && has_tag(name, tag) && modified_ms < before_ms
            })
        };
        let mut named = NamedObjects::new(&self.bucket, place, manifest);
        let mut listing = self.bucket.listing(&place.prefix(), None);
        let (mut keys, mut count) = (Vec::new(), 0);
        while let Some(page) = listing.next_page().await? {
            for one in page {
                if named.find(&self.manifest, &one.key).await?.is_none()
                    && place
                        .name_of(&one.key)
                        .is_some_and(|name| may_go(name, one.modified_ms))
                {
                    keys.push(one.key);
                }
            }
            if keys.len() >= LEFTOVERS_MAX {
                count += self.delete_leftovers(&mut named, take(&mut keys)).await?;
            }
        }
        count += self.delete_leftovers(&mut named, keys).await?;
        if !self.manifest.given_up.is_empty() {
            self.manifest.given_up.clear();
            self.write().await?;
        }
        self.bucket
            .abort_older(&self.place.prefix(), before_ms)
            .await?;
        Ok(count)
    }

    /// Deletes objects that were listed before this call, unless a page is lost or another writer has come between.
    async fn delete_leftovers(
        &mut self,
        named: &mut NamedObjects,
        keys: Vec<String>,
    ) -> Result<usize> {
        named.check_pages(&self.manifest).await?;
        let count = keys.len();
        if count > 0 {
            self.write().await?;
            self.bucket.delete(keys).await?;
        }
        Ok(count)
    }

    /// Replaces the manifest, which fences all writers that read it before.
    pub async fn write(&mut self) -> Result<()> {
        // No reader would accept it, and it would replace one that they do.
        assert!(self.manifest.is_contiguous(), "{:?}", self.manifest);
        self.manifest.sequence += 1;
        let (key, bytes) = (self.place.manifest(), self.bucket.encode(&self.manifest)?);
        self.condition = Condition::Matches(
            self.bucket
                .put_if(&key, bytes, self.condition.clone())
                .await?,
        );
        Ok(())
    }
}

/// A new page for these segments.
fn sum(segments: &[Segment], tag: u32) -> Segment {
    let largest = |of: fn(&Segment) -> i64| segments.iter().map(of).max().unwrap_or(-1);
    Segment {
        name: tagged_name(segments[0].start_offset, tag),
        start_offset: segments[0].start_offset,
        end_offset: largest(|segment| segment.end_offset),
        size_bytes: segments.iter().map(|segment| segment.size_bytes).sum(),
        max_timestamp: largest(|segment| segment.max_timestamp),
        newest_ms: largest(|segment| segment.newest_ms),
        crc32c: None,
    }
}
