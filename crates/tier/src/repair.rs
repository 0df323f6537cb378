//! Repairs of a manifest on an operator's request: rebuilding it from the segments, and cutting off what another
//! cluster or history has appended. Each is planned first, so that the operator sees what it gives up.
//!
//! Invariant: planning writes nothing, and a repair deletes no object. It replaces only the manifest that was read.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use chronik_types::record_batch::{HEADER_SIZE, batches, crc32c};
use futures::{StreamExt, stream};

use crate::bucket::{Condition, Result};
use crate::layout::{INDEX, Place, SEGMENT};
use crate::manifest::{Chunk, Manifest, Segment, decode, is_of_later_format};
use crate::object::Listed;
use crate::writer::segments_above;
use crate::{Bucket, TierError};

/// Downloads at the same time.
const PARALLEL_MAX: usize = 4;
/// A segment without an index is one chunk, which exceeds `CHUNK_BYTES` only as a single batch.
const UNINDEXED_BYTES_MAX: u64 = 128 << 20;

const UNINDEXED_ABORT: &str = "it has an aborted transaction, but no index";

/// What the batches of a segment without an index show of their transactions.
#[derive(Debug, Default, PartialEq, Eq)]
struct Transactions {
    /// The producers whose transactions end after the segment.
    open: HashSet<i64>,
    has_abort: bool,
}

/// A partition's manifest as it was read.
pub struct Present {
    place: Place,
    condition: Condition,
    /// None: it is missing or damaged.
    pub manifest: Option<Manifest>,
    /// All its segments, or why the manifest or one of its pages cannot be read.
    pub segments: Result<Vec<Segment>>,
}

/// The log that a partition's segments make up.
#[derive(Debug, Default)]
pub struct Chain {
    /// Without a gap, up to the highest offset that a readable segment has.
    pub segments: Vec<Segment>,
    /// What the objects have besides, and why it cannot be used.
    pub left_out: Vec<String>,
}

impl Present {
    /// Fails if the bucket does, or if a later release wrote the manifest.
    pub async fn read(bucket: &Bucket, place: Place) -> Result<Present> {
        let key = place.manifest();
        let (manifest, condition) = match bucket.get(&key).await {
            Ok(object) if is_of_later_format(&object.bytes) => {
                return Err(TierError::Foreign {
                    key,
                    why: "was written by a later release".to_owned(),
                });
            }
            Ok(object) => (
                Manifest::decode(&key, &object.bytes),
                Condition::Matches(object.etag),
            ),
            Err(error @ TierError::Missing(_)) => (Err(error), Condition::Absent),
            Err(error) => return Err(error),
        };
        let segments = match &manifest {
            Ok(manifest) => segments_above(bucket, place, manifest, i64::MIN).await,
            Err(error) => Err(error.clone()),
        };
        match segments {
            Err(error) if error.is_of_bucket() => Err(error),
            segments => Ok(Present {
                place,
                condition,
                manifest: manifest.ok(),
                segments,
            }),
        }
    }

    pub fn is_missing(&self) -> bool {
        self.condition == Condition::Absent
    }

    /// Fails if another writer has changed the manifest since it was read.
    pub async fn replace(self, bucket: &Bucket, mut manifest: Manifest) -> Result<()> {
        // The sequence of a lost manifest is unknown, and no ETag may come back.
        let unused = || rand::random_range(1 << 40..1 << 52);
        manifest.sequence = self.manifest.map_or_else(unused, |old| old.sequence + 1);
        let (key, bytes) = (self.place.manifest(), bucket.encode(&manifest)?);
        Manifest::decode(&key, &bytes)?;
        bucket.put_if(&key, bytes, self.condition).await.map(drop)
    }
}

/// `manifest` with those of the adjacent segments that end within `offsets`. Later uploads move them into pages.
pub fn with_segments(
    manifest: Manifest,
    mut segments: Vec<Segment>,
    offsets: Range<i64>,
) -> Manifest {
    segments.retain(|one| offsets.start < one.end_offset && one.end_offset <= offsets.end);
    let empty = offsets.start.min(offsets.end);
    Manifest {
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
pub async fn list_segments(bucket: &Bucket, place: Place) -> Result<Vec<(i64, Listed)>> {
    let listed = bucket.list(&place.prefix(), None).await?.into_iter();
    let segments = listed.filter(|one| one.key.ends_with(SEGMENT));
    Ok(segments
        .filter_map(|one| Some((place.offset_of(&one.key)?, one)))
        .collect())
}

/// Reads the index of each segment, or the segment if it has none. Records below `start_offset` were deleted.
pub async fn chain(bucket: &Bucket, place: Place, start_offset: i64) -> Result<Chain> {
    let mut listed = list_segments(bucket, place).await?;
    listed.sort_by_key(|(offset, one)| (*offset, one.modified_ms));
    let read = |(offset, one): (i64, Listed)| async move {
        (offset, inspect(bucket, place, offset, &one).await)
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
            Err(error) if error.is_of_bucket() => return Err(error),
            Err(error) => unreadable.push((offset, error)),
        }
    }
    let (segments, is_undecided) = loop {
        let segments = longest(&readable);
        let (unusable, is_undecided) = judge(bucket, place, &segments, &transactions).await?;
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
    Ok(Chain { segments, left_out })
}

/// The adjacent segments that end highest and reach back furthest. The others are remains of interrupted uploads.
/// `segments` is sorted by offset and age. Of two equal ones, that with an index wins, and then the newer.
fn longest(segments: &[Segment]) -> Vec<Segment> {
    // By end offset: where the best chain to there starts, and its last segment.
    let mut best: BTreeMap<i64, (i64, &Segment)> = BTreeMap::new();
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
    let mut chain: Vec<Segment> = backwards.map(|(_, one)| (*one).clone()).collect();
    chain.reverse();
    chain
}

/// Reads the markers of open transactions in the segments that follow them. Returns the positions of the adjacent
/// `segments` that have lost the index with an aborted transaction, or that cannot be searched for markers. Also
/// returns whether a marker was not found. `transactions` is by the segments' names.
async fn judge(
    bucket: &Bucket,
    place: Place,
    segments: &[Segment],
    transactions: &HashMap<String, Transactions>,
) -> Result<(BTreeMap<usize, TierError>, bool)> {
    let unindexed = |at: usize| {
        let key = place.key(&segments[at].name, SEGMENT);
        (at, TierError::damaged(&key, UNINDEXED_ABORT))
    };
    // For each producer that waits for a marker, the positions of the segments with its records.
    let mut waiting: HashMap<i64, Vec<usize>> = HashMap::new();
    let mut unusable = BTreeMap::new();
    for (at, segment) in segments.iter().enumerate() {
        match find_markers(bucket, place, segment, &mut waiting).await {
            Ok(aborted) => unusable.extend(aborted.into_iter().map(unindexed)),
            Err(error) if error.is_of_bucket() => return Err(error),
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
async fn find_markers(
    bucket: &Bucket,
    place: Place,
    segment: &Segment,
    waiting: &mut HashMap<i64, Vec<usize>>,
) -> Result<Vec<usize>> {
    let mut aborted = Vec::new();
    if waiting.is_empty() {
        return Ok(aborted);
    }
    let [key, index_key] = [SEGMENT, INDEX].map(|suffix| place.key(&segment.name, suffix));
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
        for batch in batches(&bytes) {
            let (at, header) = batch.map_err(|error| TierError::damaged(&key, error))?;
            if header.is_control()
                && let Some(earlier) = waiting.remove(&header.producer_id.0)
                && !is_commit(&bytes[at..at + header.size_bytes()])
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

async fn inspect(
    bucket: &Bucket,
    place: Place,
    start_offset: i64,
    listed: &Listed,
) -> Result<(Segment, Transactions)> {
    let name = &listed.key[place.prefix().len()..listed.key.len() - SEGMENT.len()];
    let mut segment = Segment {
        name: name.to_owned(),
        start_offset,
        end_offset: start_offset,
        size_bytes: listed.size_bytes,
        max_timestamp: -1,
        ..Segment::default()
    };
    let (index_key, mut transactions) = (place.key(name, INDEX), Transactions::default());
    match bucket.get(&index_key).await {
        Ok(index) => {
            for chunk in decode::<Vec<Chunk>>(&index_key, &index.bytes)? {
                segment.end_offset = chunk.end_offset;
                segment.max_timestamp = segment.max_timestamp.max(chunk.max_timestamp);
            }
            segment.decode_index(&index_key, &index.bytes)?;
        }
        Err(TierError::Missing(_)) if (1..=UNINDEXED_BYTES_MAX).contains(&listed.size_bytes) => {
            let bytes = bucket.get_range(&listed.key, 0..listed.size_bytes).await?;
            transactions =
                scan(&mut segment, &bytes).map_err(|why| TierError::damaged(&listed.key, why))?;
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
fn scan(segment: &mut Segment, bytes: &[u8]) -> std::result::Result<Transactions, String> {
    let (mut open, mut has_abort) = (HashSet::new(), false);
    for batch in batches(bytes) {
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
            has_abort |= open.remove(&header.producer_id.0) && !is_commit(batch);
        } else if header.is_transactional() {
            open.insert(header.producer_id.0);
        }
    }
    segment.crc32c = Some(crc32c(bytes));
    Ok(Transactions { open, has_abort })
}

/// A marker is one record. Five fields of one byte come before its key, which is a version and a type.
fn is_commit(marker: &[u8]) -> bool {
    marker.get(HEADER_SIZE + 7..HEADER_SIZE + 9) == Some(&[0, 1])
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::BucketConfig;
    use crate::writer::{Batches, Writer};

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

    async fn upload(writer: &Writer, chunk_count: usize) -> Segment {
        upload_batches(writer, &vec![(0, &b"record"[..]); chunk_count]).await
    }

    /// Each batch is a chunk, and is given by its attributes and its records.
    async fn upload_batches(writer: &Writer, chunks: &[(u8, &[u8])]) -> Segment {
        let mut upload = writer.upload();
        for (attributes, body) in chunks {
            let at = upload.end_offset();
            let batches = vec![batch(at, *attributes, body)];
            upload.add(Batches {
                batches,
                end_offset: at + 1,
                max_timestamp: at,
                aborted: Vec::new(),
            });
        }
        upload.finish(0).await.unwrap()
    }

    async fn open(folder: &tempfile::TempDir) -> (Bucket, Writer) {
        let url = Some(format!("file://{}", folder.path().display()));
        let config = BucketConfig {
            url,
            ..BucketConfig::default()
        };
        let bucket = Bucket::open(&config, Default::default(), Default::default())
            .unwrap()
            .unwrap();
        let writer = Writer::open(bucket.clone(), Place::default(), Manifest::default());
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
                writer.append(last).await.unwrap();
            }
            let found = chain(&bucket, Place::default(), 0).await.unwrap();
            assert_eq!(found.segments, segments[first_kept..]);
            let is_named = found.left_out.concat().contains(UNINDEXED_ABORT);
            assert_eq!(is_named, first_kept > 0, "{found:?}");
        }
    }

    #[tokio::test]
    async fn segments_give_the_lost_manifest_and_a_gap_is_named() {
        let (folder, place) = (tempfile::tempdir().unwrap(), Place::default());
        let (bucket, mut writer) = open(&folder).await;
        for chunk_count in [1, 3].repeat(5) {
            // The remains of an interrupted upload.
            upload(&writer, 2).await;
            let segment = upload(&writer, chunk_count).await;
            writer.append(segment).await.unwrap();
        }
        let read = async || Present::read(&bucket, place).await.unwrap();
        let before = read().await.segments.unwrap();
        bucket.put(&place.manifest(), "{".into()).await.unwrap();
        let (damaged, outdated) = (read().await, read().await);
        let found = chain(&bucket, place, 0).await.unwrap();
        assert!(found.left_out.is_empty(), "{found:?}");
        let rebuilt = with_segments(Manifest::default(), found.segments, 0..i64::MAX);
        damaged.replace(&bucket, rebuilt).await.unwrap();
        assert!(
            outdated
                .replace(&bucket, Manifest::default())
                .await
                .is_err()
        );
        assert_eq!(read().await.segments.unwrap(), before);

        bucket
            .put(&place.key(&before[2].name, SEGMENT), "bad".into())
            .await
            .unwrap();
        let found = chain(&bucket, place, 0).await.unwrap();
        assert_eq!(found.segments, before[3..]);
        assert_eq!(found.left_out[1], "offsets 0 to 4 lie before or in a gap");
        assert!(chain(&bucket, place, 5).await.unwrap().left_out.is_empty());
    }

    #[tokio::test]
    async fn an_aborted_transaction_is_not_taken_without_its_indexes() {
        let (folder, place) = (tempfile::tempdir().unwrap(), Place::default());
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
            writer.append(segment).await.unwrap();
        }
        let last = &segments[3].name;
        bucket.delete(vec![place.key(last, INDEX)]).await.unwrap();
        let found = chain(&bucket, place, 0).await.unwrap();
        assert_eq!(found.segments, segments[..1]);

        // With its segment, the marker is lost.
        let key = place.key(last, SEGMENT);
        bucket.put(&key, "bad".into()).await.unwrap();
        let found = chain(&bucket, place, 0).await.unwrap();
        assert_eq!(found.segments, segments[..3]);
        assert!(
            found.left_out[1].contains("count as committed"),
            "{found:?}"
        );
    }
}
