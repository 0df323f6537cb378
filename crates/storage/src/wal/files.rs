//! The files of the WAL: those in use, and spares for reuse.
//!
//! Invariant: all blocks of a spare were written before, so an fdatasync of it never has to write
//! to the file system's journal. The exception is the first use of a file that stretches the WAL (`flusher::spacing`).

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile};
use crate::error::{CANNOT_SYNC, StorageError};

/// Size of a file that was not prepared ahead. It is small, so that a new broker starts at once.
const UNPREPARED_FILE_MAX_BYTES: u64 = 4 << 20;
/// A stretched WAL keeps more: as many as it has just used.
const SPARES_MAX: usize = 4;
/// A spare is written in pieces of this size. Commits wait for one piece at most.
const SPARE_PIECE_BYTES: u64 = 256 << 10;
/// Name of the spare that is being written.
pub const PREPARING: &str = "preparing";
static ZEROES: [u8; SPARE_PIECE_BYTES as usize] = [0; SPARE_PIECE_BYTES as usize];

/// A WAL file in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalFile {
    pub sequence: u64,
    pub first_frame: u64,
    pub first_record: u64,
}

pub struct WalFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file_size_bytes: u64,
    inner: Mutex<Inner>,
    /// The spare that is being written, and its size so far.
    preparing: Mutex<Option<(Arc<dyn DiskFile>, u64)>>,
    /// Number of the next frame and of the next record; all before them are confirmed.
    confirmed_frames: AtomicU64,
    confirmed_records: AtomicU64,
    used_bytes: AtomicU64,
    backed_up_from: AtomicUsize,
}

#[derive(Default)]
struct Inner {
    live: VecDeque<WalFile>,
    spares: Vec<PathBuf>,
    spares_made: u64,
    is_stretched: bool,
    /// How much of the next spare should be written by now. None: it failed, so wait for the next file.
    spare_due: Option<u64>,
}

impl Inner {
    /// For a stretched WAL, gigabytes of zeroes would cost more than the journal does during one use.
    fn wants_spare(&self) -> bool {
        self.spares.is_empty() && !self.is_stretched
    }
}

impl WalFiles {
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, file_size_bytes: u64) -> Self {
        WalFiles {
            disk,
            dir,
            file_size_bytes,
            inner: Mutex::default(),
            preparing: Mutex::default(),
            confirmed_frames: AtomicU64::new(0),
            confirmed_records: AtomicU64::new(0),
            used_bytes: AtomicU64::new(0),
            backed_up_from: AtomicUsize::new(usize::MAX),
        }
    }

    pub fn set_confirmed(&self, frames: u64, records: u64) {
        let records_before = self.confirmed_records.swap(records, Ordering::Release);
        let frames_before = self.confirmed_frames.swap(frames, Ordering::Release);
        assert!(
            frames >= frames_before && records >= records_before,
            "the WAL goes back from frame {frames_before}, record {records_before} to frame {frames}, record {records}"
        );
    }

    /// Numbers of the next frame and the next record.
    pub fn confirmed(&self) -> (u64, u64) {
        let frames = self.confirmed_frames.load(Ordering::Acquire);
        (frames, self.confirmed_records.load(Ordering::Acquire))
    }

    pub fn add_used(&self, bytes: u64) {
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Bytes of all frames so far, and of the prewrites that they refer to.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Lasts until files are retired.
    pub fn set_stretched(&self, is_stretched: bool) {
        self.inner.lock().is_stretched = is_stretched;
    }

    /// Ends a stretch at once. `remove` gets the spares that only a stretched WAL keeps.
    pub fn end_stretch(&self, remove: impl Fn(PathBuf)) {
        let mut inner = self.inner.lock();
        inner.is_stretched = false;
        let kept = inner.spares.len().min(SPARES_MAX);
        let surplus = inner.spares.split_off(kept);
        drop(inner);
        surplus.into_iter().for_each(remove);
    }

    pub fn set_backed_up_from(&self, live_count: usize) {
        self.backed_up_from.store(live_count, Ordering::Relaxed);
    }

    /// Whether appends will soon have to wait for the checkpoint that is under way.
    pub fn is_backed_up(&self) -> bool {
        self.live_count() >= self.backed_up_from.load(Ordering::Relaxed)
    }

    pub fn file_size_bytes(&self) -> u64 {
        self.file_size_bytes
    }

    /// Size of the next file if there is no spare.
    pub fn unprepared_size_bytes(&self) -> u64 {
        self.file_size_bytes.min(UNPREPARED_FILE_MAX_BYTES)
    }

    /// Without the disk budget.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Sets the files that recovery found in use.
    pub fn set_live(&self, live: Vec<WalFile>) {
        self.add_used(live.len().saturating_sub(1) as u64 * self.file_size_bytes);
        self.inner.lock().live = live.into();
    }

    /// The files in use, oldest first.
    pub fn live(&self) -> Vec<WalFile> {
        self.inner.lock().live.iter().copied().collect()
    }

    pub fn live_count(&self) -> usize {
        self.inner.lock().live.len()
    }

    pub fn wants_spare(&self) -> bool {
        self.inner.lock().wants_spare()
    }

    /// Reports how much of the current file is used. A spare grows twice as fast, so that it is ready in time and yet
    /// never comes as a burst. Returns whether another piece of it is due.
    pub fn pace_spare(&self, used_bytes: u64) -> bool {
        let due = (2 * used_bytes + 1).next_multiple_of(SPARE_PIECE_BYTES);
        let mut inner = self.inner.lock();
        let is_due = inner.wants_spare() && inner.spare_due.is_some_and(|before| before < due);
        if is_due {
            inner.spare_due = Some(due);
        }
        is_due
    }

    /// Creates the next file of the log, large enough for a frame of `frame_size`, and returns it
    /// with its capacity. Its name is durable when this returns.
    pub fn open_next(
        &self,
        file: WalFile,
        frame_size: u64,
    ) -> Result<(Arc<dyn DiskFile>, u64), StorageError> {
        // Recovery refuses a gap, and a file that is opened twice would be overwritten.
        let last = self.inner.lock().live.back().copied();
        assert!(
            last.is_none_or(
                |last| file.sequence == last.sequence + 1 && file.first_frame >= last.first_frame
            ),
            "{file:?} does not follow {last:?}"
        );
        let path = path_of(&self.dir, file.sequence);
        let opened = self.open_file(&path, frame_size);
        let opened = opened.map_err(|e| StorageError::io("cannot create", &path, e))?;
        self.disk
            .sync_dir(&self.dir)
            .map_err(|e| StorageError::io(CANNOT_SYNC, &self.dir, e))?;
        let mut inner = self.inner.lock();
        inner.live.push_back(file);
        // A file that was not prepared is small, so its successor is needed at once.
        inner.spare_due = Some(match opened.1 < self.file_size_bytes {
            true => self.file_size_bytes,
            false => SPARE_PIECE_BYTES,
        });
        Ok(opened)
    }

    /// Opens the last file of an earlier run, and returns it with the capacity that needs no more disk space.
    pub fn reopen(&self, sequence: u64) -> Result<(Arc<dyn DiskFile>, u64), StorageError> {
        let path = path_of(&self.dir, sequence);
        let failed = |e| StorageError::io("cannot open", &path, e);
        let file = self.disk.open(&path, false).map_err(failed)?;
        let size = file.size().map_err(failed)?;
        // This much was reserved with the file, unless the folder has been copied since.
        let reserved = self.unprepared_size_bytes().max(size);
        let capacity = file.allocate(reserved).map_or(size, |()| reserved);
        Ok((file, capacity))
    }

    fn open_file(&self, path: &Path, frame_size: u64) -> io::Result<(Arc<dyn DiskFile>, u64)> {
        let spare = if frame_size <= self.file_size_bytes {
            self.inner.lock().spares.pop()
        } else {
            None
        };
        let file = match spare {
            Some(spare) => {
                if let Err(error) = self.disk.rename(&spare, path) {
                    self.inner.lock().spares.push(spare);
                    return Err(error);
                }
                self.disk.open_for_appends(path, false)?
            }
            None => {
                if self.inner.lock().is_stretched {
                    let file = self.disk.open(path, true)?;
                    // Without room for all of it, the file is a small one.
                    let allocated = file.allocate(self.file_size_bytes);
                    file.set_size(allocated.map_or(0, |()| self.file_size_bytes))?;
                }
                self.disk.open_for_appends(path, true)?
            }
        };
        let size = file.size()?;
        let capacity = if size >= self.file_size_bytes {
            size
        } else {
            self.unprepared_size_bytes()
        };
        let capacity = capacity.max(frame_size);
        if size < capacity {
            // Reserve the space now: a frame must never fill the disk halfway.
            file.allocate(capacity)?;
        }
        Ok((file, capacity))
    }

    /// Recycles the files before `sequence`, which the checkpoint no longer needs. `remove` gets those that are not
    /// kept as spares, under names that are not used again.
    pub fn retire_before(
        &self,
        sequence: u64,
        remove: impl Fn(PathBuf),
    ) -> Result<(), StorageError> {
        let (spares_max, surplus) = {
            let mut inner = self.inner.lock();
            let newest = inner.live.back();
            assert!(
                newest.is_some_and(|newest| newest.sequence >= sequence),
                "retiring the WAL files before {sequence} would take the one in use, {newest:?}"
            );
            let spares_max = if std::mem::take(&mut inner.is_stretched) {
                inner.live.len().max(SPARES_MAX)
            } else {
                SPARES_MAX
            };
            let kept = inner.spares.len().min(spares_max);
            (spares_max, inner.spares.split_off(kept))
        };
        surplus.into_iter().for_each(&remove);
        let first = || self.inner.lock().live.front().copied();
        while let Some(file) = first().filter(|file| file.sequence < sequence) {
            // If a file cannot be renamed for lack of room, it stays in use with all later ones,
            // for the next try.
            let path = path_of(&self.dir, file.sequence);
            if !self.keep_as_spare(&path, spares_max)? {
                let retired = self.next_spare_path();
                match self.disk.rename(&path, &retired) {
                    Ok(()) => remove(retired),
                    // A rename may need room, which the removal makes.
                    Err(_) => self.remove_now(&path)?,
                }
            }
            self.inner.lock().live.pop_front();
        }
        self.disk
            .sync_dir(&self.dir)
            .map_err(|e| StorageError::io(CANNOT_SYNC, &self.dir, e))
    }

    /// Turns an unused file into a spare. Returns false if it has another size, or there are enough.
    fn keep_as_spare(&self, path: &Path, spares_max: usize) -> Result<bool, StorageError> {
        let failed = |e| StorageError::io("cannot recycle", path, e);
        let size = self.disk.open(path, false).and_then(|file| file.size());
        let size = size.map_err(failed)?;
        if size != self.file_size_bytes || self.inner.lock().spares.len() >= spares_max {
            return Ok(false);
        }
        let target = self.next_spare_path();
        self.disk.rename(path, &target).map_err(failed)?;
        self.inner.lock().spares.push(target);
        Ok(true)
    }

    fn remove_now(&self, path: &Path) -> Result<(), StorageError> {
        let removed = self.disk.remove_file(path);
        removed.map_err(|e| StorageError::io("cannot recycle", path, e))
    }

    fn next_spare_path(&self) -> PathBuf {
        let mut inner = self.inner.lock();
        inner.spares_made += 1;
        self.dir.join(format!("spare-{}", inner.spares_made))
    }

    /// Turns the files that the last run left behind into spares.
    pub fn adopt(&self, paths: Vec<PathBuf>) -> Result<(), StorageError> {
        // New spares get higher numbers than all existing ones, so that no rename replaces a file.
        let highest = paths.iter().filter_map(|path| spare_number_of(path)).max();
        self.inner.lock().spares_made = highest.unwrap_or(0);
        for path in &paths {
            if !self.keep_as_spare(path, SPARES_MAX)? {
                self.remove_now(path)?;
            }
        }
        Ok(())
    }

    /// Writes what is due of a new spare. A failure costs only speed, and no disk space: the file gets its final name
    /// only when it is complete.
    pub fn prepare_spare(&self) -> io::Result<()> {
        let temporary = self.dir.join(PREPARING);
        let prepared = self.write_spare(&temporary);
        if prepared.is_err() {
            self.inner.lock().spare_due = None;
            let _ = self.disk.remove_file(&temporary);
        }
        prepared
    }

    fn write_spare(&self, temporary: &Path) -> io::Result<()> {
        let Some(due) = self.inner.lock().spare_due else {
            return Ok(());
        };
        let mut preparing = self.preparing.lock();
        let (file, mut position) = match preparing.take() {
            Some(begun) => begun,
            None => {
                self.disk.open(temporary, true)?.set_size(0)?;
                (self.disk.open_for_appends(temporary, false)?, 0)
            }
        };
        while position < due.min(self.file_size_bytes) {
            let size = (self.file_size_bytes - position).min(SPARE_PIECE_BYTES);
            file.write_at(&[IoSlice::new(&ZEROES[..size as usize])], position)?;
            position += size;
        }
        if position < self.file_size_bytes {
            *preparing = Some((file, position));
            return Ok(());
        }
        file.set_size(self.file_size_bytes)?;
        file.sync_data()?;
        let spare = self.next_spare_path();
        self.disk.rename(temporary, &spare)?;
        self.inner.lock().spares.push(spare);
        Ok(())
    }
}

pub fn path_of(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:020}.wal"))
}

/// The sequence number in a WAL file's name.
pub fn sequence_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal")?;
    (digits.len() == 20).then(|| digits.parse().ok())?
}

fn spare_number_of(path: &Path) -> Option<u64> {
    path.file_name()?
        .to_str()?
        .strip_prefix("spare-")?
        .parse()
        .ok()
}
