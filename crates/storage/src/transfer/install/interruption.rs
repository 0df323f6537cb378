//! Carries the copy of a whole log over an interruption: keeps its description up to date, gives it back to the storage
//! when an attempt fails, and continues it with another manifest.
//!
//! Invariant: a copy belongs either to one installer or to the storage, which removes it together with its log.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use chronik_types::offset::Offset;
use parking_lot::Mutex;

use super::{LogCopyInstaller, total_received_bytes};
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment};
use crate::partition_log::PartitionLog;
use crate::segment::Segment;
use crate::transfer::resume::{self, PartialSegment};
use crate::transfer::unfinished;
use crate::unfinished::{IncomingSegment, PartialCopy, ReceivedBytes};

impl PartitionLog {
    /// The copy that was suspended or that an earlier process left, with the manifest that it had then. Call
    /// `resume_with_manifest` before anything is written to it.
    pub fn take_unfinished_copy(&self) -> Option<LogCopyInstaller> {
        let log = &self.log;
        let copy = log.core.unfinished.take_leftover_copy(log.group)?;
        let mut installer = LogCopyInstaller::from_partial_copy(log.clone(), copy, None);
        (installer.has_description, installer.awaits_resume) = (true, true);
        Some(installer)
    }

    /// The entry with which that copy ends.
    pub fn unfinished_copy_last_index(&self) -> Option<u64> {
        let copies = &self.log.core.unfinished;
        copies.read_leftover_copy(self.log.group, |copy| copy.manifest.last_index)
    }

    /// The bytes that it has received.
    pub fn unfinished_copy_bytes(&self) -> Option<u64> {
        let copies = &self.log.core.unfinished;
        copies.read_leftover_copy(self.log.group, PartialCopy::total_bytes)
    }

    /// The compacted segments that it has begun. Only the replica that has sent them can continue them.
    pub fn unfinished_compacted_segments(&self) -> Vec<ManifestSegment> {
        let begun = |copy: &PartialCopy| {
            let all = copy.manifest.segments.iter().zip(&copy.segments);
            let begun = all.filter(|(described, part)| {
                described.compacted_file.is_some() && part.received.total_bytes() > 0
            });
            begun.map(|(described, _)| *described).collect()
        };
        let copies = &self.log.core.unfinished;
        (copies.read_leftover_copy(self.log.group, begun)).unwrap_or_default()
    }
}

impl LogCopyInstaller {
    /// Leaves what was received for the log's next install. It is removed instead if this is no copy of a whole log, if
    /// the log is deleted, or if that has another unfinished copy.
    pub fn suspend(mut self) {
        let copy = PartialCopy {
            generation: self.generation,
            manifest: self.manifest.clone(),
            segments: self.incoming.iter().map(|part| *part.lock()).collect(),
            has_recorded_checks: *self.has_recorded_checks.get_mut(),
        };
        // Under the lock, so that a deletion of the log either is seen here or finds the copy.
        let state = self.log.lock();
        self.is_suspended = self.has_description
            && !state.is_deleted
            && (self.log.core.unfinished).put_leftover_copy(self.log.group, copy);
    }

    /// The entries at which a new description should begin segments, for `keep_partial_segments`.
    pub fn split_points(&self) -> Vec<u64> {
        resume::split_points(&self.partial_segments())
    }

    /// Changes a description of the same log so that it has the segments that this copy has begun, as far as they fit.
    /// Its source has to be able to send any entries as a segment.
    pub fn keep_partial_segments(&self, manifest: &mut LogManifest) {
        resume::keep_partial_segments(&self.partial_segments(), manifest);
    }

    fn partial_segments(&self) -> Vec<PartialSegment> {
        let begun = |(segment, part): (&ManifestSegment, &Mutex<IncomingSegment>)| {
            let received = part.lock().received;
            (received.total_bytes() > 0).then_some(PartialSegment {
                segment: *segment,
                is_whole: received == ReceivedBytes::whole_segment(segment),
            })
        };
        let parts = self.manifest.segments.iter().zip(&self.incoming);
        parts.filter_map(begun).collect()
    }

    /// Continues with another description of the same log, such as a later one from another
    /// replica. Keeps what was received of segments that are in both. Waits for the disk.
    pub fn resume_with_manifest(
        mut self,
        manifest: LogManifest,
    ) -> Result<LogCopyInstaller, StorageError> {
        manifest.check()?;
        self.log.check_usable(&self.log.lock())?;
        let old = std::mem::replace(&mut self.manifest, manifest);
        let parts = std::mem::take(&mut self.incoming).into_iter();
        let mut previous: HashMap<Offset, (ManifestSegment, Mutex<IncomingSegment>)> = old
            .segments
            .into_iter()
            .zip(parts)
            .map(|(segment, part)| (segment.base_offset, (segment, part)))
            .collect();
        let parts = self.manifest.segments.iter().map(|desired| {
            let Some((had, part)) = previous.remove(&desired.base_offset) else {
                return Mutex::default();
            };
            if had.is_prefix_of(desired) {
                if had != *desired {
                    part.lock().checked = None;
                }
                return part;
            }
            self.remove_segment_files(&had);
            Mutex::default()
        });
        self.incoming = parts.collect();
        self.received_bytes = total_received_bytes(&self.incoming).into();
        previous
            .values()
            .for_each(|(obsolete, _)| self.remove_segment_files(obsolete));
        if self.has_description {
            self.write_description()?;
        }
        self.awaits_resume = false;
        Ok(self)
    }

    /// Removes the received files of a segment at once, because another segment may take their names.
    fn remove_segment_files(&self, described: &ManifestSegment) {
        let id = described.id(self.generation);
        self.log.core.files.delete_segment_files(self.log.group, id);
    }

    /// Writes a description of the copy to the disk, for a start that finds it unfinished.
    pub(super) fn write_description(&mut self) -> Result<(), StorageError> {
        let checked = Vec::from_iter(self.incoming.iter().filter_map(|part| part.lock().checked));
        // An earlier description may record checks of segments that are now received again.
        let is_durable = *self.has_recorded_checks.get_mut();
        let (copy, content) = (
            (self.log.group, self.generation),
            (&self.manifest, &checked[..]),
        );
        let end = unfinished::write_description(&self.log.core, copy, content, is_durable)?;
        *self.description_end.get_mut() = end;
        *self.has_recorded_checks.get_mut() = end.is_some() && !checked.is_empty();
        Ok(())
    }

    /// Saves the next start from reading a segment that was checked and fsynced.
    pub(super) fn record_check(&self, segment: &Segment) {
        if let Some(end) = &mut *self.description_end.lock() {
            self.has_recorded_checks.store(true, Ordering::Relaxed);
            unfinished::record_check(&self.log.core, self.log.group, segment, end);
        }
    }

    pub(super) fn invalidate_description(&self) {
        if self.has_description {
            unfinished::invalidate_description(&self.log.core, self.log.group, self.generation);
        }
    }

    pub(super) fn remove_description(&self) {
        if self.has_description {
            unfinished::remove_description(&self.log.core, self.log.group, self.generation);
        }
    }

    pub(super) fn discard_description(&mut self) {
        if self.has_description {
            let copy = (self.log.group, self.generation);
            let has_recorded_checks = *self.has_recorded_checks.get_mut();
            unfinished::discard_description(&self.log.core, copy, has_recorded_checks);
        }
    }
}
