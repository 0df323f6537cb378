//! Fetches the segments of a copy or a repair from the replicas that have their entries.
//!
//! Invariant: a segment counts only after the storage has verified all of it. A compacted one comes only from the
//! replica that has described it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_broker_replication::replica::copy_progress::{
    CopyKind, CopyRegistration, InsufficientDiskSpace,
};
use chronik_storage::{LogCopyInstaller, SegmentFile, StorageError};
use chronik_types::id::RaftGroupId;
use futures::StreamExt;
use tracing::debug;

use super::context::{CatchUpContext, CatchUpError};
use super::queue::CatchUpPriority;
use super::source::CatchUpSource;

/// Segments of one copy that are fetched at the same time.
const SEGMENTS_PARALLEL: usize = 3;
/// How often each source is asked for a segment. Wrong bytes in the first round may be those of an earlier attempt.
const ROUNDS: usize = 2;

struct SegmentDownload<'a> {
    shared: &'a CatchUpContext,
    installer: &'a Arc<LogCopyInstaller>,
    sources: Vec<DownloadSource>,
    priority: CatchUpPriority,
    /// A segment has failed, so the others stop too.
    is_abandoned: AtomicBool,
}

struct DownloadSource {
    client: CatchUpSource,
    is_unreachable: AtomicBool,
}

/// Lists the copy as running while the result lives, if it fits on the disk.
pub fn reserve_disk_space(
    shared: &CatchUpContext,
    group: RaftGroupId,
    installer: &Arc<LogCopyInstaller>,
    kind: CopyKind,
) -> Result<CopyRegistration, InsufficientDiskSpace> {
    let space = shared.storage.folders().data.space();
    shared.copies.begin(group, (installer, kind), space)
}

/// Fetches and verifies all that the installer lacks. The first of the `sources` has described the compacted segments.
/// No write is under way when this returns.
pub async fn download_segments(
    shared: &CatchUpContext,
    installer: &Arc<LogCopyInstaller>,
    sources: &[CatchUpSource],
    _listed: CopyRegistration,
) -> Result<(), CatchUpError> {
    if sources.is_empty() {
        return Err(CatchUpError::NoPeer);
    }
    let source = |client: &CatchUpSource| DownloadSource {
        client: client.clone(),
        is_unreachable: AtomicBool::new(false),
    };
    let download = SegmentDownload {
        shared,
        installer,
        priority: shared.copy_priority(sources[0].group()),
        sources: sources.iter().map(source).collect(),
        is_abandoned: AtomicBool::new(false),
    };
    let segments = futures::stream::iter(0..installer.manifest().segments.len());
    let fetched = segments.map(|segment| download.download_or_abandon(segment));
    let mut fetched = fetched.buffer_unordered(SEGMENTS_PARALLEL);
    let mut outcome = Ok(());
    while let Some(one) = fetched.next().await {
        outcome = outcome.and(one);
    }
    outcome
}

impl SegmentDownload<'_> {
    async fn download_or_abandon(&self, segment: usize) -> Result<(), CatchUpError> {
        let fetched = self.download_segment(segment).await;
        fetched.inspect_err(|_| self.is_abandoned.store(true, Ordering::Relaxed))
    }

    /// Spreads the segments over the sources. Each source continues where the one before has stopped.
    async fn download_segment(&self, segment: usize) -> Result<(), CatchUpError> {
        let sources = match self.installer.manifest().segments[segment].is_compacted {
            true => &self.sources[..1],
            false => &self.sources[..],
        };
        let turns = sources.iter().cycle().skip(segment % sources.len());
        let mut failure = CatchUpError::NoPeer;
        for source in turns.take(ROUNDS * sources.len()) {
            if source.is_unreachable.load(Ordering::Relaxed) {
                continue;
            }
            failure = match self.download_from_source(&source.client, segment).await {
                Ok(()) => return Ok(()),
                Err(error) if error.is_local_storage_error() => return Err(error),
                Err(error) => error,
            };
            if failure.is_unreachable() {
                source.is_unreachable.store(true, Ordering::Relaxed);
            }
            debug!(
                partition = %self.shared.storage.log_name(source.client.group()),
                segment,
                error = &failure as &dyn std::error::Error,
                "replica catch-up: one source has failed for a segment"
            );
        }
        Err(failure)
    }

    /// Fetches the rest of the segment's files and checks them, unless the download is abandoned.
    async fn download_from_source(
        &self,
        source: &CatchUpSource,
        segment: usize,
    ) -> Result<(), CatchUpError> {
        let described = self.installer.manifest().segments[segment];
        let is_abandoned = || self.is_abandoned.load(Ordering::Relaxed);
        for file in SegmentFile::BOTH {
            let start = self.installer.received_file_bytes(segment, file);
            if start >= described.file_bytes(file) || is_abandoned() {
                continue;
            }
            let mut chunks = source.read_segment_file(&described, file, start).await?;
            while !is_abandoned()
                && let Some((position, bytes)) = chunks.next_chunk().await?
            {
                let (size, installer) = (bytes.len(), self.installer.clone());
                let write = move || installer.write(segment, file, position, &bytes);
                self.run_in_background(write).await?;
                self.shared.count_and_throttle(self.priority, size).await;
            }
        }
        if is_abandoned() {
            return Ok(());
        }
        let installer = self.installer.clone();
        let checked = self
            .run_in_background(move || installer.check_segment(segment))
            .await;
        if let Err(CatchUpError::Storage(StorageError::Corrupt { .. })) = checked {
            source.request_verification(&described).await?;
        }
        checked
    }

    async fn run_in_background(
        &self,
        work: impl FnOnce() -> Result<(), StorageError> + Send + 'static,
    ) -> Result<(), CatchUpError> {
        let done = self.shared.background.run(work).await;
        Ok(done.ok_or(CatchUpError::Cancelled)??)
    }
}
