//! Reads the manifests of partitions, and gives each replica a summary of its own.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_broker_replication::replica::{
    BucketCheckFailure, ManifestSummary, Replica, TopicIdPartition, UploadedRange,
};
use chronik_tier::bucket::PutCondition;
use chronik_tier::layout::PartitionLocation;
use chronik_tier::manifest::{OwnerCluster, PartitionManifest};
use chronik_tier::range_check::{self, CheckedRange};
use chronik_tier::writer::read_manifest;
use chronik_tier::{Bucket, TierError};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::offset::Offset;
use chronik_types::topic_config::tier::is_backed_up;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// How long a copy, or a replica's first records, wait for the manifest. Producers must not depend on the bucket, so
/// the records are then accepted. If their offsets are in the bucket already, the leader finds that before any record
/// is dropped.
const SHORT_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Reads for waiting records at the same time.
const FIRST_READS_MAX: usize = 64;
/// How long a copy of a log waits for the check of the objects. It includes the records that were not checked by then.
const COPY_CHECK_MAX: Duration = Duration::from_secs(30);
/// After a failure of the bucket, no manifest is read for this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(2);

/// Reads manifests for all replicas of a broker.
pub struct ManifestReader {
    bucket: Bucket,
    image: Arc<ArcSwap<ClusterImage>>,
    first_reads: Semaphore,
    failure: Mutex<Option<(Instant, TierError)>>,
}

impl ManifestReader {
    pub fn new(bucket: Bucket, image: Arc<ArcSwap<ClusterImage>>) -> Self {
        Self {
            bucket,
            image,
            first_reads: Semaphore::new(FIRST_READS_MAX),
            failure: Mutex::default(),
        }
    }

    /// Whether the partition is compacted, and has a backup in place of a tier.
    pub fn is_partition_backed_up(&self, replica: &Replica) -> bool {
        let (config, image) = (replica.log_config(), self.image.load());
        config.compacts
            && image
                .topic(config.topic_partition.topic_id)
                .is_some_and(|topic| is_backed_up(&image, topic))
    }

    /// Whether the partition may have a manifest.
    pub fn uses_bucket(&self, replica: &Replica) -> bool {
        replica.log_config().tier.may_have_objects()
            || replica.tier_state().is_some()
            || self.is_partition_backed_up(replica)
    }

    /// Brings the replica's view up to date, and returns the manifest. A missing one is an error.
    pub async fn read(&self, replica: &Replica) -> Result<PartitionManifest, TierError> {
        if let Some(error) = self.recent_failure() {
            replica.stop_waiting_for_manifest();
            return Err(error);
        }
        self.read_ignoring_backoff(replica)
            .await
            .inspect_err(|error| {
                if error.is_bucket_wide() {
                    self.record_failure(replica, error.clone());
                }
            })
    }

    /// Like `read`, but also while another manifest keeps failing. The caller has to pause after its own failures.
    async fn read_ignoring_backoff(
        &self,
        replica: &Replica,
    ) -> Result<PartitionManifest, TierError> {
        let found = self.read_and_record(replica).await?;
        let missing = || {
            TierError::Missing(
                partition_location(replica.log_config().topic_partition).manifest_key(),
            )
        };
        found.map(|(manifest, _)| manifest).ok_or_else(missing)
    }

    /// Like `read`, for a caller that must not depend on the bucket.
    async fn read_with_timeout(&self, replica: &Replica) -> Option<PartitionManifest> {
        let read = timeout(SHORT_READ_TIMEOUT, self.read(replica)).await;
        read.inspect_err(|_| self.record_failure(replica, late_manifest_error()))
            .ok()?
            .ok()
    }

    /// Like `read_with_timeout`, for a log that has no replica or is about to be replaced.
    pub async fn read_without_replica(
        &self,
        partition: TopicIdPartition,
    ) -> Result<PartitionManifest, TierError> {
        if let Some(error) = self.recent_failure() {
            return Err(error);
        }
        let location = partition_location(partition);
        let read = timeout(SHORT_READ_TIMEOUT, read_manifest(&self.bucket, location)).await;
        match read.unwrap_or_else(|_| Err(late_manifest_error())) {
            Ok(Some((manifest, _))) => Ok(manifest),
            Ok(None) => Err(TierError::Missing(location.manifest_key())),
            Err(error) => {
                if error.is_bucket_wide() {
                    *self.failure.lock() = Some((Instant::now(), error.clone()));
                }
                Err(error)
            }
        }
    }

    /// How far the bucket has these offsets of the replica's log.
    pub async fn readable_end_offset(&self, replica: &Replica, offsets: Range<Offset>) -> Offset {
        let stop_at = Instant::now() + COPY_CHECK_MAX * 2 / 3;
        let range = uploaded_range(replica, offsets);
        let check = async {
            let manifest = self.read_with_timeout(replica).await?;
            self.check_listed(&manifest, &range, stop_at).await.ok()
        };
        let checked = timeout(COPY_CHECK_MAX, check).await;
        (checked.ok().flatten()).map_or(range.offsets.start, |checked| Offset(checked.end_offset))
    }

    /// See `TierReader::find_objects`.
    pub async fn find_objects(
        &self,
        range: &UploadedRange,
        stop_at: Instant,
        replica: Option<&Replica>,
    ) -> (Offset, Option<BucketCheckFailure>) {
        let check = async {
            let manifest = match replica {
                Some(replica) => self.read_ignoring_backoff(replica).await?,
                None => self.read_without_replica(range.partition).await?,
            };
            self.check_listed(&manifest, range, stop_at).await
        };
        let late = |_| {
            Err(TierError::unavailable(
                "a check did not end in time".to_owned(),
            ))
        };
        let checked = match replica {
            Some(_) => check.await,
            None => timeout(COPY_CHECK_MAX, check).await.unwrap_or_else(late),
        };
        let failure = |cause: TierError, offsets| BucketCheckFailure {
            cause: cause.to_string(),
            is_bucket_wide: cause.is_bucket_wide(),
            offsets,
        };
        match checked {
            Ok(checked) => (
                Offset(checked.end_offset),
                (checked.failure).map(|lost| failure(lost.cause, Some(lost.offsets))),
            ),
            Err(cause) => (range.offsets.start, Some(failure(cause, None))),
        }
    }

    /// Checks the objects of the range, as far as the manifest reaches. Fails unless it lists the first offset.
    async fn check_listed(
        &self,
        manifest: &PartitionManifest,
        range: &UploadedRange,
        stop_at: Instant,
    ) -> Result<CheckedRange, TierError> {
        require_start_listed(manifest, range)?;
        let listed = range.offsets.start.0..range.offsets.end.0.min(manifest.end_offset);
        let location = partition_location(range.partition);
        Ok(range_check::check_readable(&self.bucket, location, manifest, listed, stop_at).await)
    }

    /// Like `read_manifest`, but the result is stored in the replica, also if the manifest is missing or damaged.
    pub async fn read_and_record(
        &self,
        replica: &Replica,
    ) -> Result<Option<(PartitionManifest, PutCondition)>, TierError> {
        let expected_end = replica.uploaded_end();
        let found = read_manifest(
            &self.bucket,
            partition_location(replica.log_config().topic_partition),
        )
        .await;
        match &found {
            Ok(Some((manifest, _))) => self.store_summary(replica, manifest, expected_end),
            Err(error) if error.is_bucket_wide() => {}
            Ok(None) | Err(_) => {
                self.store_summary(replica, &PartitionManifest::default(), expected_end)
            }
        }
        found
    }

    /// For a leader that has just written the manifest.
    pub fn record_written(&self, replica: &Replica, manifest: &PartitionManifest) {
        self.store_summary(replica, manifest, replica.uploaded_end());
    }

    pub async fn read_if_unread(&self, replica: &Replica) {
        let _permit = self.first_reads.acquire().await;
        if replica.is_manifest_unread() {
            self.read_with_timeout(replica).await;
        }
    }

    fn store_summary(&self, replica: &Replica, manifest: &PartitionManifest, expected_end: Offset) {
        let is_own = manifest.belongs_to(&OwnerCluster::from_image(&self.image.load()));
        replica.set_manifest(ManifestSummary {
            log_id: manifest.log_id,
            start_offset: Offset(manifest.start_offset),
            end_offset: Offset(manifest.end_offset),
            has_own_records: is_own && manifest.has_records(),
            read_at: Instant::now(),
            expected_end,
        });
    }

    fn recent_failure(&self) -> Option<TierError> {
        let (at, error) = self.failure.lock().clone()?;
        (at.elapsed() < PAUSE_AFTER_FAILURE).then_some(error)
    }

    fn record_failure(&self, replica: &Replica, error: TierError) {
        *self.failure.lock() = Some((Instant::now(), error));
        replica.stop_waiting_for_manifest();
    }
}

/// These offsets of the replica's log.
pub fn uploaded_range(replica: &Replica, offsets: Range<Offset>) -> UploadedRange {
    UploadedRange {
        partition: replica.log_config().topic_partition,
        log_id: replica.tier_state().unwrap_or_default().log_id,
        offsets,
    }
}

/// Fails unless the manifest lists the first offset of the range.
pub fn require_start_listed(
    found: &PartitionManifest,
    range: &UploadedRange,
) -> Result<(), TierError> {
    let (start, end, offset) = (found.start_offset, found.end_offset, range.offsets.start);
    let why = if range.log_id != found.log_id {
        "belongs to another log of the partition".to_owned()
    } else if !(start..end).contains(&offset.0) {
        format!("begins at offset {start} and ends at {end}, so it lacks offset {offset}")
    } else {
        return Ok(());
    };
    let key = partition_location(range.partition).manifest_key();
    Err(TierError::Foreign { key, why })
}

fn late_manifest_error() -> TierError {
    TierError::unavailable("a manifest did not arrive in time".to_owned())
}

/// Where the partition's objects are in the bucket.
pub fn partition_location(partition: TopicIdPartition) -> PartitionLocation {
    PartitionLocation {
        topic_id: partition.topic_id,
        partition: partition.partition,
    }
}
