//! Heartbeats in the bucket, which is all that two clusters share. The leading controller overwrites a heartbeat, and
//! another cluster watches it before it takes or deletes topics. A broker writes only to a bucket that has the
//! heartbeat of its cluster.
//!
//! Invariant: only times of the bucket's own clock are compared, and a cluster counts as running only if it was seen
//! to write.

use std::collections::HashSet;
use std::time::Duration;

use chronik_tier::layout::{BACKUPS_PREFIX, HEARTBEATS_PREFIX, TOPICS_PREFIX, heartbeat_key};
use chronik_tier::manifest::{OwnerCluster, decode};
use chronik_tier::object::ListedObject;
use chronik_tier::{Bucket, TierError, inventory};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::{ClusterLevel, LevelGated};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::controller::TierController;

const INTERVAL_MAX: Duration = Duration::from_secs(15);
/// A cluster is lost after so many intervals without a heartbeat, and the time for an election.
const MISSED_MAX: u32 = 3;
const ELECTION_TIME: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
pub struct BucketHeartbeat {
    interval_ms: u64,
}

impl LevelGated for BucketHeartbeat {
    fn needed_level(&self) -> ClusterLevel {
        ClusterLevel::FLOOR
    }
}

/// Never returns.
pub async fn run(controller: &TierController, bucket: &Bucket) {
    let mut images = controller.feed().subscribe();
    loop {
        let written = current_heartbeat_key(&controller.image());
        write_heartbeat(controller, bucket).await;
        // The brokers' uploads wait for the first heartbeat under a key.
        let has_new_key = images.wait_for(|image| current_heartbeat_key(image) != written);
        drop(timeout(interval(controller), has_new_key).await);
    }
}

/// A cluster without topics writes no heartbeat: it is about to be restored, or its restore was abandoned.
fn current_heartbeat_key(image: &ClusterImage) -> Option<String> {
    let has_topics = image.topics.values().any(|topic| !topic.is_internal());
    has_topics.then(|| heartbeat_key(&OwnerCluster::from_image(image).folder()))
}

pub async fn write_heartbeat(controller: &TierController, bucket: &Bucket) {
    let mut failure = None;
    if let Some(key) = current_heartbeat_key(&controller.image()) {
        let heartbeat = BucketHeartbeat {
            interval_ms: interval(controller).as_millis() as u64,
        };
        let put = async { bucket.put(&key, bucket.encode(&heartbeat)?).await };
        failure = put.await.err();
    }
    controller.bucket_health().heartbeat_failure = failure.map(|error| error.to_string());
}

fn interval(controller: &TierController) -> Duration {
    controller.config().bucket_interval().min(INTERVAL_MAX)
}

/// Whether the cluster with this folder of backups is running. If it wrote recently, this waits until it writes again
/// or has been silent for too long.
pub async fn probe_cluster_running(
    controller: &TierController,
    bucket: &Bucket,
    folder: &str,
) -> Result<bool, TierError> {
    let Some(last) = latest_heartbeat_or_backup(bucket, folder).await? else {
        return Ok(false);
    };
    let silence_max = ELECTION_TIME
        + if last.key.starts_with(HEARTBEATS_PREFIX) {
            let heartbeat =
                decode::<BucketHeartbeat>(&last.key, &bucket.get(&last.key).await?.bytes);
            let interval =
                heartbeat.map_or(INTERVAL_MAX, |one| Duration::from_millis(one.interval_ms));
            interval.min(INTERVAL_MAX) * MISSED_MAX
        } else {
            controller.config().bucket_interval()
        };
    let deadline =
        Instant::now() + silence_max.saturating_sub(object_age(bucket, last.modified_ms).await?);
    loop {
        let is_last_check = Instant::now() >= deadline;
        let has_written = latest_heartbeat_or_backup(bucket, folder)
            .await?
            .is_some_and(|now| now != last);
        if has_written || is_last_check {
            return Ok(has_written);
        }
        sleep(WATCH_INTERVAL).await;
    }
}

/// Whether brokers still replace any of these manifests, as they do while their controllers are down.
pub async fn probe_brokers_uploading(
    controller: &TierController,
    bucket: &Bucket,
    keys: &HashSet<String>,
) -> Result<bool, TierError> {
    let is_watched = |one: &ListedObject| keys.contains(&one.key);
    let list = || bucket.list_matching(TOPICS_PREFIX, &is_watched);
    let before = list().await?;
    let Some(last_ms) = before.iter().map(|one| one.modified_ms).max() else {
        return Ok(false);
    };
    let silence_max = ELECTION_TIME + interval(controller) * MISSED_MAX;
    sleep(silence_max.saturating_sub(object_age(bucket, last_ms).await?)).await;
    Ok(list().await? != before)
}

async fn object_age(bucket: &Bucket, modified_ms: i64) -> Result<Duration, TierError> {
    let age_ms = inventory::bucket_now_ms(bucket).await? - modified_ms;
    Ok(Duration::from_millis(age_ms.try_into().unwrap_or(0)))
}

/// A cluster of a release before 0.2 has no heartbeat in the bucket, only a backup for each change.
async fn latest_heartbeat_or_backup(
    bucket: &Bucket,
    folder: &str,
) -> Result<Option<ListedObject>, TierError> {
    let mut objects = bucket.list(HEARTBEATS_PREFIX, None).await?;
    objects.retain(|one| one.key[HEARTBEATS_PREFIX.len()..] == *folder);
    objects.extend(
        bucket
            .list(&format!("{BACKUPS_PREFIX}{folder}/"), None)
            .await?,
    );
    // A heartbeat wins unless the backups have gone on without it.
    let lead_ms = |one: &ListedObject| {
        if one.key.starts_with(HEARTBEATS_PREFIX) {
            INTERVAL_MAX.as_millis() as i64
        } else {
            0
        }
    };
    Ok(objects
        .into_iter()
        .max_by_key(|one| one.modified_ms + lead_ms(one)))
}
