//! Turns a partition's tier on and off, and deletes its objects after that.
//!
//! Invariant: records are discarded only with `remote.log.delete.on.disable` and the policy `delete`, and only those
//! that are past the local retention and on no replica's disk. Any other object is deleted only when every replica has
//! its records.

use std::time::Duration;

use chronik_broker_core::maintenance::retention::RetentionLimits;
use chronik_broker_replication::replica::{AppendError, Replica, TierState};
use chronik_proto::v1;
use chronik_tier::manifest::PartitionManifest;
use chronik_tier::writer::PartitionWriter;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::BrokerId;
use chronik_types::offset::Offset;
use chronik_types::topic_config::tier::{TopicTierConfig, is_backed_up};
use chronik_types::topic_config::{RETENTION_HOLD_GROUPS, effective_value, has_cleanup_policy};
use tokio::time::timeout;
use tracing::info;

use super::pass::{TierPass, TierPassError};
use super::{TierWorker, reupload, rules};
use crate::manifests::partition_location;

/// How long another broker may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Commits the state that the topic's configs call for. A backup becomes a tier only later, once it is replaced.
pub async fn commit_configured_state(
    pass: &TierPass,
    tier: &TierWorker,
    image: &ClusterImage,
    topic: &Topic,
) -> Result<TierState, TierPassError> {
    let config = TopicTierConfig::new(&topic.configs);
    let first = TierState {
        log_id: rand::random::<u64>().max(1),
        is_closed: !config.is_enabled,
        revision: image.revision,
        ..TierState::default()
    };
    let before = pass.replica.tier_state().unwrap_or(first);
    let mut state = desired_state(before, &config, image)?;
    if before.is_backup {
        return Ok(before);
    }
    if state.is_closed && !before.is_closed && before.has_records() {
        // Without a tier, a topic that is held or has no retention would still have these records. So its objects stay.
        let configs = image.configs_with_defaults(topic, Some(tier.broker_id));
        if has_cleanup_policy(&configs, "delete")
            && effective_value(&configs, RETENTION_HOLD_GROUPS).is_empty()
        {
            delete_bucket_only_records(pass, tier, pass.expected_manifest(image, topic, before))
                .await?;
        }
        state.start_offset = pass.replica.log_start_offset();
    }
    state.is_backup = state.is_closed && is_backed_up(image, topic) && !state.has_records();
    let state = pass.commit_state(state).await?;
    if state.is_closed && !before.is_closed {
        info!(partition = %pass.replica.log().name(), log_start_offset = %state.start_offset, "the tier is off");
    }
    Ok(state)
}

/// The state that these configs call for.
pub fn desired_state(
    state: TierState,
    config: &TopicTierConfig,
    image: &ClusterImage,
) -> Result<TierState, TierPassError> {
    let mut turned = state
        .with_enabled(config.is_enabled, image.revision)
        .ok_or(TierPassError::StaleImage)?;
    // Restored controllers may still have the consent that was given for an earlier use of the tier.
    let is_forgotten = image.is_revision_forgotten(state.revision);
    let has_consent = config.deletes_on_disable && !is_forgotten;
    if turned.is_closed && !state.is_closed && state.has_records() && !has_consent {
        return Err(TierPassError::NoConsent);
    }
    if config.is_enabled && is_forgotten {
        turned.revision = image.revision;
    }
    Ok(turned)
}

/// Deletes the objects of a closed tier that no replica needs. Does nothing until all replicas have responded.
pub async fn delete_unneeded_objects(
    pass: &TierPass,
    tier: &TierWorker,
    writer: &mut PartitionWriter,
) -> Result<(), TierPassError> {
    // A replica's local start can rise until it has closed the tier, or while it is copied.
    if pass.replica.may_be_copy_source() {
        return Ok(());
    }
    let replicas = describe_replicas(tier, &pass.replica).await;
    let Some(replicas) = replicas
        .ok()
        .filter(|all| all.iter().all(|one| one.is_closed))
    else {
        return Ok(());
    };
    let local_starts = replicas.iter().map(|one| one.local_start_offset);
    let needed_end = local_starts.fold(pass.replica.local_start_offset().0, i64::max);
    let before = writer.manifest().end_offset;
    writer.lower_end_offset(needed_end).await?;
    if writer.manifest().end_offset < before {
        // This comes first, as the Raft log must never claim more than the manifest has.
        pass.commit_manifest_state(writer).await?;
        writer.write_manifest().await?;
        let count = writer.delete_unreferenced(i64::MAX).await?;
        info!(partition = %pass.replica.log().name(), count, "deleted objects of a tier that was turned off");
    }
    Ok(())
}

/// Raises the log start over the records that a topic without a tier would no longer have. A new replica has no copy of
/// uploaded records, so the disks alone do not show which these are.
async fn delete_bucket_only_records(
    pass: &TierPass,
    tier: &TierWorker,
    own: PartitionManifest,
) -> Result<(), TierPassError> {
    let replica = &pass.replica;
    if replica.local_start_offset() <= replica.log_start_offset() {
        return Ok(());
    }
    let replicas = describe_replicas(tier, replica).await?;
    let local_starts = replicas.iter().map(|one| Offset(one.local_start_offset));
    let first_on_disk = local_starts.fold(replica.local_start_offset(), Offset::min);
    let retention = RetentionLimits::for_local_log(&replica.log_config());
    let (mut writer, _) = reupload::open_or_reupload(pass, tier, own).await?;
    // Each round sees the segments of one more page.
    loop {
        pass.raise_manifest_start(&mut writer).await?;
        let (segments, first) = (
            writer.segments_and_pages_oldest_first().await?,
            replica.log_start_offset(),
        );
        let segments = rules::whole_log_extents(replica, &segments).unwrap_or_default();
        let expired_end =
            retention.new_start_offset(&segments, now_ms(), first, replica.high_watermark());
        let end = expired_end.unwrap_or_default().min(first_on_disk);
        if end <= first {
            return Ok(());
        }
        let (partition, first_offset, last_offset) = (replica.log().name(), first.0, end.0 - 1);
        info!(%partition, first_offset, last_offset, "the tier is turned off: deleting records that only the bucket has");
        pass.raise_log_start(end).await?;
    }
}

/// What each assigned replica has.
async fn describe_replicas(
    tier: &TierWorker,
    replica: &Replica,
) -> Result<Vec<v1::TierPartition>, TierPassError> {
    let (image, location) = (
        tier.image.load_full(),
        partition_location(replica.log_config().topic_partition),
    );
    let partition = image
        .topic(location.topic_id)
        .and_then(|topic| topic.partition(location.partition))
        .filter(|partition| partition.raft_group_id == replica.group_id())
        .ok_or(AppendError::NotLeader { leader: None })?;
    let describe = async |broker_id: BrokerId| {
        let broker = image.brokers.get(&broker_id)?;
        let call = tier.peers.describe_replica(broker, replica.group_id());
        timeout(RESPONSE_TIMEOUT, call).await.ok()?
    };
    let mut all = Vec::new();
    for assigned in &partition.replicas {
        let described = describe(assigned.broker_id).await;
        all.push(described.ok_or(TierPassError::NoResponse(assigned.broker_id))?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use chronik_types::cluster_image::ControllerRestore;

    use super::*;

    #[test]
    fn only_consent_that_is_newer_than_the_tier_closes_it() {
        let state = TierState {
            end_offset: Offset(10),
            revision: 20,
            ..TierState::default()
        };
        let mut image = ClusterImage::default();
        image.restores.push(ControllerRestore {
            backup_revision: 20,
            revision: 100,
        });
        image.revision = 100;
        let off = TopicTierConfig::default();
        let on = TopicTierConfig {
            is_enabled: true,
            ..off
        };
        let consent = TopicTierConfig {
            deletes_on_disable: true,
            ..off
        };
        assert!(matches!(
            desired_state(state, &off, &image),
            Err(TierPassError::NoConsent)
        ));
        assert!(desired_state(state, &consent, &image).unwrap().is_closed);

        image.restores[0].backup_revision = 19;
        assert!(matches!(
            desired_state(state, &consent, &image),
            Err(TierPassError::NoConsent)
        ));
        let confirmed = desired_state(state, &on, &image).unwrap();
        assert!(
            desired_state(confirmed, &consent, &image)
                .unwrap()
                .is_closed
        );
    }
}
