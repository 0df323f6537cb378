//! Shared by the storage's tests: record batches, a small storage on a faulty disk, and waiting.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_faulty_disk::{Fault, FaultyDisk, Operation};
use chronik_storage::disk::RealDisk;
use chronik_storage::{
    LogCopyInstaller, LogEntry, LogEntryPayload, LogManifest, OnDurable, PartitionLog, SegmentFile,
    Storage, StorageConfig, StorageError, StorageOpenError,
};
use chronik_types::cluster_level::{ClusterLevel, RecordedLevel};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{
    HEADER_SIZE, LENGTH_PREFIX_SIZE, crc32c, stamp_offset_and_epoch,
};
use tempfile::TempDir;

pub const DIR: &str = "/data";
pub const FILES: [SegmentFile; 2] = [SegmentFile::Log, SegmentFile::Sidecar];

/// Settings so small that segments and WAL files change after a few entries.
pub fn small_config() -> StorageConfig {
    StorageConfig {
        dir: PathBuf::from(DIR),
        level: RecordedLevel::new(ClusterLevel::TOP),
        wal_file_size_bytes: 4096,
        wal_files_max: 2,
        prewrite_from_bytes: 400,
        memory_max_bytes: 1 << 20,
        segment_bytes: 4000,
        open_files_max: 8,
        scrub_bytes_per_second: Some(0),
        ..StorageConfig::default()
    }
}

pub fn open(disk: &FaultyDisk) -> Storage {
    try_open(disk).unwrap()
}

pub fn open_with(disk: &FaultyDisk, change: impl FnOnce(&mut StorageConfig)) -> Storage {
    let mut config = small_config();
    change(&mut config);
    open_settled(config, disk).unwrap()
}

/// Opens a storage whose WAL file is so large that nothing is recycled.
pub fn open_without_recycling(disk: &FaultyDisk) -> Storage {
    open_with(disk, |config| config.wal_file_size_bytes = 1 << 20)
}

pub fn open_on_real_disk() -> (TempDir, Storage) {
    let folder = tempfile::tempdir().unwrap();
    let config = StorageConfig {
        dir: folder.path().to_owned(),
        ..small_config()
    };
    (folder, Storage::open(config, Arc::new(RealDisk)).unwrap())
}

/// Opens the storage and the log of group 1.
pub fn open_with_log(disk: &FaultyDisk) -> (Storage, PartitionLog) {
    let storage = open(disk);
    let log = storage.open_log(group(1)).unwrap();
    (storage, log)
}

/// A new disk, its storage, and the empty log of group 1.
pub fn new_log() -> (FaultyDisk, Storage, PartitionLog) {
    let disk = FaultyDisk::new();
    let (storage, log) = open_with_log(&disk);
    (disk, storage, log)
}

/// Opens a storage with so little memory that entries are evicted and refused all the time. It has
/// the default number of WAL files, so that recycling keeps more than one. Its segments are just large enough to take
/// prewrites from their start.
pub fn open_tight(disk: &FaultyDisk) -> Result<Storage, StorageOpenError> {
    let config = StorageConfig {
        memory_max_bytes: 20_000,
        segment_bytes: 6_500,
        wal_files_max: StorageConfig::default().wal_files_max,
        ..small_config()
    };
    open_settled(config, disk)
}

pub fn try_open(disk: &FaultyDisk) -> Result<Storage, StorageOpenError> {
    open_settled(small_config(), disk)
}

/// Opens the storage, and waits until the files are gone that its start has found superfluous.
fn open_settled(config: StorageConfig, disk: &FaultyDisk) -> Result<Storage, StorageOpenError> {
    Storage::open(config, Arc::new(disk.clone())).inspect(Storage::wait_for_removals)
}

/// One batch with `records` records and a body of `body_size` bytes.
pub fn batch(base_offset: i64, records: i32, timestamp: i64, epoch: i32, body: &[u8]) -> Bytes {
    let mut bytes = vec![0; HEADER_SIZE];
    bytes.extend_from_slice(body);
    let length = (bytes.len() - LENGTH_PREFIX_SIZE) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[16] = 2;
    bytes[23..27].copy_from_slice(&(records - 1).to_be_bytes());
    bytes[27..35].copy_from_slice(&timestamp.to_be_bytes());
    bytes[35..43].copy_from_slice(&timestamp.to_be_bytes());
    bytes[43..51].copy_from_slice(&(-1i64).to_be_bytes());
    bytes[57..61].copy_from_slice(&records.to_be_bytes());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    stamp_offset_and_epoch(&mut bytes, Offset(base_offset), LeaderEpoch(epoch));
    Bytes::from(bytes)
}

pub fn base_offset_of(batch: &Bytes) -> i64 {
    i64::from_be_bytes(batch[..8].try_into().unwrap())
}

pub fn max_timestamp_of(batch: &Bytes) -> i64 {
    i64::from_be_bytes(batch[35..43].try_into().unwrap())
}

/// An entry of one batch with one record.
pub fn data(index: u64, term: u64, offset: i64, body: &[u8]) -> LogEntry {
    batches(index, term, offset, &[(1, offset, body)])
}

/// An entry of several batches, each (records, timestamp, body).
pub fn batches(index: u64, term: u64, offset: i64, parts: &[(i32, i64, &[u8])]) -> LogEntry {
    let mut bytes = Vec::new();
    let mut next = offset;
    for (records, timestamp, body) in parts {
        bytes.extend_from_slice(&batch(next, *records, *timestamp, term as i32, body));
        next += i64::from(*records);
    }
    let payload = LogEntryPayload::Batches {
        bytes: Bytes::from(bytes),
        base_offset: Offset(offset),
        next_offset: Offset(next),
    };
    LogEntry {
        index,
        term,
        payload,
    }
}

pub fn blank(index: u64, term: u64) -> LogEntry {
    LogEntry {
        index,
        term,
        payload: LogEntryPayload::Blank,
    }
}

pub fn membership(index: u64, term: u64, bytes: &[u8]) -> LogEntry {
    LogEntry {
        index,
        term,
        payload: LogEntryPayload::Membership(Bytes::copy_from_slice(bytes)),
    }
}

pub type DurableReceiver = Receiver<Result<(), StorageError>>;

/// A callback, and the receiver of its result.
pub fn callback() -> (OnDurable, DurableReceiver) {
    let (sender, receiver) = sync_channel(1);
    (
        Box::new(move |result| sender.send(result).unwrap_or(())),
        receiver,
    )
}

pub fn wait_for_outcome(receiver: &DurableReceiver) -> Result<(), StorageError> {
    receiver
        .recv_timeout(Duration::from_secs(20))
        .expect("the callback must be called")
}

/// Starts an operation and waits until it is durable.
fn durably(start: impl FnOnce(OnDurable) -> Result<(), StorageError>) -> Result<(), StorageError> {
    let (done, receiver) = callback();
    start(done)?;
    wait_for_outcome(&receiver)
}

pub fn append(log: &PartitionLog, entries: Vec<LogEntry>) -> Result<(), StorageError> {
    durably(|done| log.append(entries, done))
}

/// Appends as a follower does.
pub fn replicate(log: &PartitionLog, entries: Vec<LogEntry>) -> Result<(), StorageError> {
    durably(|done| log.append_with_origin(&entries, true, done))
}

/// Entry i has the term `1 + i / 7` and is blank, membership or data; all are committed.
pub fn fill_mixed(log: &PartitionLog, range: Range<u64>) {
    for index in range {
        let (term, offset) = (1 + index / 7, log.log_end_offset().0);
        let body = [index as u8; 150];
        let entry = match index % 5 {
            0 => blank(index, term),
            1 => membership(index, term, &body[..60]),
            _ => batches(
                index,
                term,
                offset,
                &[(1, 5, &body), (3, 9 + offset, &body)],
            ),
        };
        append(log, vec![entry]).unwrap();
        log.set_committed(index);
    }
}

/// A replica with `count` entries, in segments of `segment_bytes`.
pub fn replica(count: u64, segment_bytes: u64) -> (FaultyDisk, Storage, PartitionLog) {
    let (disk, storage, log) = new_log();
    log.set_segment_bytes(segment_bytes);
    fill_mixed(&log, 0..count);
    (disk, storage, log)
}

pub fn truncate(log: &PartitionLog, index: Option<u64>) -> Result<(), StorageError> {
    durably(|done| log.truncate_after(index, done))
}

pub fn vote(log: &PartitionLog, vote: &[u8]) -> Result<(), StorageError> {
    durably(|done| log.save_vote(Bytes::copy_from_slice(vote), done))
}

pub fn purge(log: &PartitionLog, index: u64) -> Result<(), StorageError> {
    durably(|done| log.purge(index, done))
}

pub fn set_log_start(log: &PartitionLog, offset: Offset) -> Result<(), StorageError> {
    durably(|done| log.set_log_start(offset, done))
}

/// A description of a log, and the replica that sends its segments.
pub struct Export {
    log: PartitionLog,
    manifest: LogManifest,
}

/// Describes a log as a source does for another broker.
pub trait Exporting {
    fn export(&self, upto_index: u64) -> Result<Export, StorageError>;
    fn export_files(&self, upto_index: u64) -> Result<Export, StorageError>;
}

impl Exporting for PartitionLog {
    fn export(&self, upto_index: u64) -> Result<Export, StorageError> {
        Ok(Export::of(
            self,
            self.build_manifest(Offset::ZERO, upto_index, &[])?,
        ))
    }

    fn export_files(&self, upto_index: u64) -> Result<Export, StorageError> {
        Ok(Export::of(self, self.build_files_manifest(upto_index)?))
    }
}

impl Export {
    /// The manifest passes its encoding.
    pub fn of(log: &PartitionLog, manifest: LogManifest) -> Export {
        Export {
            log: log.clone(),
            manifest: LogManifest::decode(&manifest.encode(ClusterLevel::TOP)).unwrap(),
        }
    }

    pub fn manifest(&self) -> &LogManifest {
        &self.manifest
    }

    /// Fewer than `max_bytes` only at the end of the file.
    pub fn read_chunk(
        &self,
        segment: usize,
        file: SegmentFile,
        position: u64,
        max_bytes: usize,
    ) -> Result<Bytes, StorageError> {
        let (wanted, mut out) = (&self.manifest.segments[segment], Vec::new());
        let end = wanted.file_bytes(file).min(position + max_bytes as u64);
        while position + (out.len() as u64) < end {
            let source = self.log.segment_source(&wanted.into())?;
            out.extend(source.read_chunk(
                file,
                position + out.len() as u64,
                max_bytes - out.len(),
            )?);
        }
        Ok(out.into())
    }
}

/// An installer that has received every file of the export, each in one piece.
pub fn receive_all(storage: &Storage, id: RaftGroupId, export: &Export) -> LogCopyInstaller {
    let installer = storage
        .begin_install(id, export.manifest().clone())
        .unwrap();
    for (number, segment) in export.manifest().segments.iter().enumerate() {
        for file in FILES {
            let size = segment.file_bytes(file) as usize;
            let bytes = export.read_chunk(number, file, 0, size).unwrap();
            installer.write(number, file, 0, &bytes).unwrap();
        }
    }
    installer
}

/// Replaces damaged segments by those of a peer, as `broker/core/src/maintenance/catch_up` does over the network.
/// Returns false if nothing is damaged.
pub fn repair_from_segments(
    log: &PartitionLog,
    peer: &PartitionLog,
    all: bool,
) -> Result<bool, StorageError> {
    let Some(upto) = log.prepare_repair_end_index(all)? else {
        return Ok(false);
    };
    let export = peer.export_files(upto)?;
    let manifest = export.manifest().clone();
    let Some((installer, repair)) = log.begin_repair_from_segments(manifest)? else {
        return Ok(false);
    };
    let wanted = installer.manifest().segments.clone();
    for (number, segment) in wanted.iter().enumerate() {
        let theirs = export.manifest().segments.iter();
        let at = theirs.clone().position(|other| other == segment).unwrap();
        for file in FILES {
            let mut position = 0;
            loop {
                let bytes = export.read_chunk(at, file, position, 1000)?;
                if bytes.is_empty() {
                    break;
                }
                installer.write(number, file, position, &bytes)?;
                position += bytes.len() as u64;
            }
        }
    }
    repair.commit(installer)?;
    Ok(true)
}

pub fn group(id: u64) -> RaftGroupId {
    RaftGroupId(id)
}

pub fn next_index(log: &PartitionLog) -> u64 {
    log.last_entry_id().map_or(0, |(index, _)| index + 1)
}

/// All batches from the log start on.
pub fn read_all(log: &PartitionLog) -> Vec<Bytes> {
    try_read_all(log).unwrap()
}

pub fn try_read_all(log: &PartitionLog) -> Result<Vec<Bytes>, StorageError> {
    log.read(log.log_start_offset(), log.log_end_offset(), usize::MAX)
}

pub fn entries(log: &PartitionLog) -> Vec<LogEntry> {
    try_entries(log).expect("entries can be read")
}

/// The entries that a start on this disk finds in the log of group 1.
pub fn entries_on(disk: &FaultyDisk) -> Vec<LogEntry> {
    let (_storage, log) = open_with_log(disk);
    entries(&log)
}

/// All entries of the log; `None` if the disk fails.
pub fn try_entries(log: &PartitionLog) -> Option<Vec<LogEntry>> {
    let next = next_index(log);
    let mut out: Vec<LogEntry> = Vec::new();
    let mut from = log.first_index();
    while from < next {
        let some = match log.read_entries(from..next, 700) {
            Ok(some) => some,
            Err(StorageError::Io { .. }) => return None,
            Err(error) => panic!("{error}"),
        };
        assert!(!some.is_empty());
        from = some.last().unwrap().index + 1;
        out.extend(some);
    }
    Some(out)
}

/// Waits for a condition that a background thread brings about.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "never happened: {what}");
        // The background threads need the cores more than this one.
        std::thread::park_timeout(Duration::from_micros(200));
    }
}

pub fn paths_with(disk: &FaultyDisk, part: &str) -> Vec<PathBuf> {
    disk.paths()
        .into_iter()
        .filter(|path| path.to_string_lossy().contains(part))
        .collect()
}

/// The `.log` files of a group's segments.
pub fn log_files(disk: &FaultyDisk, group_id: u64) -> Vec<PathBuf> {
    let mut paths = paths_with(disk, &format!("/{group_id}/"));
    paths.retain(|path| path.extension().unwrap() == "log");
    paths
}

pub fn in_dir(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

/// Makes matching calls fail, once `after` of them have succeeded.
pub fn inject(
    disk: &FaultyDisk,
    operation: Operation,
    path_contains: &'static str,
    after: usize,
    error: ErrorKind,
) {
    disk.inject(Fault {
        operation,
        path_contains,
        after,
        error,
    });
}

/// A copy of the disk, with one bit of a file flipped.
pub fn with_flipped_bit(disk: &FaultyDisk, path: &Path, bit: usize) -> FaultyDisk {
    let disk = disk.copy();
    let mut content = disk.content(path).unwrap();
    content[bit / 8] ^= 1 << (bit % 8);
    disk.set_content(path, content);
    disk
}

/// A copy of the disk whose WAL has lost all that was written since `earlier`.
pub fn with_wal_of(disk: &FaultyDisk, earlier: &FaultyDisk) -> FaultyDisk {
    let disk = disk.copy();
    for path in paths_with(&disk, ".wal") {
        disk.set_content(&path, earlier.content(&path).unwrap_or_default());
    }
    disk
}

/// The disk after a power failure. Depending on the seed, none, all or some of the unsynced changes reach it.
pub fn lose_power(disk: &FaultyDisk, seed: u64) -> FaultyDisk {
    let mut random = Random(seed | 1);
    disk.crash(&mut || match seed % 4 {
        0 => false,
        1 => true,
        _ => !random.next().is_multiple_of(3),
    })
}

pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }
}

/// Where the WAL's frame at `start` ends. The file is longer, because it was written in advance.
pub fn frame_end(file: &[u8], start: usize) -> usize {
    let body_bytes = u32::from_le_bytes(file[start + 32..start + 36].try_into().unwrap());
    assert!(body_bytes > 0, "no frame starts at {start}");
    start + 40 + body_bytes as usize
}
