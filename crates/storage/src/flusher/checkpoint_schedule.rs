//! Decides when a checkpoint is due. It costs two or three fsyncs for each partition that was written, and a file that
//! names every segment, so it waits until enough bytes have paid for both. The WAL is *stretched* meanwhile: it has
//! more files than usual.
//!
//! Invariant: the WAL is stretched only as far as the settings, the free space and the memory of a start allow.

use super::LogFlusher;
use super::recycle::RELOCATE_BELOW_BYTES;
use crate::checkpoint::GroupCheckpoint;
use crate::config::StorageConfig;
use crate::error::StorageError;
use crate::partition_log::MissedPrewrites;
use crate::partition_log::remover::FileRemoval;

/// Bytes between two checkpoints for each of their fsyncs.
const BYTES_PER_SYNC: u64 = 512 << 10;
/// Small WAL files imply that a small WAL is desired, so each file pays for at least this many fsyncs.
const SYNCS_PER_FILE_MIN: u64 = 128;
/// What the checkpoint's own file counts for: this many fsyncs, which cover its first `CHECKPOINT_FILE_BASE_BYTES`.
const CHECKPOINT_FILE_SYNCS: u64 = 8;
const CHECKPOINT_FILE_BASE_BYTES: u64 = 64 << 10;
/// Bytes between two checkpoints for each further byte of the file.
const BYTES_PER_FILE_BYTE: u64 = 8;
/// Memory that a start needs for each entry after the checkpoint, before it reads any batches.
const REPLAY_BYTES_PER_ENTRY: u64 = 256;

pub struct CheckpointSchedule {
    wal_files_max: usize,
    stretched_files_max: usize,
    bytes_per_sync: u64,
    /// `WalFiles::used_bytes` when the last recycling began.
    recycled_at_bytes: u64,
    /// Bytes that the last recycling had to write again. The more there are, the later the next one starts.
    pub relocated_bytes: usize,
}

/// The cost of a checkpoint that begins now.
pub struct CheckpointCost {
    /// The bytes of appends that pay for its fsyncs and its size.
    pub cost_bytes: u64,
    /// The part of the cost that is due to the size.
    pub size_cost_bytes: u64,
    flushed_entries: u64,
}

impl CheckpointSchedule {
    pub fn new(config: &StorageConfig) -> Self {
        let files = config.checkpoint_interval_max_bytes / config.wal_file_size_bytes;
        CheckpointSchedule {
            wal_files_max: config.wal_files_max,
            stretched_files_max: usize::try_from(files).unwrap_or(usize::MAX),
            bytes_per_sync: bytes_per_sync(config),
            recycled_at_bytes: 0,
            relocated_bytes: 0,
        }
    }

    /// For a checkpoint that begins with `live` WAL files: with how many it is urgent, and how many there may be.
    pub fn wal_limits_during_checkpoint(&self, live: usize) -> (usize, usize) {
        // What is above the bounds came during the last checkpoint, and must not raise the limit each time.
        let live = live.min(self.stretched_files_max.max(self.wal_files_max + 1));
        let more = (live / 2).max(self.wal_files_max);
        (live + more.div_ceil(2), live + more)
    }
}

/// The count of missed prewrites, with the limits that follow from the cost of a checkpoint.
pub fn new_missed_prewrites(config: &StorageConfig) -> MissedPrewrites {
    MissedPrewrites::new(
        CHECKPOINT_FILE_SYNCS * bytes_per_sync(config),
        config.wal_file_size_bytes,
    )
}

impl LogFlusher {
    pub(super) fn checkpoint_if_due(&mut self) -> Result<(), StorageError> {
        self.core.poison.check()?;
        if self.wal_files.needs_spare() {
            self.core.flusher_queue.request_spare_wal_file();
        }
        let (used_bytes, live) = (self.wal_files.used_bytes(), self.wal_files.live_files());
        if let Some(in_progress) = &self.checkpoint_in_progress {
            if live.len() > in_progress.wal_files_max {
                self.end_checkpoint()?;
            }
            return Ok(());
        }
        let extra = (2 * self.checkpoint_schedule.relocated_bytes as u64)
            .div_ceil(self.wal_files.file_size_bytes());
        let is_wal_long = live.len() > self.checkpoint_schedule.wal_files_max + extra as usize;
        if !is_wal_long && !self.core.missed_prewrites.is_due() {
            return Ok(());
        }
        let cost = self.checkpoint_cost();
        self.core.missed_prewrites.set_due_bytes(cost.cost_bytes);
        if is_wal_long && self.may_stretch_wal(live.len(), &cost) {
            self.wal_files.set_stretched(true);
        } else if is_wal_long {
            let first_kept = live[live.len() - (self.checkpoint_schedule.wal_files_max / 2).max(1)];
            self.flush_logs_with_missed_prewrites()?;
            self.vacate_wal_files_before(first_kept, RELOCATE_BELOW_BYTES)?;
            self.checkpoint_schedule.recycled_at_bytes = used_bytes;
            self.begin_checkpoint(first_kept);
        } else if self.core.missed_prewrites.is_due() {
            self.flush_logs_with_missed_prewrites()?;
            self.begin_checkpoint(live[0]);
        }
        Ok(())
    }

    /// Clears the reasons for which the WAL may have more files than usual, because its disk is full.
    pub(super) fn shrink_wal(&mut self) {
        // What was relocated has probably reached its segments since.
        let logs = self.logs.all().into_iter();
        let pinned_bytes = logs.map(|log| log.lock().pinned_bytes()).sum();
        self.checkpoint_schedule.relocated_bytes =
            self.checkpoint_schedule.relocated_bytes.min(pinned_bytes);
        let remove = |path| self.core.queue_file_removal(FileRemoval::WalFile(path));
        self.wal_files.end_stretch(remove);
        self.core.flusher_queue.request_checkpoint_if_due();
    }

    pub(super) fn checkpoint_cost(&self) -> CheckpointCost {
        let (mut syncs, mut file_bytes, mut flushed_entries) = (CHECKPOINT_FILE_SYNCS, 0, 0);
        for log in self.logs.all() {
            let state = log.lock();
            file_bytes += GroupCheckpoint::estimated_bytes_for(&state);
            let is_flushed_first =
                state.ready_bytes >= RELOCATE_BELOW_BYTES || state.has_missed_prewrite;
            // A flush writes the log file and the sidecar, and may create them.
            let files =
                (state.dirty_files(false).count() as u64).max(2 * u64::from(is_flushed_first));
            let has_new_files =
                state.has_new_files || is_flushed_first && state.active_segment().is_none();
            syncs += files + u64::from(has_new_files);
            flushed_entries += state.flushed_next.saturating_sub(state.recorded_next);
        }
        let size_price_bytes =
            file_bytes.saturating_sub(CHECKPOINT_FILE_BASE_BYTES) * BYTES_PER_FILE_BYTE;
        CheckpointCost {
            cost_bytes: syncs * self.checkpoint_schedule.bytes_per_sync + size_price_bytes,
            size_cost_bytes: size_price_bytes,
            flushed_entries,
        }
    }

    fn may_stretch_wal(&self, live: usize, cost: &CheckpointCost) -> bool {
        let paid_bytes = self.wal_files.used_bytes() - self.checkpoint_schedule.recycled_at_bytes;
        let entries_max = self.core.memory.max_bytes as u64 / 2 / REPLAY_BYTES_PER_ENTRY;
        paid_bytes < cost.cost_bytes
            && live < self.checkpoint_schedule.stretched_files_max
            && cost.flushed_entries < entries_max
            && live as u64 * self.wal_files.file_size_bytes() < self.wal_free_bytes() / 4
    }

    /// Free bytes beyond the reserve.
    fn wal_free_bytes(&self) -> u64 {
        let cached = self.core.folders.wal_folder().space();
        match self.disk.space(self.wal_files.dir()) {
            Ok(space) if !cached.is_full => {
                space.available_bytes.saturating_sub(cached.reserve_bytes)
            }
            _ => 0,
        }
    }

    /// Gives the logs that wait for prewrites a segment for the checkpoint to name.
    fn flush_logs_with_missed_prewrites(&self) -> Result<(), StorageError> {
        // After a failure, they have to pay again. Otherwise each of their appends would repeat it.
        self.core.missed_prewrites.clear_bytes();
        let mut logs = self.logs.all();
        logs.retain(|log| log.lock().has_missed_prewrite);
        self.flush_all(logs)
    }
}

fn bytes_per_sync(config: &StorageConfig) -> u64 {
    BYTES_PER_SYNC.min(config.wal_file_size_bytes / SYNCS_PER_FILE_MIN)
}
