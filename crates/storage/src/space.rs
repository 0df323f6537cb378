//! Decides whether the disk has room for new records.
//!
//! Invariant: records are refused while there is still room for everything that must be written
//! regardless: entries in memory on their way to segments, checkpoints, and the next WAL files.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::disk::Disk;
use crate::error::StorageError;

/// Least time between two queries of the disk.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a disk counts as full after a write has failed for lack of room.
const FULL_AFTER_FAILURE: Duration = Duration::from_secs(1);
const RESERVE_MIN_BYTES: u64 = 1 << 30;
const RESERVE_MAX_BYTES: u64 = 4 << 30;
/// A full disk accepts records again when this much more than the reserve is free, or a sixteenth
/// of the reserve if that is less.
const HYSTERESIS_MAX_BYTES: u64 = 256 << 20;

/// Caches how full the disk is, and queries the disk only on demand.
pub struct DiskSpaceMonitor {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    reserve_setting: Option<u64>,
    started: Instant,
    /// When to query the disk next, in milliseconds since `started`.
    next_query_ms: AtomicU64,
    is_full: AtomicBool,
    /// A write failed for lack of room, and the disk was not queried since.
    has_failed_write: AtomicBool,
    available_bytes: AtomicU64,
    total_bytes: AtomicU64,
    reserve_bytes: AtomicU64,
    /// Bytes of records that were checked since the last query.
    bytes_since_query: AtomicU64,
    /// Of those, the bytes that were let into the reserve.
    reserve_used_bytes: AtomicU64,
    /// Bytes in the unfinished files of all compactions.
    pub compaction_temporary_bytes: AtomicU64,
}

/// Result of the last query of a disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct FreeSpace {
    pub is_full: bool,
    pub available_bytes: u64,
    pub total_bytes: u64,
    pub reserve_bytes: u64,
}

impl DiskSpaceMonitor {
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, reserve_setting: Option<u64>) -> Self {
        DiskSpaceMonitor {
            disk,
            dir,
            reserve_setting,
            started: Instant::now(),
            next_query_ms: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            has_failed_write: AtomicBool::new(false),
            available_bytes: AtomicU64::new(u64::MAX),
            total_bytes: AtomicU64::new(u64::MAX),
            reserve_bytes: AtomicU64::new(0),
            bytes_since_query: AtomicU64::new(0),
            reserve_used_bytes: AtomicU64::new(0),
            compaction_temporary_bytes: AtomicU64::new(0),
        }
    }

    /// Refuses `new_bytes` of records while the disk is full.
    pub fn check_space(&self, new_bytes: usize) -> Result<(), StorageError> {
        // Query the disk again after a sixteenth of the reserve, so that a fast producer cannot use
        // up much of it.
        let before = self
            .bytes_since_query
            .fetch_add(new_bytes as u64, Ordering::AcqRel);
        let share = self.reserve_bytes.load(Ordering::Relaxed) / 16;
        if before.saturating_add(new_bytes as u64) > share && !self.is_full.load(Ordering::Acquire)
        {
            self.next_query_ms.store(0, Ordering::Release);
        }
        let space = self.cached_space();
        match space.is_full {
            false => Ok(()),
            true => Err(StorageError::Full {
                available_bytes: space.available_bytes,
                reserve_bytes: space.reserve_bytes,
            }),
        }
    }

    /// Checks the space for records that a leader has already accepted. They may use up to half of the reserve.
    pub fn check_space_as_follower(&self, new_bytes: usize) -> Result<(), StorageError> {
        if self.check_space(new_bytes).is_ok() {
            return Ok(());
        }
        let space = self.cached_space();
        let reserve_bytes = space.reserve_bytes / 2;
        let new_bytes = new_bytes as u64;
        let taken = self.reserve_used_bytes.load(Ordering::Acquire);
        let left = space
            .available_bytes
            .saturating_sub(taken.saturating_add(new_bytes));
        if self.has_failed_write.load(Ordering::Acquire) || left < reserve_bytes {
            return Err(StorageError::Full {
                available_bytes: space.available_bytes,
                reserve_bytes,
            });
        }
        self.reserve_used_bytes
            .fetch_add(new_bytes, Ordering::AcqRel);
        Ok(())
    }

    /// The free bytes that a compaction must leave if it begins now: the half of the reserve that followers leave too.
    /// They may have taken all the rest, so compactions together can always borrow a quarter of what is free.
    pub fn compaction_floor(&self, available_bytes: u64) -> u64 {
        let free_bytes =
            available_bytes.saturating_add(self.compaction_temporary_bytes.load(Ordering::Relaxed));
        (self.cached_space().reserve_bytes / 2).min(free_bytes - free_bytes / 4)
    }

    /// The free bytes that the repair of a segment must leave. It gives its room back when it ends. With the largest
    /// default reserve, a segment of the default size fits even after followers have taken their half.
    pub fn repair_floor(&self) -> u64 {
        self.cached_space().reserve_bytes / 8
    }

    /// Refuses `new_bytes` that would leave less than the floor.
    pub fn check_space_above(
        &self,
        floor_bytes: u64,
        new_bytes: usize,
    ) -> Result<(), StorageError> {
        let available_bytes = self.query_available_bytes();
        match available_bytes.saturating_sub(floor_bytes) >= new_bytes as u64 {
            true => Ok(()),
            false => Err(StorageError::Full {
                available_bytes,
                reserve_bytes: floor_bytes,
            }),
        }
    }

    /// The free bytes without the cache, for a caller that creates and deletes large files.
    pub fn query_available_bytes(&self) -> u64 {
        let cached = self.cached_space().available_bytes;
        if self.has_failed_write.load(Ordering::Acquire) {
            return 0;
        }
        let space = self.disk.space(&self.dir);
        space.map_or(cached, |space| space.available_bytes)
    }

    pub fn cached_space(&self) -> FreeSpace {
        let now = self.elapsed_ms();
        let due = self.next_query_ms.load(Ordering::Acquire);
        let next = now.saturating_add(QUERY_INTERVAL.as_millis() as u64);
        // One of several concurrent callers queries the disk; the others use the cached values.
        let is_mine = now >= due
            && self
                .next_query_ms
                .compare_exchange(due, next, Ordering::AcqRel, Ordering::Acquire)
                .is_ok();
        if is_mine {
            self.refresh_free_space();
        }
        FreeSpace {
            is_full: self.is_full.load(Ordering::Acquire),
            available_bytes: self.available_bytes.load(Ordering::Relaxed),
            total_bytes: self.total_bytes.load(Ordering::Relaxed),
            reserve_bytes: self.reserve_bytes.load(Ordering::Relaxed),
        }
    }

    /// Records that a write failed for lack of space, whatever the disk reports as free.
    pub fn record_out_of_space(&self) {
        self.refresh_free_space();
        let until = self
            .elapsed_ms()
            .saturating_add(FULL_AFTER_FAILURE.as_millis() as u64);
        self.next_query_ms.store(until, Ordering::Release);
        self.has_failed_write.store(true, Ordering::Release);
        self.set_full(true);
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn refresh_free_space(&self) {
        self.bytes_since_query.store(0, Ordering::Release);
        self.reserve_used_bytes.store(0, Ordering::Release);
        self.has_failed_write.store(false, Ordering::Release);
        let space = match self.disk.space(&self.dir) {
            Ok(space) => space,
            // `Folder::probe` reports that.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
            Err(error) => {
                tracing::warn!(%error, "cannot query the free space on the disk");
                return;
            }
        };
        let reserve = disk_reserve_bytes(space.total_bytes, self.reserve_setting);
        self.available_bytes
            .store(space.available_bytes, Ordering::Relaxed);
        self.total_bytes.store(space.total_bytes, Ordering::Relaxed);
        self.reserve_bytes.store(reserve, Ordering::Relaxed);
        // A full disk needs a little more than the reserve, so that the state does not change all the time.
        let needed = match self.is_full.load(Ordering::Acquire) {
            true => reserve.saturating_add(hysteresis_bytes(reserve)),
            false => reserve,
        };
        self.set_full(space.available_bytes < needed);
    }

    fn set_full(&self, is_full: bool) {
        if self.is_full.swap(is_full, Ordering::AcqRel) != is_full {
            let available_bytes = self.available_bytes.load(Ordering::Relaxed);
            let reserve_bytes = self.reserve_bytes.load(Ordering::Relaxed);
            match is_full {
                true => tracing::error!(
                    folder = %self.dir.display(),
                    available_bytes,
                    reserve_bytes,
                    "the disk is full: records are refused until there is room"
                ),
                false => tracing::info!(
                    folder = %self.dir.display(),
                    available_bytes,
                    "the disk has room again: records are accepted"
                ),
            }
        }
    }
}

/// Bytes to keep free on the disk. By default a twentieth of it, between 1 and 4 GiB, but at most a tenth.
fn disk_reserve_bytes(total_bytes: u64, setting: Option<u64>) -> u64 {
    setting.unwrap_or_else(|| {
        let share = (total_bytes / 20).clamp(RESERVE_MIN_BYTES, RESERVE_MAX_BYTES);
        share.min(total_bytes / 10)
    })
}

/// Free space beyond the reserve that a full disk needs before it accepts records again.
fn hysteresis_bytes(reserve_bytes: u64) -> u64 {
    (reserve_bytes / 16).min(HYSTERESIS_MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_fits_the_disk() {
        let gib = 1u64 << 30;
        for (total, expected) in [
            (0, 0),
            (gib, gib / 10),
            (20 * gib, gib),
            (60 * gib, 3 * gib),
            (1000 * gib, 4 * gib),
            (u64::MAX, 4 * gib),
        ] {
            assert_eq!(disk_reserve_bytes(total, None), expected, "{total}");
        }
        assert_eq!(disk_reserve_bytes(gib, Some(7)), 7);
        // Even a huge reserve does not require an empty disk first.
        for (reserve, expected) in [(0, 0), (gib, gib / 16), (100 * gib, gib / 4)] {
            assert_eq!(hysteresis_bytes(reserve), expected, "{reserve}");
        }
    }
}
