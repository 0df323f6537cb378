//! Bucket-wide operations for the controllers: lists topics, checks their objects against their manifests, and removes
//! deleted topics.
//!
//! Invariant: a topic that another cluster has taken over is deleted only if an operator names it.

use std::collections::BTreeMap;

use chronik_types::id::TopicId;
use futures::{StreamExt, stream};

use crate::bucket::Result;
use crate::layout::{Place, TOPICS, probe, topic_prefix};
use crate::manifest::{Manifest, Owner};
use crate::object::Listed;
use crate::repair::list_segments;
use crate::writer::{NamedObjects, Writer, read_manifest};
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

/// A topic's manifests.
#[derive(Debug, Default)]
pub struct TopicManifests {
    pub manifests: BTreeMap<Place, Manifest>,
    /// Partitions whose manifest is damaged, or is missing although there are segments.
    pub broken: BTreeMap<Place, TierError>,
}

impl TopicManifests {
    pub fn first(&self) -> Option<&Manifest> {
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
            .map(Manifest::size_bytes)
            .fold(0, u64::saturating_add)
    }
}

/// The time by the clock that dates the bucket's objects.
pub async fn now_ms(bucket: &Bucket) -> Result<i64> {
    let folder = format!("{}/", probe());
    let key = format!("{folder}time");
    bucket.put(&key, "now".into()).await?;
    let listed = bucket.list(&folder, None).await;
    bucket.delete(vec![key.clone()]).await?;
    Ok(listed?.pop().ok_or(TierError::Missing(key))?.modified_ms)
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

/// An error is one of the bucket.
pub async fn survey(bucket: &Bucket, topic_id: TopicId) -> Result<TopicManifests> {
    let read = |place| async move { (place, expected_manifest(bucket, place).await) };
    let mut all = stream::iter(partitions(bucket, topic_id).await?)
        .map(read)
        .buffer_unordered(PARALLEL_MAX);
    let mut survey = TopicManifests::default();
    while let Some((place, found)) = all.next().await {
        match found {
            Ok(found) => survey
                .manifests
                .extend(found.map(|manifest| (place, manifest))),
            Err(error) if error.is_of_bucket() => return Err(error),
            Err(error) => _ = survey.broken.insert(place, error),
        }
    }
    Ok(survey)
}

/// None: the partition has neither a manifest nor a segment.
async fn expected_manifest(bucket: &Bucket, place: Place) -> Result<Option<Manifest>> {
    let mut found = read_manifest(bucket, place).await?;
    if found.is_none() && !list_segments(bucket, place).await?.is_empty() {
        // The first upload may have come in between.
        found = Some(
            read_manifest(bucket, place)
                .await?
                .ok_or_else(|| TierError::Missing(place.manifest()))?,
        );
    }
    Ok(found.map(|(manifest, _)| manifest))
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
    match compare(bucket, place, &mut checked).await {
        Err(error) if !error.is_of_bucket() => Ok(Checked {
            manifest: checked.manifest,
            problems: vec![error],
            ..Checked::default()
        }),
        compared => compared.map(|()| checked),
    }
}

async fn compare(bucket: &Bucket, place: Place, checked: &mut Checked) -> Result<()> {
    checked.manifest = expected_manifest(bucket, place).await?;
    let empty = Manifest::default();
    let manifest = checked.manifest.as_ref().unwrap_or(&empty);
    let mut named = NamedObjects::new(bucket, place, manifest);
    let mut listing = bucket.listing(&place.prefix(), None);
    while let Some(page) = listing.next_page().await? {
        checked.object_count += page.len();
        for listed in page.into_iter().filter(|one| one.key != place.manifest()) {
            let found = named.find(manifest, &listed.key).await?;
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
    let missing = named.missing(manifest).await?.into_iter();
    checked.problems.extend(missing.map(TierError::Missing));
    Ok(())
}

/// Deletes all objects of a topic that this cluster has deleted. Returns whether there were any. A damaged manifest is
/// an error, since it may belong to another cluster.
pub async fn purge(bucket: &Bucket, topic_id: TopicId, owner: impl Into<Owner>) -> Result<bool> {
    let (owner, survey) = (owner.into(), survey(bucket, topic_id).await?);
    // Before any manifest is marked: another cluster may be in the middle of taking the topic over.
    if survey.manifests.values().any(|one| !one.belongs_to(&owner)) {
        return Ok(false);
    }
    let places = partitions(bucket, topic_id).await?;
    for place in &places {
        if !Writer::mark_deleted(bucket, *place, owner.clone()).await? {
            return Ok(false);
        }
    }
    delete_objects(bucket, topic_id, places).await
}

/// Deletes all objects of a topic on an operator's request, unless it has changed its owner since the survey.
pub async fn purge_surveyed(
    bucket: &Bucket,
    topic_id: TopicId,
    survey: &TopicManifests,
) -> Result<()> {
    for (place, manifest) in &survey.manifests {
        if !Writer::mark_deleted(bucket, *place, manifest.owner()).await? {
            return Err(TierError::Replaced(place.manifest()));
        }
    }
    delete_objects(bucket, topic_id, partitions(bucket, topic_id).await?)
        .await
        .map(drop)
}

async fn delete_objects(bucket: &Bucket, topic_id: TopicId, places: Vec<Place>) -> Result<bool> {
    let mut has_objects = false;
    for place in places {
        let mut listing = bucket.listing(&place.prefix(), None);
        while let Some(page) = listing.next_page().await? {
            // The manifest sorts last.
            let own: Vec<String> = page
                .into_iter()
                .map(|listed| listed.key)
                .filter(|key| place.offset_of(key).is_some() || *key == place.manifest())
                .collect();
            has_objects |= !own.is_empty();
            bucket.delete(own).await?;
        }
    }
    bucket
        .abort_older(&topic_prefix(topic_id), i64::MAX)
        .await?;
    Ok(has_objects)
}
