//! The manifest: describes a log's content to another broker.
//!
//! Invariant: a manifest that `check` accepts describes a log that can exist: the segments follow each other in index
//! and offset, and end at the manifest's last entry. Any bytes decode to such a manifest, or to an error.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::offset::Offset;
use chronik_types::record_batch::crc32c;
use uuid::Uuid;

use crate::codec::LittleEndianReader;
use crate::entry::TermStart;
use crate::error::StorageError;
use crate::format::StoredFormat;
use crate::segment::sidecar::SLOT_SIZE;
use crate::segment::{Segment, SegmentFileKind, SegmentId};

const VERSION: u8 = 1;
/// Only for a manifest that names the file of a compacted segment.
const VERSION_WITH_FILES: u8 = 2;
/// The kind of a segment that is followed by its `CompactedFile`. Kind 1 is compacted too, and kind 0 is not.
const KIND_WITH_FILE: u8 = 2;
const SEGMENT_SIZE: usize = 65;
const TERM_START_SIZE: usize = 24;
/// Positions in a segment's index have 32 bits. Only the last entry may reach beyond them.
const LOG_BYTES_MAX: u64 = 4 << 30;

/// The files of a segment that are sent; the receiver builds the indexes itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SegmentFile {
    /// Record batches.
    Log,
    /// Index, term and position of the log's entries.
    Sidecar,
}

impl SegmentFile {
    pub const BOTH: [SegmentFile; 2] = [SegmentFile::Log, SegmentFile::Sidecar];

    pub(crate) fn kind(self) -> SegmentFileKind {
        match self {
            SegmentFile::Log => SegmentFileKind::Log,
            SegmentFile::Sidecar => SegmentFileKind::Sidecar,
        }
    }
}

/// The content of a log up to one of its entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogManifest {
    pub log_start_offset: Offset,
    /// Log end offset after the last entry.
    pub next_offset: Offset,
    pub last_index: u64,
    pub last_term: u64,
    pub term_starts: Vec<TermStart>,
    /// Below it, compaction has removed older records of the same keys.
    pub cleaned_offset: Offset,
    pub segments: Vec<ManifestSegment>,
}

/// A segment, or the first part of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ManifestSegment {
    pub base_offset: Offset,
    pub next_offset: Offset,
    pub first_index: u64,
    pub next_index: u64,
    pub log_bytes: u64,
    pub sidecar_bytes: u64,
    pub is_compacted: bool,
    /// The sender of a compacted segment names it. A stored description of release 0.4 or earlier lacks it.
    pub compacted_file: Option<CompactedFile>,
    pub created_ms: i64,
    pub appended_ms: i64,
}

/// Which of the versions of a compacted segment is meant. Each replica compacts by itself, and again and again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactedFile {
    pub storage_id: Uuid,
    pub generation: u32,
}

impl ManifestSegment {
    pub fn file_bytes(&self, file: SegmentFile) -> u64 {
        match file {
            SegmentFile::Log => self.log_bytes,
            SegmentFile::Sidecar => self.sidecar_bytes,
        }
    }

    /// Whether the files of this segment are the beginning of the other's, if both belong to the
    /// same log. Committed entries are the same on every replica; only compaction rewrites them.
    pub fn is_prefix_of(&self, other: &ManifestSegment) -> bool {
        if self.is_compacted || other.is_compacted {
            return self == other && self.compacted_file.is_some();
        }
        self.base_offset == other.base_offset
            && self.first_index == other.first_index
            && self.log_bytes <= other.log_bytes
            && self.sidecar_bytes <= other.sidecar_bytes
    }

    pub(crate) fn from_segment(segment: &Segment) -> Self {
        ManifestSegment {
            base_offset: segment.base_offset,
            next_offset: segment.next_offset,
            first_index: segment.first_index,
            next_index: segment.next_index,
            log_bytes: segment.log_bytes,
            sidecar_bytes: segment.slots * SLOT_SIZE as u64,
            is_compacted: segment.is_compacted,
            compacted_file: None,
            created_ms: segment.created_ms,
            appended_ms: segment.appended_ms,
        }
    }

    /// The segment's id in a copy with this generation.
    pub(crate) fn id(&self, generation: u32) -> SegmentId {
        SegmentId {
            base_offset: self.base_offset,
            generation,
        }
    }

    /// The segment's metadata, without what is found out by reading it.
    pub(crate) fn to_segment(self, generation: u32) -> Segment {
        Segment {
            next_offset: self.next_offset,
            next_index: self.next_index,
            log_bytes: self.log_bytes,
            slots: self.sidecar_bytes / SLOT_SIZE as u64,
            is_sealed: true,
            is_compacted: self.is_compacted,
            appended_ms: self.appended_ms,
            ..Segment::new(self.id(generation), self.first_index, self.created_ms)
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        let width = self.next_offset.0.checked_sub(self.base_offset.0);
        if self.base_offset < Offset::ZERO || width.is_none_or(|width| width < 0) {
            return Err("a segment's offsets are not valid");
        }
        if self.next_index < self.first_index || self.next_index == u64::MAX {
            return Err("a segment's indexes are not valid");
        }
        let is_in_slots = self.sidecar_bytes.is_multiple_of(SLOT_SIZE as u64);
        if self.log_bytes > LOG_BYTES_MAX || self.sidecar_bytes > LOG_BYTES_MAX || !is_in_slots {
            return Err("a segment's sizes are not valid");
        }
        Ok(())
    }
}

impl LogManifest {
    /// Total bytes of all files.
    pub fn total_bytes(&self) -> u64 {
        let bytes =
            |segment: &ManifestSegment| segment.log_bytes.saturating_add(segment.sidecar_bytes);
        self.segments.iter().map(bytes).fold(0, u64::saturating_add)
    }

    /// Whether entry `index` has the term that its batches contain.
    pub(crate) fn term_matches_epoch(&self, index: u64, leader_epoch: i64) -> bool {
        self.term_at(index)
            .is_some_and(|term| i64::try_from(term) == Ok(leader_epoch))
    }

    /// The term of an entry up to the last one, as far as the leader-epoch history goes back.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let starts = &self.term_starts;
        let after = starts.partition_point(|start| start.first_index <= index);
        Some(starts.get(after.checked_sub(1)?)?.term)
    }

    /// The segments that have all of these entries, if none is compacted or left out.
    pub fn segments_covering_entries(
        &self,
        entries: RangeInclusive<u64>,
    ) -> Option<&[ManifestSegment]> {
        let (first, last) = entries.into_inner();
        let start = self.segments.partition_point(|it| it.next_index <= first);
        let end = self.segments.partition_point(|it| it.first_index <= last);
        let found = self.segments.get(start..end)?;
        let follows = |pair: &[ManifestSegment]| pair[0].next_index == pair[1].first_index;
        let has_all = found.first()?.first_index <= first
            && found.last()?.next_index > last
            && found.windows(2).all(follows)
            && found.iter().all(|segment| !segment.is_compacted);
        has_all.then_some(found)
    }

    pub fn encode(&self, level: ClusterLevel) -> Bytes {
        let has_files = self.segments.iter().any(|it| it.compacted_file.is_some());
        let version = if has_files {
            VERSION_WITH_FILES
        } else {
            VERSION
        };
        let mut out = vec![
            StoredFormat::Manifest.assert_allowed(version, level),
            0,
            0,
            0,
            0,
        ];
        for offset in [self.log_start_offset, self.next_offset, self.cleaned_offset] {
            out.extend_from_slice(&offset.0.to_le_bytes());
        }
        for number in [self.last_index, self.last_term] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&(self.term_starts.len() as u32).to_le_bytes());
        for start in &self.term_starts {
            out.extend_from_slice(&start.term.to_le_bytes());
            out.extend_from_slice(&start.first_index.to_le_bytes());
            out.extend_from_slice(&start.first_offset.0.to_le_bytes());
        }
        out.extend_from_slice(&(self.segments.len() as u32).to_le_bytes());
        for segment in &self.segments {
            for number in [segment.base_offset.0, segment.next_offset.0] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            for number in [
                segment.first_index,
                segment.next_index,
                segment.log_bytes,
                segment.sidecar_bytes,
            ] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            match segment.compacted_file {
                Some(file) => {
                    out.push(KIND_WITH_FILE);
                    out.extend_from_slice(file.storage_id.as_bytes());
                    out.extend_from_slice(&file.generation.to_le_bytes());
                }
                None => out.push(u8::from(segment.is_compacted)),
            }
            for number in [segment.created_ms, segment.appended_ms] {
                out.extend_from_slice(&number.to_le_bytes());
            }
        }
        let crc = crc32c(&out[5..]);
        out[1..5].copy_from_slice(&crc.to_le_bytes());
        Bytes::from(out)
    }

    /// Decodes and checks what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<LogManifest, StorageError> {
        let mut reader = LittleEndianReader::new(bytes);
        let (version, crc) = (reader.u8(), reader.u32());
        let Some(version @ (VERSION | VERSION_WITH_FILES)) = version else {
            return Err(invalid_manifest("the manifest has another version"));
        };
        if crc != Some(crc32c(bytes.get(5..).unwrap_or_default())) {
            return Err(invalid_manifest("the manifest's checksum is wrong"));
        }
        let manifest = Self::decode_fields(&mut reader, bytes.len());
        let manifest = manifest.ok_or_else(|| invalid_manifest("the manifest is cut short"))?;
        // The checksum does not cover the version.
        let has_files = manifest
            .segments
            .iter()
            .any(|it| it.compacted_file.is_some());
        if has_files != (version == VERSION_WITH_FILES) {
            return Err(invalid_manifest("the manifest's version is wrong"));
        }
        manifest.check()?;
        Ok(manifest)
    }

    fn decode_fields(reader: &mut LittleEndianReader<'_>, size: usize) -> Option<LogManifest> {
        let log_start_offset = Offset(reader.i64()?);
        let next_offset = Offset(reader.i64()?);
        let cleaned_offset = Offset(reader.i64()?);
        let (last_index, last_term) = (reader.u64()?, reader.u64()?);
        let count = reader.u32()? as usize;
        if count > size / TERM_START_SIZE {
            return None;
        }
        let term_start = |reader: &mut LittleEndianReader<'_>| {
            Some(TermStart {
                term: reader.u64()?,
                first_index: reader.u64()?,
                first_offset: Offset(reader.i64()?),
            })
        };
        let term_starts = (0..count)
            .map(|_| term_start(reader))
            .collect::<Option<_>>()?;
        let count = reader.u32()? as usize;
        if count > size / SEGMENT_SIZE {
            return None;
        }
        let segment = |reader: &mut LittleEndianReader<'_>| {
            let (base_offset, next_offset) = (Offset(reader.i64()?), Offset(reader.i64()?));
            let (first_index, next_index) = (reader.u64()?, reader.u64()?);
            let (log_bytes, sidecar_bytes) = (reader.u64()?, reader.u64()?);
            let kind = reader.u8()?;
            let compacted_file = match kind {
                KIND_WITH_FILE => Some(CompactedFile {
                    storage_id: Uuid::from_slice(reader.take(16)?).ok()?,
                    generation: reader.u32()?,
                }),
                _ => None,
            };
            Some(ManifestSegment {
                base_offset,
                next_offset,
                first_index,
                next_index,
                log_bytes,
                sidecar_bytes,
                is_compacted: kind != 0,
                compacted_file,
                created_ms: reader.i64()?,
                appended_ms: reader.i64()?,
            })
        };
        let segments = (0..count).map(|_| segment(reader)).collect::<Option<_>>()?;
        reader.is_at_end().then_some(LogManifest {
            log_start_offset,
            next_offset,
            last_index,
            last_term,
            term_starts,
            cleaned_offset,
            segments,
        })
    }

    /// Checks that such a log can exist.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.check_consistency().map_err(invalid_manifest)
    }

    fn check_consistency(&self) -> Result<(), &'static str> {
        for segment in &self.segments {
            segment.check()?;
        }
        for pair in self.segments.windows(2) {
            let (a, b) = (&pair[0], &pair[1]);
            // Entries without records may be in no segment.
            if a.next_offset != b.base_offset || a.next_index > b.first_index {
                return Err("the segments do not follow each other");
            }
            if a.base_offset == b.base_offset && a.log_bytes > 0 {
                return Err("two segments have the same name");
            }
        }
        let first = self
            .segments
            .first()
            .map_or(self.next_offset, |s| s.base_offset);
        if self.log_start_offset < first || self.log_start_offset > self.next_offset {
            return Err("the log start is outside the log");
        }
        if self.last_index == u64::MAX {
            return Err("the last index is not valid");
        }
        if let Some(last) = self.segments.last()
            && (last.next_index > self.last_index + 1 || last.next_offset != self.next_offset)
        {
            return Err("the segments do not end with the last entry");
        }
        let rises = |pair: &[TermStart]| {
            pair[0].term < pair[1].term
                && pair[0].first_index < pair[1].first_index
                && pair[0].first_offset <= pair[1].first_offset
        };
        let last_term = self.term_starts.last().map(|start| start.term);
        if !self.term_starts.windows(2).all(rises) || last_term.is_some_and(|t| t != self.last_term)
        {
            return Err("the terms are out of order");
        }
        Ok(())
    }
}

fn invalid_manifest(why: &'static str) -> StorageError {
    StorageError::InvalidManifest {
        why: Arc::from(why),
    }
}

#[cfg(test)]
mod tests {
    use chronik_fuzz::formats::{assert_pinned, hex};
    use proptest::prelude::*;

    use super::*;

    fn manifest() -> LogManifest {
        let segment = |number: i64| ManifestSegment {
            base_offset: Offset(10 * number),
            next_offset: Offset(10 * number + 10),
            first_index: 5 * number as u64,
            next_index: 5 * number as u64 + 5,
            log_bytes: 1000,
            sidecar_bytes: 5 * SLOT_SIZE as u64,
            is_compacted: number == 0,
            compacted_file: (number == 0).then_some(CompactedFile {
                storage_id: Uuid::from_u128(6),
                generation: 2,
            }),
            created_ms: 7,
            appended_ms: 8,
        };
        let start = |term, first_index| TermStart {
            term,
            first_index,
            first_offset: Offset(2 * first_index as i64),
        };
        LogManifest {
            log_start_offset: Offset(3),
            next_offset: Offset(30),
            last_index: 14,
            last_term: 4,
            term_starts: vec![start(2, 0), start(4, 7)],
            cleaned_offset: Offset(10),
            segments: (0..3).map(segment).collect(),
        }
    }

    #[test]
    fn a_manifest_round_trips_and_damage_to_it_is_found() {
        let bytes = manifest().encode(ClusterLevel::TOP);
        assert_eq!(LogManifest::decode(&bytes).unwrap(), manifest());
        assert_eq!(manifest().total_bytes(), 3 * (1000 + 5 * SLOT_SIZE as u64));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(LogManifest::decode(&damaged).is_err(), "bit {bit}");
        }
        for size in 0..bytes.len() {
            assert!(LogManifest::decode(&bytes[..size]).is_err(), "size {size}");
        }
    }

    #[test]
    fn the_format_with_a_compacted_segment_is_that_of_the_level() {
        assert_pinned(ClusterLevel::TOP.0, &|level| {
            let bytes = manifest().encode(ClusterLevel(level));
            vec![("manifest with a compacted segment", hex(&bytes))]
        });
    }

    #[test]
    fn a_compacted_segment_without_its_file_is_read_and_never_continued() {
        let mut stored = manifest();
        stored.segments[0].compacted_file = None;
        let bytes = stored.encode(ClusterLevel::FLOOR);
        let first = LogManifest::decode(&bytes).unwrap().segments[0];
        assert_eq!((bytes[0], first.compacted_file), (VERSION, None));
        assert!(first.is_compacted && !first.is_prefix_of(&first));
    }

    #[test]
    fn entries_are_found_only_in_segments_that_have_them_all() {
        let count = |manifest: &LogManifest, entries| {
            manifest.segments_covering_entries(entries).map(<[_]>::len)
        };
        let mut manifest = manifest();
        assert_eq!(count(&manifest, 5..=14), Some(2));
        assert_eq!(count(&manifest, 9..=9), Some(1));
        assert_eq!(count(&manifest, 4..=9), None, "compacted");
        assert_eq!(count(&manifest, 12..=15), None, "past the end");
        manifest.segments[2].first_index += 1;
        assert_eq!(count(&manifest, 9..=11), None, "left out");
        assert_eq!(count(&manifest, 10..=11), None, "left out");
    }

    #[test]
    fn an_impossible_log_is_rejected() {
        let check = |change: &dyn Fn(&mut LogManifest)| {
            let mut manifest = manifest();
            change(&mut manifest);
            assert!(
                LogManifest::decode(&manifest.encode(ClusterLevel::TOP)).is_err(),
                "{manifest:?}"
            );
        };
        check(&|m| m.segments[1].base_offset = Offset(11));
        check(&|m| m.segments[1].next_index = 12);
        check(&|m| m.segments[2].next_index = 16);
        check(&|m| m.segments[2].next_offset = Offset(20));
        check(&|m| m.segments[2].log_bytes = u64::MAX);
        check(&|m| m.segments[2].sidecar_bytes += 1);
        check(&|m| m.segments[0].base_offset = Offset(i64::MIN));
        check(&|m| m.log_start_offset = Offset(31));
        check(&|m| m.log_start_offset = Offset(-1));
        check(&|m| m.last_index = u64::MAX);
        check(&|m| m.last_term = 3);
        check(&|m| m.term_starts.reverse());
        check(&|m| m.segments.clear());
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_fail_without_panic(
            body in proptest::collection::vec(0u8..4, 0..300),
        ) {
            let mut bytes = vec![VERSION];
            bytes.extend(crc32c(&body).to_le_bytes());
            bytes.extend(body);
            let _ = LogManifest::decode(&bytes);
        }
    }
}
