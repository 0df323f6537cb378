//! Decides when a checkpoint is due. It costs two or three fsyncs for each partition that was written, and a file that
//! names every segment, so it waits until enough bytes have paid for both. The WAL is *stretched* meanwhile: it has
//! more files than usual.
//!
//! Invariant: the WAL is stretched only as far as the settings, the free space and the memory of a start allow.

use super::Flusher;
use super::recycle::RELOCATE_BELOW_BYTES;
use crate::checkpoint::GroupCheckpoint;
use crate::config::StorageConfig;
use crate::error::StorageError;
use crate::partition_log::MissedPrewrites;
use crate::partition_log::remover::Removal;

/// Bytes between two checkpoints for each of their fsyncs.
const BYTES_PER_SYNC: u64 = 512 << 10;
/// Small WAL files ask for a small WAL, so each pays for at least this many fsyncs.
const SYNCS_PER_FILE_MIN: u64 = 128;
/// What the checkpoint's own file counts for: this many fsyncs, which cover its first `OWN_BYTES`.
const OWN_SYNCS: u64 = 8;
const OWN_BYTES: u64 = 64 << 10;
/// Bytes between two checkpoints for each further byte of the file.
const BYTES_PER_FILE_BYTE: u64 = 8;
/// Memory that a start needs for each entry after the checkpoint, before it reads any batches.
const REPLAY_BYTES_PER_ENTRY: u64 = 256;

pub struct Spacing {
    wal_files_max: usize,
    stretched_files_max: usize,
    bytes_per_sync: u64,
    /// `WalFiles::used_bytes` when the last recycling began.
    recycled_at_bytes: u64,
    /// Bytes that the last recycling had to write again. The more there are, the later the next one starts.
    pub relocated_bytes: usize,
}

/// What a checkpoint would have to record now.
pub struct Backlog {
    /// The bytes of appends that pay for its fsyncs and its size.
    pub price_bytes: u64,
    /// The part of the price that is for the size.
    pub size_price_bytes: u64,
    flushed_entries: u64,
}

impl Spacing {
    pub fn new(config: &StorageConfig) -> Self {
        let files = config.checkpoint_interval_max_bytes / config.wal_file_size_bytes;
        Spacing {
            wal_files_max: config.wal_files_max,
            stretched_files_max: usize::try_from(files).unwrap_or(usize::MAX),
            bytes_per_sync: bytes_per_sync(config),
            recycled_at_bytes: 0,
            relocated_bytes: 0,
        }
    }

    /// For a checkpoint that begins with `live` WAL files: with how many it is urgent, and how many there may be.
    pub fn limits_during_checkpoint(&self, live: usize) -> (usize, usize) {
        // What is above the bounds came during the last checkpoint, and must not raise the limit each time.
        let live = live.min(self.stretched_files_max.max(self.wal_files_max + 1));
        let more = (live / 2).max(self.wal_files_max);
        (live + more.div_ceil(2), live + more)
    }
}

/// The count of missed prewrites, with the limits that follow from the cost of a checkpoint.
pub fn missed_prewrites(config: &StorageConfig) -> MissedPrewrites {
    MissedPrewrites::new(
        OWN_SYNCS * bytes_per_sync(config),
        config.wal_file_size_bytes,
    )
}

impl Flusher {
    pub(super) fn checkpoint_if_due(&mut self) -> Result<(), StorageError> {
        self.core.poison.check()?;
        if self.wal_files.wants_spare() {
            self.core.signals.prepare_spare();
        }
        let (used_bytes, live) = (self.wal_files.used_bytes(), self.wal_files.live());
        if let Some(under_way) = &self.under_way {
            if live.len() > under_way.wal_files_max {
                self.end_checkpoint()?;
            }
            return Ok(());
        }
        let extra =
            (2 * self.spacing.relocated_bytes as u64).div_ceil(self.wal_files.file_size_bytes());
        let is_wal_long = live.len() > self.spacing.wal_files_max + extra as usize;
        let is_outdated = self.core.is_checkpoint_outdated();
        if !is_wal_long && !is_outdated && !self.core.missed.is_due() {
            return Ok(());
        }
        let backlog = self.backlog();
        self.core.missed.set_due_bytes(backlog.price_bytes);
        if is_wal_long && !is_outdated && self.may_stretch(live.len(), &backlog) {
            self.wal_files.set_stretched(true);
        } else if is_wal_long {
            let first_kept = live[live.len() - (self.spacing.wal_files_max / 2).max(1)];
            self.flush_missed()?;
            self.empty_files_before(first_kept, RELOCATE_BELOW_BYTES)?;
            self.spacing.recycled_at_bytes = used_bytes;
            self.begin_checkpoint(first_kept);
        } else if is_outdated || self.core.missed.is_due() {
            self.flush_missed()?;
            self.begin_checkpoint(live[0]);
        }
        Ok(())
    }

    /// Takes back the reasons for which the WAL may have more files than usual, because its disk is full.
    pub(super) fn shrink_wal(&mut self) {
        // What was relocated has probably reached its segments since.
        let logs = self.logs.all().into_iter();
        let pinned_bytes = logs.map(|log| log.lock().pinned_bytes()).sum();
        self.spacing.relocated_bytes = self.spacing.relocated_bytes.min(pinned_bytes);
        let remove = |path| self.core.remove_later(Removal::WalFile(path));
        self.wal_files.end_stretch(remove);
        self.core.signals.checkpoint_if_due();
    }

    pub(super) fn backlog(&self) -> Backlog {
        let (mut syncs, mut file_bytes, mut flushed_entries) = (OWN_SYNCS, 0, 0);
        for log in self.logs.all() {
            let state = log.lock();
            file_bytes += GroupCheckpoint::bytes_for(&state);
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
        let size_price_bytes = file_bytes.saturating_sub(OWN_BYTES) * BYTES_PER_FILE_BYTE;
        Backlog {
            price_bytes: syncs * self.spacing.bytes_per_sync + size_price_bytes,
            size_price_bytes,
            flushed_entries,
        }
    }

    fn may_stretch(&self, live: usize, backlog: &Backlog) -> bool {
        let paid_bytes = self.wal_files.used_bytes() - self.spacing.recycled_at_bytes;
        let entries_max = self.core.memory.max_bytes as u64 / 2 / REPLAY_BYTES_PER_ENTRY;
        paid_bytes < backlog.price_bytes
            && live < self.spacing.stretched_files_max
            && backlog.flushed_entries < entries_max
            && live as u64 * self.wal_files.file_size_bytes() < self.room_for_wal() / 4
    }

    /// Free bytes beyond the reserve.
    fn room_for_wal(&self) -> u64 {
        let found = self.core.space.of_wal().space();
        match self.disk.space(self.wal_files.dir()) {
            Ok(space) if !found.is_full => {
                space.available_bytes.saturating_sub(found.reserve_bytes)
            }
            _ => 0,
        }
    }

    /// Gives the logs that wait for prewrites a segment for the checkpoint to name.
    fn flush_missed(&self) -> Result<(), StorageError> {
        // After a failure, they have to pay again. Otherwise each of their appends would repeat it.
        self.core.missed.clear_bytes();
        let mut logs = self.logs.all();
        logs.retain(|log| log.lock().has_missed_prewrite);
        self.flush_all(logs)
    }
}

fn bytes_per_sync(config: &StorageConfig) -> u64 {
    BYTES_PER_SYNC.min(config.wal_file_size_bytes / SYNCS_PER_FILE_MIN)
}
