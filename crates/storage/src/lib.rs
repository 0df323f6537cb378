//! Write-ahead log and segmented partition logs of one broker. No Raft, no network, no Kafka API.
//!
//! Invariant: what an `OnDurable` callback has confirmed survives any crash. Data that was never
//! written does not appear, and damaged bytes are reported, never served.

mod config;
mod storage;

mod compaction;
mod transfer;

mod entry;
mod partition_log;

mod counters;
#[cfg(feature = "testing")]
mod driver;
mod flusher;
mod recovery;
mod scrub;

mod budget;
mod checkpoint;
mod incomplete;
mod legacy;
mod manifest;
mod memory;
pub mod producer_state;
mod segment;
mod unfinished;
mod wal;

mod codec;
pub mod disk;
mod error;
mod folders;
mod format;
mod poison;
mod space;
mod thread_pool;
mod throttle;
mod timestamp_window;
pub mod versioned;
mod wakers;

#[cfg(test)]
mod formats_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod producer_state_test;
#[cfg(test)]
mod thread_pool_test;

pub use budget::DiskBudgetStats;
pub use compaction::{
    CompactionReason, CompactionReport, CompactionRequest, CompactionSettings, DueCompaction,
};
pub use config::StorageConfig;
pub use counters::StorageStats;
pub use disk::{Disk, RealDisk};
#[cfg(feature = "testing")]
pub use driver::StorageDriver;
pub use entry::{LastPurgedEntry, LogEntry, LogEntryPayload, OnDurable, TermStart};
pub use error::{LogDamage, StorageError, StorageOpenError};
pub use folders::{StorageFolder, StorageFolders};
pub use format::StoredFormat;
pub use manifest::{CompactedFile, LogManifest, ManifestSegment, SegmentFile};
pub use partition_log::{
    AbortedTransaction, BatchTransactions, DamageChanges, DecodeMemoryReservation, LocatedBatches,
    PartitionLog, SegmentState, SegmentSummary, split_into_batches,
};
pub use poison::StorageFailureFuture;
pub use recovery::SetAsideFolder;
pub use space::FreeSpace;
pub use storage::Storage;
#[cfg(feature = "testing")]
pub use thread_pool::simulate_threads;
pub use thread_pool::{ThreadPool, map_in_parallel, spawn_blocking};
pub use throttle::ThreadPriority;
pub use timestamp_window::TimestampWindow;
pub use transfer::{
    DecoderStep, EntryDecoder, LogCopyInstaller, NextMarkers, RangeRepair, RepairRange,
    RequestedSegment, SegmentRepair, SegmentSource,
};
pub use wal::{DiskProgress, WriteBatch};
