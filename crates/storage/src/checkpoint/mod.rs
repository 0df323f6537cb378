//! The checkpoint: one file with the state of every log, except for what recovery still reads from the WAL.
//!
//! Invariant: the whole state is the checkpoint, the segments up to the sizes it records, and the WAL from the position
//! it records. A rename replaces the checkpoint, so a crash leaves the old or the new one.

mod group;

pub use group::{GroupCheckpoint, SEGMENT_SIZE_MIN, decode_segment, encode_segment};

use std::io;
use std::path::Path;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::record_batch::crc32c;
use uuid::Uuid;

use self::group::{GROUP_SIZE_MIN, count_if_plausible};
use crate::codec::LittleEndianReader;
use crate::disk::{Disk, read_whole_file, replace_file};
use crate::error::{StorageError, StorageOpenError};
use crate::format::StoredFormat;
use crate::segment::Segment;
use crate::wal::recovery::WalStart;

pub const FILE_NAME: &str = "checkpoint";
const MAGIC: &[u8; 7] = b"CHRCHKP";
/// The version of the file. Version 1 had no log start, no purge and plain segments only. Version 4 has the content of
/// version 3; see `legacy`.
pub const VERSION: u8 = 4;
const VERSION_WITH_MARKERS: u8 = 3;
const VERSION_WITHOUT_MARKERS: u8 = 2;

/// The version in which a WAL record has these segments.
pub fn format_version_for_segments<'a>(
    segments: impl IntoIterator<Item = &'a Segment>,
    level: ClusterLevel,
) -> u8 {
    let has_markers = |segment: &Segment| segment.marker_index_entries > 0;
    let version = match segments.into_iter().any(has_markers) {
        true => VERSION_WITH_MARKERS,
        false => VERSION_WITHOUT_MARKERS,
    };
    StoredFormat::Checkpoint.assert_allowed(version, level)
}

/// Magic, version and checksum.
const PREFIX_SIZE: usize = 12;
const CRC_AT: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageCheckpoint {
    pub storage_id: Uuid,
    pub wal: WalStart,
    /// If the WAL ends before this record, nothing was written after this checkpoint.
    pub clean_at_record: Option<u64>,
    pub groups: Vec<GroupCheckpoint>,
}

impl StorageCheckpoint {
    pub fn encode(&self, level: ClusterLevel) -> Vec<u8> {
        let mut out = vec![0; PREFIX_SIZE];
        out[..MAGIC.len()].copy_from_slice(MAGIC);
        out[MAGIC.len()] = StoredFormat::Checkpoint.assert_allowed(VERSION, level);
        out.extend_from_slice(self.storage_id.as_bytes());
        let wal = self.wal;
        for number in [wal.sequence, wal.frame, wal.record, wal.confirmed_frame] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.push(u8::from(self.clean_at_record.is_some()));
        out.extend_from_slice(&self.clean_at_record.unwrap_or(0).to_le_bytes());
        out.extend_from_slice(&(self.groups.len() as u32).to_le_bytes());
        for group in &self.groups {
            group.encode(&mut out);
        }
        let crc = checksum(out[MAGIC.len()], &out[PREFIX_SIZE..]);
        out[CRC_AT..PREFIX_SIZE].copy_from_slice(&crc.to_le_bytes());
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let mut reader = LittleEndianReader::new(bytes);
        if reader.take(MAGIC.len()) != Some(MAGIC) {
            return Err("the file is not a checkpoint");
        }
        let version = reader.u8().ok_or("the file is cut short")?;
        if !(1..=VERSION).contains(&version) {
            return Err("the checkpoint was written by another version");
        }
        let crc = reader.u32().ok_or("the file is cut short")?;
        if checksum(version, &bytes[PREFIX_SIZE..]) != crc {
            return Err("the checkpoint's checksum is wrong");
        }
        Self::decode_fields(&mut reader, version, bytes.len())
            .ok_or("the checkpoint's content is not valid")
    }

    fn decode_fields(
        reader: &mut LittleEndianReader<'_>,
        version: u8,
        remaining_bytes: usize,
    ) -> Option<Self> {
        let storage_id = Uuid::from_slice(reader.take(16)?).ok()?;
        let wal = WalStart {
            sequence: reader.u64()?,
            frame: reader.u64()?,
            record: reader.u64()?,
            confirmed_frame: reader.u64()?,
        };
        let is_clean = reader.u8()? != 0;
        // The number is always in the file, so it is read even if it is not used.
        let clean_at_record = is_clean.then_some(reader.u64()?);
        let count = count_if_plausible(reader.u32()?, remaining_bytes, GROUP_SIZE_MIN)?;
        let groups = (0..count)
            .map(|_| GroupCheckpoint::decode(reader, version, remaining_bytes))
            .collect::<Option<_>>()?;
        let checkpoint = StorageCheckpoint {
            storage_id,
            wal,
            clean_at_record,
            groups,
        };
        reader.is_at_end().then_some(checkpoint)
    }

    /// Replaces the checkpoint of the storage in `dir`; durable when this returns. Returns the file's size.
    pub fn write(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        level: ClusterLevel,
    ) -> Result<u64, StorageError> {
        let bytes = self.encode(level);
        replace_file(disk, dir, FILE_NAME, &bytes).map(|()| bytes.len() as u64)
    }

    /// The version of the checkpoint file in `dir`. Call this after `read` has checked the file.
    pub fn read_version(disk: &dyn Disk, dir: &Path) -> Result<u8, StorageOpenError> {
        let path = dir.join(FILE_NAME);
        let version = disk
            .open(&path, false)
            .and_then(|file| file.read_exact_at(1, MAGIC.len() as u64))
            .map_err(|e| StorageOpenError::io("cannot read", &path, e))?;
        Ok(version[0])
    }

    /// Reads the checkpoint of the storage in `dir`; `None` if none was ever written.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StorageOpenError> {
        let path = dir.join(FILE_NAME);
        let bytes = match read_whole_file(disk, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(StorageOpenError::Io {
                    operation: "cannot read",
                    file: path,
                    source,
                });
            }
        };
        StorageCheckpoint::decode(&bytes)
            .map(Some)
            .map_err(|why| StorageOpenError::Corrupt {
                file: path,
                position: 0,
                why: why.to_owned(),
            })
    }
}

/// From version 3 on, the checksum covers the version, too: without markers, the content of versions 2 and 3 is alike.
fn checksum(version: u8, content: &[u8]) -> u32 {
    match version {
        ..=VERSION_WITHOUT_MARKERS => crc32c(content),
        _ => crc32c(content) ^ u32::from(version),
    }
}

#[cfg(test)]
#[path = "checkpoint_test.rs"]
mod tests;
