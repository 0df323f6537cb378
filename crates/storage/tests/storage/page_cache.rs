//! Consumers read only their own bytes, and share them in the page cache. Other reads leave it as it was.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::ptr::null_mut;
use std::sync::Arc;

use chronik_faulty_disk::FaultyDisk;
use chronik_storage::disk::RealDisk;
use chronik_storage::{LogEntry, PartitionLog, Storage, StorageConfig, StorageError};
use chronik_types::offset::Offset;
use chronik_types::record_batch::HEADER_SIZE;

use crate::common::*;

const PAGE_BYTES: usize = 4096;

fn cached_percent(file: &File) -> usize {
    let size = file.metadata().unwrap().len() as usize;
    let mut pages = vec![0u8; size.div_ceil(PAGE_BYTES)];
    // SAFETY: the mapping is never touched, and `pages` has a byte for each of its pages.
    unsafe {
        let mapped = libc::mmap(
            null_mut(),
            size,
            libc::PROT_READ,
            libc::MAP_SHARED,
            file.as_raw_fd(),
            0,
        );
        assert_eq!(libc::mincore(mapped, size, pages.as_mut_ptr().cast()), 0);
        libc::munmap(mapped, size);
    }
    // SAFETY: the call has no preconditions.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    100 * pages.iter().filter(|page| *page & 1 == 1).count() / size.div_ceil(page_bytes)
}

#[cfg(not(target_os = "linux"))]
fn has_uncached_reads(_file: &File) -> bool {
    false
}

#[cfg(target_os = "linux")]
fn has_uncached_reads(file: &File) -> bool {
    if chronik_os::is_portable() {
        return false;
    }
    let mut byte = 0u8;
    let room = libc::iovec {
        iov_base: (&raw mut byte).cast(),
        iov_len: 1,
    };
    // SAFETY: the kernel writes at most `byte`.
    unsafe { libc::preadv2(file.as_raw_fd(), &room, 1, 0, libc::RWF_DONTCACHE) == 1 }
}

fn open_in(dir: &Path) -> Storage {
    let config = StorageConfig {
        dir: dir.to_owned(),
        scrub_bytes_per_second: Some(0),
        ..StorageConfig::default()
    };
    Storage::open(config, Arc::new(RealDisk)).unwrap()
}

fn open_prewriting(dir: &Path) -> (Storage, PartitionLog) {
    let config = StorageConfig {
        dir: dir.to_owned(),
        wal_file_size_bytes: 4 << 20,
        prewrite_from_bytes: 1000,
        scrub_bytes_per_second: Some(0),
        ..StorageConfig::default()
    };
    let storage = Storage::open(config, Arc::new(RealDisk)).unwrap();
    let log = storage.open_log(group(1)).unwrap();
    (storage, log)
}

/// Appends entries of `size` until one is prewritten, and returns whether all of it is in the page cache.
fn is_prewrite_cached(
    dir: &Path,
    storage: &Storage,
    size: usize,
    append: impl Fn(&PartitionLog, Vec<LogEntry>) -> Result<(), StorageError>,
) -> bool {
    let log = storage.open_log(group(1)).unwrap();
    let (before, body) = (storage.stats().prewritten_bytes, vec![7; size]);
    eventually("an entry is prewritten", || {
        let index = log.last_entry_id().map_or(0, |(index, _)| index + 1);
        append(&log, vec![data(index, 1, log.log_end_offset().0, &body)]).unwrap();
        storage.stats().prewritten_bytes > before
    });
    let last_file = fs::read_dir(dir.join("partitions"))
        .unwrap()
        .flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .max();
    let file = File::open(last_file.unwrap()).unwrap();
    let end = file.metadata().unwrap().len();
    chronik_os::is_cached(&file, end - size as u64..end)
}

#[test]
fn prewrites_stay_cached_for_a_consumer_that_reads_the_files() {
    let folder = tempfile::tempdir().unwrap();
    let (storage, log) = open_prewriting(folder.path());
    // A small entry would stay in the WAL.
    append(&log, vec![data(0, 1, 0, &vec![7; 500_000])]).unwrap();
    log.set_committed(0);
    storage.close().unwrap();
    let (storage, log) = open_prewriting(folder.path());
    assert!(log.locate_batches(Offset(0), Offset(1), 1000).is_some());
    let is_cached = is_prewrite_cached(folder.path(), &storage, 500_000, replicate);
    assert!(is_cached);
}

#[test]
fn only_consumers_fill_the_page_cache() {
    const COUNT: u64 = 64;
    let folder = tempfile::tempdir().unwrap();
    let storage = open_in(folder.path());
    let log = storage.open_log(group(1)).unwrap();
    for index in 0..COUNT {
        append(&log, vec![data(index, 1, index as i64, &vec![7; 500_000])]).unwrap();
        log.set_committed(index);
    }
    storage.close().unwrap();
    let storage = open_in(folder.path());
    let log = storage.open_log(group(1)).unwrap();
    let consume = || {
        for offset in (0..COUNT as i64).step_by(2) {
            let read = log.read(Offset(offset), log.log_end_offset(), 1 << 20);
            assert_eq!(read.unwrap().len(), 2);
        }
    };
    let paths = |dir: &Path| {
        fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let mut files = paths(&folder.path().join("partitions")).flat_map(|dir| paths(&dir));
    let file = File::open(
        files
            .find(|path| path.extension().is_some_and(|end| end == "log"))
            .unwrap(),
    )
    .unwrap();

    consume();
    assert!(cached_percent(&file) > 75, "{}%", cached_percent(&file));

    // SAFETY: the file is open, and the call touches no memory.
    #[cfg(target_os = "linux")]
    unsafe {
        libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED)
    };
    consume();
    let cached = cached_percent(&file);
    // Without the kernel's support, the reads must still work, through the page cache.
    assert_eq!(cached < 25, has_uncached_reads(&file), "{cached}%");

    let half = log
        .locate_batches(Offset(0), log.log_end_offset(), 16_100_000)
        .unwrap();
    assert_eq!(half.read().unwrap().len(), 16);
    assert!(cached_percent(&file) > 40, "{}%", cached_percent(&file));
    assert_eq!(half.read_ahead(), half.size_bytes() as u64);
    let first = log.locate_batches(Offset(0), log.log_end_offset(), 1 << 20);
    assert!(!first.unwrap().needs_read_ahead());
    eventually("the other half is read ahead", || {
        cached_percent(&file) > 70
    });
}

#[test]
fn a_follower_drops_its_prewrites_from_the_page_cache() {
    const SIZE: usize = 50_000;
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    // Nothing is dropped on a RAM disk, in the portable form, or if a page is larger than the entry.
    fs::write(dir.join("probe"), [7; SIZE]).unwrap();
    let probe = File::open(dir.join("probe")).unwrap();
    probe.sync_all().unwrap();
    chronik_os::evict(&probe, 0..SIZE as u64 - 1);
    let can_evict = !chronik_os::is_cached(&probe, 0..SIZE as u64);
    fs::remove_file(dir.join("probe")).unwrap();

    let (storage, _log) = open_prewriting(dir);
    assert!(is_prewrite_cached(dir, &storage, SIZE, append));
    let is_cached = is_prewrite_cached(dir, &storage, SIZE, replicate);
    assert!(!(is_cached && can_evict));
}

#[test]
fn located_batches_are_those_of_a_read_and_little_else_is_read() {
    let disk = FaultyDisk::new();
    let open = || {
        open_with(&disk, |config| {
            (config.segment_bytes, config.wal_file_size_bytes) = (100_000, 1 << 20)
        })
    };
    let (storage, mut random) = (open(), Random(7));
    let log = storage.open_log(group(1)).unwrap();
    let body = [7; 20_000];
    for index in (0..60).step_by(2) {
        let mut part = |_| {
            (
                3,
                1,
                &body[..[0, 9, 300, 5000, 20_000][random.next() as usize % 5]],
            )
        };
        let parts = Vec::from_iter((0..1 + index % 7).map(&mut part));
        let entry = batches(index, 1, log.log_end_offset().0, &parts);
        append(&log, vec![entry, membership(index + 1, 1, &[1; 40])]).unwrap();
    }
    // The rest stays in memory.
    log.set_committed(50);
    storage.close().unwrap();
    drop((storage, log));
    let storage = open();
    let log = storage.open_log(group(1)).unwrap();
    assert!(log.is_only_on_disk(Offset(200)));
    for from in (0..)
        .map(Offset)
        .take_while(|from| log.is_only_on_disk(*from))
    {
        for max_bytes in [0, 500, 30_000, 150_000] {
            let limit = from
                .plus(3 + (random.next() % 90) as i64)
                .min(log.log_end_offset());
            let expected = log.read(from, limit, max_bytes).unwrap();
            let before = disk.read_bytes();
            let located = log.locate_batches(from, limit, max_bytes).unwrap();
            let runs = located.read().unwrap();
            assert!(disk.read_bytes() - before < located.size_bytes() as u64 + 20_000);
            assert!(
                runs.concat() == expected.concat(),
                "{from}..{limit} in {max_bytes}"
            );
            assert_eq!(located.size_bytes(), runs.concat().len());
            assert_eq!(located.first_batch_bytes(), expected[0].len());
            assert_eq!(
                located.next_offset().0,
                base_offset_of(expected.last().unwrap()) + 3
            );
            assert!(
                expected
                    .iter()
                    .all(|batch| batch.len() > HEADER_SIZE || runs.contains(batch))
            );
        }
    }
}
