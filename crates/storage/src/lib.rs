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
mod pace;
mod poison;
mod space;
mod thread_pool;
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

pub use budget::BudgetStats;
pub use compaction::{
    CompactionReason, CompactionReport, CompactionRequest, CompactionSettings, DueCompaction,
};
pub use config::StorageConfig;
pub use counters::StorageStats;
pub use disk::{Disk, RealDisk};
#[cfg(feature = "testing")]
pub use driver::Driver;
pub use entry::{LogEntry, OnDurable, Payload, Purged, TermStart};
pub use error::{Damage, OpenError, StorageError};
pub use folders::{Folder, Folders};
pub use format::Format;
pub use manifest::{CompactedFile, LogManifest, ManifestSegment, SegmentFile};
pub use pace::Priority;
pub use partition_log::{
    AbortedTransaction, DamageChanges, Held, Located, PartitionLog, SegmentState, SegmentSummary,
    Transactions, single_batches,
};
pub use poison::Failed;
pub use recovery::SetAside;
pub use space::FreeSpace;
pub use storage::Storage;
#[cfg(feature = "testing")]
pub use thread_pool::simulate_threads;
pub use thread_pool::{ThreadPool, in_parallel, spawn_blocking};
pub use transfer::{DecoderStep, EntryDecoder, Installer, Rebuild, SegmentSource, WantedSegment};
pub use wal::{WalProgress, WriteBatch};
