//! The file `scrub-place`: how far the scrub's round is, so that a restart continues it.
//!
//! Invariant: the file is only a hint, and is never fsynced. If it is old, segments are checked again. If it is missing
//! or damaged, a new round begins.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::crc32c;

use crate::codec::LittleEndianReader;
use crate::disk::{Disk, read_full_at};
use crate::segment::Segment;

/// The four numbers of a position, its flag, and their checksum.
const SIZE: usize = 37;

/// A round goes through the logs in the order of their Raft groups, and through each from its oldest segment on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubPosition {
    /// When the round began, in ms since the Unix epoch.
    pub began_ms: i64,
    pub is_complete: bool,
    /// The log and the end of the last segment that was checked.
    pub group: RaftGroupId,
    pub end: SegmentEnd,
}

/// Orders the segments of a log, even those without records, and keeps its meaning when segments are replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentEnd {
    next_offset: Offset,
    next_index: u64,
}

/// Owned by the scrub's thread.
pub struct ScrubPositionFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl ScrubPosition {
    pub fn at_start(began_ms: i64) -> ScrubPosition {
        ScrubPosition {
            began_ms,
            is_complete: false,
            group: RaftGroupId(0),
            end: SegmentEnd::default(),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let numbers = [
            self.began_ms.to_le_bytes(),
            self.group.0.to_le_bytes(),
            self.end.next_offset.0.to_le_bytes(),
            self.end.next_index.to_le_bytes(),
        ];
        let mut bytes = numbers.concat();
        bytes.push(u8::from(self.is_complete));
        bytes.extend_from_slice(&crc32c(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<ScrubPosition> {
        let mut reader = LittleEndianReader::new(bytes);
        let position = ScrubPosition {
            began_ms: reader.i64()?,
            group: RaftGroupId(reader.u64()?),
            end: SegmentEnd {
                next_offset: Offset(reader.i64()?),
                next_index: reader.u64()?,
            },
            is_complete: reader.u8()? != 0,
        };
        (position.encode() == bytes).then_some(position)
    }
}

impl SegmentEnd {
    pub fn from_segment(segment: &Segment) -> SegmentEnd {
        SegmentEnd {
            next_offset: segment.next_offset,
            next_index: segment.next_index,
        }
    }
}

impl ScrubPositionFile {
    pub fn new(disk: Arc<dyn Disk>, dir: &Path) -> ScrubPositionFile {
        let path = dir.join("scrub-place");
        ScrubPositionFile { disk, path }
    }

    pub fn read(&self) -> Option<ScrubPosition> {
        let file = self.disk.open(&self.path, false).ok()?;
        let mut bytes = [0; SIZE];
        let count = read_full_at(&*file, &mut bytes, 0).ok()?;
        ScrubPosition::decode(&bytes[..count])
    }

    pub fn write(&self, position: &ScrubPosition) {
        let file = self.disk.open(&self.path, true);
        let written = file.and_then(|file| file.write_at(&[IoSlice::new(&position.encode())], 0));
        if let Err(error) = written {
            tracing::debug!(file = %self.path.display(), %error, "scrub place not saved");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_round_trips_and_any_damage_is_found() {
        let position = ScrubPosition {
            began_ms: 1,
            is_complete: true,
            group: RaftGroupId(2),
            end: SegmentEnd {
                next_offset: Offset(3),
                next_index: 4,
            },
        };
        let mut bytes = position.encode();
        assert_eq!(
            (ScrubPosition::decode(&bytes), bytes.len()),
            (Some(position), SIZE)
        );
        for bit in 0..SIZE * 8 {
            assert_eq!(ScrubPosition::decode(&bytes[..bit / 8]), None);
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(ScrubPosition::decode(&bytes), None);
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
