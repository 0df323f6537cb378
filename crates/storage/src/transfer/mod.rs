//! Copies a log's content to another broker. `describe` lists it as segments, `segment_source` sends those, and
//! `install` receives them. `repair`, `range_repair` and `rewrite` replace only damaged segments, and
//! `entry_decoder` reads entries from them.
//!
//! Invariant: a transfer names committed entries, so any replica can send them unless it has compacted them. What is
//! received from another broker becomes a log, or a part of one, in one step, and only after every byte was checked.

mod describe;
mod description;
mod entry_decoder;
mod install;
mod range_repair;
mod repair;
mod resume;
mod rewrite;
mod segment_source;
mod unfinished;

pub use entry_decoder::{DecoderStep, EntryDecoder};
pub use install::LogCopyInstaller;
pub use range_repair::{NextMarkers, RangeRepair, RepairRange};
pub use repair::SegmentRepair;
pub use segment_source::{RequestedSegment, SegmentSource};
pub use unfinished::{
    UnfinishedFilesGuard, find_leftover_copy, is_copy_description_file, remove_leftover_copy,
};
