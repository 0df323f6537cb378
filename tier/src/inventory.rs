//! Bucket-wide operations for the controllers: lists topics, checks their objects against their manifests, and removes
//! deleted topics.
//!
//! Invariant: a topic that another cluster has taken over is never deleted.

use std::collections::BTreeMap;

use chronik_types::id::TopicId;
use futures::{StreamExt, TryStreamExt, stream};

use crate::bucket::{Listed, Result};
use crate::layout::{Place, TOPICS, topic_prefix};
use crate::manifest::Manifest;
use crate::writer::{Writer, named, read_manifest};
use crate::{Bucket, TierError};

/// Requests at the same time.
pub const PARALLEL_MAX: usize = 16;

/// How a partition's objects compare with its manifest.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Checked {
    pub manifest: Option<Manifest>,
    pub object_count: usize,
    /// What cannot be read.
    pub problems: Vec<TierError>,
    /// Objects that the manifest does not name.
    pub orphans: Vec<Listed>,
}

pub async fn topics(bucket: &Bucket) -> Result<Vec<TopicId>> {
    let names = bucket.folders(TOPICS).await?;
    Ok(names
        .iter()
        .filter_map(|name| name.parse().ok().map(TopicId))
        .collect())
}

/// The partitions that have objects.
pub async fn partitions(bucket: &Bucket, topic_id: TopicId) -> Result<Vec<Place>> {
    let names = bucket.folders(&topic_prefix(topic_id)).await?;
    let numbers = names
        .iter()
        .filter_map(|name| name.parse::<i32>().ok().filter(|number| *number >= 0));
    let mut places: Vec<Place> = numbers
        .map(|number| Place {
            topic_id,
            partition: number.into(),
        })
        .collect();
    places.sort();
    Ok(places)
}

/// The manifests that a topic has.
pub async fn manifests(bucket: &Bucket, topic_id: TopicId) -> Result<BTreeMap<Place, Manifest>> {
    let read = |place| async move {
        Ok(read_manifest(bucket, place)
            .await?
            .map(|(manifest, _)| (place, manifest)))
    };
    let found = stream::iter(partitions(bucket, topic_id).await?)
        .map(read)
        .buffer_unordered(PARALLEL_MAX);
    found
        .try_filter_map(|found| std::future::ready(Ok(found)))
        .try_collect()
        .await
}

/// Reads no segment: it compares names and sizes. An error is one of the bucket.
pub async fn check(bucket: &Bucket, place: Place) -> Result<Checked> {
    let mut checked = check_once(bucket, place).await?;
    // Retention may have deleted objects since the manifest was read.
    if !checked.problems.is_empty() {
        let again = check_once(bucket, place).await?;
        checked
            .problems
            .retain(|problem| again.problems.contains(problem));
    }
    Ok(checked)
}

async fn check_once(bucket: &Bucket, place: Place) -> Result<Checked> {
    let mut checked = Checked::default();
    let read = async {
        checked.manifest = read_manifest(bucket, place)
            .await?
            .map(|(manifest, _)| manifest);
        named(
            bucket,
            place,
            checked.manifest.as_ref().unwrap_or(&Manifest::default()),
        )
        .await
    };
    let named = match read.await {
        Err(error) if !error.is_of_bucket() => {
            return Ok(Checked {
                problems: vec![error],
                ..checked
            });
        }
        named => named?,
    };
    let listed = bucket.list(&place.prefix(), None).await?.into_iter();
    let mut listed: BTreeMap<String, Listed> = listed.map(|one| (one.key.clone(), one)).collect();
    checked.object_count = listed.len();
    listed.remove(&place.manifest());
    for (key, size_bytes) in named {
        match (listed.remove(&key), size_bytes) {
            (None, _) => checked.problems.push(TierError::Missing(key)),
            (Some(found), Some(size_bytes)) if found.size_bytes != size_bytes => {
                let why = format!("it has {} bytes instead of {size_bytes}", found.size_bytes);
                checked.problems.push(TierError::damaged(&key, why));
            }
            _ => {}
        }
    }
    checked.orphans = listed.into_values().collect();
    Ok(checked)
}

/// Deletes all objects of a topic that this cluster has deleted. Returns whether there were any. A damaged manifest is
/// an error, since it may belong to another cluster.
pub async fn purge(bucket: &Bucket, topic_id: TopicId, cluster_id: &str) -> Result<bool> {
    let places = partitions(bucket, topic_id).await?;
    for place in &places {
        if !Writer::mark_deleted(bucket, *place, cluster_id).await? {
            return Ok(false);
        }
    }
    let mut has_objects = false;
    for place in places {
        let keys = bucket
            .list(&place.prefix(), None)
            .await?
            .into_iter()
            .map(|listed| listed.key);
        // The manifest sorts last.
        let own: Vec<String> = keys
            .filter(|key| place.offset_of(key).is_some() || *key == place.manifest())
            .collect();
        has_objects |= !own.is_empty();
        bucket.delete(own).await?;
    }
    bucket
        .abort_older(&topic_prefix(topic_id), i64::MAX)
        .await?;
    Ok(has_objects)
}
