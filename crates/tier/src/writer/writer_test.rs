//! Tests of what a writer keeps when manifests are lost, old or replaced.

use std::time::{Duration, UNIX_EPOCH};

use chronik_fuzz::taken_by;
use tokio::time::Instant;

use super::*;
use crate::BucketConfig;
use crate::inventory::check_partition;
use crate::manifest::OwnerCluster;
use crate::range_check::{self, CheckedRange};

struct Scene {
    folder: tempfile::TempDir,
    bucket: Bucket,
    location: PartitionLocation,
}

pub(super) fn own(raft_group_id: u64, end_offset: i64) -> PartitionManifest {
    PartitionManifest {
        cluster_id: "ours".to_owned(),
        founding_id: Some("first".to_owned()),
        log_id: 1,
        raft_group_id,
        end_offset,
        ..PartitionManifest::default()
    }
}

/// Adds segments of ten offsets each.
pub(super) async fn add(writer: &mut PartitionWriter, count: usize) {
    for _ in 0..count {
        let mut upload = writer.begin_upload();
        upload.add_chunk(ChunkBatches {
            batches: vec!["records".into()],
            end_offset: upload.end_offset() + 10,
            max_timestamp: 0,
            aborted: Vec::new(),
        });
        writer
            .stage_segment(upload.finish(0).await.unwrap())
            .await
            .unwrap();
    }
}

impl Scene {
    /// Raft group 1 has uploaded so many segments.
    async fn new(count: usize) -> Scene {
        let folder = tempfile::tempdir().unwrap();
        let config = BucketConfig {
            url: Some(format!("file://{}", folder.path().display())),
            ..BucketConfig::default()
        };
        let scene = Scene {
            bucket: Bucket::open(&config, Default::default(), Default::default())
                .unwrap()
                .unwrap(),
            folder,
            location: PartitionLocation::default(),
        };
        let mut writer = scene.open(own(1, 0)).await.unwrap();
        assert_eq!(scene.stored().await.end_offset, 0);
        add(&mut writer, count).await;
        writer.write_manifest().await.unwrap();
        scene
    }

    async fn open(&self, own: PartitionManifest) -> Result<PartitionWriter> {
        PartitionWriter::open(self.bucket.clone(), self.location, own).await
    }

    async fn stored(&self) -> PartitionManifest {
        read_manifest(&self.bucket, self.location)
            .await
            .unwrap()
            .unwrap()
            .0
    }

    async fn presence(&self, offsets: Range<i64>, time: Duration) -> CheckedRange {
        let (manifest, stop_at) = (self.stored().await, Instant::now() + time);
        range_check::check_readable(&self.bucket, self.location, &manifest, offsets, stop_at).await
    }

    async fn segment_count(&self) -> usize {
        let listed = self
            .bucket
            .list(&self.location.prefix(), None)
            .await
            .unwrap();
        listed
            .iter()
            .filter(|one| one.key.ends_with(SEGMENT_SUFFIX))
            .count()
    }
}

#[tokio::test]
async fn no_manifest_is_started_over_segments() {
    let scene = Scene::new(3).await;
    let (bucket, location) = (&scene.bucket, scene.location);
    bucket.delete(vec![location.manifest_key()]).await.unwrap();
    for error in [
        PartitionWriter::take_over(bucket.clone(), location, "theirs", "t")
            .await
            .err(),
        scene.open(own(2, 0)).await.err(),
        PartitionWriter::replace_lost_manifest(bucket.clone(), location, own(2, 10))
            .await
            .err(),
    ] {
        assert!(error.unwrap().to_string().contains("chronik tier rebuild"));
    }
    assert_eq!(read_manifest(bucket, location).await, Ok(None));
}

#[tokio::test]
async fn segments_that_an_old_manifest_lacks_stay_until_they_are_replaced() {
    let scene = Scene::new(3).await;
    let mut old = scene.stored().await;
    old.segments.truncate(1);
    old.end_offset = 10;
    scene
        .bucket
        .put(
            &scene.location.manifest_key(),
            scene.bucket.encode(&old).unwrap(),
        )
        .await
        .unwrap();
    // Another Raft group has never had these records.
    let mut other = scene.open(own(2, 10)).await.unwrap();
    assert_eq!(other.delete_unreferenced(i64::MAX).await, Ok(0));
    let mut writer = scene.open(own(1, 30)).await.unwrap();
    assert_eq!(writer.delete_unreferenced(i64::MAX).await, Ok(0));
    add(&mut writer, 2).await;
    assert_eq!(writer.delete_unreferenced(i64::MAX).await, Ok(2));
    assert_eq!(scene.stored().await.end_offset, 30);
}

#[tokio::test]
async fn a_replacement_takes_effect_at_once_and_a_later_writer_finishes_its_deletions() {
    let scene = Scene::new(9).await;
    let before = scene.stored().await;
    let mut writer = scene.open(own(2, 90)).await.unwrap();
    writer.begin_replacing_all(0).await.unwrap();
    add(&mut writer, 9).await;
    assert_eq!(scene.stored().await, before);
    writer.write_manifest().await.unwrap();
    let mut next = scene.open(own(2, 90)).await.unwrap();
    assert_eq!(
        next.delete_unreferenced(0).await,
        Ok(9 + 1),
        "segments and their page"
    );
    assert!(scene.stored().await.given_up.is_empty());
    for (end_offset, count) in [(61, 7), (0, 0)] {
        next.lower_end_offset(end_offset).await.unwrap();
        next.delete_unreferenced(i64::MAX).await.unwrap();
        assert_eq!(scene.segment_count().await, count);
        assert_eq!(scene.stored().await.end_offset, 10 * count as i64);
    }
}

#[tokio::test]
async fn only_a_damaged_manifest_is_replaced() {
    let scene = Scene::new(1).await;
    let replace =
        || PartitionWriter::replace_lost_manifest(scene.bucket.clone(), scene.location, own(1, 10));
    assert!(replace().await.is_err());
    for (text, is_replaced) in [
        (r#"{"format":2,"crc32c":0,"content":{}}"#, false),
        ("{", true),
    ] {
        scene
            .bucket
            .put(&scene.location.manifest_key(), text.into())
            .await
            .unwrap();
        assert_eq!(replace().await.is_ok(), is_replaced, "{text}");
    }
}

#[tokio::test]
async fn another_founding_with_the_same_cluster_id_neither_writes_nor_deletes() {
    let scene = Scene::new(1).await;
    let second = PartitionManifest {
        founding_id: Some("second".to_owned()),
        ..own(1, 10)
    };
    let owner: OwnerCluster = second.owner();
    assert!(scene.open(second).await.is_err());
    assert_eq!(
        PartitionWriter::mark_deleted(&scene.bucket, scene.location, owner).await,
        Ok(false)
    );
}

#[test]
fn a_cleaning_and_a_check_hold_one_page_of_keys_and_read_each_page_once() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let scene = runtime.block_on(Scene::new(400));
    let mut writer = runtime.block_on(scene.open(own(1, 4_000))).unwrap();
    let gets = || {
        let labels = [("kind", "get"), ("outcome", "ok")];
        scene.bucket.request_counters().get_or_create(&labels).get()
    };
    let (page_count, before) = (writer.manifest.pages.len() as u64, gets());
    let cleaning = taken_by("clean", 0, || {
        assert_eq!(
            runtime.block_on(writer.delete_unreferenced(i64::MAX)),
            Ok(0)
        )
    });
    assert_eq!((page_count, gets() - before), (99, 99));
    let checked = runtime
        .block_on(check_partition(&scene.bucket, scene.location))
        .unwrap();
    assert_eq!((checked.object_count, checked.problems.len()), (500, 0));
    assert_eq!(gets() - before, 2 * 99 + 1);
    let key_bytes = 500
        * scene
            .location
            .object_key(&writer.manifest.segments[0].name, SEGMENT_SUFFIX)
            .len();
    assert!(
        cleaning < key_bytes / 4,
        "{cleaning} bytes for keys of {key_bytes}"
    );
}

#[tokio::test]
async fn leftovers_go_in_portions_that_are_each_fenced_and_none_goes_while_a_page_is_lost() {
    let scene = Scene::new(40).await;
    let mut writer = scene.open(own(1, 400)).await.unwrap();
    writer.begin_replacing_all(0).await.unwrap();
    add(&mut writer, 40).await;
    writer.write_manifest().await.unwrap();

    let last_page = scene
        .location
        .object_key(&writer.manifest.pages[8].name, PAGE_SUFFIX);
    let bytes = scene.bucket.get(&last_page).await.unwrap().bytes;
    scene.bucket.delete(vec![last_page.clone()]).await.unwrap();
    let lost = TierError::Missing(last_page.clone());
    assert_eq!(writer.delete_unreferenced(i64::MAX).await, Err(lost));
    scene.bucket.put(&last_page, bytes).await.unwrap();

    let mut deposed = scene.open(own(1, 400)).await.unwrap();
    let later = PartitionManifest {
        leader_epoch: 1,
        ..own(1, 400)
    };
    let mut writer = scene.open(later).await.unwrap();
    writer.write_manifest().await.unwrap();
    assert!(matches!(
        deposed.delete_unreferenced(i64::MAX).await,
        Err(TierError::Replaced(_))
    ));
    assert_eq!(scene.segment_count().await, 80);

    let sequence = writer.manifest.sequence;
    assert_eq!(writer.delete_unreferenced(i64::MAX).await, Ok(40 + 9));
    let writes = scene.stored().await.sequence - sequence;
    assert!(
        (4..=7).contains(&writes),
        "{writes} portions of 8 to 14 keys"
    );
    let checked = check_partition(&scene.bucket, scene.location)
        .await
        .unwrap();
    assert_eq!((checked.problems, checked.orphans), (vec![], vec![]));
}

#[tokio::test]
async fn the_first_upload_is_that_of_the_first_named_segment() {
    let scene = Scene::new(9).await;
    let writer = scene.open(own(1, 90)).await.unwrap();
    let key = scene.location.object_key(
        &writer.segments_and_pages_oldest_first().await.unwrap()[0].name,
        SEGMENT_SUFFIX,
    );
    let file = std::fs::File::open(scene.folder.path().join(&key)).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(7))
        .unwrap();
    assert_eq!(writer.first_upload_ms().await, Ok(Some(7_000)));
    scene.bucket.delete(vec![key]).await.unwrap();
    assert_eq!(writer.first_upload_ms().await, Ok(None));
}

#[tokio::test]
async fn a_lost_segment_or_page_ends_the_proof_and_is_replaced_alone() {
    let long = Duration::from_secs(600);
    // Two pages of four segments, and five more segments.
    for (ending, lost) in [
        (SEGMENT_SUFFIX, 0..10),
        (SEGMENT_SUFFIX, 40..50),
        (SEGMENT_SUFFIX, 60..70),
        (SEGMENT_SUFFIX, 100..110),
        (SEGMENT_SUFFIX, 120..130),
        (PAGE_SUFFIX, 40..80),
    ] {
        let scene = Scene::new(13).await;
        let (bucket, location) = (&scene.bucket, scene.location);
        assert_eq!(scene.presence(5..125, long).await.end_offset, 125);
        assert_eq!(scene.presence(5..125, Duration::ZERO).await.end_offset, 10);
        let listed = bucket.list(&location.prefix(), None).await.unwrap();
        let mut keys = listed.into_iter().map(|one| one.key);
        let key = keys.find(|key| {
            key.ends_with(ending) && location.parse_key_offset(key) == Some(lost.start)
        });
        bucket.put(&key.unwrap(), "short".into()).await.unwrap();
        let found = scene.presence(0..130, long).await;
        assert_eq!(found.end_offset, lost.start);
        assert_eq!(found.failure.unwrap().offsets, lost);

        // Another Raft group has to list what it gives up.
        let mut writer = scene.open(own(2, 130)).await.unwrap();
        let later = writer.begin_replacing_range(lost.clone()).await.unwrap();
        let count = (lost.end - lost.start) as usize / 10;
        add(&mut writer, count).await;
        for segment in later {
            writer.stage_segment(segment).await.unwrap();
        }
        writer.write_manifest().await.unwrap();
        assert_eq!(scene.segment_count().await, 13 + count);
        writer.delete_unreferenced(i64::MAX).await.unwrap();
        let whole = CheckedRange {
            end_offset: 130,
            failure: None,
        };
        assert_eq!(scene.presence(0..130, long).await, whole, "{lost:?}");
        // The segments of a lost page are unknown, so they stay.
        let unknown = if ending == PAGE_SUFFIX { count } else { 0 };
        assert_eq!(scene.segment_count().await, 13 + unknown);
    }
}

#[tokio::test]
async fn a_segment_without_its_index_is_not_present() {
    let scene = Scene::new(0).await;
    let mut writer = scene.open(own(1, 0)).await.unwrap();
    let mut upload = writer.begin_upload();
    upload.add_chunk(ChunkBatches {
        batches: vec!["records".into()],
        end_offset: 10,
        max_timestamp: 0,
        aborted: vec![(7, 0)],
    });
    let segment = upload.finish(0).await.unwrap();
    let key = scene
        .location
        .object_key(&segment.name, crate::layout::INDEX_SUFFIX);
    writer.commit_segment(segment).await.unwrap();
    assert_eq!(scene.presence(0..10, Duration::ZERO).await.end_offset, 10);
    scene.bucket.delete(vec![key.clone()]).await.unwrap();
    let found = scene.presence(0..10, Duration::ZERO).await;
    assert_eq!(found.end_offset, 0);
    assert_eq!(found.failure.unwrap().cause, TierError::Missing(key));
}
