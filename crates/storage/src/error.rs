//! Errors of the storage, one variant per fact that callers branch on. They are cheap to clone,
//! because one failed write is reported to all waiting callers.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

/// The `operation` of an `Io` error from an fsync.
pub const CANNOT_SYNC: &str = "cannot sync";

/// Damage to a log's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDamage {
    pub group: RaftGroupId,
    pub file: PathBuf,
    /// Byte position in the file.
    pub position: u64,
    pub why: Arc<str>,
}

/// Why an operation on a partition's log failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StorageError {
    #[error(
        "offset {offset} is outside the log, which runs from {log_start_offset} to {log_end_offset}"
    )]
    OffsetOutOfRange {
        offset: Offset,
        log_start_offset: Offset,
        log_end_offset: Offset,
    },
    #[error(
        "log index {index} is outside the log, which runs from {first_index} to {next_index} (exclusive)"
    )]
    IndexOutOfRange {
        index: u64,
        first_index: u64,
        next_index: u64,
    },
    /// The bytes are never served; the replica must be repaired from another one.
    #[error("{} is corrupt at byte {position}: {why}", file.display())]
    Corrupt {
        file: PathBuf,
        position: u64,
        why: Arc<str>,
    },
    /// An earlier write or fsync failed. What is on disk is unknown, so the process must stop.
    #[error("storage stopped after a failed write: {why}")]
    Poisoned { why: Arc<str> },
    /// A read failed, or a write that nothing depends on yet.
    #[error("{operation} {}: {source}", file.display())]
    Io {
        operation: &'static str,
        file: PathBuf,
        source: Arc<io::Error>,
    },
    /// Entries that do not continue the log.
    #[error(
        "Raft group {group}: {what} {actual} does not continue the log, which expects {expected}"
    )]
    OutOfOrder {
        group: RaftGroupId,
        what: &'static str,
        expected: i128,
        actual: i128,
    },
    #[error(
        "Raft group {group}: cannot truncate after {index:?}: entries up to {committed} are committed"
    )]
    TruncatesCommitted {
        group: RaftGroupId,
        index: Option<u64>,
        committed: u64,
    },
    /// Too much data waits for the disk or for its commit. The caller can retry later.
    #[error(
        "storage holds {pinned_bytes} bytes that are not written or committed yet, its budget is {max_bytes}"
    )]
    Overloaded {
        pinned_bytes: usize,
        max_bytes: usize,
    },
    /// Nothing was written. Clears by itself when there is room again.
    #[error("the disk has {available_bytes} bytes left, {reserve_bytes} are kept free")]
    Full {
        available_bytes: u64,
        reserve_bytes: u64,
    },
    #[error("{what} has {size_bytes} bytes, at most {max_bytes} are allowed")]
    TooLarge {
        what: &'static str,
        size_bytes: usize,
        max_bytes: usize,
    },
    #[error("Raft group {group}: entry {index} is not a valid sequence of record batches: {why}")]
    InvalidEntry {
        group: RaftGroupId,
        index: u64,
        why: Arc<str>,
    },
    /// After a restart, the replica state could not be brought up to date: it would lack purged entries.
    #[error(
        "Raft group {group}: entries up to {index} cannot be purged before a replica state that includes them is saved"
    )]
    PurgeAheadOfState { group: RaftGroupId, index: u64 },
    #[error("segments from another broker are refused: {why}")]
    InvalidManifest { why: Arc<str> },
    /// The copy ends too early or does not fit the log. A later copy may fit.
    #[error("Raft group {group}: damaged segments cannot be repaired from this copy: {why}")]
    NotRepaired {
        group: RaftGroupId,
        why: &'static str,
    },
    /// Another replica has requested entries that are deleted, compacted or not committed here.
    #[error("this replica does not have these entries")]
    Unavailable,
    /// The log has changed since the operation was prepared.
    #[error("the log has changed meanwhile")]
    Superseded,
    #[error("the log of Raft group {0} was deleted")]
    Deleted(RaftGroupId),
    #[error("storage is closed")]
    Closed,
}

impl StorageError {
    /// Whether stored bytes are missing or changed, so that the replica must be repaired.
    #[cfg(feature = "testing")]
    pub fn is_damage(&self) -> bool {
        matches!(self, StorageError::Corrupt { .. })
    }

    /// Whether a write failed only for lack of disk space, so that it can be retried. False for a
    /// failed fsync, which leaves unknown what is on disk.
    pub fn is_out_of_space(&self) -> bool {
        let no_room = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        match self {
            StorageError::Full { .. } => true,
            StorageError::Io {
                operation, source, ..
            } => *operation != CANNOT_SYNC && no_room.contains(&source.kind()),
            _ => false,
        }
    }

    /// Whether a change to a log's segments failed before its WAL record was written.
    pub(crate) fn failed_before_wal_write(&self) -> bool {
        matches!(
            self,
            StorageError::Superseded | StorageError::Deleted(_) | StorageError::NotRepaired { .. }
        ) || self.is_out_of_space()
    }

    pub fn io(operation: &'static str, file: &Path, source: io::Error) -> Self {
        StorageError::Io {
            operation,
            file: file.to_owned(),
            source: Arc::new(source),
        }
    }

    pub fn corrupt(file: &Path, position: u64, why: impl Into<Arc<str>>) -> Self {
        StorageError::Corrupt {
            file: file.to_owned(),
            position,
            why: why.into(),
        }
    }
}

/// Why the storage could not be opened. It is safe to try again.
#[derive(Debug, thiserror::Error)]
pub enum StorageOpenError {
    #[error("{} is in use by another process", dir.display())]
    Locked { dir: PathBuf },
    /// The WAL or the checkpoint is damaged, which all logs share.
    #[error(
        "{} is corrupt at byte {position}: {why}; set the data folder aside (never delete it) and start the broker \
         with an empty one, see docs/disks.md",
        file.display()
    )]
    Corrupt {
        file: PathBuf,
        position: u64,
        why: String,
    },
    #[error("{operation} {}: {source}", file.display())]
    Io {
        operation: &'static str,
        file: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The folder is not the one with this storage's WAL, or cannot take it. `why` says what to do.
    #[error("the WAL folder {} {why}; see docs/disks.md", dir.display())]
    WalFolder { dir: PathBuf, why: String },
    #[error("storage setting {name} is {value}; {why}")]
    InvalidConfig {
        name: &'static str,
        value: u64,
        why: &'static str,
    },
    #[error("cannot prepare the storage for writing: {0}")]
    Storage(#[from] StorageError),
}

impl StorageOpenError {
    pub(crate) fn io(operation: &'static str, file: &Path, source: io::Error) -> Self {
        StorageOpenError::Io {
            operation,
            file: file.to_owned(),
            source,
        }
    }
}
