//! Replaces the log of a replica with a copy of another one's, the origin.
//!
//! Invariant: the origin's latest manifest defines the log. The bytes may come from any in-sync replica, and from any
//! earlier attempt.

use std::sync::Arc;

use chronik_broker_replication::replica::copy::FetchedCopy;
use chronik_broker_replication::replica::copy_progress::CopyKind;
use chronik_broker_replication::replica::{LogStarts, Replica};
use chronik_storage::Installer;
use tokio::time::Instant;
use tracing::{debug, info};

use super::download::{claim_room, download};
use super::shared::{FetchError, Shared, blocking};
use super::source::{CatchUpSource, Description};

/// Replaces the replica's log with the described one, whose replica has seen `term`. Returns false if the log does not
/// need that.
pub async fn replace_log(
    shared: &Shared,
    replica: &Arc<Replica>,
    (origin, mut description): (CatchUpSource, Description),
    mut term: u64,
) -> Result<bool, FetchError> {
    if !replica.needs_copy(&description.last_log_id) {
        return Ok(false);
    }
    let (began, group) = (Instant::now(), replica.group_id());
    let partition = replica.log().name();
    replica.check_history(term, &description.manifest)?;
    delete_expired(replica, &description).await?;
    let installer = loop {
        let installer;
        (installer, description) = begin(shared, replica, &origin, description).await?;
        term = term.max(description.term.unwrap_or(term));
        let received_bytes = installer.received_bytes();
        let Err(error) = fetch(shared, replica, &origin, &installer).await else {
            break Arc::into_inner(installer).ok_or(FetchError::Cancelled)?;
        };
        let has_progressed = installer.received_bytes() > received_bytes;
        // What was received must not keep a disk full.
        if !error.is_of_own_disk()
            && !shared.storage.is_full()
            && let Some(installer) = Arc::into_inner(installer)
        {
            shared.unfinished.put(group, installer, Instant::now());
        }
        // Retention has probably deleted a segment, and the copy can go on without it.
        if !(error.is_refusal() && has_progressed) {
            return Err(error);
        }
        description = origin.describe(Vec::new()).await?;
    };
    let (index, bytes) = (description.last_log_id.index, installer.received_bytes());
    let fetched = FetchedCopy::new(installer, &description.state, index)?;
    if !replica.install_copy(term, fetched).await? {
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

/// Deletes the replica's records below the start of the copy, and waits for their room if that is all of them. The
/// replica keeps its last log id, and so its weight in elections.
async fn delete_expired(
    replica: &Arc<Replica>,
    description: &Description,
) -> Result<(), FetchError> {
    let log = replica.log().clone();
    if log.size_bytes() == 0 || replica.check_member_of(&description.state).is_err() {
        return Ok(());
    }
    replica.follow_log_starts(LogStarts::of_copy(
        &description.manifest,
        &description.state,
    )?)?;
    if log.log_start_offset() < replica.high_watermark() {
        return Ok(());
    }
    if let Err(error) = replica.purge(u64::MAX).await {
        debug!(partition = %replica.log().name(), %error, "expired log entries not purged before a copy");
    }
    blocking(move || log.wait_until_trimmed()).await
}

/// Returns an installer that has kept what it can of earlier attempts, and the description whose state belongs to it.
async fn begin(
    shared: &Shared,
    replica: &Replica,
    origin: &CatchUpSource,
    mut description: Description,
) -> Result<(Arc<Installer>, Description), FetchError> {
    // If the replica has been removed meanwhile, a lookup by its group would create the log again.
    let (log, group) = (replica.log().clone(), replica.group_id());
    let earlier = (shared.unfinished.take(group)).or_else(|| log.take_unfinished_copy());
    let Some(earlier) = earlier else {
        let manifest = description.manifest.clone();
        let installer = blocking(move || log.install(manifest)).await?;
        return Ok((Arc::new(installer), description));
    };
    let split_points = earlier.split_points();
    if description.sends_any_entries && !split_points.is_empty() {
        description = match origin.describe(split_points).await {
            Ok(description) => description,
            Err(error) => {
                shared.unfinished.put(group, earlier, Instant::now());
                return Err(error.into());
            }
        };
        earlier.keep_begun(&mut description.manifest);
    }
    let manifest = description.manifest.clone();
    let installer = blocking(move || earlier.go_on(manifest)).await?;
    Ok((Arc::new(installer), description))
}

/// Fetches what the installer lacks from the origin and the other replicas in the ISR.
async fn fetch(
    shared: &Shared,
    replica: &Replica,
    origin: &CatchUpSource,
    installer: &Arc<Installer>,
) -> Result<(), FetchError> {
    let listed = claim_room(shared, replica.group_id(), installer, CopyKind::WholeLog)?;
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
    download(shared, installer, &sources, listed).await
}
