//! The write-ahead log (WAL): one per broker, shared by all its partitions.
//!
//! ```text
//! wal/00000000000000000007.wal   [frame 41][frame 42][frame 43][frames of an earlier use ...]
//! wal/spare-3                    already written once, becomes the next file
//! ```
//!
//! Invariant: at most one frame is not fsynced at any time, the last one. So the first invalid
//! frame is either the torn end of the log or, if a valid frame follows it or `wal-end` counts it, corruption.

mod commit_queue;
mod end;
pub mod files;
pub mod folder;
pub mod frame;
pub mod owner;
mod pipeline;
pub mod prewrite;
pub mod queue;
pub mod record;
pub mod recovery;
mod spare_throttle;
mod sync_cost;
mod sync_gate;
pub mod writer;

pub use end::WalEndFile;
pub use files::{WalFile, WalFiles};
pub use prewrite::{PrewriteRequest, SegmentPrewriter};
pub use queue::{DiskProgress, WalQueue, WalWriteCallback, WalWriteReceipt, WriteBatch};
pub use record::{DecodedWalRecord, PrewriteReference, WalOperation, WalRecord};
