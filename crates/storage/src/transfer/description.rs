//! The format of the file that describes an unfinished copy: the manifest of the complete copy, and the segments that
//! were checked so far.
//!
//! ```text
//! version 1    magic, version, CRC32C, generation, manifest
//! version 2    magic, version, frame of (generation, manifest), a frame for each checked segment
//! frame        CRC32C, length, content
//! ```
//!
//! Invariant: any bytes decode to what was written, to that without its last checks, or to nothing.

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::record_batch::crc32c;

use crate::checkpoint::{self, decode_segment, encode_segment};
use crate::codec::LittleEndianReader;
use crate::format::StoredFormat;
use crate::manifest::LogManifest;
use crate::segment::Segment;

const MAGIC: &[u8; 7] = b"CHRCOPY";
const VERSION_WITHOUT_CHECKS: u8 = 1;
const VERSION: u8 = 2;
const CRC_SIZE: usize = size_of::<u32>();

/// Whether a description of this level has the checked segments, and takes more of them at its end.
pub fn records_checks(level: ClusterLevel) -> bool {
    StoredFormat::CopyDescription.required_level(VERSION) <= level
}

pub fn encode(
    generation: u32,
    manifest: &LogManifest,
    checked: &[Segment],
    level: ClusterLevel,
) -> Vec<u8> {
    let head = [&generation.to_le_bytes()[..], &manifest.encode(level)].concat();
    if !records_checks(level) {
        return [&MAGIC[..], &[VERSION_WITHOUT_CHECKS], &with_crc(&head)].concat();
    }
    let mut out = [&MAGIC[..], &[VERSION], &encode_frame(&head)].concat();
    out.extend(checked.iter().flat_map(encode_check));
    out
}

/// What is appended to a description for a segment that was checked.
pub fn encode_check(segment: &Segment) -> Vec<u8> {
    let mut content = Vec::new();
    encode_segment(&mut content, segment);
    encode_frame(&content)
}

/// The manifest and the checked segments of the copy with this generation; `None` if the description is damaged.
pub fn decode(bytes: &[u8], generation: u32) -> Option<(LogManifest, Vec<Segment>)> {
    let (version, mut rest) = bytes.strip_prefix(MAGIC)?.split_first()?;
    let head = match *version {
        VERSION_WITHOUT_CHECKS => without_crc(std::mem::take(&mut rest))?,
        VERSION => take_frame(&mut rest)?,
        _ => return None,
    };
    let manifest = LogManifest::decode(head.strip_prefix(&generation.to_le_bytes())?).ok()?;
    let next_check = || {
        let mut reader = LittleEndianReader::new(take_frame(&mut rest)?);
        let segment = decode_segment(&mut reader, checkpoint::VERSION)?;
        (segment.generation == generation).then_some(segment)
    };
    Some((manifest, std::iter::from_fn(next_check).collect()))
}

fn encode_frame(content: &[u8]) -> Vec<u8> {
    with_crc(&[&(content.len() as u32).to_le_bytes()[..], content].concat())
}

/// Returns the content of the first frame, and leaves the bytes after it.
fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = LittleEndianReader::new(bytes.get(CRC_SIZE..)?).u32()?;
    let frame = bytes.split_off(..CRC_SIZE + size_of::<u32>() + length as usize)?;
    without_crc(frame)?.get(size_of::<u32>()..)
}

fn with_crc(bytes: &[u8]) -> Vec<u8> {
    [&crc32c(bytes).to_le_bytes()[..], bytes].concat()
}

fn without_crc(bytes: &[u8]) -> Option<&[u8]> {
    let (crc, rest) = bytes.split_first_chunk::<CRC_SIZE>()?;
    (u32::from_le_bytes(*crc) == crc32c(rest)).then_some(rest)
}

#[cfg(test)]
mod tests {
    use chronik_fuzz::formats::{assert_pinned, hex};
    use chronik_types::offset::Offset;

    use super::*;
    use crate::entry::TermStart;
    use crate::manifest::ManifestSegment;

    fn manifest() -> LogManifest {
        let segment = ManifestSegment {
            base_offset: Offset::ZERO,
            next_offset: Offset(10),
            first_index: 0,
            next_index: 5,
            log_bytes: 1000,
            sidecar_bytes: 0,
            is_compacted: false,
            compacted_file: None,
            created_ms: 7,
            appended_ms: 8,
        };
        let start = TermStart {
            term: 2,
            first_index: 0,
            first_offset: Offset::ZERO,
        };
        LogManifest {
            log_start_offset: Offset::ZERO,
            next_offset: Offset(10),
            last_index: 4,
            last_term: 2,
            term_starts: vec![start],
            cleaned_offset: Offset::ZERO,
            segments: vec![segment],
        }
    }

    fn checked() -> Vec<Segment> {
        vec![manifest().segments[0].to_segment(3)]
    }

    #[test]
    fn the_format_is_that_of_the_level() {
        assert_pinned(ClusterLevel::TOP.0, &|level| {
            let level = ClusterLevel(level);
            let description = encode(3, &manifest(), &checked(), level);
            vec![
                ("manifest of a copy", hex(&manifest().encode(level))),
                ("description of a copy", hex(&description)),
            ]
        });
    }

    #[test]
    fn a_description_round_trips_and_damage_to_it_is_found() {
        for (level, kept) in [
            (ClusterLevel::FLOOR, Vec::new()),
            (ClusterLevel::V0_6, checked()),
        ] {
            let bytes = encode(3, &manifest(), &checked(), level);
            assert_eq!(decode(&bytes, 3), Some((manifest(), kept)));
            assert_eq!(decode(&bytes, 4), None);
            // Damage to a check costs only that check.
            let checks_at = encode(3, &manifest(), &[], level).len();
            let left = |at| (at >= checks_at).then(|| (manifest(), Vec::new()));
            for bit in 0..bytes.len() * 8 {
                let mut damaged = bytes.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(decode(&damaged, 3), left(bit / 8), "bit {bit}");
            }
            for size in 0..bytes.len() {
                assert_eq!(decode(&bytes[..size], 3), left(size), "size {size}");
            }
        }
    }
}
