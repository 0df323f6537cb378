//! Repairs a segment from its own files. A disk may fail a read only for a while, and without another replica that
//! damage would stay on record for ever.
//!
//! Invariant: the damage ends with its segment here too. The new files have the same bytes, and all were checked.

use super::repair::commit_replacement;
use crate::error::StorageError;
use crate::manifest::{ManifestSegment, SegmentFile};
use crate::partition_log::{PartitionLog, ReplacementOrigin};
use crate::segment::Segment;

const CHUNK_BYTES: usize = 1 << 20;
/// The number of calls between two reads of a damaged segment doubles up to this limit.
const CALLS_BETWEEN_READS_MAX: u64 = 64;

impl PartitionLog {
    /// Replaces the damaged segments that can be read after all, and whose copy fits on the disk. Returns the first
    /// error that is no damage. Waits for the disk.
    pub fn rewrite_readable_segments(&self) -> Result<(), StorageError> {
        let damaged = {
            let state = self.log.lock();
            // A segment without records is never sealed.
            let is_next =
                |it: &&Segment| state.is_segment_damaged(it) && (it.is_sealed || it.log_bytes == 0);
            Vec::from_iter(state.segments.iter().filter(is_next).copied())
        };
        let mut outcome = Ok(());
        for segment in damaged {
            match self.rewrite_segment_if_due(&segment) {
                Err(StorageError::Corrupt { .. }) => {}
                rewritten => outcome = outcome.and(rewritten),
            }
        }
        outcome
    }

    /// Counts the call, and returns whether the segment is read again in this one.
    fn is_rewrite_due(&self, segment: &Segment) -> bool {
        let mut state = self.log.lock();
        let damaged = state.damaged.iter_mut().find(|it| it.id == segment.id());
        damaged.is_some_and(|damaged| {
            damaged.rewrite_call_count += 1;
            let count = damaged.rewrite_call_count;
            count.is_power_of_two() || count.is_multiple_of(CALLS_BETWEEN_READS_MAX)
        })
    }

    fn rewrite_segment_if_due(&self, segment: &Segment) -> Result<(), StorageError> {
        let folder = self.log.core.folders.check_space_for_compaction()?;
        let size_bytes = usize::try_from(segment.disk_bytes()).unwrap_or(usize::MAX);
        folder.check_space_above(folder.repair_floor(), size_bytes)?;
        if !self.is_rewrite_due(segment) {
            return Ok(());
        }
        let files = self.segment_source(&(&ManifestSegment::from_segment(segment)).into())?;
        files.verify()?;
        let mut installer = self.begin_segment_of_same_entries(segment)?;
        for file in SegmentFile::BOTH {
            while let position = installer.received_file_bytes(0, file)
                && let bytes = files.read_chunk(file, position, CHUNK_BYTES)?
                && !bytes.is_empty()
            {
                installer.write(0, file, position, &bytes)?;
            }
        }
        let new = installer.verify_and_sync_segments()?;
        commit_replacement(
            installer,
            vec![segment.id()],
            new,
            ReplacementOrigin::Rewrite,
        )
    }
}
