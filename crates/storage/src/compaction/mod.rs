//! Compaction: of all records with the same key, only the last one stays.
//!
//! ```text
//! log start        cleaned offset         end of what may be cleaned       log end
//!     |  one record per key  |  read to learn the newest offset   |  not touched  |
//!     |                      |  of each key                       |               |
//!     |<----- all of this is rewritten, in groups of segments --->|
//! ```
//!
//! Invariant: the last value of a key stays readable at its own offset. A record is removed only if the log has a later
//! committed record of the same key, or if it is a tombstone that consumers had enough time to read. Only sealed
//! segments whose entries Raft has purged are compacted, so Raft never needs what is removed, and appends never wait.
//! A damaged segment is left out, and its log keeps all tombstones and markers until the repair.

mod job;
mod keys;
mod outcomes;
mod plan;
mod rewrite;
mod run;
mod scratch;
mod sorter;
mod writer;

pub use plan::{CompactionReason, CompactionSettings, DueCompaction};
pub use run::{CompactionReport, CompactionRequest};
