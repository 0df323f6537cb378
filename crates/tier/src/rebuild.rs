//! Makes a manifest again on an operator's request: from the segments, or without what another cluster or history has
//! appended. Each rebuild is planned first, so that the operator sees what it discards.
//!
//! Invariant: planning writes nothing, and a rebuild deletes no object. It replaces only the manifest that was read.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use chronik_types::record_batch::{HEADER_SIZE, batch_headers, crc32c};
use futures::{StreamExt, stream};

use crate::bucket::{PutCondition, Result};
use crate::layout::{INDEX_SUFFIX, PartitionLocation, SEGMENT_SUFFIX};
use crate::manifest::{BucketSegment, PartitionManifest, SegmentChunk, decode, is_of_later_format};
use crate::object::ListedObject;
use crate::writer::read_segments_above;
use crate::{Bucket, TierError};

/// Downloads at the same time.
const PARALLEL_MAX: usize = 4;
/// A segment without an index is one chunk, which exceeds `CHUNK_BYTES` only as a single batch.
const UNINDEXED_BYTES_MAX: u64 = 128 << 20;

const UNINDEXED_ABORT: &str = "it has an aborted transaction, but no index";

/// What the batches of a segment without an index show of their transactions.
#[derive(Debug, Default, PartialEq, Eq)]
struct SegmentTransactions {
    /// The producers whose transactions end after the segment.
    open: HashSet<i64>,
    has_abort: bool,
}

/// A partition's manifest as it was read.
pub struct ManifestSnapshot {
    location: PartitionLocation,
    condition: PutCondition,
    /// `None` if it is missing or damaged.
    pub manifest: Option<PartitionManifest>,
    /// All its segments, or why the manifest or one of its pages cannot be read.
    pub segments: Result<Vec<BucketSegment>>,
}

/// The log that a partition's segments make up.
#[derive(Debug, Default)]
pub struct SegmentChain {
    /// Without a gap, up to the highest offset that a readable segment has.
    pub segments: Vec<BucketSegment>,
    /// What the objects have besides, and why it cannot be used.
    pub left_out: Vec<String>,
}

impl ManifestSnapshot {
    /// Fails if the bucket does, or if a later release wrote the manifest.
    pub async fn read(bucket: &Bucket, location: PartitionLocation) -> Result<ManifestSnapshot> {
        let key = location.manifest_key();
        let (manifest, condition) = match bucket.get(&key).await {
            Ok(object) if is_of_later_format(&object.bytes) => {
                return Err(TierError::Foreign {
                    key,
                    why: "was written by a later release".to_owned(),
                });
            }
            Ok(object) => (
                PartitionManifest::decode(&key, &object.bytes),
                PutCondition::Matches(object.etag),
            ),
            Err(error @ TierError::Missing(_)) => (Err(error), PutCondition::Absent),
            Err(error) => return Err(error),
        };
        let segments = match &manifest {
            Ok(manifest) => read_segments_above(bucket, location, manifest, i64::MIN).await,
            Err(error) => Err(error.clone()),
        };
        match segments {
            Err(error) if error.is_bucket_wide() => Err(error),
            segments => Ok(ManifestSnapshot {
                location,
                condition,
                manifest: manifest.ok(),
                segments,
            }),
        }
    }

    pub fn is_missing(&self) -> bool {
        self.condition == PutCondition::Absent
    }

    /// Fails if another writer has changed the manifest since it was read.
    pub async fn overwrite_if_unchanged(
        self,
        bucket: &Bucket,
        mut manifest: PartitionManifest,
    ) -> Result<()> {
        // The sequence of a lost manifest is unknown, and no ETag may come back.
        let unused = || rand::random_range(1 << 40..1 << 52);
        manifest.sequence = self.manifest.map_or_else(unused, |old| old.sequence + 1);
        let (key, bytes) = (self.location.manifest_key(), bucket.encode(&manifest)?);
        PartitionManifest::decode(&key, &bytes)?;
        bucket
            .put_conditionally(&key, bytes, self.condition)
            .await
            .map(drop)
    }
}

/// `manifest` with those of the adjacent segments that end within `offsets`. Later uploads move them into pages.
pub fn manifest_with_segments(
    manifest: PartitionManifest,
    mut segments: Vec<BucketSegment>,
    offsets: Range<i64>,
) -> PartitionManifest {
    segments.retain(|one| offsets.start < one.end_offset && one.end_offset <= offsets.end);
    let empty = offsets.start.min(offsets.end);
    PartitionManifest {
        start_offset: segments
            .first()
            .map_or(empty, |first| first.start_offset.max(offsets.start)),
        end_offset: segments.last().map_or(empty, |last| last.end_offset),
        pages: Vec::new(),
        segments,
        ..manifest
    }
}

/// The partition's segments with their first offsets, in that order.
pub async fn list_segments(
    bucket: &Bucket,
    location: PartitionLocation,
) -> Result<Vec<(i64, ListedObject)>> {
    let listed = bucket.list(&location.prefix(), None).await?.into_iter();
    let segments = listed.filter(|one| one.key.ends_with(SEGMENT_SUFFIX));
    Ok(segments
        .filter_map(|one| Some((location.parse_key_offset(&one.key)?, one)))
        .collect())
}

/// Reads the index of each segment, or the segment if it has none. Records below `start_offset` were deleted.
pub async fn find_segment_chain(
    bucket: &Bucket,
    location: PartitionLocation,
    start_offset: i64,
) -> Result<SegmentChain> {
    let mut listed = list_segments(bucket, location).await?;
    listed.sort_by_key(|(offset, one)| (*offset, one.modified_ms));
    let read = |(offset, one): (i64, ListedObject)| async move {
        (
            offset,
            inspect_segment(bucket, location, offset, &one).await,
        )
    };
    let mut inspected = stream::iter(listed).map(read).buffered(PARALLEL_MAX);
    let (mut readable, mut unreadable, mut transactions) = (Vec::new(), Vec::new(), HashMap::new());
    while let Some((offset, outcome)) = inspected.next().await {
        match outcome {
            Ok((segment, _)) if segment.end_offset <= start_offset => {}
            Ok((segment, scanned)) => {
                transactions.insert(segment.name.clone(), scanned);
                readable.push(segment);
            }
            Err(error) if error.is_bucket_wide() => return Err(error),
            Err(error) => unreadable.push((offset, error)),
        }
    }
    let (segments, is_undecided) = loop {
        let segments = longest_chain(&readable);
        let (unusable, is_undecided) =
            find_unusable_segments(bucket, location, &segments, &transactions).await?;
        if unusable.is_empty() {
            break (segments, is_undecided);
        }
        for (at, why) in unusable {
            readable.retain(|one| one.name != segments[at].name);
            unreadable.push((segments[at].start_offset, why));
        }
    };
    let start = segments
        .first()
        .map_or(i64::MAX, |first| first.start_offset);
    let end = segments.last().map_or(0, |last| last.end_offset);
    let is_outside = |offset: i64| offset.max(start_offset) < start || end <= offset;
    unreadable.retain(|(offset, _)| is_outside(*offset));
    let mut left_out: Vec<String> = unreadable
        .iter()
        .map(|(_, error)| error.to_string())
        .collect();
    if let Some(first) = readable
        .first()
        .filter(|first| is_outside(first.start_offset))
    {
        left_out.push(format!(
            "offsets {} to {} lie before or in a gap",
            first.start_offset,
            start - 1
        ));
    }
    if is_undecided && unreadable.iter().any(|(offset, _)| end <= *offset) {
        left_out.push(
            "the marker of a transaction may be in a lost segment, so its records count as committed"
                .to_owned(),
        );
    }
    Ok(SegmentChain { segments, left_out })
}

/// The adjacent segments that end highest and reach back furthest. The others are remains of interrupted uploads.
/// `segments` is sorted by offset and age. Of two equal ones, that with an index wins, and then the newer.
fn longest_chain(segments: &[BucketSegment]) -> Vec<BucketSegment> {
    // By end offset: where the best chain to there starts, and its last segment.
    let mut best: BTreeMap<i64, (i64, &BucketSegment)> = BTreeMap::new();
    for segment in segments {
        let start = best
            .get(&segment.start_offset)
            .map_or(segment.start_offset, |(start, _)| *start);
        let known = best.entry(segment.end_offset).or_insert((start, segment));
        if (start, segment.crc32c.is_some()) <= (known.0, known.1.crc32c.is_some()) {
            *known = (start, segment);
        }
    }
    let backwards = std::iter::successors(best.values().next_back(), |(_, one)| {
        best.get(&one.start_offset)
    });
    let mut chain: Vec<BucketSegment> = backwards.map(|(_, one)| (*one).clone()).collect();
    chain.reverse();
    chain
}

/// Reads the markers of open transactions in the segments that follow them. Returns the positions of the adjacent
/// `segments` that have lost the index with an aborted transaction, or that cannot be searched for markers. Also
/// returns whether a marker was not found. `transactions` is by the segments' names.
async fn find_unusable_segments(
    bucket: &Bucket,
    location: PartitionLocation,
    segments: &[BucketSegment],
    transactions: &HashMap<String, SegmentTransactions>,
) -> Result<(BTreeMap<usize, TierError>, bool)> {
    let unindexed = |at: usize| {
        let key = location.object_key(&segments[at].name, SEGMENT_SUFFIX);
        (at, TierError::damaged(&key, UNINDEXED_ABORT))
    };
    // For each producer that waits for a marker, the positions of the segments with its records.
    let mut waiting: HashMap<i64, Vec<usize>> = HashMap::new();
    let mut unusable = BTreeMap::new();
    for (at, segment) in segments.iter().enumerate() {
        match resolve_open_transactions(bucket, location, segment, &mut waiting).await {
            Ok(aborted) => unusable.extend(aborted.into_iter().map(unindexed)),
            Err(error) if error.is_bucket_wide() => return Err(error),
            Err(error) => {
                unusable.insert(at, error);
                waiting.clear();
            }
        }
        let own = &transactions[&segment.name];
        unusable.extend(own.has_abort.then(|| unindexed(at)));
        for producer_id in &own.open {
            waiting.entry(*producer_id).or_default().push(at);
        }
    }
    Ok((unusable, !waiting.is_empty()))
}

/// Removes the producers from `waiting` whose markers are in the segment. Returns the values of those that aborted.
async fn resolve_open_transactions(
    bucket: &Bucket,
    location: PartitionLocation,
    segment: &BucketSegment,
    waiting: &mut HashMap<i64, Vec<usize>>,
) -> Result<Vec<usize>> {
    let mut aborted = Vec::new();
    if waiting.is_empty() {
        return Ok(aborted);
    }
    let [key, index_key] =
        [SEGMENT_SUFFIX, INDEX_SUFFIX].map(|suffix| location.object_key(&segment.name, suffix));
    let chunks = match segment.only_chunk() {
        Some(only) => vec![only],
        None => segment.decode_index(&index_key, &bucket.get(&index_key).await?.bytes)?,
    };
    for chunk in chunks {
        let range = chunk.position..chunk.position + u64::from(chunk.size_bytes);
        let bytes = bucket.get_range(&key, range).await?;
        if crc32c(&bytes) != chunk.crc32c {
            return Err(TierError::damaged(&key, "a chunk has a wrong checksum"));
        }
        for batch in batch_headers(&bytes) {
            let (at, header) = batch.map_err(|error| TierError::damaged(&key, error))?;
            if header.is_control()
                && let Some(earlier) = waiting.remove(&header.producer_id.0)
                && !is_commit_marker(&bytes[at..at + header.size_bytes()])
            {
                aborted.extend(earlier);
            }
        }
        if waiting.is_empty() {
            break;
        }
    }
    Ok(aborted)
}

async fn inspect_segment(
    bucket: &Bucket,
    location: PartitionLocation,
    start_offset: i64,
    listed: &ListedObject,
) -> Result<(BucketSegment, SegmentTransactions)> {
    let name = &listed.key[location.prefix().len()..listed.key.len() - SEGMENT_SUFFIX.len()];
    let mut segment = BucketSegment {
        name: name.to_owned(),
        start_offset,
        end_offset: start_offset,
        size_bytes: listed.size_bytes,
        max_timestamp: -1,
        ..BucketSegment::default()
    };
    let (index_key, mut transactions) = (
        location.object_key(name, INDEX_SUFFIX),
        SegmentTransactions::default(),
    );
    match bucket.get(&index_key).await {
        Ok(index) => {
            for chunk in decode::<Vec<SegmentChunk>>(&index_key, &index.bytes)? {
                segment.end_offset = chunk.end_offset;
                segment.max_timestamp = segment.max_timestamp.max(chunk.max_timestamp);
            }
            segment.decode_index(&index_key, &index.bytes)?;
        }
        Err(TierError::Missing(_)) if (1..=UNINDEXED_BYTES_MAX).contains(&listed.size_bytes) => {
            let bytes = bucket.get_range(&listed.key, 0..listed.size_bytes).await?;
            transactions = scan_unindexed_segment(&mut segment, &bytes)
                .map_err(|why| TierError::damaged(&listed.key, why))?;
        }
        Err(error) => return Err(error),
    }
    if segment.end_offset <= start_offset {
        return Err(TierError::damaged(&listed.key, "it has no records"));
    }
    segment.newest_ms = if segment.max_timestamp < 0 {
        listed.modified_ms
    } else {
        segment.max_timestamp
    };
    Ok((segment, transactions))
}

/// Completes a segment without an index from its batches.
fn scan_unindexed_segment(
    segment: &mut BucketSegment,
    bytes: &[u8],
) -> std::result::Result<SegmentTransactions, String> {
    let (mut open, mut has_abort) = (HashSet::new(), false);
    for batch in batch_headers(bytes) {
        let (at, header) = batch.map_err(|error| error.to_string())?;
        let batch = &bytes[at..at + header.size_bytes()];
        header
            .verify_crc(batch)
            .map_err(|error| error.to_string())?;
        // The checksum does not cover the offset. The first batch may begin below the segment.
        let end = header
            .base_offset
            .0
            .checked_add(i64::from(header.last_offset_delta) + 1);
        let follows = at == 0 || segment.end_offset <= header.base_offset.0;
        segment.end_offset = end.filter(|_| follows).ok_or("its offsets do not rise")?;
        segment.max_timestamp = segment.max_timestamp.max(header.max_timestamp);
        if header.is_control() {
            has_abort |= open.remove(&header.producer_id.0) && !is_commit_marker(batch);
        } else if header.is_transactional() {
            open.insert(header.producer_id.0);
        }
    }
    segment.crc32c = Some(crc32c(bytes));
    Ok(SegmentTransactions { open, has_abort })
}

/// A marker is one record. Five fields of one byte come before its key, which is a version and a type.
fn is_commit_marker(marker: &[u8]) -> bool {
    marker.get(HEADER_SIZE + 7..HEADER_SIZE + 9) == Some(&[0, 1])
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::BucketConfig;
    use crate::writer::{ChunkBatches, PartitionWriter};

    fn batch(offset: i64, attributes: u8, body: &[u8]) -> Bytes {
        let mut bytes = [&[0; HEADER_SIZE], body].concat();
        let length = bytes.len() as i32 - 12;
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        (bytes[16], bytes[22]) = (2, attributes);
        bytes[35..43].copy_from_slice(&offset.to_be_bytes());
        let crc = crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes.into()
    }

    async fn upload(writer: &PartitionWriter, chunk_count: usize) -> BucketSegment {
        upload_batches(writer, &vec![(0, &b"record"[..]); chunk_count]).await
    }

    /// Each batch is a chunk, and is given by its attributes and its records.
    async fn upload_batches(writer: &PartitionWriter, chunks: &[(u8, &[u8])]) -> BucketSegment {
        let mut upload = writer.begin_upload();
        for (attributes, body) in chunks {
            let at = upload.end_offset();
            let batches = vec![batch(at, *attributes, body)];
            upload.add_chunk(ChunkBatches {
                batches,
                end_offset: at + 1,
                max_timestamp: at,
                aborted: Vec::new(),
            });
        }
        upload.finish(0).await.unwrap()
    }

    async fn open(folder: &tempfile::TempDir) -> (Bucket, PartitionWriter) {
        let url = Some(format!("file://{}", folder.path().display()));
        let config = BucketConfig {
            url,
            ..BucketConfig::default()
        };
        let bucket = Bucket::open(&config, Default::default(), Default::default())
            .unwrap()
            .unwrap();
        let writer = PartitionWriter::open(
            bucket.clone(),
            PartitionLocation::default(),
            PartitionManifest::default(),
        );
        (bucket, writer.await.unwrap())
    }

    #[tokio::test]
    async fn a_segment_without_an_index_is_left_out_if_a_later_one_aborts_its_transaction() {
        for (kind, first_kept) in [(1, 0), (0, 1)] {
            let folder = tempfile::tempdir().unwrap();
            let (bucket, mut writer) = open(&folder).await;
            let (plain, transactional) = ((0, &b"record"[..]), (0x10, &b"record"[..]));
            let marker = [32, 0, 0, 0, 8, 0, 0, 0, kind];
            let mut segments = Vec::new();
            for chunks in [&[transactional][..], &[plain], &[plain, (0x30, &marker)]] {
                segments.push(upload_batches(&writer, chunks).await);
                let last = segments[segments.len() - 1].clone();
                writer.commit_segment(last).await.unwrap();
            }
            let found = find_segment_chain(&bucket, PartitionLocation::default(), 0)
                .await
                .unwrap();
            assert_eq!(found.segments, segments[first_kept..]);
            let is_named = found.left_out.concat().contains(UNINDEXED_ABORT);
            assert_eq!(is_named, first_kept > 0, "{found:?}");
        }
    }

    #[tokio::test]
    async fn segments_give_the_lost_manifest_and_a_gap_is_named() {
        let (folder, location) = (tempfile::tempdir().unwrap(), PartitionLocation::default());
        let (bucket, mut writer) = open(&folder).await;
        for chunk_count in [1, 3].repeat(5) {
            // The remains of an interrupted upload.
            upload(&writer, 2).await;
            let segment = upload(&writer, chunk_count).await;
            writer.commit_segment(segment).await.unwrap();
        }
        let read = async || ManifestSnapshot::read(&bucket, location).await.unwrap();
        let before = read().await.segments.unwrap();
        bucket
            .put(&location.manifest_key(), "{".into())
            .await
            .unwrap();
        let (damaged, outdated) = (read().await, read().await);
        let found = find_segment_chain(&bucket, location, 0).await.unwrap();
        assert!(found.left_out.is_empty(), "{found:?}");
        let rebuilt =
            manifest_with_segments(PartitionManifest::default(), found.segments, 0..i64::MAX);
        damaged
            .overwrite_if_unchanged(&bucket, rebuilt)
            .await
            .unwrap();
        assert!(
            outdated
                .overwrite_if_unchanged(&bucket, PartitionManifest::default())
                .await
                .is_err()
        );
        assert_eq!(read().await.segments.unwrap(), before);

        bucket
            .put(
                &location.object_key(&before[2].name, SEGMENT_SUFFIX),
                "bad".into(),
            )
            .await
            .unwrap();
        let found = find_segment_chain(&bucket, location, 0).await.unwrap();
        assert_eq!(found.segments, before[3..]);
        assert_eq!(found.left_out[1], "offsets 0 to 4 lie before or in a gap");
        assert!(
            find_segment_chain(&bucket, location, 5)
                .await
                .unwrap()
                .left_out
                .is_empty()
        );
    }

    #[tokio::test]
    async fn an_aborted_transaction_is_not_taken_without_its_indexes() {
        let (folder, location) = (tempfile::tempdir().unwrap(), PartitionLocation::default());
        let (bucket, mut writer) = open(&folder).await;
        let (plain, transactional) = ((0, &b"record"[..]), (0x10, &b"record"[..]));
        let abort = (0x30, &[32, 0, 0, 0, 8, 0, 0, 0, 0][..]);
        let mut segments = Vec::new();
        for chunks in [
            &[plain][..],
            &[transactional],
            &[transactional],
            &[transactional, abort],
        ] {
            let segment = upload_batches(&writer, chunks).await;
            segments.push(segment.clone());
            writer.commit_segment(segment).await.unwrap();
        }
        let last = &segments[3].name;
        bucket
            .delete(vec![location.object_key(last, INDEX_SUFFIX)])
            .await
            .unwrap();
        let found = find_segment_chain(&bucket, location, 0).await.unwrap();
        assert_eq!(found.segments, segments[..1]);

        // With its segment, the marker is lost.
        let key = location.object_key(last, SEGMENT_SUFFIX);
        bucket.put(&key, "bad".into()).await.unwrap();
        let found = find_segment_chain(&bucket, location, 0).await.unwrap();
        assert_eq!(found.segments, segments[..3]);
        assert!(
            found.left_out[1].contains("count as committed"),
            "{found:?}"
        );
    }
}
