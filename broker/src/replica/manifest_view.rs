//! What a replica has itself read in its partition's manifest. The Raft log is not enough: disks that were reset to a
//! snapshot have forgotten later uploads, and the leader may have uploaded to another bucket.
//!
//! Invariant: a replica drops only records that both its Raft log and its own bucket list as uploaded. A leader takes no
//! records while it knows that the bucket has later ones.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_tier::manifest::{Manifest, Owner};
use chronik_tier::writer::read_manifest;
use chronik_tier::{Bucket, TierError};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::leadership::Leadership;
use chronik_types::offset::Offset;
use chronik_types::topic_config::tier::is_backed_up;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::{AppendError, Replica};

/// How long a replica's first records wait for its manifest. Producers must not depend on the bucket, so the records are
/// then accepted. If their offsets are in the bucket already, the leader finds that before any record is dropped.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Reads for waiting records at the same time.
const FIRST_READS_MAX: usize = 64;
/// After a failure of the bucket, no manifest is read for this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(2);

/// Reads manifests for all replicas of a broker.
pub struct ManifestReader {
    bucket: Bucket,
    image: Arc<ArcSwap<ClusterImage>>,
    first_reads: Semaphore,
    failed_at: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone, Copy, Default)]
pub enum ManifestView {
    #[default]
    Unread,
    /// Records no longer wait for the first read.
    Unreachable,
    Read(ManifestSummary),
}

/// A manifest that is missing or damaged has no offsets.
#[derive(Debug, Clone, Copy)]
pub struct ManifestSummary {
    log_id: u64,
    start_offset: Offset,
    end_offset: Offset,
    /// This cluster writes the manifest, and it has records.
    has_own_records: bool,
    read_at: Instant,
    /// What the Raft log listed as uploaded before the read.
    expected_end: Offset,
}

impl ManifestReader {
    pub fn new(bucket: Bucket, image: Arc<ArcSwap<ClusterImage>>) -> Self {
        Self {
            bucket,
            image,
            first_reads: Semaphore::new(FIRST_READS_MAX),
            failed_at: Mutex::default(),
        }
    }

    /// Whether the partition is compacted, and has a backup in place of a tier.
    pub fn backs_up(&self, replica: &Replica) -> bool {
        let (config, image) = (replica.log_config(), self.image.load());
        config.compacts
            && image
                .topic(config.place.topic_id)
                .is_some_and(|topic| is_backed_up(&image, topic))
    }

    /// Whether the partition may have a manifest.
    pub fn uses_bucket(&self, replica: &Replica) -> bool {
        replica.log_config().tier.may_have_objects()
            || replica.tier_state().is_some()
            || self.backs_up(replica)
    }

    /// Brings the replica's view up to date, unless the bucket fails.
    pub async fn read(&self, replica: &Replica) {
        let failed_at = *self.failed_at.lock();
        if failed_at.is_some_and(|at| at.elapsed() < PAUSE_AFTER_FAILURE) {
            return replica.give_up_first_read();
        }
        let expected_end = replica.uploaded_end();
        let found = match read_manifest(&self.bucket, replica.log_config().place).await {
            Ok(found) => found.map(|(manifest, _)| manifest),
            Err(TierError::Damaged { .. }) => None,
            Err(_) => return self.note_failure(replica),
        };
        self.store(replica, &found.unwrap_or_default(), expected_end);
    }

    /// For a leader that has just read or written the manifest.
    pub fn note(&self, replica: &Replica, manifest: &Manifest) {
        self.store(replica, manifest, replica.uploaded_end());
    }

    async fn read_first(&self, replica: &Replica) {
        let _turn = self.first_reads.acquire().await;
        if replica.is_manifest_unread()
            && timeout(FIRST_READ_TIMEOUT, self.read(replica))
                .await
                .is_err()
        {
            self.note_failure(replica);
        }
    }

    fn store(&self, replica: &Replica, manifest: &Manifest, expected_end: Offset) {
        let is_own = manifest.belongs_to(&Owner::of(&self.image.load()));
        *replica.state.manifest.lock() = ManifestView::Read(ManifestSummary {
            log_id: manifest.log_id,
            start_offset: Offset(manifest.start_offset),
            end_offset: Offset(manifest.end_offset),
            has_own_records: is_own && manifest.has_records(),
            read_at: Instant::now(),
            expected_end,
        });
    }

    fn note_failure(&self, replica: &Replica) {
        *self.failed_at.lock() = Some(Instant::now());
        replica.give_up_first_read();
    }
}

impl Replica {
    /// Whether to read the manifest. One that contradicts the replica is read again after `interval`.
    pub fn needs_manifest(&self, interval: Duration) -> bool {
        let Some(summary) = self.manifest_summary() else {
            return true;
        };
        let is_open = self.tier_state().is_some_and(|tier| !tier.is_closed);
        let uploaded_end = self.uploaded_end();
        let lacks_uploads =
            is_open && self.droppable_end().max(self.log.log_start_offset()) < uploaded_end;
        let may_have_changed =
            summary.expected_end != uploaded_end || summary.read_at.elapsed() >= interval;
        (lacks_uploads || self.is_behind_bucket()) && may_have_changed
    }

    /// Whether the manifest has records that the Raft log does not list as uploaded.
    pub fn has_unlisted_uploads(&self) -> bool {
        self.is_manifest_past(self.uploaded_end().max(self.log_start_offset()))
    }

    /// Whether new records would get offsets that the bucket has already. A mirror copies the same records again, and
    /// a mount is on its way to the manifest's end.
    pub fn is_behind_bucket(&self) -> bool {
        self.is_manifest_past(self.high_watermark()) && {
            let config = self.log_config();
            !config.is_mirror() && !config.tier.is_read_only() && !self.is_mounting()
        }
    }

    /// The local records below this offset may be deleted.
    pub(super) fn droppable_end(&self) -> Offset {
        let Some(tier) = self.tier_state() else {
            return Offset::ZERO;
        };
        let local_start = self.local_start_offset();
        let listed_end = self
            .manifest_summary()
            .filter(|summary| summary.log_id == tier.log_id && summary.start_offset <= local_start)
            .map_or(Offset::ZERO, |summary| summary.end_offset);
        // Below the foreign end, the disk has only fillers, or records that were mounted from the bucket.
        listed_end.max(tier.foreign_end_offset).min(tier.end_offset)
    }

    /// Fails if this leader must not take records. The first call waits for the manifest.
    pub(super) async fn check_manifest(&self, leadership: &Leadership) -> Result<(), AppendError> {
        let Some(reads) = &self.state.tier_reads else {
            return Ok(());
        };
        if self.is_manifest_unread() && reads.manifests.uses_bucket(self) {
            Box::pin(reads.manifests.read_first(self)).await;
        }
        if !self.is_behind_bucket() {
            return Ok(());
        }
        // A leader that was replaced unnoticed is behind its successor's uploads too.
        match Box::pin(self.leads_still(leadership.leader_epoch)).await {
            true => Err(AppendError::BehindBucket),
            false => Err(AppendError::NotLeader { leader: None }),
        }
    }

    fn uploaded_end(&self) -> Offset {
        self.tier_state().unwrap_or_default().end_offset
    }

    fn is_manifest_past(&self, offset: Offset) -> bool {
        self.manifest_summary()
            .is_some_and(|summary| summary.has_own_records && offset < summary.end_offset)
    }

    fn is_manifest_unread(&self) -> bool {
        matches!(*self.state.manifest.lock(), ManifestView::Unread)
    }

    fn manifest_summary(&self) -> Option<ManifestSummary> {
        match *self.state.manifest.lock() {
            ManifestView::Read(summary) => Some(summary),
            ManifestView::Unread | ManifestView::Unreachable => None,
        }
    }

    fn give_up_first_read(&self) {
        let mut view = self.state.manifest.lock();
        if matches!(*view, ManifestView::Unread) {
            *view = ManifestView::Unreachable;
        }
    }
}
