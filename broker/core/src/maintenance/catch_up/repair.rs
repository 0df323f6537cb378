//! Replaces damaged segment files of a replica with those of another replica.
//!
//! Invariant: only whole segments of committed entries are replaced, in the storage and without Raft. The replica keeps
//! its log end, its vote and everything it acknowledged, and can follow or lead meanwhile. The leadership driver hands its
//! partition over, without waiting for the repair.
//!
//! The other replicas may have deleted or compacted the damaged entries. Then this replica purges them too. If it has
//! not applied them yet, it adopts the state of another replica for that, and its log too if that is longer.

use std::sync::Arc;
use std::time::Instant;

use chronik_broker_replication::replica::copy_progress::CopyKind;
use chronik_broker_replication::replica::{EngineStatus, Replica};
use chronik_proto::v1;
use chronik_storage::{LogCopyInstaller, SegmentRepair};
use chronik_types::id::{BrokerId, RaftGroupId};
use tracing::{debug, info};

use super::context::{CatchUpContext, CatchUpError, run_blocking};
use super::download::{download_segments, reserve_disk_space};
use super::source::{CatchUpSource, SourceLogDescription};
use super::whole_log::replace_log;

/// A peer and the description of its log.
type DescribedPeer = (CatchUpSource, SourceLogDescription);

/// Up to which of its segments a replica asks for the files of its peers.
enum RepairExtent {
    Damaged,
    Sealed,
    Committed,
}

/// Repairs the known damage of the group's log. `Ok(false)` means that nothing is damaged.
pub async fn repair_damaged_log(
    shared: Arc<CatchUpContext>,
    group: RaftGroupId,
) -> Result<bool, CatchUpError> {
    let replica = shared.replicas.get(group).ok_or(CatchUpError::NoReplica)?;
    let failure = match replace_segments(&shared, &replica).await {
        Ok(is_repaired) => return Ok(is_repaired),
        Err(failure) => failure,
    };
    let (log, began) = (replica.log().clone(), Instant::now());
    match run_blocking(move || log.rewrite_readable_segments()).await {
        Ok(()) if !replica.log().is_damaged() => {
            log_repaired(&replica, began);
            return Ok(true);
        }
        Ok(()) => {}
        Err(error) => {
            let cause = &error as &dyn std::error::Error;
            debug!(partition = %replica.log().name(), error = cause, "damaged segments not rewritten");
        }
    }
    let engine = replica.engine();
    match engine.wait_until_started().await {
        _ if engine.awaits_survey() => {}
        // Otherwise a follower that lags may still get the undamaged entries from here.
        Ok(()) if failure.is_peer_missing_entries() => purge_damaged_entries(&replica).await,
        // Raft cannot start if it has to apply a damaged entry.
        Err(_) if engine.status() == EngineStatus::Failed => {
            return skip_damaged_entries(&shared, &replica, failure).await;
        }
        Ok(()) | Err(_) => {}
    }
    Err(failure)
}

/// Lets Raft purge the damaged entries. Their segments then leave the log if its start has passed them, and otherwise
/// compacted ones can replace them. A leader keeps its entries for followers that lag.
async fn purge_damaged_entries(replica: &Replica) {
    let is_leader = replica.watch_leadership().borrow().is_leader;
    let Some(index) = replica.log().last_damaged_index().filter(|_| !is_leader) else {
        return;
    };
    if let Err(error) = replica.purge(index).await {
        debug!(partition = %replica.log().name(), %error, "damaged log entries not purged, will retry");
    }
    replica.request_maintenance();
}

/// Lets Raft purge entries that a peer has compacted, so that its segments can take their place.
async fn purge_for_repair(replica: &Replica, index: u64) {
    if let Err(error) = replica.purge(index).await {
        debug!(partition = %replica.log().name(), %error, "log entries not purged for a repair, will retry");
    }
}

/// Continues from where another replica is. Unless that ends the damage, it returns the last error, or `failure`.
async fn skip_damaged_entries(
    shared: &Arc<CatchUpContext>,
    replica: &Arc<Replica>,
    mut failure: CatchUpError,
) -> Result<bool, CatchUpError> {
    for broker in shared.source_brokers_by_priority(replica).concat() {
        match adopt_from_peer(shared, replica, broker).await {
            Ok(true) if replica.log().is_damaged() => break,
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Returns whether the replica has changed.
async fn adopt_from_peer(
    shared: &Arc<CatchUpContext>,
    replica: &Arc<Replica>,
    broker: BrokerId,
) -> Result<bool, CatchUpError> {
    let source = shared.source(replica, broker)?;
    let description = source.describe_log(Vec::new()).await?;
    let term = description.term;
    replica.check_copy_membership(&description.state)?;
    match replica.needs_copy(&description.last_log_id) {
        true => replace_log(shared, replica, (source, description), term).await,
        false => Ok(replica.install_state(term, &description.state).await?),
    }
}

/// Segments that were replaced before a failure stay.
async fn replace_segments(
    shared: &CatchUpContext,
    replica: &Replica,
) -> Result<bool, CatchUpError> {
    let Some(sealed_end) = repair_last_index(replica, RepairExtent::Sealed).await? else {
        return Ok(false);
    };
    // Every in-sync replica certainly has the sealed segments.
    let mut failure = CatchUpError::NoPeer;
    let peers = describe_peers(shared, replica, sealed_end, &mut failure).await;
    let peers_are_silent = peers.is_empty() && !failure.is_peer_missing_entries();
    repair_damaged_segments(shared, replica, peers_are_silent).await?;
    // A compaction would change the segments that are about to be replaced.
    let mut _compaction_guard = None;
    if !peers_are_silent && replica.log().is_damaged() {
        _compaction_guard = Some(replica.lock_compaction().await);
        repair_compacted_segments(shared, replica).await?;
    }
    if !replica.log().is_damaged() {
        return Ok(true);
    }
    if peers.is_empty() && matches!(failure, CatchUpError::NoPeer) {
        // No peer can help, so do not seal the active segment for a further attempt.
        return Err(failure);
    }
    // The peers' own segments must be used instead, and as few of them as possible.
    let mut tried_end = None;
    for extent in [
        RepairExtent::Damaged,
        RepairExtent::Sealed,
        RepairExtent::Committed,
    ] {
        let end = repair_last_index(replica, extent).await?;
        let Some(end) = end else { return Ok(true) };
        if tried_end.replace(end) == Some(end) {
            continue;
        }
        for (source, description) in describe_peers(shared, replica, end, &mut failure).await {
            if let Some(last) = description
                .manifest
                .segments
                .iter()
                .rfind(|it| it.is_compacted)
            {
                purge_for_repair(replica, last.next_index - 1).await;
            }
            let log = replica.log().clone();
            let replaced =
                match run_blocking(move || log.begin_repair_from_segments(description.manifest))
                    .await
                {
                    Ok(Some(begun)) => download_and_commit(shared, replica, begun, &[source]).await,
                    other => other.map(drop),
                };
            match replaced {
                Ok(()) => return Ok(true),
                Err(error @ CatchUpError::InsufficientSpace(_)) => return Err(error),
                Err(error) => {
                    let cause = &error as &dyn std::error::Error;
                    debug!(partition = %replica.log().name(), error = cause, "replica repair from one peer failed");
                    record_failure(&mut failure, error);
                }
            }
        }
    }
    Err(failure)
}

/// The last entry of that part of the log. `None` if nothing is damaged.
async fn repair_last_index(
    replica: &Replica,
    extent: RepairExtent,
) -> Result<Option<u64>, CatchUpError> {
    let log = replica.log().clone();
    match extent {
        RepairExtent::Damaged => Ok(log.last_damaged_index()),
        RepairExtent::Sealed => run_blocking(move || log.prepare_repair_end_index(false)).await,
        RepairExtent::Committed => run_blocking(move || log.prepare_repair_end_index(true)).await,
    }
}

/// Replaces each damaged segment whose entries some peer can send. It fails only if the peers' own segments would not
/// help either.
async fn repair_damaged_segments(
    shared: &CatchUpContext,
    replica: &Replica,
    peers_are_silent: bool,
) -> Result<(), CatchUpError> {
    let mut from_index = 0;
    loop {
        let log = replica.log().clone();
        let Some(begun) = run_blocking(move || log.begin_repair(from_index)).await? else {
            return Ok(());
        };
        let last_index = begun.0.manifest().last_index;
        from_index = last_index + 1;
        let brokers = shared
            .source_brokers_by_priority(replica)
            .concat()
            .into_iter();
        let sources = brokers
            .filter_map(|broker| source_for_repair(shared, replica, broker, last_index).ok());
        match download_and_commit(shared, replica, begun, &Vec::from_iter(sources)).await {
            Ok(()) => {}
            Err(error @ CatchUpError::InsufficientSpace(_)) => return Err(error),
            Err(error) => {
                let cause = &error as &dyn std::error::Error;
                let partition = replica.log().name();
                debug!(%partition, error = cause, "no peer has sent the entries of a damaged segment");
                // Otherwise each further segment would wait for the same timeouts.
                if peers_are_silent {
                    return Ok(());
                }
            }
        }
    }
}

/// Replaces each damaged segment by what a peer's compaction has left of its entries, as long as that is safe.
/// Otherwise the whole compacted part has to be replaced, which includes the later segments. So it fails instead if a
/// peer can help after its next compaction.
async fn repair_compacted_segments(
    shared: &CatchUpContext,
    replica: &Replica,
) -> Result<(), CatchUpError> {
    let (mut from_index, mut outcome) = (0, Ok(()));
    while let Some(next_index) =
        (replica.log().plan_range_repair(from_index)).map(|it| it.next_index())
    {
        for broker in shared.source_brokers_by_priority(replica).concat() {
            let source = source_for_repair(shared, replica, broker, next_index - 1);
            let Ok(source) = source else { continue };
            let repaired = match repair_ranges_from(shared, replica, from_index, &source).await {
                // The peer has compacted again since it described the entries.
                Err(error) if error.is_segment_unavailable() => {
                    repair_ranges_from(shared, replica, from_index, &source).await
                }
                other => other,
            };
            match repaired {
                Ok(()) => break,
                Err(error @ CatchUpError::InsufficientSpace(_)) => return Err(error),
                Err(error @ CatchUpError::SourceMustCompact(_)) => outcome = Err(error),
                Err(error) => {
                    let cause = &error as &dyn std::error::Error;
                    let partition = replica.log().name();
                    debug!(%partition, error = cause, "one peer cannot repair a compacted segment");
                }
            }
        }
        from_index = next_index;
    }
    match replica.log().is_damaged() {
        true => outcome,
        false => Ok(()),
    }
}

/// Repairs the first damaged segment from this entry on.
async fn repair_ranges_from(
    shared: &CatchUpContext,
    replica: &Replica,
    from_index: u64,
    source: &CatchUpSource,
) -> Result<(), CatchUpError> {
    let Some(mut repair) = replica.log().plan_range_repair(from_index) else {
        return Ok(());
    };
    let began = Instant::now();
    while let Some(range) = repair.next_range() {
        let described = source.describe_range(&range).await?;
        if described.awaits_compaction {
            return Err(CatchUpError::SourceMustCompact(source.broker));
        }
        if described.manifest.segments.iter().any(|it| it.is_compacted) {
            purge_for_repair(replica, range.indexes.end - 1).await;
        }
        let begin = move || {
            Ok((
                repair.begin(described.manifest, described.next_markers)?,
                repair,
            ))
        };
        let installer;
        (installer, repair) = run_blocking(begin).await?;
        if let Some(installer) = installer {
            let installer =
                download(shared, replica, installer, std::slice::from_ref(source)).await?;
            repair = run_blocking(move || repair.commit(installer).map(|()| repair)).await?;
        }
    }
    log_repaired(replica, began);
    Ok(())
}

/// Keeps the latest error, unless an earlier one has shown that a peer's files do not fit.
fn record_failure(failure: &mut CatchUpError, error: CatchUpError) {
    if !failure.is_peer_missing_entries() {
        *failure = error;
    }
}

/// The replica on `broker`, which is asked for files up to this entry.
fn source_for_repair(
    shared: &CatchUpContext,
    replica: &Replica,
    broker: BrokerId,
    upto_index: u64,
) -> Result<CatchUpSource, CatchUpError> {
    Ok(shared.source(replica, broker)?.for_repair(v1::RebuildFor {
        broker_id: replica.replica_id().broker_id.0,
        upto_index,
    }))
}

/// Describes the logs of the in-sync replicas, or else those of the others. Errors are noted in `failure`.
async fn describe_peers(
    shared: &CatchUpContext,
    replica: &Replica,
    upto_index: u64,
    failure: &mut CatchUpError,
) -> Vec<DescribedPeer> {
    let describe = async |broker| {
        let source = source_for_repair(shared, replica, broker, upto_index)?;
        let description = source.describe_log(Vec::new()).await?;
        Ok::<_, CatchUpError>((source, description))
    };
    for brokers in shared.source_brokers_by_priority(replica) {
        let responses = futures::future::join_all(brokers.into_iter().map(describe)).await;
        let keep = |response: Result<_, _>| {
            response
                .map_err(|error| record_failure(failure, error))
                .ok()
        };
        let peers: Vec<DescribedPeer> = responses.into_iter().filter_map(keep).collect();
        if !peers.is_empty() {
            return peers;
        }
    }
    Vec::new()
}

/// Fetches the installer's segments, and puts them in the place of the damaged ones.
async fn download_and_commit(
    shared: &CatchUpContext,
    replica: &Replica,
    (installer, repair): (LogCopyInstaller, SegmentRepair),
    sources: &[CatchUpSource],
) -> Result<(), CatchUpError> {
    let began = Instant::now();
    let installer = download(shared, replica, installer, sources).await?;
    run_blocking(move || repair.commit(installer)).await?;
    log_repaired(replica, began);
    Ok(())
}

fn log_repaired(replica: &Replica, began: Instant) {
    let (partition, seconds) = (replica.log().name(), began.elapsed().as_secs_f64());
    info!(%partition, seconds, "damaged segments of a log are repaired");
}

/// Fetches the installer's segments, if they fit on the disk.
async fn download(
    shared: &CatchUpContext,
    replica: &Replica,
    installer: LogCopyInstaller,
    sources: &[CatchUpSource],
) -> Result<LogCopyInstaller, CatchUpError> {
    let installer = Arc::new(installer);
    let listed = reserve_disk_space(shared, replica.group_id(), &installer, CopyKind::Repair)?;
    let (partition, manifest) = (replica.log().name(), installer.manifest());
    let (segments, bytes) = (manifest.segments.len(), manifest.total_bytes());
    info!(%partition, segments, bytes, "replica repair starts: fetching damaged segments");
    download_segments(shared, &installer, sources, listed).await?;
    Arc::into_inner(installer).ok_or(CatchUpError::Cancelled)
}
