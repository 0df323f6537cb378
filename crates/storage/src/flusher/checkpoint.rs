//! Writes checkpoints. Their fsyncs run on other threads, so that flushes go on and memory does not fill up.
//!
//! ```text
//! flusher             capture the logs ── only flushes ──────────────┬─ replace the file, recycle the WAL
//! checkpoint thread                    └─ fsync what was captured ───┘
//! ```
//!
//! The checkpoint of a single log ends with a WAL record instead, so that its cost does not depend on the other logs.
//!
//! Invariant: from the capture to the end, segments only grow. All other changes to them wait in their queues. So the
//! old checkpoint and the new one both fit the files at any time.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use super::LogFlusher;
use super::sync::UnsyncedFiles;
use crate::checkpoint::{GroupCheckpoint, StorageCheckpoint};
use crate::counters::StorageCounters;
use crate::error::StorageError;
use crate::partition_log::flusher_queue::FlusherReplySender;
use crate::partition_log::remover::FileRemoval;
use crate::partition_log::{SegmentReplacement, SharedLog};
use crate::segment::Segment;
use crate::wal::recovery::WalStart;
use crate::wal::{WalFile, WalRecord};

/// A checkpoint that is captured, and not written yet.
pub struct CapturedCheckpoint {
    content: CheckpointContent,
    dirty: Arc<UnsyncedFiles>,
}

enum CheckpointContent {
    /// The logs are in the order of the checkpoint's groups.
    AllLogs(StorageCheckpoint, Vec<Arc<SharedLog>>),
    OneLog(GroupCheckpoint, Arc<SharedLog>),
}

/// A checkpoint whose files are being fsynced.
pub struct CheckpointInProgress {
    captured: CapturedCheckpoint,
    /// Without one, the flusher runs the fsyncs at the end.
    thread: Option<JoinHandle<Result<(), StorageError>>>,
    /// With more WAL files than this, the flusher waits for the end. Memory then fills up, which slows producers down.
    pub wal_files_max: usize,
    /// A replacement of segments that only this checkpoint names.
    pub waiting_replacement: Option<(Arc<SharedLog>, SegmentReplacement, FlusherReplySender)>,
}

impl CheckpointInProgress {
    /// Waits for the thread, and writes nothing.
    pub fn abandon(self) {
        drop(self.thread.map(JoinHandle::join));
    }
}

impl LogFlusher {
    pub(super) fn oldest_wal_file(&self) -> WalFile {
        *self
            .wal_files
            .live_files()
            .first()
            .expect("the WAL always has a file in use")
    }

    /// Begins a checkpoint of everything that is in segments now. No log may need a WAL file before `first_kept`.
    pub(super) fn begin_checkpoint(&mut self, first_kept: WalFile) -> &mut CheckpointInProgress {
        self.prewrite_idle
            .record_checkpoint_start(self.core.prewriter.written_bytes());
        self.start_checkpoint_sync(self.capture_checkpoint(first_kept, false))
    }

    /// Begins a checkpoint that names the present segments of this log.
    pub(super) fn begin_log_checkpoint(
        &mut self,
        log: &Arc<SharedLog>,
    ) -> &mut CheckpointInProgress {
        let (mut state, mut dirty) = (log.lock(), UnsyncedFiles::default());
        dirty.take_dirty_files(log, &mut state, false);
        let segments = GroupCheckpoint::capture_segments(log.group, &mut state);
        drop(state);
        self.start_checkpoint_sync(CapturedCheckpoint {
            content: CheckpointContent::OneLog(segments, log.clone()),
            dirty: Arc::new(dirty),
        })
    }

    fn start_checkpoint_sync(&mut self, captured: CapturedCheckpoint) -> &mut CheckpointInProgress {
        assert!(
            self.checkpoint_in_progress.is_none(),
            "two checkpoints at once"
        );
        let live = self.wal_files.live_count();
        let (backed_up_from, wal_files_max) =
            self.checkpoint_schedule.wal_limits_during_checkpoint(live);
        self.wal_files.set_backlog_threshold(backed_up_from);
        self.core.flusher_queue.mark_checkpoint_started();
        let (core, dirty) = (self.core.clone(), captured.dirty.clone());
        let threads = self.sync_threads.clone();
        let sync = move || {
            let synced = dirty.sync(&core, &threads);
            core.flusher_queue.mark_checkpoint_synced();
            synced
        };
        let mut thread = None;
        if !self.core.is_driven {
            let started = thread::Builder::new()
                .name("checkpoint".to_owned())
                .spawn(sync);
            thread = started
                .inspect_err(|_| self.core.flusher_queue.mark_checkpoint_synced())
                .ok();
        }
        self.checkpoint_in_progress.insert(CheckpointInProgress {
            captured,
            thread,
            wal_files_max,
            waiting_replacement: None,
        })
    }

    /// Waits for the fsyncs of the checkpoint that is under way, if any, and writes it.
    pub fn end_checkpoint(&mut self) -> Result<(), StorageError> {
        let Some(CheckpointInProgress {
            captured,
            thread,
            waiting_replacement: waiting,
            ..
        }) = self.checkpoint_in_progress.take()
        else {
            return Ok(());
        };
        let written = self.complete_checkpoint(captured, thread);
        self.core.flusher_queue.mark_checkpoint_ended();
        if let Some((log, replacement, reply)) = waiting {
            let replaced = written
                .clone()
                .and_then(|()| self.replace_segments(&log, replacement));
            self.report_result(replaced, Some(reply));
        }
        // The next one may be due already.
        written.inspect(|()| self.core.flusher_queue.request_checkpoint_if_due())
    }

    /// Writes a checkpoint, and flushes nothing meanwhile.
    pub(super) fn checkpoint_now(
        &self,
        first_kept: WalFile,
        is_close: bool,
    ) -> Result<(), StorageError> {
        let captured = self.capture_checkpoint(first_kept, is_close);
        self.complete_checkpoint(captured, None)
    }

    fn capture_checkpoint(&self, first_kept: WalFile, is_close: bool) -> CapturedCheckpoint {
        assert!(
            self.checkpoint_in_progress.is_none(),
            "two checkpoints at once"
        );
        // Read first, so that the directories of finished removals are among the dirty ones. A copy that is abandoned
        // queues its files before it stops counting as unfinished.
        let is_removing = self.core.unfinished.has_any()
            || !self.core.removals.is_idle()
            || self.logs.has_pending_file_deletions();
        let (mut groups, mut logs, mut dirty) = (Vec::new(), Vec::new(), UnsyncedFiles::default());
        for log in self.logs.all() {
            let mut state = log.lock();
            if !state.is_deleted {
                dirty.take_dirty_files(&log, &mut state, is_close);
                groups.push(GroupCheckpoint::capture(log.group, &mut state));
                logs.push(log.clone());
            }
        }
        // Read last, so that it covers every frame that the captured state rests on.
        let (confirmed_frame, next_record) = self.wal_files.confirmed_frames_and_records();
        let wal = WalStart {
            sequence: first_kept.sequence,
            frame: first_kept.first_frame,
            record: first_kept.first_record,
            confirmed_frame,
        };
        // With files that no log refers to, the next start has to search the directories.
        let is_clean = is_close && !is_removing && !self.core.unfinished.has_any();
        let checkpoint = StorageCheckpoint {
            storage_id: self.core.storage_id,
            wal,
            clean_at_record: is_clean.then_some(next_record),
            groups,
        };
        CapturedCheckpoint {
            content: CheckpointContent::AllLogs(checkpoint, logs),
            dirty: Arc::new(dirty),
        }
    }

    fn complete_checkpoint(
        &self,
        captured: CapturedCheckpoint,
        thread: Option<JoinHandle<Result<(), StorageError>>>,
    ) -> Result<(), StorageError> {
        self.wal_files.set_backlog_threshold(0);
        let synced = match thread {
            Some(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            None => captured.dirty.sync(&self.core, &self.sync_threads),
        };
        self.wal_files.set_backlog_threshold(usize::MAX);
        synced?;
        // A flush or a prewrite may have got the error of a failed write-back in place of those fsyncs.
        self.core.prewriter.check_no_failure()?;
        match captured.content {
            CheckpointContent::AllLogs(checkpoint, logs) => {
                self.write_checkpoint_file(&checkpoint, &logs)
            }
            CheckpointContent::OneLog(segments, log) => self.write_segments_record(&segments, &log),
        }
    }

    fn write_segments_record(
        &self,
        segments: &GroupCheckpoint,
        log: &SharedLog,
    ) -> Result<(), StorageError> {
        let body = segments.encode_with_version(self.core.level.get());
        self.writer.wait_until_durable(
            self.writer
                .queue_wal_record(WalRecord::segments(log.group, &body), false),
        )?;
        log.lock().recorded_next = segments.flushed_next;
        Ok(())
    }

    fn write_checkpoint_file(
        &self,
        checkpoint: &StorageCheckpoint,
        logs: &[Arc<SharedLog>],
    ) -> Result<(), StorageError> {
        let size_bytes = checkpoint.write(&*self.disk, &self.dir, self.core.level.get())?;
        StorageCounters::add(&self.core.counters.checkpoints, 1);
        StorageCounters::add(&self.core.counters.checkpoint_bytes, size_bytes);
        for (log, group) in logs.iter().zip(&checkpoint.groups) {
            let mut state = log.lock();
            state.recorded_next = group.flushed_next;
            let has_file = |last: &&Segment| !last.is_sealed && last.log_bytes > 0;
            state.prewrite_segment = group.segments.last().filter(has_file).map(Segment::id);
            state.has_missed_prewrite = false;
        }
        self.core.missed_prewrites.reset();
        if self.oldest_wal_file().sequence < checkpoint.wal.sequence {
            let remove = |path| self.core.queue_file_removal(FileRemoval::WalFile(path));
            self.wal_files
                .retire_before(checkpoint.wal.sequence, remove)?;
            self.logs.forget_deleted_before(checkpoint.wal.record);
        }
        Ok(())
    }
}
