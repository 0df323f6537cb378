//! Puts one response of the source into a partition's log.
//!
//! Invariant: the log is never truncated, and its start rises only to one that the source has reported. After each
//! entry, another leader can go on from the log alone.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::decode::run_decoder;
use chronik_broker_replication::replica::{
    AppendError, ENTRY_SIZE_MAX, MirrorEntry, MirrorFailure, MirrorPhase, MirroredBatches,
    SourceEpochs, filler,
};
use chronik_kafka_client::SourceRecords;
use chronik_storage::TimestampWindow;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use tokio::time::Instant;
use tracing::warn;

use super::batches::{
    CheckedBatches, MOUNTED_DETAIL, OFFSETS_MAX, SourceBatches, SourceFault, broken_batch_fault,
    is_mounted_from_bucket,
};
use super::partition::LedMirrorPartition;
use super::source::MirrorSource;

/// How often a partition with new records commits its lag, for the next leader.
const SAVE_INTERVAL_MS: i64 = 10_000;
const LOG_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The source's response to a request that was made for a log with this entry and this end.
pub struct FetchedPartition {
    pub source: Arc<MirrorSource>,
    pub partition: Arc<LedMirrorPartition>,
    pub entry: MirrorEntry,
    pub end: Offset,
    /// Above `end` if the source has deleted the offsets in between.
    pub fetch_offset: Offset,
    pub requested_ms: i64,
    /// The response has records, so it may have had no space for those of this partition.
    pub response_has_records: bool,
    pub records: SourceRecords,
}

impl FetchedPartition {
    /// Records the source's end. Returns whether the log has to change.
    pub fn record_source_end(&self) -> bool {
        let (end, stable_end) = (self.records.high_watermark, self.records.last_stable_offset);
        self.partition
            .progress
            .lock()
            .record_source_end(end, stable_end, self.requested_ms);
        if self.lacks_transaction_marker() {
            self.partition.progress.lock().confirmed_failure = Some(MirrorFailure::MarkerMissing);
            return false;
        }
        let has_changes = self.is_entry_save_due()
            || !self.records.batches.is_empty()
            || self.entry.phase == MirrorPhase::Starting
            || self.records.log_start_offset > self.partition.replica.log_start_offset()
            || self.fetch_offset > self.end;
        if !has_changes {
            self.partition
                .progress
                .lock()
                .record_success(self.end >= self.records.high_watermark);
        }
        has_changes
    }

    /// Whether a transaction holds up consumers here that had ended at the source before this log's end.
    fn lacks_transaction_marker(&self) -> bool {
        let replica = &self.partition.replica;
        let stable_end = {
            let mut progress = self.partition.progress.lock();
            progress.update_entry(self.entry, self.end);
            progress.source_stable_end.min(self.end)
        };
        let open = replica.open_transactions();
        let mut starts = open.iter().filter_map(|one| one.transaction_start);
        replica
            .log_start_offset()
            .max(self.records.log_start_offset)
            < stable_end
            && starts.any(|start| start < stable_end)
    }

    /// For a response that begins at the oldest open transaction. Mounted batches are at the start of a source's log,
    /// so this batch shows whether any open transaction may have lost its marker, however far the copy is past that
    /// point.
    pub fn record_fault_if_mounted(&self, leader_epoch: LeaderEpoch) {
        let (failure, detail) = match BatchHeader::parse(&self.records.batches) {
            Ok(first) if is_mounted_from_bucket(&first) => {
                (MirrorFailure::MarkerMissing, MOUNTED_DETAIL.to_owned())
            }
            Ok(_) => {
                self.partition.progress.lock().not_mounted_epoch = Some(leader_epoch);
                return;
            }
            // Other partitions have filled the response.
            Err(_) if self.records.batches.is_empty() => return,
            Err(error) => (MirrorFailure::Broken, error.to_string()),
        };
        self.source
            .record_fault(&self.partition, failure, Some(&detail));
    }

    pub async fn copy_to_log(mut self) -> Result<(), AppendError> {
        if self.partition.copy_position() != Some((self.entry, self.end)) {
            return Ok(());
        }
        let (start, end_before) = (self.records.log_start_offset, self.end);
        if self.fetch_offset > self.end.max(start) {
            // This response does not confirm the start that the source has named before.
            self.partition.progress.lock().skip_to = None;
            return Ok(());
        }
        // The first batch may begin below the source's log start. It is copied whole.
        let first = BatchHeader::parse(&self.records.batches).map(|header| header.base_offset);
        let from = first
            .unwrap_or(self.fetch_offset)
            .clamp(self.end, self.fetch_offset);
        let mut checked = self.check_batches(from).await?;
        if from > self.end.plus(OFFSETS_MAX) {
            checked = CheckedBatches {
                fault: Some(broken_batch_fault(format!(
                    "its log starts at offset {from}"
                ))),
                ..CheckedBatches::default()
            };
        } else if from > self.end
            && (!checked.entries.is_empty() || from == self.records.high_watermark)
        {
            self.pad_log_to(from).await?;
        }
        if checked.is_compacted && self.may_have_missed_tombstones() {
            self.partition.progress.lock().confirmed_failure = Some(MirrorFailure::Overtaken);
            return Ok(());
        }
        // An open transaction may have lost its marker among the deleted offsets, so its records there go first.
        if !self.partition.replica.open_transactions().is_empty() {
            self.raise_log_start(start.min(self.end)).await?;
        }
        let fault = self.append(checked).await?;
        if start <= self.end {
            self.raise_log_start(start).await?;
            if self.entry.phase == MirrorPhase::Starting || self.is_entry_save_due() {
                self.publish_entry(|entry| entry.phase = MirrorPhase::Copying)
                    .await?;
            }
        }
        match fault {
            Some(SourceFault(failure, detail)) => {
                self.source
                    .record_fault(&self.partition, failure, Some(&detail))
            }
            None => self
                .partition
                .progress
                .lock()
                .record_success(self.end > end_before),
        }
        Ok(())
    }

    async fn check_batches(&mut self, from: Offset) -> Result<CheckedBatches, AppendError> {
        let (replica, bytes) = (
            &self.partition.replica,
            std::mem::take(&mut self.records.batches),
        );
        let input = SourceBatches {
            bytes: bytes.clone(),
            missing: from..self.records.high_watermark,
            // A skip forgets the open transactions.
            open_transactions: replica
                .open_transactions()
                .iter()
                .filter(|_| from == self.end)
                .map(|open| open.producer_id)
                .collect(),
            entry_max_bytes: ENTRY_SIZE_MAX,
            entry_window: TimestampWindow::new(Some(replica.log_config().segment_window_ms())),
        };
        let check = move |_: &_, limit| input.validate_into_entries(limit);
        let checked = run_decoder(replica.log(), bytes, check, |one| one.fault.is_some());
        checked
            .await
            .map_err(|_| AppendError::NotLeader { leader: None })
    }

    /// Pads the log over offsets that the source has deleted. The markers of open transactions may be among them, so
    /// their records go first, and then the transactions are forgotten.
    async fn pad_log_to(&mut self, next_offset: Offset) -> Result<(), AppendError> {
        self.raise_log_start(self.end).await?;
        let is_new = self.end == Offset::ZERO && self.entry.phase == MirrorPhase::Starting;
        let counted = if is_new {
            next_offset
        } else {
            self.end.max(self.entry.end_offset)
        };
        let lost = u64::try_from(next_offset.0 - counted.0).unwrap_or(0);
        self.publish_entry(|entry| {
            (entry.phase, entry.source_epochs) = (MirrorPhase::Starting, SourceEpochs::default());
            entry.end_offset = next_offset;
            entry.lost_offset_count += lost;
        })
        .await?;
        let replica = &self.partition.replica;
        if lost > 0 {
            self.source.counters.lost_offsets.inc_by(lost);
            let (mirror, partition) = (&self.partition.assignment.mirror, replica.log().name());
            warn!(%mirror, %partition, lost, "mirror partition skips offsets that its source has deleted");
        }
        let mut bytes = Vec::new();
        filler::append_fillers(&mut bytes, self.end..next_offset, SourceEpochs::UNKNOWN);
        let fillers = MirroredBatches {
            bytes: bytes.into(),
            base_offset: self.end,
            next_offset,
            record_count: 0,
        };
        replica
            .append_mirrored(&self.partition.leadership, fillers)?
            .await?;
        self.end = next_offset;
        self.raise_log_start(next_offset).await
    }

    /// A tombstone or marker that matters to the copied records is younger than `synced_ms`, or was first seen by a
    /// compaction after that. From then on, the source keeps it for `delete.retention.ms`.
    fn may_have_missed_tombstones(&self) -> bool {
        let config = self.partition.replica.log_config();
        let behind_ms = self
            .requested_ms
            .saturating_sub(self.updated_entry().synced_ms);
        config.compacts && !self.is_log_empty() && behind_ms > config.delete_retention_ms
    }

    async fn append(
        &mut self,
        checked: CheckedBatches,
    ) -> Result<Option<SourceFault>, AppendError> {
        let mut entries = checked.entries.into_iter().peekable();
        while let Some(&(epoch, _)) = entries.peek() {
            let epochs = self.entry.source_epochs.with_next_epoch(epoch, self.end);
            let begun_ms = self.is_log_empty().then_some(self.requested_ms);
            if epochs != self.entry.source_epochs || begun_ms.is_some() {
                self.publish_entry(|entry| {
                    (entry.source_epochs, entry.synced_ms) =
                        (epochs, begun_ms.unwrap_or(entry.synced_ms))
                })
                .await?;
            }
            let mut queued = Vec::new();
            while let Some((_, batches)) = entries.next_if(|(next, _)| *next == epoch) {
                let sizes = (
                    batches.bytes.len() as u64,
                    batches.record_count,
                    batches.next_offset,
                );
                queued.push((
                    self.partition
                        .replica
                        .append_mirrored(&self.partition.leadership, batches)?,
                    sizes,
                ));
            }
            for (appended, (bytes, records, end)) in queued {
                appended.await?;
                self.source.counters.copied_bytes.inc_by(bytes);
                self.source.counters.copied_records.inc_by(records);
                self.end = end;
            }
        }
        Ok(checked.fault)
    }

    /// An idle partition saves only what the next leader needs to trust a compacted source.
    fn is_entry_save_due(&self) -> bool {
        let (updated, saved) = (self.updated_entry(), &self.entry);
        if updated.contact_ms.saturating_sub(saved.contact_ms) < SAVE_INTERVAL_MS {
            return false;
        }
        let config = self.partition.replica.log_config();
        updated.source_end_offset != saved.source_end_offset
            || updated.synced_ms > saved.synced_ms && saved.synced_ms < saved.contact_ms
            || config.compacts
                && updated.synced_ms.saturating_sub(saved.synced_ms)
                    > config.delete_retention_ms / 4
    }

    fn is_log_empty(&self) -> bool {
        self.partition.replica.log_start_offset() >= self.end
    }

    pub(super) fn updated_entry(&self) -> MirrorEntry {
        self.partition
            .progress
            .lock()
            .update_entry(self.entry, self.end)
    }

    pub(super) async fn publish_entry(
        &mut self,
        change: impl FnOnce(&mut MirrorEntry),
    ) -> Result<(), AppendError> {
        self.entry = self.updated_entry();
        change(&mut self.entry);
        self.partition
            .replica
            .commit_mirror_entry(&self.partition.leadership, self.entry)
            .await
    }

    async fn raise_log_start(&self, offset: Offset) -> Result<(), AppendError> {
        let deadline = Instant::now() + LOG_START_TIMEOUT;
        self.partition
            .replica
            .commit_log_start(&self.partition.leadership, offset, deadline)
            .await
            .map(drop)
    }
}
