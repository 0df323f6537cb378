//! Fetches the segments of a copy or a repair from the replicas that have their entries.
//!
//! Invariant: a segment counts only after the storage has verified all of it. A compacted one comes only from the
//! replica that has described it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_broker_replication::replica::copy_progress::{CopyKind, LacksRoom, ListedCopy};
use chronik_storage::{Installer, SegmentFile, StorageError};
use chronik_types::id::RaftGroupId;
use futures::StreamExt;
use tracing::debug;

use super::shared::{FetchError, Shared};
use super::source::CatchUpSource;

/// Segments of one copy that are fetched at the same time.
const SEGMENTS_PARALLEL: usize = 3;
/// How often each source is asked for a segment. Wrong bytes in the first round may be those of an earlier attempt.
const ROUNDS: usize = 2;

struct Download<'a> {
    shared: &'a Shared,
    installer: &'a Arc<Installer>,
    sources: Vec<Source>,
    /// A segment has failed, so the others stop too.
    is_abandoned: AtomicBool,
}

struct Source {
    client: CatchUpSource,
    is_unreachable: AtomicBool,
}

/// Lists the copy as running while the result lives, if it fits on the disk.
pub fn claim_room(
    shared: &Shared,
    group: RaftGroupId,
    installer: &Arc<Installer>,
    kind: CopyKind,
) -> Result<ListedCopy, LacksRoom> {
    let space = shared.storage.folders().data.space();
    shared.copies.begin(group, (installer, kind), space)
}

/// Fetches and verifies all that the installer lacks. The first of the `sources` has described the compacted segments.
/// No write is under way when this returns.
pub async fn download(
    shared: &Shared,
    installer: &Arc<Installer>,
    sources: &[CatchUpSource],
    _listed: ListedCopy,
) -> Result<(), FetchError> {
    if sources.is_empty() {
        return Err(FetchError::NoPeer);
    }
    let source = |client: &CatchUpSource| Source {
        client: client.clone(),
        is_unreachable: AtomicBool::new(false),
    };
    let download = Download {
        shared,
        installer,
        sources: sources.iter().map(source).collect(),
        is_abandoned: AtomicBool::new(false),
    };
    let segments = futures::stream::iter(0..installer.manifest().segments.len());
    let fetched = segments.map(|segment| download.fetch_or_abandon(segment));
    let mut fetched = fetched.buffer_unordered(SEGMENTS_PARALLEL);
    let mut outcome = Ok(());
    while let Some(one) = fetched.next().await {
        outcome = outcome.and(one);
    }
    outcome
}

impl Download<'_> {
    async fn fetch_or_abandon(&self, segment: usize) -> Result<(), FetchError> {
        let fetched = self.fetch(segment).await;
        fetched.inspect_err(|_| self.is_abandoned.store(true, Ordering::Relaxed))
    }

    /// Spreads the segments over the sources. Each source continues where the one before has stopped.
    async fn fetch(&self, segment: usize) -> Result<(), FetchError> {
        let sources = match self.installer.manifest().segments[segment].is_compacted {
            true => &self.sources[..1],
            false => &self.sources[..],
        };
        let turns = sources.iter().cycle().skip(segment % sources.len());
        let mut failure = FetchError::NoPeer;
        for source in turns.take(ROUNDS * sources.len()) {
            if source.is_unreachable.load(Ordering::Relaxed) {
                continue;
            }
            failure = match self.fetch_from(&source.client, segment).await {
                Ok(()) => return Ok(()),
                Err(error) if error.is_of_own_disk() => return Err(error),
                Err(error) => error,
            };
            if failure.is_unreachable() {
                source.is_unreachable.store(true, Ordering::Relaxed);
            }
            debug!(
                partition = %self.shared.storage.name_of(source.client.group()),
                segment,
                error = &failure as &dyn std::error::Error,
                "replica catch-up: one source has failed for a segment"
            );
        }
        Err(failure)
    }

    /// Fetches the rest of the segment's files and checks them, unless the download is abandoned.
    async fn fetch_from(&self, source: &CatchUpSource, segment: usize) -> Result<(), FetchError> {
        let wanted = self.installer.manifest().segments[segment];
        let is_abandoned = || self.is_abandoned.load(Ordering::Relaxed);
        for file in SegmentFile::BOTH {
            let start = self.installer.received(segment, file);
            if start >= wanted.file_bytes(file) || is_abandoned() {
                continue;
            }
            let mut chunks = source.read(&wanted, file, start).await?;
            while !is_abandoned()
                && let Some((position, bytes)) = chunks.next().await?
            {
                let (size, installer) = (bytes.len(), self.installer.clone());
                let write = move || installer.write(segment, file, position, &bytes);
                self.in_background(write).await?;
                self.shared.count_fetched(size).await;
            }
        }
        if is_abandoned() {
            return Ok(());
        }
        let installer = self.installer.clone();
        let checked = self
            .in_background(move || installer.check_segment(segment))
            .await;
        if let Err(FetchError::Storage(StorageError::Corrupt { .. })) = checked {
            source.check(&wanted).await?;
        }
        checked
    }

    async fn in_background(
        &self,
        work: impl FnOnce() -> Result<(), StorageError> + Send + 'static,
    ) -> Result<(), FetchError> {
        let done = self.shared.background.run(work).await;
        Ok(done.ok_or(FetchError::Cancelled)??)
    }
}
