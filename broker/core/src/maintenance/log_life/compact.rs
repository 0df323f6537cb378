//! Compacts the log of a replica of a compacted topic, at a limited rate.
//!
//! Invariant: compactions run on low-priority threads, and share one rate. It counts bytes read and written.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_broker_replication::replica::{LogConfig, Replica};
use chronik_broker_replication::throttle::ReplicationThrottle;
use chronik_storage::{
    CompactionReason, CompactionRequest, CompactionSettings, DueCompaction, StorageError,
};
use chronik_types::broker_config::CLEANER_RATE;
use chronik_types::clock::now_ms;
use chronik_types::offset::Offset;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::rules::{self, CompactionCircumstances};
use super::{COMPACTIONS_MAX, MaintenanceContext};

/// How long a compaction waits for an upload of the log's backup. After that, it is left to the next check.
const BACKUP_WAIT: Duration = Duration::from_secs(10);
/// A replica that is behind still counts as copying this long after its last read. It may be verifying or restarting.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

fn compaction_settings(replica: &Replica, config: &LogConfig) -> CompactionSettings {
    CompactionSettings {
        delete_retention_ms: config.delete_retention_ms,
        min_compaction_lag_ms: config.min_compaction_lag_ms,
        max_compaction_lag_ms: config.max_compaction_lag_ms,
        min_cleanable_dirty_ratio: config.min_cleanable_dirty_thousandths as f64 / 1000.0,
        // The objects that remain of a tier are not compacted.
        keeps_tombstones: replica
            .tier_state()
            .is_some_and(|tier| tier.relies_on_bucket()),
    }
}

/// A backup that compaction has overtaken must be replaced, which a damaged leader cannot do. So that one compacts only
/// what the backup has, while its disk has room and the backup can grow.
fn compaction_limit(replica: &Replica) -> Offset {
    let (log, stable) = (replica.log(), replica.read_limits().last_stable_offset);
    let must_append = log.is_damaged()
        && !log.is_disk_full()
        && replica.watch_leadership().borrow().is_leader
        && !replica.log_config().tier.is_copy_disabled;
    let is_overtaken = |end: &Offset| log.segments_above(*end).iter().any(|it| it.is_compacted);
    let backup = replica
        .tier_state()
        .filter(|tier| tier.is_backup && must_append);
    let backup_end = backup
        .map(|it| it.end_offset)
        .filter(|end| !is_overtaken(end));
    backup_end.map_or(stable, |end| end.min(stable))
}

/// Whether a compaction that raises the log's clean offset runs, or is due and waits neither for room nor for a member.
pub fn will_compact(replica: &Replica) -> bool {
    let (log, config) = (replica.log(), replica.log_config());
    let can_begin =
        |due: DueCompaction| !replica.has_member_behind(due.last_index) && !log.is_disk_full();
    config.compacts
        && !log.is_damaged()
        && (log.is_compacting() || needed_compaction(replica, &config).is_some_and(can_begin))
}

fn needed_compaction(replica: &Replica, config: &LogConfig) -> Option<DueCompaction> {
    // The configs contradict the log, as after a restore of the controllers.
    if replica.tier_state().is_some_and(|tier| !tier.is_closed) {
        return None;
    }
    let limit = compaction_limit(replica);
    (replica.log()).compaction_due(&compaction_settings(replica, config), limit, now_ms())
}

/// The compaction to run now. `None` if there is not enough to compact, or if it waits for another replica.
pub fn due_compaction(replica: &Replica, config: &LogConfig) -> Option<DueCompaction> {
    let (log, due) = (replica.log(), needed_compaction(replica, config));
    let has_member_behind = replica.has_member_behind(due.map_or(0, |due| due.last_index));
    let mut waiting_since = replica.compaction_waiting_since();
    // One wait for each absence: after the first compaction, that member has to copy the log anyway.
    let since = waiting_since.filter(|_| has_member_behind);
    *waiting_since = since;
    let (due, since) = (due?, since.unwrap_or_else(Instant::now));
    let now = CompactionCircumstances {
        is_copied: (has_member_behind && replica.was_copy_read_within(COPY_PAUSE_MAX))
            || replica.serves_repair_of_compacted(),
        has_member_behind,
        waited: since.elapsed(),
        is_disk_full: log.is_disk_full(),
        is_late: due.reason == CompactionReason::MaxLag,
    };
    *waiting_since = has_member_behind.then(|| if now.is_copied { Instant::now() } else { since });
    (!rules::should_defer_compaction(now)).then_some(due)
}

/// Compacts the log if that is still due.
pub async fn compact_if_due(shared: &Arc<MaintenanceContext>, replica: &Arc<Replica>) {
    let Ok(_guard) = timeout(BACKUP_WAIT, replica.lock_compaction()).await else {
        return;
    };
    let config = replica.log_config();
    // The config or the log may have changed while this waited for its turn.
    let Some(due) = due_compaction(replica, &config).filter(|_| config.compacts) else {
        return;
    };
    let partition = replica.log().name();
    let purged = replica.purge(due.last_index).await;
    if purged.is_err() || replica.log().first_index() <= due.last_index {
        debug!(%partition, ?purged, "replica log not purged for its compaction, will retry");
        return;
    }
    let request = CompactionRequest {
        settings: compaction_settings(replica, &config),
        now_ms: now_ms(),
        limit: compaction_limit(replica),
        active_producers: replica.active_producers().collect::<HashMap<_, _>>(),
        map_max_bytes: shared.limits.map_max_bytes / COMPACTIONS_MAX,
        merge_window_ms: config.merge_window_ms(),
    };
    let log = replica.log().clone();
    let (limits, own, runtime) = (shared.limits, shared.clone(), Handle::current());
    let began = Instant::now();
    let (image, broker) = (shared.image.clone(), limits.broker_id.0.to_string());
    let rate = move || {
        let image = image.load();
        let set = image
            .resource_configs
            .broker_byte_rate_limit(&broker, CLEANER_RATE);
        limits.bytes_per_second.into_iter().chain(set).min()
    };
    let compact = move || {
        log.compact(
            &request,
            &mut throttle_callback(&own.throttle, rate, &own.stop, &runtime),
        )
    };
    match shared.background.run(compact).await {
        Some(Ok(report)) => {
            shared.metrics.compactions.inc();
            let removed = report.records_removed;
            let (before, after) = (report.segments_before, report.segments_after);
            let (read_bytes, written_bytes) = (report.read_bytes, report.written_bytes);
            let seconds = began.elapsed().as_secs_f64();
            info!(%partition, removed, before, after, read_bytes, written_bytes, seconds, "replica log compacted");
            if report.has_lacked_space {
                warn!(%partition, "replica log compaction left out segments for lack of disk space");
            }
            let batches = report.unreadable_batches;
            if batches > 0 {
                warn!(%partition, batches, "replica log compaction kept batches that are too large or cannot be read");
            }
        }
        Some(Err(StorageError::Deleted(_))) => {
            debug!(%partition, "replica log deleted during compaction");
        }
        Some(Err(error)) => {
            warn!(%partition, %error, "replica log compaction failed, will retry");
        }
        None => debug!(%partition, "replica log compaction cancelled"),
    }
}

/// A callback that sleeps until the bytes are within the rate, and aborts when the process stops. For a thread that may
/// block.
fn throttle_callback(
    throttle: &ReplicationThrottle,
    current_rate: impl Fn() -> Option<NonZeroU64>,
    stop: &CancellationToken,
    runtime: &Handle,
) -> impl FnMut(u64) -> ControlFlow<()> {
    let began = Instant::now();
    throttle.set_rate(current_rate());
    move |bytes| {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        // The time of the work itself pays for bytes too.
        let ticket = throttle.charge_with_transfer_time(began.elapsed(), bytes);
        while !stop.is_cancelled() {
            throttle.set_rate(current_rate());
            let Some(wait) = throttle.ticket_delay(ticket) else {
                return ControlFlow::Continue(());
            };
            // Sleep on the main runtime: the background runtime has no timer.
            runtime.block_on(async { sleep(wait).await });
        }
        ControlFlow::Break(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_compaction_keeps_to_its_rate_until_that_is_lifted() {
        let runtime = Handle::current();
        let compaction = tokio::task::spawn_blocking(move || {
            let (rate, stop) = (Cell::new(NonZeroU64::new(1000)), CancellationToken::new());
            let began = Instant::now();
            let throttle = ReplicationThrottle::with_own_rate(None);
            let mut passed = throttle_callback(&throttle, || rate.get(), &stop, &runtime);
            assert!(passed(20).is_continue());
            assert!(began.elapsed() >= Duration::from_millis(19));
            rate.set(None);
            assert!(passed(1 << 40).is_continue());
            stop.cancel();
            assert!(passed(0).is_break());
        });
        compaction.await.unwrap();
    }
}
