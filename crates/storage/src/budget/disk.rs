//! A disk whose files pass the budget. Their bytes go to the device in pieces, and under a limit they also come from it
//! in small, evenly spaced ones. So a commit finds at most a few of them in the device's queue.
//!
//! Invariant: pieces are only hints to the page cache. The read or fsync that follows is the same as without them, and
//! reports the errors.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::DiskBudget;
use super::dirty::DirtyRanges;
use crate::disk::{DirectWriter, Disk, DiskFile, DiskSpace, LockGuard, Readers};

/// A read up to this size, such as that of an index entry, is charged afterwards. Querying the page cache would cost
/// more than the read.
const SMALL_READ_BYTES: u64 = 4 << 10;
/// More input than this during a read is the kernel's own read-ahead.
const KERNEL_READ_AHEAD_BYTES: u64 = 64 << 10;

pub struct BudgetedDisk {
    budget: Arc<DiskBudget>,
    is_urgent: bool,
}

struct BudgetedFile {
    file: Arc<dyn DiskFile>,
    budget: Arc<DiskBudget>,
    dirty: Arc<DirtyRanges>,
    is_urgent: bool,
}

struct BudgetedDirectWriter {
    writer: Box<dyn DirectWriter>,
    budget: Arc<DiskBudget>,
    is_urgent: bool,
}

impl BudgetedDisk {
    pub fn background(budget: Arc<DiskBudget>) -> Arc<dyn Disk> {
        let is_urgent = false;
        Arc::new(BudgetedDisk { budget, is_urgent })
    }

    /// For writes that appends wait for. They pass the window, but not the rate.
    pub fn urgent(budget: Arc<DiskBudget>) -> Arc<dyn Disk> {
        let is_urgent = true;
        Arc::new(BudgetedDisk { budget, is_urgent })
    }
}

impl Disk for BudgetedDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(BudgetedFile {
            file: self.budget.disk.open(path, create)?,
            budget: self.budget.clone(),
            dirty: self.budget.dirty.for_path(path),
            is_urgent: self.is_urgent,
        }))
    }

    fn open_direct(&self, path: &Path, size_bytes: u64) -> Option<Box<dyn DirectWriter>> {
        // Direct pieces wait for each other, while those of the page cache overlap. An append would feel that.
        let piece_bytes = self.budget.window.piece_bytes().unwrap_or(u64::MAX);
        if self.is_urgent && size_bytes > piece_bytes {
            return None;
        }
        let disk = &self.budget.disk;
        Some(Box::new(BudgetedDirectWriter {
            writer: disk.open_direct(path, size_bytes.min(piece_bytes))?,
            budget: self.budget.clone(),
            is_urgent: self.is_urgent,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.budget.disk.rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.budget.disk.hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.budget.disk.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.budget.disk.remove_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.budget.disk.create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.budget.disk.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.budget.disk.sync_dir(dir)
    }

    fn file_size(&self, path: &Path) -> io::Result<Option<u64>> {
        self.budget.disk.file_size(path)
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        self.budget.disk.space(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<LockGuard>> {
        self.budget.disk.lock(path)
    }

    fn input_bytes(&self, readers: Readers) -> u64 {
        self.budget.disk.input_bytes(readers)
    }
}

impl DirectWriter for BudgetedDirectWriter {
    fn block_bytes(&self) -> usize {
        self.writer.block_bytes()
    }

    fn write_blocks_at(&self, blocks: &[u8], position: u64) -> io::Result<()> {
        let window = &self.budget.window;
        let piece_bytes = (window.piece_bytes()).map_or(blocks.len(), |bytes| bytes as usize);
        let piece_bytes = piece_bytes.max(1).next_multiple_of(self.block_bytes());
        let positions = (position..).step_by(piece_bytes);
        for (piece, position) in blocks.chunks(piece_bytes).zip(positions) {
            let size_bytes = piece.len() as u64;
            if !self.is_urgent {
                self.budget.wait_to_write(size_bytes);
            }
            let _permit = window.acquire(size_bytes, self.is_urgent);
            window.record_written(size_bytes);
            self.writer.write_blocks_at(piece, position)?;
        }
        Ok(())
    }
}

impl BudgetedFile {
    /// Without a limit, the rest is one piece.
    fn split_into_pieces(&self, mut bytes: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        std::iter::from_fn(move || {
            let start = bytes.start;
            let end = |size: u64| (start - start % size).saturating_add(size).min(bytes.end);
            bytes.start = self.budget.piece_bytes().map_or(bytes.end, end);
            (start < bytes.start).then_some(start..bytes.start)
        })
    }

    /// Starts to read what is not in the page cache, and returns the range that spans those bytes.
    fn prefetch_uncached(&self, bytes: Range<u64>) -> Option<Range<u64>> {
        if self.file.is_cached(bytes.clone()) {
            return None;
        }
        let mut cold: Option<Range<u64>> = None;
        for piece in self
            .split_into_pieces(bytes)
            .filter(|piece| !self.file.is_cached(piece.clone()))
        {
            cold.get_or_insert(piece.clone()).end = piece.end;
            let size = piece.end - piece.start;
            self.budget.wait_to_read(size);
            let ((), input) = self
                .budget
                .measure_device_reads(|| self.file.read_ahead(piece));
            // Another reader may have asked for the same bytes.
            self.budget.refund(size.saturating_sub(input));
        }
        cold
    }

    fn read_throttled<T>(
        &self,
        size: usize,
        position: u64,
        stays_cached: bool,
        read: impl FnOnce() -> T,
    ) -> T {
        if self.budget.piece_bytes().is_none() {
            return read();
        }
        let end = position.saturating_add(size as u64);
        let cold = (size as u64 > SMALL_READ_BYTES).then(|| self.prefetch_uncached(position..end));
        let (result, input) = self.budget.measure_device_reads(read);
        if input > 0 {
            self.budget.wait_to_read(input);
        }
        if input > KERNEL_READ_AHEAD_BYTES {
            // The kernel has marked a page ahead, and reading that would start its next burst. Pages can be dropped
            // only when they have arrived, so wait out the turn.
            self.budget.wait_to_read(0);
            self.file.evict(end..end.saturating_add(2 * input));
        }
        if let Some(cold) = cold.flatten().filter(|_| !stays_cached) {
            self.file.evict(cold);
        }
        result
    }

    /// Passes the written bytes below `end` through the budget.
    fn write_back(&self, end: u64) {
        let (budget, window) = (&self.budget, &self.budget.window);
        let size = || {
            let rate_piece_bytes = (!self.is_urgent).then(|| budget.piece_bytes()).flatten();
            rate_piece_bytes
                .into_iter()
                .chain(window.piece_bytes())
                .min()
                .unwrap_or(u64::MAX)
        };
        // One at a time, or an fsync of another thread would send all the rest at once.
        while let Some((piece, is_recent)) = self.dirty.take_piece(end, size()) {
            let size_bytes = piece.end - piece.start;
            if !self.is_urgent {
                budget.wait_to_write(size_bytes);
            }
            window.write_back(&self.file, &self.dirty, piece, self.is_urgent);
            if is_recent {
                window.record_written(size_bytes);
            }
        }
    }
}

impl DiskFile for BudgetedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_throttled(buffer.len(), position, true, || {
            self.file.read_at(buffer, position)
        })
    }

    fn read_exact_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        self.read_throttled(size, position, true, || {
            self.file.read_exact_at(size, position)
        })
    }

    fn read_uncached_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        self.read_throttled(size, position, false, || {
            self.file.read_uncached_at(size, position)
        })
    }

    fn read_ahead(&self, bytes: Range<u64>) {
        if self.budget.piece_bytes().is_some() {
            self.prefetch_uncached(bytes);
        } else {
            self.file.read_ahead_at_least(bytes);
        }
    }

    fn is_cached(&self, bytes: Range<u64>) -> bool {
        self.file.is_cached(bytes)
    }

    fn evict(&self, bytes: Range<u64>) {
        self.file.evict(bytes);
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_at(parts, position)?;
        let end = position + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.dirty.add(position..end);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.write_back(u64::MAX);
        self.file.sync_data()?;
        self.dirty.check_write_back()
    }

    fn start_write_back(&self, bytes: Range<u64>) {
        self.write_back(bytes.end);
    }

    fn wait_for_write_back(&self, bytes: Range<u64>) -> io::Result<()> {
        self.dirty
            .wait_and_record_failure(|| self.file.wait_for_write_back(bytes));
        self.dirty.check_write_back()
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.file.set_size(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        self.file.allocate(size)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use chronik_faulty_disk::FaultyDisk;
    use parking_lot::Mutex;

    use super::*;
    use crate::budget::WalCommitSample;

    const KIB: u64 = 1 << 10;
    const BAD_POSITION: u64 = 1 << 30;

    /// Records its hints, in KiB. Its first 128 KiB are in the page cache.
    #[derive(Default)]
    struct Hints(Mutex<Vec<String>>);

    impl Hints {
        fn add(&self, what: &str, bytes: Range<u64>) {
            self.0
                .lock()
                .push(format!("{what} {}..{}", bytes.start / KIB, bytes.end / KIB));
        }
    }

    impl DiskFile for Hints {
        fn read_at(&self, buffer: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(buffer.len())
        }
        fn read_ahead(&self, bytes: Range<u64>) {
            self.add("read", bytes);
        }
        fn read_ahead_at_least(&self, bytes: Range<u64>) {
            self.add("read at least", bytes);
        }
        fn is_cached(&self, bytes: Range<u64>) -> bool {
            bytes.end <= 128 * KIB
        }
        fn evict(&self, bytes: Range<u64>) {
            self.add("evict", bytes);
        }
        fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
            Ok(())
        }
        fn start_write_back(&self, bytes: Range<u64>) {
            self.add("write", bytes);
        }
        fn wait_for_write_back(&self, bytes: Range<u64>) -> io::Result<()> {
            self.add("wait", bytes.clone());
            match bytes.contains(&BAD_POSITION) {
                true => Err(io::Error::other("a bad block")),
                false => Ok(()),
            }
        }
        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
        fn size(&self) -> io::Result<u64> {
            Ok(0)
        }
        fn set_size(&self, _: u64) -> io::Result<()> {
            Ok(())
        }
    }

    fn new_budget() -> Arc<DiskBudget> {
        let budget = Arc::new(DiskBudget::new(Arc::new(FaultyDisk::new())));
        budget
            .window
            .record_commit(Instant::now(), &commit(Duration::ZERO));
        budget
    }

    fn commit(took: Duration) -> WalCommitSample {
        WalCommitSample {
            size_bytes: 0,
            took,
            // So long that the window keeps its first size.
            latency: Duration::from_secs(3_600),
            has_own_disk: false,
            prewritten_bytes: 0,
            is_backed_up: true,
        }
    }

    fn open(budget: &Arc<DiskBudget>, name: &str) -> (BudgetedFile, Arc<Hints>) {
        let hints = Arc::new(Hints::default());
        let file = BudgetedFile {
            file: hints.clone(),
            budget: budget.clone(),
            dirty: budget.dirty.for_path(Path::new(name)),
            is_urgent: false,
        };
        (file, hints)
    }

    fn write(file: &BudgetedFile, position: u64, size_bytes: usize) {
        file.write_at(&[IoSlice::new(&vec![0; size_bytes])], position)
            .unwrap();
    }

    #[test]
    fn write_back_keeps_to_the_window_in_bytes_and_in_requests() {
        let (file, hints) = open(&new_budget(), "a");
        write(&file, 0, 600 << 10);
        file.sync_data().unwrap();
        assert_eq!(
            hints.0.lock().join(", "),
            "write 0..128, write 128..256, write 256..384, wait 0..128, write 384..512, wait 128..256, write 512..600"
        );

        let (file, hints) = open(&new_budget(), "a");
        (0..20).for_each(|at| write(&file, at * 8 * KIB, 1));
        file.sync_data().unwrap();
        let first_wait = hints.0.lock().iter().position(|it| it.starts_with("wait"));
        assert_eq!(first_wait, Some(9));
    }

    #[test]
    fn a_failure_that_the_window_has_seen_fails_each_fsync_of_that_file() {
        let budget = new_budget();
        let ((bad, _), (good, _)) = (open(&budget, "bad"), open(&budget, "good"));
        write(&bad, BAD_POSITION, 1);
        bad.start_write_back(0..u64::MAX);
        write(&good, 0, 2 << 20);
        good.sync_data().unwrap();
        for file in [&bad, &open(&budget, "bad").0] {
            assert_eq!(file.sync_data().unwrap_err().to_string(), "a bad block");
        }
    }

    fn hints_of(budget: &Arc<DiskBudget>) -> String {
        let (file, hints) = open(budget, "a");
        file.read_exact_at(128 << 10, 0).unwrap();
        file.read_uncached_at(200 << 10, 0).unwrap();
        file.read_ahead(256 * KIB..384 * KIB);
        for position in [0, 50 * KIB, 512 * KIB] {
            write(&file, position, 50 << 10);
        }
        file.sync_data().unwrap();
        file.sync_data().unwrap();
        hints.0.lock().join(", ")
    }

    #[test]
    fn only_under_a_limit_cold_reads_and_write_back_go_in_small_pieces() {
        let budget = new_budget();
        assert_eq!(
            hints_of(&budget),
            "read at least 256..384, write 0..100, write 512..562"
        );
        // A late commit beside much write-back. It ends in the future, so that the limit outlasts the test.
        budget.wait_to_write(50 << 20);
        let took = Duration::from_secs(7200);
        let commit = WalCommitSample {
            size_bytes: 1 << 20,
            ..commit(took)
        };
        budget.record_commit(Instant::now() + took / 2, commit);
        // Brings the next turn back to the present.
        budget.refund(1 << 40);
        assert_eq!(
            hints_of(&budget),
            "read 128..192, read 192..200, evict 128..200, read 256..320, read 320..384, \
             write 0..64, write 64..100, write 512..562"
        );
        assert_eq!(budget.stats().cuts, 1);
    }
}
