//! Makes sure that the objects of some offsets are in the bucket, before a replica deletes its copy of them.
//!
//! Invariant: an offset counts as present only if its page and its index could be decoded, and the last byte of its
//! segment could be read. A listing is not enough, because it also shows archived objects, which cannot be read.

use std::ops::Range;

use futures::{FutureExt, StreamExt, stream};
use tokio::time::Instant;

use crate::bucket::Result;
use crate::layout::{INDEX_SUFFIX, PartitionLocation, SEGMENT_SUFFIX};
use crate::manifest::{BucketSegment, PartitionManifest};
use crate::writer::read_page;
use crate::{Bucket, TierError};

/// Segments that are checked at the same time.
const PARALLEL_MAX: usize = 16;

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedRange {
    /// The checked offsets below it are present.
    pub end_offset: i64,
    /// Why the next offsets are not known to be present.
    pub failure: Option<UnreadableRange>,
}

/// The offsets of a segment or a page that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadableRange {
    pub offsets: Range<i64>,
    pub cause: TierError,
}

/// Checks the oldest objects first, with one or two small reads each. Begins no further one after `stop_at`.
/// `offsets` must lie within the manifest's.
pub async fn check_readable(
    bucket: &Bucket,
    location: PartitionLocation,
    manifest: &PartitionManifest,
    offsets: Range<i64>,
    stop_at: Instant,
) -> CheckedRange {
    assert!(
        manifest.start_offset <= offsets.start && offsets.end <= manifest.end_offset,
        "{offsets:?} in {}..{}",
        manifest.start_offset,
        manifest.end_offset
    );
    let overlaps =
        |part: &&BucketSegment| offsets.start < part.end_offset && part.start_offset < offsets.end;
    let failed = |part: &BucketSegment, cause| CheckedRange {
        end_offset: part.start_offset.max(offsets.start),
        failure: Some(UnreadableRange {
            offsets: part.start_offset..part.end_offset,
            cause,
        }),
    };
    let mut end_offset = offsets.start;
    // `None` stands for the manifest's own segments.
    let pages = Vec::from_iter(manifest.pages.iter().filter(overlaps).map(Some));
    'pages: for page in pages.into_iter().chain([None]) {
        let paged = match page {
            Some(page) => match read_page(bucket, location, page).await {
                Ok(segments) => Some(segments),
                Err(cause) => return failed(page, cause),
            },
            None => None,
        };
        let segments = paged.as_ref().unwrap_or(&manifest.segments).iter();
        let check = |segment| check_segment(bucket, location, segment).map(move |it| (segment, it));
        let checks = Vec::from_iter(segments.filter(overlaps).map(check));
        let mut checks = stream::iter(checks).buffered(PARALLEL_MAX);
        while let Some((segment, checked)) = checks.next().await {
            if let Err(cause) = checked {
                return failed(segment, cause);
            }
            end_offset = segment.end_offset.min(offsets.end);
            if Instant::now() >= stop_at {
                break 'pages;
            }
        }
    }
    CheckedRange {
        end_offset,
        failure: None,
    }
}

async fn check_segment(
    bucket: &Bucket,
    location: PartitionLocation,
    segment: &BucketSegment,
) -> Result<()> {
    // A manifest or a page with an empty segment cannot be decoded.
    let last_byte = segment.size_bytes - 1..segment.size_bytes;
    let key = location.object_key(&segment.name, SEGMENT_SUFFIX);
    bucket.get_range(&key, last_byte).await?;
    if segment.only_chunk().is_none() {
        let key = location.object_key(&segment.name, INDEX_SUFFIX);
        segment.decode_index(&key, &bucket.get(&key).await?.bytes)?;
    }
    Ok(())
}
