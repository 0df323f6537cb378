//! What a replica has itself read in its partition's manifest. The Raft log is not enough: disks that were reset to a
//! snapshot have forgotten later uploads, and the leader may have uploaded to another bucket.
//!
//! Invariant: a replica drops only records that its Raft log lists as uploaded, and that it has just found in its own
//! bucket. A leader takes no records while the manifest that it read has later ones.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use tokio::time::Instant;

use super::{AppendError, Replica};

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
    pub log_id: u64,
    pub start_offset: Offset,
    pub end_offset: Offset,
    /// This cluster writes the manifest, and it has records.
    pub has_own_records: bool,
    pub read_at: Instant,
    /// What the Raft log listed as uploaded before the read.
    pub expected_end: Offset,
}

impl Replica {
    /// Whether to read the manifest. One that is ahead of the log is read again after `interval`.
    pub fn needs_manifest_read(&self, interval: Duration) -> bool {
        let Some(summary) = self.manifest_summary() else {
            return true;
        };
        let may_have_changed =
            summary.expected_end != self.uploaded_end() || summary.read_at.elapsed() >= interval;
        self.is_behind_bucket() && may_have_changed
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

    /// The uploaded records on the disk that lie below `target`, or that another member has deleted. They may be
    /// dropped with a proof.
    pub fn droppable_range(&self, target: Offset) -> Range<Offset> {
        let start = self.local_start_offset().max(self.log_start_offset());
        let Some(tier) = self.tier_state().filter(|tier| !tier.is_backup) else {
            return start..start;
        };
        // A full follower may not have the entries that list these records as uploaded.
        let by_leader = match !tier.is_closed || self.log().is_disk_full() {
            true => Offset(self.state.uploaded_by_leader.load(Ordering::Relaxed)),
            false => Offset::ZERO,
        };
        let end = target.min(self.uploaded_end()).max(by_leader);
        start..end.min(self.high_watermark())
    }

    /// The end of the local records that the bucket has right now. A copy of the log leaves out no others, so that its
    /// receiver can serve them.
    pub(super) async fn verified_upload_end(&self) -> Offset {
        let start = self.local_start_offset().max(self.log_start_offset());
        let uploads = self
            .tier_state()
            .filter(|tier| !tier.is_closed && start < tier.end_offset);
        match (uploads, &self.state.tier_reads) {
            (Some(tier), Some(reader)) => reader.verified_end(self, start..tier.end_offset).await,
            _ => start,
        }
    }

    /// Fails if this leader must not take records. The first call waits for the manifest.
    pub(super) async fn check_manifest_allows_writes(
        &self,
        leadership: &PartitionLeadership,
    ) -> Result<(), AppendError> {
        let Some(reader) = &self.state.tier_reads else {
            return Ok(());
        };
        if self.is_manifest_unread() && reader.uses_bucket(self) {
            reader.read_first_manifest(self).await;
        }
        if !self.is_behind_bucket() {
            return Ok(());
        }
        // A leader that was replaced unnoticed is behind its successor's uploads too.
        match Box::pin(self.confirm_leadership(leadership.leader_epoch)).await {
            true => Err(AppendError::BehindBucket),
            false => Err(AppendError::NotLeader { leader: None }),
        }
    }

    /// Stores what was just read in the manifest.
    pub fn set_manifest(&self, summary: ManifestSummary) {
        *self.state.manifest.lock() = ManifestView::Read(summary);
    }

    /// The end of what the Raft log lists as uploaded.
    pub fn uploaded_end(&self) -> Offset {
        self.tier_state().unwrap_or_default().end_offset
    }

    fn is_manifest_past(&self, offset: Offset) -> bool {
        self.manifest_summary()
            .is_some_and(|summary| summary.has_own_records && offset < summary.end_offset)
    }

    /// Whether records still wait for the first read of the manifest.
    pub fn is_manifest_unread(&self) -> bool {
        matches!(*self.state.manifest.lock(), ManifestView::Unread)
    }

    pub(super) fn manifest_summary(&self) -> Option<ManifestSummary> {
        match *self.state.manifest.lock() {
            ManifestView::Read(summary) => Some(summary),
            ManifestView::Unread | ManifestView::Unreachable => None,
        }
    }

    /// Lets records stop waiting for the manifest, because the bucket fails.
    pub fn stop_waiting_for_manifest(&self) {
        let mut view = self.state.manifest.lock();
        if matches!(*view, ManifestView::Unread) {
            *view = ManifestView::Unreachable;
        }
    }
}
