//! Carries out the retention of a whole log, and lets a feature hold it back.
//!
//! Invariant: retention deletes nothing before it has offered the log to the hold.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::{LogConfig, LogStartError, Replica};
use chronik_types::clock::now_ms;
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;
use tracing::{debug, info};

use super::retention::{RetentionLimits, SegmentExtent};

/// How long a new log start offset may take to be committed.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps records that retention would delete. One per broker. Both functions return at once.
pub trait RetentionHold: Send + Sync {
    /// Whether a log of this size is to be offered even if nothing in it can have expired.
    fn wants_check(&self, replica: &Replica, size_bytes: u64) -> bool;

    /// Offers a log that this broker leads. By `config`, it should start at `target`. If this returns true, the caller
    /// deletes nothing, and the hold deletes what it allows.
    fn try_hold(
        &self,
        replica: &Arc<Replica>,
        config: &LogConfig,
        segments: Vec<SegmentExtent>,
        target: Option<Offset>,
    ) -> bool;
}

/// The offset to which the caller is to raise the log start. `segments` are the whole log, with those in the bucket.
pub fn retention_target_unless_held(
    replica: &Arc<Replica>,
    mut segments: Vec<SegmentExtent>,
    hold: &dyn RetentionHold,
) -> Option<Offset> {
    let config = replica.log_config();
    let (start, end) = (replica.log_start_offset(), replica.high_watermark());
    // A full follower deletes before the commit, so records that may yet be lost must not push others out.
    segments.retain(|segment| segment.next_offset <= end);
    let target =
        RetentionLimits::for_whole_log(&config).new_start_offset(&segments, now_ms(), start, end);
    let is_held = hold.try_hold(replica, &config, segments, target);
    target.filter(|_| !is_held)
}

/// Raises the log start, and counts that in `runs`. Returns whether this call has committed or proposed it. A full
/// follower already deletes on the proposal.
pub fn delete_records_below<'a>(
    replica: &'a Arc<Replica>,
    target: Offset,
    runs: &'a Counter,
) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let partition = replica.log().name();
        if replica.engine().proposed_log_start() >= Some(target) {
            return false;
        }
        // The follower makes room partition by partition, so the others must not wait for this one's commit.
        let patience = match replica.full_disks_prevent_majority() {
            true => Duration::ZERO,
            false => PROPOSE_TIMEOUT,
        };
        let deadline = Instant::now() + patience;
        match replica.raise_log_start(Some(target), deadline).await {
            Ok(log_start_offset) => {
                runs.inc();
                info!(%partition, %log_start_offset, "partition retention deleted old records");
                true
            }
            Err(_) if replica.engine().proposed_log_start() >= Some(target) => {
                runs.inc();
                info!(%partition, log_start_offset = %target, "partition retention gave up old records before the commit");
                true
            }
            // A later check proposes it again.
            Err(error @ (LogStartError::NotProposed(_) | LogStartError::OutOfRange { .. })) => {
                debug!(%partition, %error, "partition retention postponed");
                false
            }
        }
    })
}
