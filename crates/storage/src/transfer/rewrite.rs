//! Repairs a segment from its own files. A disk may fail a read only for a while, and without another replica that
//! damage would stay on record for ever.
//!
//! Invariant: the damage ends with its segment here too. The new files have the same bytes, and all were checked.

use super::rebuild::commit_replacement;
use crate::error::StorageError;
use crate::manifest::{ManifestSegment, SegmentFile};
use crate::partition_log::{PartitionLog, ReplacementOrigin};
use crate::segment::Segment;

const CHUNK_BYTES: usize = 1 << 20;

impl PartitionLog {
    /// Replaces the damaged segments that are sealed and can be read after all. Each is read only at the first call,
    /// the second, the fourth and so on, so lasting damage costs few reads. Waits for the disk.
    pub fn rewrite_readable_segments(&self) -> Result<(), StorageError> {
        let due = {
            let state = &mut *self.log.lock();
            let due = state.damaged.iter_mut().filter_map(|damaged| {
                let mut segments = state.segments.iter();
                let segment = segments.find(|it| it.id() == damaged.id && it.is_sealed)?;
                damaged.rewrite_call_count += 1;
                (damaged.rewrite_call_count.is_power_of_two()).then_some(*segment)
            });
            Vec::from_iter(due)
        };
        for segment in due {
            match self.rewrite_segment(&segment) {
                Err(StorageError::Corrupt { .. }) => {}
                rewritten => rewritten?,
            }
        }
        Ok(())
    }

    fn rewrite_segment(&self, segment: &Segment) -> Result<(), StorageError> {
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
