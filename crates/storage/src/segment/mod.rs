//! Segments: the committed part of a partition's log, in files named by their first offset.
//!
//! ```text
//! partitions/<group>/00000000000000012345.log        Kafka record batches v2, nothing else
//!                    00000000000000012345.index      sparse: offset -> position
//!                    00000000000000012345.timeindex  sparse: timestamp -> offset
//!                    00000000000000012345.txnindex   transaction markers, if there are any
//!                    00000000000000012345.raft       sidecar: every entry's index, term, position
//!                    00000000000000012345.damaged    only if the segment was found damaged
//!                    00000000000000000000.3.log      a segment that replaced others; generation 3
//!                    4.copy                          describes the files of an unfinished copy
//! ```
//!
//! Invariant: segments hold committed entries only, so they are written once and never truncated. Behind the
//! end of the active segment, its log file may have prewritten entries (`partition_log::prewrite`).
//! The log and the sidecar are authoritative; the indexes are hints that are checked, and lookups
//! work without them. No two segments of a log have the same base offset and generation.

pub mod appender;
pub mod indexer;
pub mod lookup;
pub mod marker_index;
pub mod offset_index;
pub mod open_files;
pub mod reader;
pub mod sidecar;
pub mod span;
pub mod time_index;
pub mod verify;

use std::path::{Path, PathBuf};

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

const DAMAGE_MARK_EXTENSION: &str = "damaged";

/// The files of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SegmentFileKind {
    Log,
    OffsetIndex,
    TimeIndex,
    MarkerIndex,
    Sidecar,
}

impl SegmentFileKind {
    pub const ALL: [SegmentFileKind; 5] = [
        SegmentFileKind::Log,
        SegmentFileKind::OffsetIndex,
        SegmentFileKind::TimeIndex,
        SegmentFileKind::MarkerIndex,
        SegmentFileKind::Sidecar,
    ];

    /// Whether lookups work without the file.
    pub fn is_index(self) -> bool {
        match self {
            SegmentFileKind::OffsetIndex
            | SegmentFileKind::TimeIndex
            | SegmentFileKind::MarkerIndex => true,
            SegmentFileKind::Log | SegmentFileKind::Sidecar => false,
        }
    }

    fn extension(self) -> &'static str {
        match self {
            SegmentFileKind::Log => "log",
            SegmentFileKind::OffsetIndex => "index",
            SegmentFileKind::TimeIndex => "timeindex",
            SegmentFileKind::MarkerIndex => "txnindex",
            SegmentFileKind::Sidecar => "raft",
        }
    }
}

/// Identifies a segment of a log, and its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SegmentId {
    pub base_offset: Offset,
    /// Keeps file names unique: no two files of a Raft group that may be on disk at the same time have
    /// the same name. A segment that replaces others, or came from another broker, has a number of its
    /// own, so that it can be written beside them. Segments that the log appends later keep the last such
    /// number. A log begins with 0, or above the numbers of logs that were deleted since the start.
    pub generation: u32,
}

/// A segment whose log file has prewritten entries, or had some that were truncated. The file may exist before the
/// segment is part of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrewrittenSegment {
    pub segment: SegmentId,
    /// Index after the last of these entries that a crash could bring back.
    pub next_index: u64,
}

impl PrewrittenSegment {
    /// The segment among `all` that begins at this offset.
    pub fn find_by_base_offset(
        all: &[PrewrittenSegment],
        base_offset: Offset,
    ) -> Option<SegmentId> {
        let mut ids = all.iter().map(|one| one.segment);
        ids.find(|id| id.base_offset == base_offset)
    }
}

/// Metadata of a segment. Ranges of offsets and indexes are half-open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    pub base_offset: Offset,
    pub generation: u32,
    /// No more entries are added.
    pub is_sealed: bool,
    /// Records were removed by key: slots describe batches instead of entries, and offsets have gaps.
    pub is_compacted: bool,
    /// The timestamps are those of the records. False if an earlier version wrote a part of the
    /// segment: it used the batch headers even if producers had not set a timestamp there.
    pub has_record_times: bool,
    pub next_offset: Offset,
    pub first_index: u64,
    pub next_index: u64,
    pub log_bytes: u64,
    pub slots: u64,
    pub offset_index_entries: u64,
    pub time_index_entries: u64,
    /// Number of transaction markers in the segment.
    pub marker_index_entries: u64,
    /// Bytes of the log after the last entry of the offset index.
    pub unindexed_bytes: u64,
    /// Negative while no record has a timestamp.
    pub max_timestamp: i64,
    /// Largest timestamp in the time index; `i64::MIN` while it is empty.
    pub indexed_timestamp: i64,
    /// Largest timestamp of the first batch that has one; negative while none has.
    pub first_timestamp: i64,
    /// Wall clock when the first and the last entry were written here, in ms since the Unix epoch.
    pub created_ms: i64,
    pub appended_ms: i64,
    /// Earliest time at which a tombstone or marker may be removed; `i64::MAX`: none has such a time yet.
    pub delete_horizon_ms: i64,
}

impl Segment {
    pub fn new(id: SegmentId, first_index: u64, now_ms: i64) -> Self {
        let SegmentId {
            base_offset,
            generation,
        } = id;
        Segment {
            base_offset,
            generation,
            is_sealed: false,
            is_compacted: false,
            has_record_times: true,
            next_offset: base_offset,
            first_index,
            next_index: first_index,
            log_bytes: 0,
            slots: 0,
            offset_index_entries: 0,
            time_index_entries: 0,
            marker_index_entries: 0,
            unindexed_bytes: 0,
            max_timestamp: i64::MIN,
            indexed_timestamp: i64::MIN,
            first_timestamp: i64::MIN,
            created_ms: now_ms,
            appended_ms: now_ms,
            delete_horizon_ms: i64::MAX,
        }
    }

    /// Time of the newest record, in ms. If the records have no timestamps, the clock of this
    /// broker counts, as in Kafka.
    pub fn newest_ms(&self) -> i64 {
        match self.has_record_times && self.max_timestamp >= 0 {
            true => self.max_timestamp,
            false => self.max_timestamp.max(self.appended_ms),
        }
    }

    /// Time of the first record, in ms, with the same fallback to this broker's clock.
    pub fn oldest_ms(&self) -> i64 {
        match self.first_timestamp {
            ..0 => self.created_ms,
            timestamp => timestamp,
        }
    }

    /// Whether the segment may hold a record with this timestamp or a later one.
    pub fn may_contain_timestamp(&self, timestamp_ms: i64) -> bool {
        match self.has_record_times {
            true => self.max_timestamp >= timestamp_ms,
            false => self.newest_ms() >= timestamp_ms,
        }
    }

    /// Whether a tombstone or marker may be removed now.
    pub fn has_passed_delete_horizon(&self, now_ms: i64) -> bool {
        self.delete_horizon_ms != i64::MAX && self.delete_horizon_ms <= now_ms
    }

    /// Whether the segment may get this size and end offset.
    pub fn may_grow_to(&self, log_bytes: u64, next_offset: Offset, segment_bytes: u64) -> bool {
        // In the indexes, positions have 32 bits, and so do offsets from the base offset.
        let width = next_offset.0.saturating_sub(self.base_offset.0);
        log_bytes <= segment_bytes.min(1 << 31) && width <= i64::from(i32::MAX)
    }

    pub fn id(&self) -> SegmentId {
        SegmentId {
            base_offset: self.base_offset,
            generation: self.generation,
        }
    }

    /// Size of all files of this segment, according to the metadata.
    pub fn disk_bytes(&self) -> u64 {
        let sizes = SegmentFileKind::ALL.map(|kind| self.file_bytes(kind));
        sizes.iter().sum()
    }

    /// Size of a file of this segment, according to the metadata.
    pub fn file_bytes(&self, kind: SegmentFileKind) -> u64 {
        match kind {
            SegmentFileKind::Log => self.log_bytes,
            SegmentFileKind::OffsetIndex => {
                self.offset_index_entries * offset_index::ENTRY_SIZE as u64
            }
            SegmentFileKind::TimeIndex => self.time_index_entries * time_index::ENTRY_SIZE as u64,
            SegmentFileKind::MarkerIndex => {
                self.marker_index_entries * marker_index::ENTRY_SIZE as u64
            }
            SegmentFileKind::Sidecar => self.slots * sidecar::SLOT_SIZE as u64,
        }
    }
}

pub fn log_dir(partitions: &Path, group: RaftGroupId) -> PathBuf {
    partitions.join(group.0.to_string())
}

/// The digits up to the first dot are the base offset, as Kafka's tools expect.
pub fn file_name(id: SegmentId, kind: SegmentFileKind) -> String {
    name_with_extension(id, kind.extension())
}

pub fn damage_mark_name(id: SegmentId) -> String {
    name_with_extension(id, DAMAGE_MARK_EXTENSION)
}

pub fn parse_damage_mark_name(name: &str) -> Option<SegmentId> {
    let (id, extension) = split_file_name(name)?;
    (extension == DAMAGE_MARK_EXTENSION).then_some(id)
}

fn name_with_extension(id: SegmentId, extension: &str) -> String {
    let base_offset = id.base_offset.0;
    match id.generation {
        0 => format!("{base_offset:020}.{extension}"),
        generation => format!("{base_offset:020}.{generation}.{extension}"),
    }
}

/// Parses the name of a segment's file.
pub fn parse_file_name(name: &str) -> Option<(SegmentId, SegmentFileKind)> {
    let (id, extension) = split_file_name(name)?;
    let mut kinds = SegmentFileKind::ALL.into_iter();
    Some((id, kinds.find(|kind| kind.extension() == extension)?))
}

fn split_file_name(name: &str) -> Option<(SegmentId, &str)> {
    let (digits, rest) = name.split_once('.')?;
    let (generation, extension) = match rest.split_once('.') {
        Some((generation, extension)) => (generation.parse().ok()?, extension),
        None => (0, rest),
    };
    let base_offset = Offset((digits.len() == 20).then(|| digits.parse().ok())??);
    let id = SegmentId {
        base_offset,
        generation,
    };
    // Accept only names that this module writes.
    (name_with_extension(id, extension) == name).then_some((id, extension))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_round_trip_and_other_names_are_ignored() {
        for generation in [0, 1, 77] {
            for kind in SegmentFileKind::ALL {
                let id = SegmentId {
                    base_offset: Offset(12345),
                    generation,
                };
                assert_eq!(parse_file_name(&file_name(id, kind)), Some((id, kind)));
            }
        }
        for other in [
            "1.log",
            "lock",
            "00000000000000000001.damaged",
            "00000000000000000001.0.log",
            "00000000000000000001.x.log",
        ] {
            assert_eq!(parse_file_name(other), None);
        }
    }
}
