//! Objects in this cluster's partitions that no manifest names. Brokers delete the remains of their own uploads, and
//! keep all others: those may be the last copy of records that an old or rebuilt manifest lacks.
//!
//! Invariant: as in a broker's cleaning, the manifest is replaced between listing and deleting, so an upload that is
//! under way fails instead of naming a deleted object.

use std::time::Duration;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_proto::v1;
use chronik_rest::preview::fingerprint;
use chronik_tier::layout::PartitionLocation;
use chronik_tier::manifest::{OwnerCluster, PartitionManifest};
use chronik_tier::object::ListedObject;
use chronik_tier::rebuild::ManifestSnapshot;
use chronik_tier::{Bucket, TierError, inventory};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::Topic;
use chronik_types::topic_config::tier::TopicTierConfig;

use crate::controller::TierController;
use crate::{should_apply_changes, status};

/// Intervals between two searches, at least. Each takes a few requests per partition.
const SEARCH_ROUNDS: u32 = 60;
/// Brokers delete their remains within twice `orphan-age-ms`. What is so many times as old will stay.
const REPORT_AFTER_ORPHAN_AGES: u64 = 3;

/// The stray objects of one partition.
struct StrayObjects {
    location: PartitionLocation,
    manifest: PartitionManifest,
    objects: Vec<ListedObject>,
}

/// Never returns.
pub async fn run(controller: &TierController, bucket: &Bucket) {
    let age_ms = bucket.config().orphan_age_ms;
    let shortest = controller
        .config()
        .bucket_interval()
        .saturating_mul(SEARCH_ROUNDS);
    tokio::time::sleep(shortest).await;
    loop {
        let mut lines = Vec::new();
        for topic in status::tiered_topics(&controller.image()) {
            match find_strays(
                controller,
                bucket,
                &topic,
                age_ms.saturating_mul(REPORT_AFTER_ORPHAN_AGES),
            )
            .await
            {
                Ok(found) if found.is_empty() => {}
                Ok(_) => lines.push(health_line(&topic)),
                Err(error) => {
                    tracing::debug!(topic = %topic.name, %error, "objects cannot be listed")
                }
            }
        }
        let pause = if lines.is_empty() {
            shortest.max(Duration::from_millis(age_ms))
        } else {
            shortest
        };
        controller.bucket_health().strays = lines;
        tokio::time::sleep(pause).await;
    }
}

/// `chronik tier purge` for a topic of this cluster.
pub async fn purge_stray_objects(
    controller: &TierController,
    bucket: &Bucket,
    topic: &Topic,
    request: &v1::RepairBucketRequest,
) -> Result<v1::BucketRepair, AdminRefusal> {
    let all = find_strays(controller, bucket, topic, bucket.config().orphan_age_ms).await?;
    let mut response = v1::BucketRepair::default();
    for StrayObjects {
        location,
        manifest,
        objects,
    } in &all
    {
        let (name, count) = (
            format!("{}-{}", topic.name, location.partition),
            objects.len(),
        );
        let size_bytes: u64 = objects.iter().map(|one| one.size_bytes).sum();
        response.changes.push(format!(
            "{name}: delete {size_bytes} bytes in {count} objects that the manifest does not name"
        ));
        let mut offsets = objects
            .iter()
            .filter_map(|one| location.parse_key_offset(&one.key));
        let outside =
            offsets.find(|offset| !(manifest.start_offset..manifest.end_offset).contains(offset));
        response.losses.extend(outside.map(|offset| {
            format!("{name}: they may be the last copy of offset {offset} and later ones")
        }));
    }
    response.fingerprint = Some(fingerprint((&response.changes, &response.losses)));
    if should_apply_changes(request, &response)? {
        for (strays, change) in all.into_iter().zip(&response.changes) {
            let present = ManifestSnapshot::read(bucket, strays.location).await?;
            if present.manifest.as_ref() != Some(&strays.manifest) {
                let why = "an upload came in between: try again";
                return Err(AdminRefusal::new(v1::AdminError::Changed, why));
            }
            present
                .overwrite_if_unchanged(bucket, strays.manifest)
                .await?;
            bucket
                .delete(strays.objects.into_iter().map(|one| one.key).collect())
                .await?;
            tracing::info!(change, "purged objects on request");
        }
        controller
            .bucket_health()
            .strays
            .retain(|known| *known != health_line(topic));
    }
    Ok(response)
}

async fn find_strays(
    controller: &TierController,
    bucket: &Bucket,
    topic: &Topic,
    age_ms: u64,
) -> Result<Vec<StrayObjects>, TierError> {
    let (own, mut all) = (OwnerCluster::from_image(&controller.image()), Vec::new());
    if TopicTierConfig::new(&topic.configs).is_read_only() {
        return Ok(all);
    }
    let before_ms = now_ms().saturating_sub_unsigned(age_ms);
    for location in inventory::list_partitions(bucket, topic.topic_id).await? {
        let checked = inventory::check_partition(bucket, location).await?;
        let mut objects = checked.orphans;
        objects.retain(|one| {
            one.modified_ms < before_ms && location.parse_key_offset(&one.key).is_some()
        });
        // While a named object is missing, another one may stand in for it.
        if checked.problems.is_empty()
            && !objects.is_empty()
            && let Some(manifest) = checked.manifest.filter(|one| one.belongs_to(&own))
        {
            // A broker is about to delete those.
            objects.retain(|one| !manifest.given_up.iter().any(|name| one.key.contains(name)));
            all.extend((!objects.is_empty()).then_some(StrayObjects {
                location,
                manifest,
                objects,
            }));
        }
    }
    Ok(all)
}

fn health_line(topic: &Topic) -> String {
    format!(
        "unnamed objects of {} with id {}",
        topic.name, topic.topic_id.0
    )
}
