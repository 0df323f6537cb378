//! Turns a partition's tier on and off, and deletes its objects after that.
//!
//! Invariant: records are given up only with `remote.log.delete.on.disable`, and only those that are past the local
//! retention and on no replica's disk. Any other object is deleted only when every replica has its records.

use std::time::Duration;

use chronik_broker_core::upkeep::retention::Retention;
use chronik_broker_replication::replica::{AppendError, Replica, TierState};
use chronik_proto::v1;
use chronik_tier::manifest::Manifest;
use chronik_tier::writer::Writer;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::BrokerId;
use chronik_types::offset::Offset;
use chronik_types::topic_config::tier::{TierConfig, is_backed_up};
use chronik_types::topic_config::{RETENTION_HOLD_GROUPS, effective};
use tokio::time::timeout;
use tracing::info;

use super::pass::{Pass, PassError};
use super::{Tier, repair, rules};
use crate::manifests::bucket_place;

/// How long another broker may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Commits the state that the topic's configs ask for. A backup becomes a tier only later, once it is replaced.
pub async fn follow_configs(
    pass: &Pass,
    tier: &Tier,
    image: &ClusterImage,
    topic: &Topic,
) -> Result<TierState, PassError> {
    let config = TierConfig::new(&topic.configs);
    let first = TierState {
        log_id: rand::random::<u64>().max(1),
        is_closed: !config.is_enabled,
        revision: image.revision,
        ..TierState::default()
    };
    let before = pass.replica.tier_state().unwrap_or(first);
    let mut state = wanted(before, &config, image)?;
    if before.is_backup {
        return Ok(before);
    }
    if state.is_closed && !before.is_closed && before.has_records() {
        // The objects of a held topic stay and are served, until its retention deletes them.
        if effective(&topic.configs, RETENTION_HOLD_GROUPS).is_empty() {
            give_up_cold_records(pass, tier, pass.own_manifest(image, topic, before)).await?;
        }
        state.start_offset = pass.replica.log_start_offset();
    }
    state.is_backup = state.is_closed && is_backed_up(image, topic) && !state.has_records();
    let state = pass.publish(state).await?;
    if state.is_closed && !before.is_closed {
        info!(partition = %pass.replica.log().name(), log_start_offset = %state.start_offset, "the tier is off");
    }
    Ok(state)
}

/// The state by these configs.
pub fn wanted(
    state: TierState,
    config: &TierConfig,
    image: &ClusterImage,
) -> Result<TierState, PassError> {
    let mut turned = state
        .turned(config.is_enabled, image.revision)
        .ok_or(PassError::OldImage)?;
    // Restored controllers may still have the consent that was given for an earlier use of the tier.
    let is_forgotten = image.is_forgotten(state.revision);
    let has_consent = config.deletes_on_disable && !is_forgotten;
    if turned.is_closed && !state.is_closed && state.has_records() && !has_consent {
        return Err(PassError::NoConsent);
    }
    if config.is_enabled && is_forgotten {
        turned.revision = image.revision;
    }
    Ok(turned)
}

/// Deletes the objects of a closed tier that no replica needs. Does nothing until all replicas have answered.
pub async fn release(pass: &Pass, tier: &Tier, writer: &mut Writer) -> Result<(), PassError> {
    // A replica's local start can rise until it has closed the tier, or while it is copied.
    if pass.replica.may_be_copied() {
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
    writer.lower_end(needed_end).await?;
    if writer.manifest().end_offset < before {
        // This comes first, as the Raft log must never claim more than the manifest has.
        pass.publish_manifest(writer).await?;
        writer.write().await?;
        let count = writer.clean(i64::MAX).await?;
        info!(partition = %pass.replica.log().name(), count, "deleted objects of a tier that was turned off");
    }
    Ok(())
}

/// Raises the log start over the records that a topic without a tier would no longer have. A new replica has no copy of
/// uploaded records, so the disks alone do not show which these are.
async fn give_up_cold_records(pass: &Pass, tier: &Tier, own: Manifest) -> Result<(), PassError> {
    let replica = &pass.replica;
    if replica.local_start_offset() <= replica.log_start_offset() {
        return Ok(());
    }
    let replicas = describe_replicas(tier, replica).await?;
    let local_starts = replicas.iter().map(|one| Offset(one.local_start_offset));
    let first_on_disk = local_starts.fold(replica.local_start_offset(), Offset::min);
    let retention = Retention::local(&replica.log_config());
    let (mut writer, _) = repair::open(pass, tier, own).await?;
    // Each round sees the segments of one more page.
    loop {
        pass.follow_log_start(&mut writer).await?;
        let (segments, first) = (writer.oldest_first().await?, replica.log_start_offset());
        let segments = rules::whole_log(replica, &segments).unwrap_or_default();
        let expired_end = retention.target(&segments, now_ms(), first, replica.high_watermark());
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
    tier: &Tier,
    replica: &Replica,
) -> Result<Vec<v1::TierPartition>, PassError> {
    let (image, place) = (
        tier.image.load_full(),
        bucket_place(replica.log_config().place),
    );
    let partition = image
        .topic(place.topic_id)
        .and_then(|topic| topic.partition(place.partition))
        .filter(|partition| partition.raft_group_id == replica.group_id())
        .ok_or(AppendError::NotLeader { leader: None })?;
    let describe = async |broker_id: BrokerId| {
        let broker = image.brokers.get(&broker_id)?;
        let call = tier.peers.describe_replica(broker, replica.group_id());
        timeout(ANSWER_TIMEOUT, call).await.ok()?
    };
    let mut all = Vec::new();
    for assigned in &partition.replicas {
        let described = describe(assigned.broker_id).await;
        all.push(described.ok_or(PassError::NoAnswer(assigned.broker_id))?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use chronik_types::cluster_image::Restore;

    use super::*;

    #[test]
    fn only_consent_that_is_newer_than_the_tier_closes_it() {
        let state = TierState {
            end_offset: Offset(10),
            revision: 20,
            ..TierState::default()
        };
        let mut image = ClusterImage::default();
        image.restores.push(Restore {
            backup_revision: 20,
            revision: 100,
        });
        image.revision = 100;
        let off = TierConfig::default();
        let on = TierConfig {
            is_enabled: true,
            ..off
        };
        let consent = TierConfig {
            deletes_on_disable: true,
            ..off
        };
        assert!(matches!(
            wanted(state, &off, &image),
            Err(PassError::NoConsent)
        ));
        assert!(wanted(state, &consent, &image).unwrap().is_closed);

        image.restores[0].backup_revision = 19;
        assert!(matches!(
            wanted(state, &consent, &image),
            Err(PassError::NoConsent)
        ));
        let confirmed = wanted(state, &on, &image).unwrap();
        assert!(wanted(confirmed, &consent, &image).unwrap().is_closed);
    }
}
