//! Backups in the bucket: all that a new cluster needs besides the records, as one JSON object.
//!
//! Invariant: backups sort by revision, not time, so a new cluster that reuses an id does not evict the old backups.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use chronik_tier::layout::BACKUPS;
use chronik_tier::manifest::{decode, encode};
use chronik_tier::{Bucket, TierError};
use chronik_types::broker_config::ALL_BROKERS;
use chronik_types::cluster_image::ClusterSettings;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::{Configs, Resource, ResourceConfigs};
use chronik_types::topic_config::{self, CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS};
use serde::{Deserialize, Serialize};

use super::groups::{self, Offsets};
use crate::controller::Controller;

/// Backups that are kept of a cluster.
const KEPT: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    pub cluster_id: String,
    pub created_ms: i64,
    pub next_producer_id: i64,
    pub settings: ClusterSettings,
    pub resources: Vec<Resource>,
    pub topics: Vec<SavedTopic>,
    pub groups: BTreeMap<String, Offsets>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedTopic {
    pub topic_id: TopicId,
    pub name: String,
    pub partition_count: i32,
    pub replication_factor: i32,
    pub configs: Configs,
}

impl Backup {
    pub fn resource_configs(&self) -> ResourceConfigs {
        let mut all = ResourceConfigs::default();
        self.resources.iter().cloned().for_each(|one| all.set(one));
        all
    }

    /// The topic with the retention that it had by default. Another cluster's default might delete its records.
    pub fn with_retention(&self, topic: &SavedTopic) -> SavedTopic {
        let in_force = self
            .resource_configs()
            .with_defaults(&topic.configs, ALL_BROKERS);
        let mut topic = topic.clone();
        for name in [CLEANUP_POLICY, RETENTION_MS, RETENTION_BYTES] {
            let value = topic_config::effective(&in_force, name);
            topic.configs.insert(name.to_owned(), value.to_owned());
        }
        topic
    }
}

/// Writes a backup whenever something in it has changed. Never returns.
pub async fn run(controller: &Controller, bucket: &Bucket) {
    let (mut last, mut is_failing) = (None, false);
    loop {
        tokio::time::sleep(controller.config().bucket_interval()).await;
        match write_if_changed(controller, bucket, &mut last).await {
            Ok(()) => {
                controller
                    .metrics()
                    .bucket_backup_time
                    .set(now_ms() / 1_000);
                is_failing = false;
            }
            Err(_) if is_failing => {}
            Err(error) => {
                tracing::warn!(%error, "no backup can be written to the bucket, will retry");
                is_failing = true;
            }
        }
    }
}

async fn write_if_changed(
    controller: &Controller,
    bucket: &Bucket,
    last: &mut Option<Backup>,
) -> anyhow::Result<()> {
    let Some(dump) = controller.node().dump().await.map_err(anyhow::Error::msg)? else {
        return Ok(());
    };
    let folder = folder_of(&dump.cluster_id);
    let last = match last {
        Some(last) => last,
        none => none.insert(match newest(bucket, &folder).await {
            Err(TierError::Damaged { .. }) => Backup::default(),
            found => found?.unwrap_or_default(),
        }),
    };
    // A cluster that is about to be restored leaves no trace.
    if dump.topics.is_empty() && last.topics.is_empty() {
        return Ok(());
    }
    let topics = dump.topics.iter().map(|topic| SavedTopic {
        topic_id: topic.topic_id,
        name: topic.name.to_string(),
        partition_count: topic.partitions.len() as i32,
        replication_factor: topic
            .partitions
            .first()
            .map_or(1, |first| first.planned_brokers().len() as i32),
        configs: topic.configs.clone(),
    });
    let mut backup = Backup {
        topics: topics.collect(),
        groups: groups::read(controller, &last.groups).await,
        cluster_id: dump.cluster_id,
        created_ms: last.created_ms,
        next_producer_id: dump.next_producer_id,
        settings: dump.settings,
        resources: dump
            .resources
            .into_iter()
            .filter(|one| one.kind.is_portable())
            .collect(),
    };
    if backup == *last {
        return Ok(());
    }
    backup.created_ms = now_ms().max(last.created_ms + 1);
    let key = format!(
        "{BACKUPS}{folder}/{:020}-{:015}.json",
        dump.revision, backup.created_ms
    );
    bucket.put(&key, encode(&backup)).await?;
    *last = backup;
    let mut keys = keys(bucket, &folder).await?;
    keys.truncate(keys.len().saturating_sub(KEPT));
    Ok(bucket.delete(keys).await?)
}

/// The newest backup of each cluster, except those that are damaged. They are returned apart.
pub async fn of_all_clusters(bucket: &Bucket) -> Result<(Vec<Backup>, Vec<TierError>), TierError> {
    let (mut backups, mut damaged) = (Vec::new(), Vec::new());
    for folder in bucket.folders(BACKUPS).await? {
        match newest(bucket, &folder).await {
            Err(error @ TierError::Damaged { .. }) => damaged.push(error),
            found => backups.extend(found?),
        }
    }
    Ok((backups, damaged))
}

async fn newest(bucket: &Bucket, folder: &str) -> Result<Option<Backup>, TierError> {
    match keys(bucket, folder).await?.pop() {
        Some(key) => decode(&key, &bucket.get(&key).await?.bytes).map(Some),
        None => Ok(None),
    }
}

/// Oldest first.
async fn keys(bucket: &Bucket, folder: &str) -> Result<Vec<String>, TierError> {
    let listed = bucket.list(&format!("{BACKUPS}{folder}/"), None).await?;
    Ok(listed
        .into_iter()
        .map(|listed| listed.key)
        .filter(|key| key.ends_with(".json"))
        .collect())
}

/// A cluster's id may be any text.
fn folder_of(cluster_id: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("={byte:02x}"),
    };
    cluster_id.bytes().map(escape).collect()
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

#[cfg(test)]
mod tests {
    use chronik_types::resource_configs::ResourceKind;

    use super::*;
    use crate::testing::{configs, topic_id};

    #[test]
    fn a_topic_keeps_the_retention_that_it_had_by_default() {
        let defaults = Resource {
            kind: ResourceKind::Broker,
            name: ALL_BROKERS.to_owned(),
            configs: configs(&[("log.retention.ms", "-1"), ("log.retention.bytes", "5")]),
        };
        let backup = Backup {
            resources: vec![defaults],
            ..Backup::default()
        };
        let topic = SavedTopic {
            topic_id: topic_id(1),
            name: "t".to_owned(),
            partition_count: 1,
            replication_factor: 1,
            configs: configs(&[(RETENTION_BYTES, "7"), ("segment.ms", "9")]),
        };
        // The built-in default, the cluster's default, and the topic's own values.
        let expected = configs(&[
            (CLEANUP_POLICY, "delete"),
            (RETENTION_MS, "-1"),
            (RETENTION_BYTES, "7"),
            ("segment.ms", "9"),
        ]);
        assert_eq!(backup.with_retention(&topic).configs, expected);
    }

    #[test]
    fn a_cluster_id_stays_one_folder() {
        assert_eq!(folder_of("prod-1/../é"), "prod-1=2f=2e=2e=2f=c3=a9");
    }
}
