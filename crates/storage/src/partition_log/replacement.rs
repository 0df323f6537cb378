//! Replaces segments of a log with new ones, after compaction or because the old ones are damaged.
//!
//! Invariant: a replacement is applied once. It is skipped unless all the old segments are in the log and contiguous.

use std::ops::Range;

use bytes::Bytes;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::offset::Offset;

use super::state::LogState;
use crate::checkpoint::{
    SEGMENT_SIZE_MIN, VERSION, decode_segment, encode_segment, format_version_for_segments,
};
use crate::codec::LittleEndianReader;
use crate::segment::{Segment, SegmentId};

/// Encoded size of a segment's id.
const ID_SIZE: usize = 12;

/// The first version that had replacements.
const VERSION_MIN: u8 = 2;

const KIND_NO_SEGMENT: u8 = 0;
const KIND_COMPACTED: u8 = 1;
const KIND_REPAIRED: u8 = 2;

/// Where the new segments come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplacementOrigin {
    /// At most one segment, made from the old ones.
    Compaction,
    /// Another replica: the same committed entries, but divided into other files, and perhaps
    /// compacted more or less.
    Replica,
    /// Like `Replica`, but compacted segments of this log may stay around them. It is stored as `Replica`.
    ReplicaRange { cleaned_after: Offset },
    /// The bytes of the one old segment. It is stored as `Replica`.
    Rewrite,
}

/// Segments that replace others, and how far the log is clean afterwards.
///
/// If only `cleaned_offset` changes, the log's first segment replaces itself. A repair that lowers the
/// offset replaces that segment too, so replay then leaves the record out. Earlier versions named no
/// segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentReplacement {
    pub old: Vec<SegmentId>,
    /// In order.
    pub new: Vec<Segment>,
    /// Applies to the whole log. Compaction never lowers it; another replica's files may.
    pub cleaned_offset: Offset,
    pub origin: ReplacementOrigin,
}

impl SegmentReplacement {
    pub fn encode(&self, level: ClusterLevel) -> Bytes {
        let mut out = vec![format_version_for_segments(&self.new, level)];
        out.extend_from_slice(&self.cleaned_offset.0.to_le_bytes());
        out.extend_from_slice(&(self.old.len() as u32).to_le_bytes());
        for id in &self.old {
            out.extend_from_slice(&id.base_offset.0.to_le_bytes());
            out.extend_from_slice(&id.generation.to_le_bytes());
        }
        match self.origin {
            ReplacementOrigin::Compaction if self.new.is_empty() => out.push(KIND_NO_SEGMENT),
            ReplacementOrigin::Compaction => out.push(KIND_COMPACTED),
            ReplacementOrigin::Replica
            | ReplacementOrigin::ReplicaRange { .. }
            | ReplacementOrigin::Rewrite => {
                out.push(KIND_REPAIRED);
                out.extend_from_slice(&(self.new.len() as u32).to_le_bytes());
            }
        }
        for segment in &self.new {
            encode_segment(&mut out, segment);
        }
        Bytes::from(out)
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = LittleEndianReader::new(bytes);
        let version = reader
            .u8()
            .filter(|version| (VERSION_MIN..=VERSION).contains(version))?;
        let cleaned_offset = Offset(reader.i64()?);
        let count = reader.u32()? as usize;
        if count > bytes.len() / ID_SIZE {
            return None;
        }
        let id = |reader: &mut LittleEndianReader<'_>| {
            Some(SegmentId {
                base_offset: Offset(reader.i64()?),
                generation: reader.u32()?,
            })
        };
        let old = (0..count).map(|_| id(&mut reader)).collect::<Option<_>>()?;
        let (origin, count) = match reader.u8()? {
            KIND_NO_SEGMENT => (ReplacementOrigin::Compaction, 0),
            KIND_COMPACTED => (ReplacementOrigin::Compaction, 1),
            KIND_REPAIRED => (ReplacementOrigin::Replica, reader.u32()? as usize),
            _ => return None,
        };
        if count > bytes.len() / SEGMENT_SIZE_MIN {
            return None;
        }
        let new = (0..count)
            .map(|_| decode_segment(&mut reader, version))
            .collect::<Option<_>>()?;
        reader.is_at_end().then_some(SegmentReplacement {
            old,
            new,
            cleaned_offset,
            origin,
        })
    }
}

impl LogState {
    /// Where the old segments are, if the log has all of them side by side.
    pub fn range_of_segments(&self, old: &[SegmentId]) -> Option<Range<usize>> {
        let Some(first) = old.first() else {
            return Some(0..0);
        };
        let at = self
            .segments
            .iter()
            .position(|segment| segment.id() == *first)?;
        let range = at..at.checked_add(old.len())?;
        let found = self.segments.get(range.clone())?.iter().map(Segment::id);
        found.eq(old.iter().copied()).then_some(range)
    }

    /// Applies the replacement, and returns the segments that have left the log; none if the old ones
    /// are not in it (any more).
    pub fn apply_replacement(&mut self, replacement: &SegmentReplacement) -> Vec<SegmentId> {
        let Some(range) = self.range_of_segments(&replacement.old) else {
            return Vec::new();
        };
        let is_at_front = range.start == 0;
        self.segments.splice(range, replacement.new.iter().copied());
        let generations = replacement.new.iter().map(|segment| segment.generation);
        let next = generations.max().map_or(0, |last| last + 1);
        self.next_generation = self.next_generation.max(next);
        match replacement.origin {
            ReplacementOrigin::Compaction => {
                self.cleaned_offset = self.cleaned_offset.max(replacement.cleaned_offset);
            }
            ReplacementOrigin::Replica
            | ReplacementOrigin::ReplicaRange { .. }
            | ReplacementOrigin::Rewrite => {
                self.is_compaction_outdated = true;
                // The next segment may have the offset of a replaced one, or of the last new one,
                // or of one that is still being received. The new generation keeps its name unique.
                self.generation = self.generation.max(self.next_generation);
                self.next_generation = self.generation + 1;
                self.cleaned_offset = replacement.cleaned_offset;
                if is_at_front {
                    // The other replica may have kept more or less below the log start.
                    let first = self.segments.first().map(|segment| segment.first_index);
                    self.first_index = first.unwrap_or(self.first_index);
                }
            }
        }
        let is_new = |id: &SegmentId| replacement.new.iter().any(|segment| segment.id() == *id);
        let old = replacement.old.iter().copied();
        old.filter(|id| !is_new(id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(base_offset: i64, generation: u32) -> SegmentId {
        SegmentId {
            base_offset: Offset(base_offset),
            generation,
        }
    }

    fn segment(base_offset: i64, generation: u32) -> Segment {
        Segment::new(id(base_offset, generation), 0, 9)
    }

    fn check_codec(replacement: &SegmentReplacement) {
        let bytes = replacement.encode(ClusterLevel::FLOOR);
        assert_eq!(
            SegmentReplacement::decode(&bytes).as_ref(),
            Some(replacement)
        );
        for size in 0..bytes.len() {
            assert_eq!(SegmentReplacement::decode(&bytes[..size]), None);
        }
        // The checksum of the WAL's frame detects flipped bits; here they must do no harm.
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let _ = SegmentReplacement::decode(&damaged);
        }
    }

    fn log() -> LogState {
        LogState {
            segments: vec![
                segment(0, 0),
                segment(10, 0),
                segment(20, 2),
                segment(30, 0),
            ]
            .into(),
            ..LogState::default()
        }
    }

    #[test]
    fn a_replacement_round_trips_and_is_applied_once() {
        let replacement = SegmentReplacement {
            old: vec![id(10, 0), id(20, 2)],
            new: vec![segment(10, 3)],
            cleaned_offset: Offset(25),
            origin: ReplacementOrigin::Compaction,
        };
        check_codec(&replacement);
        let mut with_markers = replacement.clone();
        with_markers.new[0].marker_index_entries = 5;
        check_codec(&with_markers);
        assert_eq!(
            (
                replacement.encode(ClusterLevel::FLOOR)[0],
                with_markers.encode(ClusterLevel::FLOOR)[0]
            ),
            (2, 3)
        );
        check_codec(&SegmentReplacement {
            old: Vec::new(),
            new: Vec::new(),
            ..replacement.clone()
        });
        let mut state = log();
        assert_eq!(state.apply_replacement(&replacement), replacement.old);
        let ids: Vec<_> = state.segments.iter().map(Segment::id).collect();
        assert_eq!(ids, [id(0, 0), id(10, 3), id(30, 0)]);
        assert_eq!(state.cleaned_offset, Offset(25));
        assert!(state.apply_replacement(&replacement).is_empty());
        state.segments = vec![segment(10, 0), segment(30, 0)].into();
        assert!(state.apply_replacement(&replacement).is_empty());
    }

    #[test]
    fn a_clean_offset_is_not_raised_again_after_a_repair_has_lowered_it() {
        let mut state = log();
        let mark = SegmentReplacement {
            old: vec![id(0, 0)],
            new: vec![segment(0, 0)],
            cleaned_offset: Offset(25),
            origin: ReplacementOrigin::Compaction,
        };
        check_codec(&mark);
        assert!(state.apply_replacement(&mark).is_empty());
        assert_eq!(*state.segments, *log().segments);
        assert_eq!(state.cleaned_offset, Offset(25));
        state.apply_replacement(&SegmentReplacement {
            old: vec![id(0, 0)],
            new: vec![segment(0, 3)],
            cleaned_offset: Offset(3),
            origin: ReplacementOrigin::Replica,
        });
        // A checkpoint may have this state while the WAL still has the first record.
        state.apply_replacement(&mark);
        assert_eq!(state.cleaned_offset, Offset(3));
    }

    #[test]
    fn segments_are_replaced_by_a_different_number_of_segments() {
        let replacement = SegmentReplacement {
            old: vec![id(0, 0), id(10, 0)],
            new: vec![segment(0, 4), segment(7, 4), segment(14, 4)],
            cleaned_offset: Offset(3),
            origin: ReplacementOrigin::Replica,
        };
        check_codec(&replacement);
        let mut state = log();
        state.cleaned_offset = Offset(9);
        assert_eq!(state.apply_replacement(&replacement), replacement.old);
        let ids: Vec<_> = state.segments.iter().map(Segment::id).collect();
        let expected = [id(0, 4), id(7, 4), id(14, 4), id(20, 2), id(30, 0)];
        assert_eq!(ids, expected);
        assert_eq!(state.cleaned_offset, Offset(3));
        assert_eq!((state.generation, state.next_generation), (5, 6));
        assert!(state.apply_replacement(&replacement).is_empty());
        // Generations 5 to 8 were given to files that are still being written.
        let mut state = log();
        state.next_generation = 9;
        state.apply_replacement(&replacement);
        assert_eq!((state.generation, state.next_generation), (9, 10));
    }
}
