//! Tests of writers and readers over a folder. `tests/tests/it/tier` has those with a real S3 server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_fuzz::{Counted, Random, Subject, check};
use chronik_types::cluster_level::{ClusterLevel, RecordedLevel};
use chronik_types::record_batch::{BatchHeader, HEADER_SIZE, crc32c};
use futures::FutureExt;

use crate::bucket::memory::{MemoryBucket, RequestFate, RequestKind};
use crate::layout::{INDEX_SUFFIX, PartitionLocation, SEGMENT_SUFFIX, new_tagged_object_name};
use crate::manifest::{BucketSegment, PartitionManifest, SegmentChunk, encode};
use crate::object::PART_BYTES;
use crate::reader::{BucketReader, TieredPartition};
use crate::writer::{ChunkBatches, PartitionWriter};
use crate::{Bucket, BucketConfig, TierError, inventory};

#[global_allocator]
static ALLOCATOR: Counted = Counted;

const TRANSACTIONAL: u8 = 0x10;
const MARKER: u8 = 0x30;

struct Scene {
    folder: tempfile::TempDir,
    bucket: Bucket,
    location: PartitionLocation,
}

/// One offset, whose timestamp is ten times the offset. The tier does not look at records.
fn batch(offset: i64, size_bytes: usize, attributes: u8) -> Bytes {
    let mut bytes = vec![0; HEADER_SIZE + size_bytes];
    let length = bytes.len() as i32 - 12;
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    (bytes[15], bytes[16], bytes[22], bytes[50]) = (3, 2, attributes, 7);
    bytes[35..43].copy_from_slice(&(offset * 10).to_be_bytes());
    bytes.into()
}

fn offsets(batches: &[Bytes]) -> Vec<i64> {
    batches
        .iter()
        .map(|batch| BatchHeader::parse(batch).unwrap().base_offset.0)
        .collect()
}

/// A segment of chunks with two batches each.
async fn upload(writer: &PartitionWriter, chunk_count: i64, batch_bytes: usize) -> BucketSegment {
    let mut upload = writer.begin_upload();
    upload.allow_more_parallel_parts(1);
    for _ in 0..chunk_count {
        let at = upload.end_offset();
        let batches = vec![batch(at, batch_bytes, 0), batch(at + 1, batch_bytes, 0)];
        upload.add_chunk(ChunkBatches {
            batches,
            end_offset: at + 2,
            max_timestamp: (at + 1) * 10,
            aborted: Vec::new(),
        });
        upload.send_full_parts().await.unwrap();
    }
    upload.finish(0).await.unwrap()
}

async fn append(writer: &mut PartitionWriter, chunk_count: i64) {
    let segment = upload(writer, chunk_count, 10).await;
    writer.commit_segment(segment).await.unwrap();
}

impl Scene {
    fn new() -> Scene {
        let folder = tempfile::tempdir().unwrap();
        let config = BucketConfig {
            url: Some(format!("file://{}", folder.path().display())),
            ..BucketConfig::default()
        };
        Scene {
            bucket: Bucket::open(&config, Default::default(), Default::default())
                .unwrap()
                .unwrap(),
            folder,
            location: PartitionLocation::default(),
        }
    }

    async fn open(
        &self,
        change: impl FnOnce(&mut PartitionManifest),
    ) -> Result<PartitionWriter, TierError> {
        let mut own = PartitionManifest {
            cluster_id: "ours".to_owned(),
            log_id: 1,
            leader_epoch: 5,
            ..PartitionManifest::default()
        };
        change(&mut own);
        PartitionWriter::open(self.bucket.clone(), self.location, own).await
    }

    async fn writer(&self) -> PartitionWriter {
        self.open(|_| {}).await.unwrap()
    }

    fn reader(&self) -> Arc<BucketReader> {
        BucketReader::new(self.bucket.clone(), 64 << 20)
    }

    fn source(&self, end_offset: i64) -> TieredPartition {
        TieredPartition {
            location: self.location,
            log_id: 1,
            end_offset,
            foreign_end_offset: 0,
        }
    }

    async fn read_all(&self, reader: &Arc<BucketReader>, mut from: i64, end: i64) -> Vec<i64> {
        let mut all = Vec::new();
        while from < end {
            all.extend(offsets(
                &reader
                    .read(self.source(end), from, 1)
                    .await
                    .unwrap()
                    .unwrap()
                    .batches,
            ));
            from = all.last().unwrap() + 1;
        }
        all
    }

    /// The numbers of problems and of orphans.
    async fn check(&self) -> (usize, usize) {
        let checked = inventory::check_partition(&self.bucket, self.location)
            .await
            .unwrap();
        (checked.problems.len(), checked.orphans.len())
    }

    fn gets(&self) -> u64 {
        self.bucket
            .request_counters()
            .get_or_create(&[("kind", "get"), ("outcome", "ok")])
            .get()
    }
}

#[tokio::test]
async fn every_offset_and_time_is_found_through_pages_while_the_start_moves() {
    let scene = Scene::new();
    let (mut writer, old_reader) = (scene.writer().await, scene.reader());
    for number in 0..17 {
        append(&mut writer, 1 + number % 2).await;
    }
    assert_eq!(
        (writer.manifest().pages.len(), writer.manifest().end_offset),
        (3, 50)
    );
    assert!(
        old_reader
            .read(scene.source(50), 49, 1)
            .await
            .unwrap()
            .is_some()
    );
    for start in [1, 7, 12, 37] {
        writer.raise_start_offset(start).await.unwrap();
        let reader = scene.reader();
        assert_eq!(
            scene.read_all(&reader, start, 50).await,
            (start..50).collect::<Vec<_>>()
        );
        assert!(
            reader
                .read(scene.source(50), start - 1, 1)
                .await
                .unwrap()
                .is_none()
        );
        let found = reader
            .find_by_timestamp(scene.source(50), start, 401)
            .await
            .unwrap();
        assert_eq!(offsets(&found.unwrap()), [40, 41]);
        assert_eq!(scene.check().await, (0, 0), "{start}");
    }
    assert!(
        old_reader
            .read(scene.source(50), 3, 1)
            .await
            .unwrap()
            .is_none()
    );
    writer.raise_start_offset(60).await.unwrap();
    append(&mut writer, 1).await;
    assert_eq!(scene.read_all(&scene.reader(), 60, 62).await, [60, 61]);
    assert_eq!(scene.bucket.list("topics/", None).await.unwrap().len(), 2);
}

#[tokio::test]
async fn of_two_writers_one_fails_and_its_upload_is_cleaned_away() {
    let scene = Scene::new();
    let (mut old, mut new) = (
        scene.writer().await,
        scene.open(|own| own.leader_epoch = 6).await.unwrap(),
    );
    let late = upload(&old, 2, 10).await;
    append(&mut new, 1).await;
    assert_eq!(
        old.commit_segment(late).await,
        Err(TierError::Replaced(scene.location.manifest_key()))
    );
    assert!(matches!(
        scene.open(|_| {}).await,
        Err(TierError::Foreign { .. })
    ));
    assert_eq!(
        (new.delete_unreferenced(0).await, scene.check().await),
        (Ok(0), (0, 2))
    );
    assert_eq!(
        (new.delete_unreferenced(i64::MAX).await, scene.check().await),
        (Ok(2), (0, 0))
    );
}

#[tokio::test]
async fn an_upload_that_a_replaced_leader_cleans_away_is_never_named() {
    let scene = Scene::new();
    let (mut old, mut new) = (
        scene.writer().await,
        scene.open(|own| own.leader_epoch = 6).await.unwrap(),
    );
    let segment = upload(&new, 1, 10).await;
    assert_eq!(old.delete_unreferenced(i64::MAX).await, Ok(1));
    assert!(new.commit_segment(segment).await.is_err());
    assert_eq!(scene.check().await, (0, 0));
}

#[tokio::test]
async fn a_manifest_that_is_lost_or_foreign_stops_the_writer_and_the_purge() {
    let scene = Scene::new();
    assert!(matches!(
        scene.open(|own| own.end_offset = 2).await,
        Err(TierError::Missing(_))
    ));
    let mut writer = scene.writer().await;
    append(&mut writer, 1).await;
    assert!(scene.open(|own| own.log_id = 2).await.is_err());
    let taken = PartitionWriter::take_over(scene.bucket.clone(), scene.location, "theirs", "t")
        .await
        .unwrap();
    assert_eq!((taken.log_id, taken.end_offset), (1, 2));
    assert!(writer.raise_start_offset(2).await.is_err() && scene.open(|_| {}).await.is_err());
    for (cluster_id, had_objects) in [("ours", false), ("theirs", true), ("theirs", false)] {
        assert_eq!(
            inventory::purge_deleted_topic(&scene.bucket, scene.location.topic_id, cluster_id)
                .await,
            Ok(had_objects)
        );
    }
    assert_eq!(inventory::list_topics(&scene.bucket).await, Ok(vec![]));
}

#[tokio::test]
async fn a_topic_is_either_purged_or_taken_over() {
    let scene = Scene::new();
    let (bucket, location) = (&scene.bucket, scene.location);
    append(&mut scene.writer().await, 1).await;
    assert_eq!(
        PartitionWriter::mark_deleted(bucket, location, "ours").await,
        Ok(true)
    );
    let taken = PartitionWriter::take_over(bucket.clone(), location, "theirs", "t").await;
    assert!(matches!(taken, Err(TierError::Foreign { .. })), "{taken:?}");

    // Its owner is unknown.
    bucket
        .put(&location.manifest_key(), "{".into())
        .await
        .unwrap();
    let purged = inventory::purge_deleted_topic(bucket, location.topic_id, "ours").await;
    assert!(
        matches!(purged, Err(TierError::Damaged { .. })),
        "{purged:?}"
    );
    assert_eq!(
        bucket.list(&location.prefix(), None).await.unwrap().len(),
        2
    );
}

#[tokio::test]
async fn a_large_segment_goes_in_parts_and_readers_share_bounded_downloads() {
    let scene = Scene::new();
    let mut writer = scene.writer().await;
    let segment = upload(&writer, 10, PART_BYTES / 8).await;
    writer.commit_segment(segment).await.unwrap();
    let (reader, before) = (scene.reader(), scene.gets());
    assert!(reader.read(scene.source(20), 0, 1).now_or_never().is_none());
    let (one, other) = tokio::join!(
        scene.read_all(&reader, 0, 20),
        scene.read_all(&reader, 0, 20)
    );
    assert_eq!(
        (one.len(), other.len(), scene.gets() - before),
        (20, 20, 2 + 10)
    );
    let small = BucketReader::new(scene.bucket.clone(), 10 << 20);
    futures::future::join_all((0..5).map(|n| scene.read_all(&small, 4 * n, 20))).await;
    assert!(small.cached_bytes() <= 10 << 20);
}

#[tokio::test]
async fn further_parts_are_sent_before_the_first_is_confirmed() {
    let (server, mut scene) = (MemoryBucket::default(), Scene::new());
    let (puts, mut put_count) = tokio::sync::watch::channel(0);
    let fate_of = move |kind, key: &str| {
        let is_counted = kind == RequestKind::Put && key.ends_with(SEGMENT_SUFFIX);
        puts.send_modify(|count| *count += usize::from(is_counted));
        // The first of them begins the upload.
        let is_part = is_counted && *puts.borrow() > 1;
        RequestFate {
            response_delay: Duration::from_secs(if is_part { 3_600 } else { 0 }),
            ..RequestFate::default()
        }
    };
    let level = RecordedLevel::new(ClusterLevel::TOP);
    scene.bucket = server.connect(&BucketConfig::default(), level, fate_of);
    let mut upload = scene.writer().await.begin_upload();
    upload.allow_more_parallel_parts(2);
    for at in 0..4 {
        upload.add_chunk(ChunkBatches {
            batches: vec![batch(at, PART_BYTES - HEADER_SIZE, 0)],
            end_offset: at + 1,
            max_timestamp: at * 10,
            aborted: Vec::new(),
        });
        upload.send_full_parts().await.unwrap();
    }
    put_count.wait_for(|count| *count == 1 + 3).await.unwrap();
}

#[tokio::test]
async fn missing_and_damaged_objects_are_named_and_never_served() {
    let scene = Scene::new();
    let mut writer = scene.writer().await;
    append(&mut writer, 2).await;
    let name = &writer.manifest().segments[0].name;
    for key in [
        scene.location.object_key(name, SEGMENT_SUFFIX),
        scene.location.object_key(name, INDEX_SUFFIX),
        scene.location.manifest_key(),
    ] {
        let path = scene.folder.path().join(&key);
        let whole = std::fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() - 5] ^= 1;
        for damage in [Some(&flipped[..]), Some(&whole[..whole.len() - 1]), None] {
            damage
                .map_or_else(
                    || std::fs::remove_file(&path),
                    |bytes| std::fs::write(&path, bytes),
                )
                .unwrap();
            let error = scene
                .reader()
                .read(scene.source(4), 3, 1)
                .await
                .unwrap_err();
            assert!(
                !error.is_bucket_wide() && error.to_string().contains(&key),
                "{error}"
            );
        }
        assert_ne!(scene.check().await, (0, 0));
        std::fs::write(&path, whole).unwrap();
    }
}

#[tokio::test]
async fn a_read_lists_its_own_aborted_transactions_and_hides_foreign_epochs_and_commits() {
    let scene = Scene::new();
    let mut writer = scene.writer().await;
    let kinds = [
        TRANSACTIONAL,
        TRANSACTIONAL,
        MARKER,
        TRANSACTIONAL,
        MARKER,
        TRANSACTIONAL,
    ];
    let batches = (0..)
        .zip(kinds)
        .map(|(offset, kind)| batch(offset, 0, kind))
        .collect();
    let mut upload = writer.begin_upload();
    upload.add_chunk(ChunkBatches {
        batches,
        end_offset: 6,
        max_timestamp: 50,
        aborted: vec![(7, 0), (7, 5)],
    });
    writer
        .commit_segment(upload.finish(0).await.unwrap())
        .await
        .unwrap();
    let reader = scene.reader();
    for (from, count, aborted) in [
        (1, 9, vec![(7, 1), (7, 5)]),
        (2, 3, vec![]),
        (3, 9, vec![(7, 5)]),
    ] {
        assert_eq!(
            reader
                .read(scene.source(6), from, count * HEADER_SIZE)
                .await
                .unwrap()
                .unwrap()
                .aborted,
            aborted
        );
    }
    for (foreign_end_offset, epoch) in [(0, 3), (6, -1)] {
        let read = reader
            .read(
                TieredPartition {
                    foreign_end_offset,
                    ..scene.source(6)
                },
                4,
                1,
            )
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            BatchHeader::parse(&read.batches[0]).unwrap().leader_epoch.0,
            epoch
        );
    }
    let mounted = TieredPartition {
        foreign_end_offset: 6,
        ..scene.source(6)
    };
    let read = reader.read(mounted, 0, usize::MAX).await.unwrap().unwrap();
    assert_eq!(read.aborted, [(7, 0), (7, 5)]);
    for (offset, batch) in read.batches.iter().enumerate() {
        let header = BatchHeader::parse(batch).unwrap();
        assert_eq!(header.is_transactional(), offset != 3, "{offset}");
        assert!(header.is_transactional() || header.verify_crc(batch).is_ok());
    }
}

#[test]
fn broken_input_is_refused() {
    fn segment() -> BucketSegment {
        BucketSegment {
            name: new_tagged_object_name(0, 0),
            end_offset: 5,
            size_bytes: 9,
            ..BucketSegment::default()
        }
    }
    fn content(random: &mut Random) -> Vec<u8> {
        let manifest = PartitionManifest {
            end_offset: 5,
            segments: vec![segment()],
            ..PartitionManifest::default()
        };
        let chunk = SegmentChunk {
            end_offset: 5,
            size_bytes: 9,
            aborted: vec![(random.number(), 1)],
            ..SegmentChunk::default()
        };
        let all = [
            serde_json::to_vec(&manifest),
            serde_json::to_vec(&[segment()]),
            serde_json::to_vec(&[chunk]),
        ];
        all.into_iter()
            .nth(random.below(3) as usize)
            .unwrap()
            .unwrap()
    }
    fn read(content: &[u8]) {
        let head = format!(r#"{{"format":1,"crc32c":{},"content":"#, crc32c(content));
        let sealed = [head.as_bytes(), content, b"}"].concat();
        if let Ok(manifest) = PartitionManifest::decode("key", &sealed) {
            assert_eq!(
                PartitionManifest::decode("key", &encode(&manifest)),
                Ok(manifest)
            );
        }
        let _ = (
            segment().decode_page("key", &sealed),
            segment().decode_index("key", &sealed),
        );
    }
    check(
        vec![Subject::new("manifests, pages and indexes", content, read)],
        1_000,
    );
}
