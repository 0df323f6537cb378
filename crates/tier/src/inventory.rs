//! Bucket-wide operations for the controllers: lists topics, checks their objects against their manifests, and removes
//! deleted topics.
//!
//! Invariant: a topic that another cluster has taken over is deleted only if an operator names it.

use std::collections::BTreeMap;

use chronik_types::id::TopicId;
use futures::{StreamExt, stream};

use crate::bucket::Result;
use crate::layout::{PartitionLocation, TOPICS_PREFIX, new_probe_folder, topic_prefix};
use crate::manifest::{OwnerCluster, PartitionManifest};
use crate::object::ListedObject;
use crate::rebuild::list_segments;
use crate::writer::{PartitionWriter, ReferencedObjects, read_manifest};
use crate::{Bucket, TierError};

/// Requests at the same time.
pub const PARALLEL_MAX: usize = 16;

/// How a partition's objects compare with its manifest.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PartitionCheckResult {
    pub manifest: Option<PartitionManifest>,
    pub object_count: usize,
    /// What cannot be read.
    pub problems: Vec<TierError>,
    /// Objects that the manifest does not name.
    pub orphans: Vec<ListedObject>,
}

/// A topic's manifests.
#[derive(Debug, Default)]
pub struct TopicManifests {
    pub manifests: BTreeMap<PartitionLocation, PartitionManifest>,
    /// Partitions whose manifest is damaged, or is missing although there are segments.
    pub broken: BTreeMap<PartitionLocation, TierError>,
}

impl TopicManifests {
    pub fn first_manifest(&self) -> Option<&PartitionManifest> {
        self.manifests.values().next()
    }

    /// Up to the last partition that has objects.
    pub fn partition_count(&self) -> i32 {
        let last = self.manifests.keys().chain(self.broken.keys()).max();
        last.map_or(0, |last| last.partition.0.saturating_add(1))
    }

    pub fn size_bytes(&self) -> u64 {
        self.manifests
            .values()
            .map(PartitionManifest::size_bytes)
            .fold(0, u64::saturating_add)
    }
}

/// The time by the clock that dates the bucket's objects.
pub async fn bucket_now_ms(bucket: &Bucket) -> Result<i64> {
    let folder = format!("{}/", new_probe_folder());
    let key = format!("{folder}time");
    bucket.put(&key, "now".into()).await?;
    let listed = bucket.list(&folder, None).await;
    bucket.delete(vec![key.clone()]).await?;
    Ok(listed?.pop().ok_or(TierError::Missing(key))?.modified_ms)
}

pub async fn list_topics(bucket: &Bucket) -> Result<Vec<TopicId>> {
    let names = bucket.list_folders(TOPICS_PREFIX).await?;
    Ok(names
        .iter()
        .filter_map(|name| name.parse().ok().map(TopicId))
        .collect())
}

/// The partitions that have objects.
pub async fn list_partitions(bucket: &Bucket, topic_id: TopicId) -> Result<Vec<PartitionLocation>> {
    let names = bucket.list_folders(&topic_prefix(topic_id)).await?;
    let numbers = names
        .iter()
        .filter_map(|name| name.parse::<i32>().ok().filter(|number| *number >= 0));
    let mut locations: Vec<PartitionLocation> = numbers
        .map(|number| PartitionLocation {
            topic_id,
            partition: number.into(),
        })
        .collect();
    locations.sort();
    Ok(locations)
}

/// Reads the manifests of all partitions of a topic. It fails only for a bucket-wide error.
pub async fn read_topic_manifests(bucket: &Bucket, topic_id: TopicId) -> Result<TopicManifests> {
    let read =
        |location| async move { (location, read_manifest_unless_empty(bucket, location).await) };
    let mut all = stream::iter(list_partitions(bucket, topic_id).await?)
        .map(read)
        .buffer_unordered(PARALLEL_MAX);
    let mut manifests = TopicManifests::default();
    while let Some((location, found)) = all.next().await {
        match found {
            Ok(found) => manifests
                .manifests
                .extend(found.map(|manifest| (location, manifest))),
            Err(error) if error.is_bucket_wide() => return Err(error),
            Err(error) => _ = manifests.broken.insert(location, error),
        }
    }
    Ok(manifests)
}

/// Returns `None` if the partition has neither a manifest nor a segment.
async fn read_manifest_unless_empty(
    bucket: &Bucket,
    location: PartitionLocation,
) -> Result<Option<PartitionManifest>> {
    let mut found = read_manifest(bucket, location).await?;
    if found.is_none() && !list_segments(bucket, location).await?.is_empty() {
        // The first upload may have come in between.
        found = Some(
            read_manifest(bucket, location)
                .await?
                .ok_or_else(|| TierError::Missing(location.manifest_key()))?,
        );
    }
    Ok(found.map(|(manifest, _)| manifest))
}

/// Reads no segment: it compares names and sizes. It fails only for a bucket-wide error.
pub async fn check_partition(
    bucket: &Bucket,
    location: PartitionLocation,
) -> Result<PartitionCheckResult> {
    let mut checked = check_partition_once(bucket, location).await?;
    // Retention may have deleted objects since the manifest was read.
    if !checked.problems.is_empty() {
        let again = check_partition_once(bucket, location).await?;
        checked
            .problems
            .retain(|problem| again.problems.contains(problem));
    }
    Ok(checked)
}

async fn check_partition_once(
    bucket: &Bucket,
    location: PartitionLocation,
) -> Result<PartitionCheckResult> {
    let mut checked = PartitionCheckResult::default();
    match compare_with_manifest(bucket, location, &mut checked).await {
        Err(error) if !error.is_bucket_wide() => Ok(PartitionCheckResult {
            manifest: checked.manifest,
            problems: vec![error],
            ..PartitionCheckResult::default()
        }),
        compared => compared.map(|()| checked),
    }
}

async fn compare_with_manifest(
    bucket: &Bucket,
    location: PartitionLocation,
    checked: &mut PartitionCheckResult,
) -> Result<()> {
    checked.manifest = read_manifest_unless_empty(bucket, location).await?;
    let empty = PartitionManifest::default();
    let manifest = checked.manifest.as_ref().unwrap_or(&empty);
    let mut named = ReferencedObjects::new(bucket, location, manifest);
    let mut listing = bucket.paged_listing(&location.prefix(), None);
    while let Some(page) = listing.next_page().await? {
        checked.object_count += page.len();
        for listed in page
            .into_iter()
            .filter(|one| one.key != location.manifest_key())
        {
            let found = named.find_and_mark_seen(manifest, &listed.key).await?;
            match found.map(|found| found.size_bytes) {
                None => checked.orphans.push(listed),
                Some(Some(size_bytes)) if listed.size_bytes != size_bytes => {
                    let why = format!("it has {} bytes instead of {size_bytes}", listed.size_bytes);
                    checked.problems.push(TierError::damaged(&listed.key, why));
                }
                Some(_) => {}
            }
        }
    }
    let missing = named.missing_keys(manifest).await?.into_iter();
    checked.problems.extend(missing.map(TierError::Missing));
    Ok(())
}

/// Deletes all objects of a topic that this cluster has deleted. Returns whether there were any. A damaged manifest is
/// an error, since it may belong to another cluster.
pub async fn purge_deleted_topic(
    bucket: &Bucket,
    topic_id: TopicId,
    owner: impl Into<OwnerCluster>,
) -> Result<bool> {
    let (owner, survey) = (owner.into(), read_topic_manifests(bucket, topic_id).await?);
    // Before any manifest is marked: another cluster may be in the middle of taking the topic over.
    if survey.manifests.values().any(|one| !one.belongs_to(&owner)) {
        return Ok(false);
    }
    let locations = list_partitions(bucket, topic_id).await?;
    for location in &locations {
        if !PartitionWriter::mark_deleted(bucket, *location, owner.clone()).await? {
            return Ok(false);
        }
    }
    delete_objects(bucket, topic_id, locations).await
}

/// Deletes all objects of a topic on an operator's request, unless it has changed its owner since its manifests were
/// read.
pub async fn purge_if_owner_unchanged(
    bucket: &Bucket,
    topic_id: TopicId,
    manifests: &TopicManifests,
) -> Result<()> {
    for (location, manifest) in &manifests.manifests {
        if !PartitionWriter::mark_deleted(bucket, *location, manifest.owner()).await? {
            return Err(TierError::Replaced(location.manifest_key()));
        }
    }
    delete_objects(bucket, topic_id, list_partitions(bucket, topic_id).await?)
        .await
        .map(drop)
}

async fn delete_objects(
    bucket: &Bucket,
    topic_id: TopicId,
    locations: Vec<PartitionLocation>,
) -> Result<bool> {
    let mut has_objects = false;
    for location in locations {
        let mut listing = bucket.paged_listing(&location.prefix(), None);
        let mut manifest = Vec::new();
        while let Some(page) = listing.next_page().await? {
            let mut own = Vec::from_iter(page.into_iter().map(|listed| listed.key));
            manifest.extend(own.extract_if(.., |key| *key == location.manifest_key()));
            own.retain(|key| location.parse_key_offset(key).is_some());
            has_objects |= !own.is_empty();
            bucket.delete(own).await?;
        }
        // The manifest goes last, because it records the deletion for a later attempt.
        has_objects |= !manifest.is_empty();
        bucket.delete(manifest).await?;
    }
    bucket
        .abort_uploads_before(&topic_prefix(topic_id), i64::MAX)
        .await?;
    Ok(has_objects)
}
