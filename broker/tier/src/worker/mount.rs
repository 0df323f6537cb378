//! Mounts a partition from its manifest. For a tiered topic nothing is downloaded: the manifest's offsets go into the
//! Raft log, then empty batches pad the log to its end. Any other topic is loaded (`load`).
//!
//! Invariant: clients are served only once the log reaches the manifest's end. A tier's state is committed before the
//! padding, so no consumer gets that in place of records. A backup's state is committed after its last record.

use chronik_broker_replication::replica::TierState;
use chronik_tier::TierError;
use chronik_tier::manifest::{OwnerCluster, PartitionManifest};
use chronik_tier::writer::{PartitionWriter, read_manifest};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::offset::Offset;

use super::pass::{TierPass, TierPassError, state_from_manifest};
use super::{TierWorker, load};
use crate::manifests::partition_location;

/// Runs once for a partition that was taken over, and repeatedly for a read-only one.
pub async fn mount_from_manifest(
    pass: &TierPass,
    tier: &TierWorker,
    image: &ClusterImage,
    topic: &Topic,
) -> Result<(), TierPassError> {
    let (replica, config) = (&pass.replica, pass.replica.log_config());
    // A drill may have no right to write, and then has no heartbeat.
    if !config.tier.is_read_only() {
        tier.check_controllers_share_bucket().await?;
    }
    let known = replica.tier_state().unwrap_or_else(|| {
        // A load that has begun is finished, whatever the configs say by now.
        let is_backup = !config.tier.is_enabled || replica.high_watermark() > Offset::ZERO;
        TierState {
            is_closed: is_backup,
            is_backup,
            ..TierState::default()
        }
    });
    let (key, reached) = (
        partition_location(config.topic_partition).manifest_key(),
        known.end_offset.max(replica.high_watermark()),
    );
    let open = |log_id| {
        let own = pass.expected_manifest(image, topic, TierState { log_id, ..known });
        PartitionWriter::open(
            tier.bucket.clone(),
            partition_location(config.topic_partition),
            own,
        )
    };
    let found =
        match read_manifest(&tier.bucket, partition_location(config.topic_partition)).await? {
            None if reached > Offset::ZERO => return Err(TierError::Missing(key).into()),
            None if config.tier.is_read_only() => PartitionManifest {
                log_id: known.log_id,
                ..PartitionManifest::default()
            },
            // The partition was added later.
            None => open(rand::random::<u64>().max(1)).await?.manifest().clone(),
            // There was no take-over, so a leader from before the partition's recovery has yet to be fenced.
            Some((found, _))
                if found.leader_epoch > 0
                    && !config.tier.is_read_only()
                    && found.belongs_to(&OwnerCluster::from_image(image)) =>
            {
                let mut writer = open(found.log_id).await?;
                writer.write_manifest().await?;
                writer.manifest().clone()
            }
            Some((found, _)) => found,
        };
    if known.log_id != 0 && found.log_id != known.log_id || found.end_offset < reached.0 {
        let why = "is not a continuation of the one that was mounted".to_owned();
        return Err(TierError::Foreign { key, why }.into());
    }
    let mut state = TierState {
        // An empty manifest may still get another id.
        log_id: if found.end_offset == 0 && config.tier.is_read_only() {
            known.log_id
        } else {
            found.log_id
        },
        start_offset: Offset(found.start_offset),
        ..state_from_manifest(known, &found)
    };
    if state.is_backup {
        load::load_backup(pass, tier, &found).await?;
        pass.commit_state(state).await?;
        return Ok(());
    }
    state.foreign_end_offset = state.end_offset;
    load::pad_log(pass, pass.commit_state(state).await?.foreign_end_offset).await
}
