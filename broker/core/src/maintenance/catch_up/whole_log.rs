//! Replaces the log of a replica with a copy of another one's, the origin.
//!
//! Invariant: the origin's latest manifest defines the log. The bytes may come from any in-sync replica, and from any
//! earlier attempt.

use std::sync::Arc;

use chronik_broker_replication::replica::copy::FetchedLogCopy;
use chronik_broker_replication::replica::copy_progress::CopyKind;
use chronik_broker_replication::replica::{LogStartOffsets, Replica};
use chronik_storage::LogCopyInstaller;
use tokio::time::Instant;
use tracing::{debug, info};

use super::context::{CatchUpContext, CatchUpError, run_blocking};
use super::download::{download_segments, reserve_disk_space};
use super::source::{CatchUpSource, SourceLogDescription};

/// A copy below this size does not wait for the removal of the expired log, which would take longer than the copy. A
/// larger one does: that removal can take its generation, and a restart would then discard what it has received.
const SMALL_COPY_BYTES: u64 = 64 << 20;

/// Replaces the replica's log with the described one, whose replica has seen `term`. Returns false if the log does not
/// need that.
pub async fn replace_log(
    shared: &CatchUpContext,
    replica: &Arc<Replica>,
    (origin, mut description): (CatchUpSource, SourceLogDescription),
    mut term: u64,
) -> Result<bool, CatchUpError> {
    if !replica.needs_copy(&description.last_log_id) {
        return Ok(false);
    }
    let began = Instant::now();
    let partition = replica.log().name();
    replica.check_same_history(term, &description.manifest)?;
    delete_below_copy_start(shared, replica, &description).await?;
    let installer = loop {
        let installer;
        (installer, description) = begin_or_resume_install(replica, &origin, description).await?;
        term = term.max(description.term);
        let received_bytes = installer.received_bytes();
        let Err(error) = download_missing(shared, replica, &origin, &installer).await else {
            break Arc::into_inner(installer).ok_or(CatchUpError::Cancelled)?;
        };
        let has_progressed = installer.received_bytes() > received_bytes;
        // What was received must not keep a disk full.
        if !error.is_local_storage_error()
            && !replica.log().is_disk_full()
            && let Some(installer) = Arc::into_inner(installer)
        {
            installer.suspend();
        }
        // A new leader may have sent the entries meanwhile.
        if !replica.needs_copy(&description.last_log_id) {
            return Ok(false);
        }
        // Retention has probably deleted a segment, and the copy can go on without it.
        if !(error.is_segment_unavailable() && has_progressed) {
            return Err(error);
        }
        description = origin.describe_log(Vec::new()).await?;
    };
    let (index, bytes) = (description.last_log_id.index, installer.received_bytes());
    let released =
        replica.release_for_copy(&shared.storage, &description.manifest, &description.state);
    let released = match released.await {
        Ok(released) => released,
        Err(error) => {
            installer.suspend();
            return Err(error.into());
        }
    };
    let fetched = FetchedLogCopy::new(installer, &description.state, index)?;
    if !replica.install_copy(term, fetched, released).await? {
        return Ok(false);
    }
    shared.metrics.raft.snapshot_bytes.set(bytes.cast_signed());
    let seconds = began.elapsed().as_secs_f64();
    info!(
        %partition,
        index,
        bytes,
        seconds,
        mib_per_second = bytes as f64 / seconds.max(0.001) / f64::from(1 << 20),
        "replica installed a copy of another replica's log"
    );
    Ok(true)
}

/// Deletes the replica's records below the start of the copy, and waits until their space is freed if that is all of
/// them, unless the copy is small. The replica keeps its last log id, and so its weight in elections.
async fn delete_below_copy_start(
    shared: &CatchUpContext,
    replica: &Arc<Replica>,
    description: &SourceLogDescription,
) -> Result<(), CatchUpError> {
    let log = replica.log().clone();
    if log.size_bytes() == 0 || replica.check_copy_membership(&description.state).is_err() {
        return Ok(());
    }
    replica.adopt_log_starts(LogStartOffsets::from_copy(
        &description.manifest,
        &description.state,
    )?)?;
    let space = shared.storage.folders().data.space();
    let room_bytes = space.available_bytes.saturating_sub(space.reserve_bytes);
    if log.log_start_offset() < replica.high_watermark()
        || description.manifest.total_bytes() < room_bytes.min(SMALL_COPY_BYTES)
    {
        return Ok(());
    }
    if let Err(error) = replica.purge(u64::MAX).await {
        debug!(partition = %replica.log().name(), %error, "expired log entries not purged before a copy");
    }
    run_blocking(move || log.wait_until_trimmed()).await
}

/// Returns an installer that has kept what it can of earlier attempts, and the description whose state belongs to it.
async fn begin_or_resume_install(
    replica: &Replica,
    origin: &CatchUpSource,
    mut description: SourceLogDescription,
) -> Result<(Arc<LogCopyInstaller>, SourceLogDescription), CatchUpError> {
    // If the replica has been removed meanwhile, a lookup by its group would create the log again.
    let log = replica.log().clone();
    let Some(earlier) = log.take_unfinished_copy() else {
        let manifest = description.manifest.clone();
        let installer = run_blocking(move || log.begin_install(manifest)).await?;
        return Ok((Arc::new(installer), description));
    };
    let split_points = earlier.split_points();
    if !split_points.is_empty() {
        description = match origin.describe_log(split_points).await {
            Ok(description) => description,
            Err(error) => {
                earlier.suspend();
                return Err(error.into());
            }
        };
        earlier.keep_partial_segments(&mut description.manifest);
    }
    let manifest = description.manifest.clone();
    let installer = run_blocking(move || earlier.resume_with_manifest(manifest)).await?;
    Ok((Arc::new(installer), description))
}

/// Fetches what the installer lacks from the origin and the other replicas in the ISR.
async fn download_missing(
    shared: &CatchUpContext,
    replica: &Replica,
    origin: &CatchUpSource,
    installer: &Arc<LogCopyInstaller>,
) -> Result<(), CatchUpError> {
    let listed = reserve_disk_space(shared, replica.group_id(), installer, CopyKind::WholeLog)?;
    let manifest = installer.manifest();
    info!(
        partition = %replica.log().name(),
        from = origin.broker.0,
        bytes = manifest.total_bytes(),
        received_bytes = installer.received_bytes(),
        segments = manifest.segments.len(),
        term = manifest.last_term,
        index = manifest.last_index,
        "replica cannot continue from its own log: copying that of another replica"
    );
    let others = replica.isr().into_iter();
    let others = others
        .filter(|broker| ![replica.replica_id().broker_id, origin.broker].contains(broker))
        .filter_map(|broker| shared.source(replica, broker).ok());
    let sources: Vec<_> = std::iter::once(origin.clone()).chain(others).collect();
    download_segments(shared, installer, &sources, listed).await
}
