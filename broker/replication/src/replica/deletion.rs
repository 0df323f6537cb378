//! The gate for deletions on this disk. The functions that delete records or a whole log take a `ReleasedRecords` or a
//! `ReleasedLog`, and only the grounds in this file make one.
//!
//! Invariant: records that the partition's replicas leave to the bucket go only with a `BucketProof`, or after they are
//! safe in a remnant, unless a user or retention has given them up.

use std::ops::Range;

use chronik_storage::{LogManifest, PartitionLog, Storage, StorageError};
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::topic_config::tier::TopicTierConfig;
use tracing::{debug, warn};

use super::copy::LogCopyError;
use super::raft::applied::AppliedState;
use super::{
    BucketCheckFailure, BucketProof, Replica, TierReader, TierState, UploadedRange, remnant,
};

/// The records of a replica below this offset may leave the disk.
pub(super) struct ReleasedRecords(Offset);

/// A whole log may be deleted, or replaced by a copy. It serves for one deletion.
#[derive(Debug)]
pub struct ReleasedLog {
    group: RaftGroupId,
    /// The release is void once the log ends above this offset.
    log_end_max: Offset,
    proof: Option<BucketProof>,
}

/// Records of a log that may be the last copy.
#[derive(Debug)]
pub struct UnprovenRecords {
    pub range: UploadedRange,
    /// It is about the first of them.
    pub failure: BucketCheckFailure,
}

impl ReleasedRecords {
    /// Retention or a user has given up the records below this log start.
    pub(super) fn below_log_start(log_start: Offset) -> ReleasedRecords {
        ReleasedRecords(log_start)
    }

    /// Below the foreign end, the disk has only fillers, or records that were mounted from the bucket.
    fn mounted(tier: &TierState) -> ReleasedRecords {
        ReleasedRecords(tier.foreign_end_offset.min(tier.end_offset))
    }
}

impl ReleasedLog {
    /// The deletion of the log's topic is recorded.
    pub fn of_deleted_topic(group: RaftGroupId) -> ReleasedLog {
        ReleasedLog::whatever_it_holds(group)
    }

    /// An operator has named the kept log for deletion.
    pub fn by_operator(group: RaftGroupId) -> ReleasedLog {
        ReleasedLog::whatever_it_holds(group)
    }

    /// The log has never held an entry or a vote.
    pub fn never_used(log: &PartitionLog) -> Option<ReleasedLog> {
        let is_unused = log.last_entry_id().is_none() && log.vote().is_none();
        is_unused.then(|| ReleasedLog::whatever_it_holds(log.group_id()))
    }

    /// Other replicas have replaced the log, and neither its topic's `config` nor its own state lets them leave records
    /// to the bucket. The backup of a compacted topic does not: its replicas have all records.
    pub fn without_uploads(log: &PartitionLog, config: &TopicTierConfig) -> Option<ReleasedLog> {
        let saved = saved_state(log)?.tier;
        let may_rely_on_bucket = config.may_have_objects()
            || remnant::is_remnant(log.group_id())
            || saved.is_some_and(|tier| tier.relies_on_bucket());
        (!may_rely_on_bucket).then(|| ReleasedLog::whatever_it_holds(log.group_id()))
    }

    /// Other replicas have replaced the log, and read `uploaded` from the bucket. Looks there for those of these
    /// records that the log has, and sends no request if it has none. A proof lasts only for moments, so a check that
    /// ends early deletes what it has found, and the next one goes on from there.
    pub async fn after_bucket_check(
        log: &PartitionLog,
        uploaded: &UploadedRange,
        reader: Option<&dyn TierReader>,
    ) -> Result<ReleasedLog, UnprovenRecords> {
        let saved = saved_state(log).unwrap_or_default().tier;
        let saved = saved.unwrap_or_default();
        let start = (uploaded.offsets.start).max(ReleasedRecords::mounted(&saved).0);
        loop {
            let log_end = log.log_end_offset();
            let offsets = start.max(log.log_start_offset())..uploaded.offsets.end.min(log_end);
            let mut released = ReleasedLog::for_log_end(log, log_end, uploaded);
            if offsets.is_empty() {
                return Ok(released);
            }
            let unproven = |offsets: Range<Offset>, failure| UnprovenRecords {
                range: UploadedRange {
                    offsets,
                    ..*uploaded
                },
                failure,
            };
            let Some(reader) = reader else {
                let cause = "this broker has no bucket.url".to_owned();
                return Err(unproven(offsets, BucketCheckFailure::bucket_wide(cause)));
            };
            if ![0, uploaded.log_id].contains(&saved.log_id) {
                let cause = "the partition has begun another log in the bucket".to_owned();
                return Err(unproven(offsets, manifest_failure(cause)));
            }
            let range = UploadedRange {
                offsets: offsets.clone(),
                ..*uploaded
            };
            let (proof, failure) = BucketProof::obtain(reader, &range, None).await;
            let proven_end = proof.proven_end(offsets.start).max(offsets.start);
            if proven_end >= offsets.end {
                released.proof = Some(proof);
                return Ok(released);
            }
            // Raft may still truncate later entries, if a replica runs on the log.
            let found = ReleasedRecords(proven_end.min(remnant::committed_end_offset(log)));
            if let Err(error) = delete_records(log, found) {
                debug!(partition = %log.name(), %error, "records that the bucket has stay on the disk");
            }
            if failure.is_some() || log.log_start_offset() <= offsets.start {
                let ended =
                    || manifest_failure(format!("the check has ended at offset {proven_end}"));
                return Err(unproven(
                    proven_end..offsets.end,
                    failure.unwrap_or_else(ended),
                ));
            }
        }
    }

    pub fn group_id(&self) -> RaftGroupId {
        self.group
    }

    /// Whether it still holds for this log.
    pub fn covers(&self, log: &PartitionLog) -> bool {
        self.group == log.group_id()
            && log.log_end_offset() <= self.log_end_max
            && !self.proof.as_ref().is_some_and(BucketProof::is_expired)
    }

    fn whatever_it_holds(group: RaftGroupId) -> ReleasedLog {
        ReleasedLog {
            group,
            log_end_max: Offset(i64::MAX),
            proof: None,
        }
    }

    /// For a log whose `uploaded` records below `log_end` are safe elsewhere.
    fn for_log_end(log: &PartitionLog, log_end: Offset, uploaded: &UploadedRange) -> ReleasedLog {
        let mut released = ReleasedLog::whatever_it_holds(log.group_id());
        if log_end < uploaded.offsets.end {
            released.log_end_max = log_end;
        }
        released
    }
}

impl Replica {
    /// Deletes the local records below `target`, as far as the proof shows them in the bucket.
    pub fn trim_local(
        &self,
        target: Offset,
        proof: Option<&BucketProof>,
    ) -> Result<(), StorageError> {
        let Some(tier) = self.tier_state() else {
            return Ok(());
        };
        self.delete_applied(ReleasedRecords::mounted(&tier))?;
        let Some((proof, last_read)) = proof.zip(self.manifest_summary()) else {
            return Ok(());
        };
        let droppable = self.droppable_range(target);
        let proven_end = proof.proven_end_after_read(droppable.start, tier.log_id, &last_read);
        self.delete_applied(ReleasedRecords(droppable.end.min(proven_end)))
    }

    /// Releases the log for the copy that has this manifest and state. A copy of a tiered log may begin above records
    /// that this log has. Those that are not found in the bucket go into a remnant, so no copy waits for the bucket to
    /// be repaired.
    pub async fn release_for_copy(
        &self,
        storage: &Storage,
        manifest: &LogManifest,
        state: &[u8],
    ) -> Result<ReleasedLog, LogCopyError> {
        let (log, theirs) = (self.log(), AppliedState::decode(state)?);
        let Some(tier) = theirs.tier.filter(|tier| !tier.is_backup) else {
            return Ok(ReleasedLog::whatever_it_holds(log.group_id()));
        };
        let uploaded = UploadedRange {
            partition: self.log_config().topic_partition,
            log_id: tier.log_id,
            offsets: tier.start_offset.max(tier.foreign_end_offset)..manifest.log_start_offset,
        };
        let reader = self.state.tier_reads.as_deref();
        let UnprovenRecords { range, failure } =
            match ReleasedLog::after_bucket_check(log, &uploaded, reader).await {
                Ok(released) => return Ok(released),
                Err(unproven) => unproven,
            };
        let kept = remnant::keep_records(log, storage, theirs, &self.new_remnants);
        let kept_end = kept.await.map_err(LogCopyError::Remnant)?;
        warn!(
            partition = %log.name(),
            first_offset = range.offsets.start.0,
            error = failure.cause,
            "a copy replaces records that the bucket may lack: they stay in a kept log"
        );
        Ok(ReleasedLog::for_log_end(log, kept_end, &uploaded))
    }

    /// Deletes the released records from this disk, as far as they are applied, without an entry of its own.
    pub(super) fn delete_applied(&self, released: ReleasedRecords) -> Result<(), StorageError> {
        let applied = ReleasedRecords(released.0.min(self.high_watermark()));
        if delete_records(&self.log, applied)? {
            self.request_maintenance();
        }
        Ok(())
    }
}

/// Returns whether the log had any of them.
fn delete_records(log: &PartitionLog, released: ReleasedRecords) -> Result<bool, StorageError> {
    let has_any = released.0 > log.log_start_offset();
    if has_any {
        log.set_log_start(released.0, Box::new(|_| {}))?;
    }
    Ok(has_any)
}

/// `None` if it is unreadable. It may be older than the log's last entries.
pub(super) fn saved_state(log: &PartitionLog) -> Option<AppliedState> {
    match log.replica_state() {
        Some((_, bytes)) => AppliedState::decode(&bytes).ok(),
        None => Some(AppliedState::default()),
    }
}

fn manifest_failure(cause: String) -> BucketCheckFailure {
    BucketCheckFailure {
        cause,
        is_bucket_wide: false,
        offsets: None,
    }
}
