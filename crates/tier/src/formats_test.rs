//! What is written to the bucket at each cluster level is what `tests/formats/` has.

use chronik_fuzz::formats::{assert_json_pinned, assert_pinned};
use chronik_types::cluster_level::{ClusterLevel, LevelGated, RecordedLevel};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::layout::{
    BACKUPS_PREFIX, INDEX_SUFFIX, PAGE_SUFFIX, PartitionLocation, SEGMENT_SUFFIX,
    new_tagged_object_name,
};
use crate::manifest::{BucketSegment, PartitionManifest, SegmentChunk};
use crate::{Bucket, BucketConfig, TierError};

fn recode<T: Serialize + DeserializeOwned + LevelGated>(
    json: &str,
) -> Result<(String, u32), String> {
    let value: T = serde_json::from_str(json).map_err(|error| error.to_string())?;
    Ok((
        serde_json::to_string(&value).unwrap(),
        value.needed_level().0,
    ))
}

/// It gets no request.
fn bucket(level: RecordedLevel) -> Bucket {
    let config = BucketConfig {
        url: Some("file:///unused".to_owned()),
        ..Default::default()
    };
    Bucket::open(&config, Default::default(), level)
        .unwrap()
        .unwrap()
}

#[test]
fn every_field_has_its_level() {
    assert_json_pinned(
        ClusterLevel::TOP.0,
        &[
            ("bucket manifest", recode::<PartitionManifest>),
            ("bucket page", recode::<Vec<BucketSegment>>),
            ("bucket index", recode::<Vec<SegmentChunk>>),
        ],
    );
}

#[test]
fn keys_and_the_envelope_are_those_of_the_level() {
    assert_pinned(ClusterLevel::TOP.0, &|level| {
        let (location, manifest) = (PartitionLocation::default(), PartitionManifest::default());
        let object = bucket(RecordedLevel::new(ClusterLevel(level)))
            .encode(&manifest)
            .unwrap();
        let mut name = new_tagged_object_name(7, manifest.writer_tag());
        name.replace_range(name.len() - 8.., "RANDOM");
        let keys = [
            &location.manifest_key(),
            &location.object_key(&name, SEGMENT_SUFFIX),
            INDEX_SUFFIX,
            PAGE_SUFFIX,
            BACKUPS_PREFIX,
        ]
        .join(" ");
        vec![
            ("bucket object", String::from_utf8(object.into()).unwrap()),
            ("bucket keys", keys),
        ]
    });
}

#[test]
fn an_object_is_refused_until_the_cluster_has_its_level() {
    #[derive(Serialize)]
    struct NewObject;
    impl LevelGated for NewObject {
        fn needed_level(&self) -> ClusterLevel {
            ClusterLevel::TOP
        }
    }
    let level = RecordedLevel::default();
    let bucket = bucket(level.clone());
    assert!(matches!(
        bucket.encode(&NewObject),
        Err(TierError::LevelTooLow(_))
    ));
    level.raise(ClusterLevel::TOP);
    bucket.encode(&NewObject).unwrap();
}
