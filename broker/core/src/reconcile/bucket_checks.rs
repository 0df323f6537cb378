//! Finds out whether a log that other replicas have replaced has the last copy of tiered records, and puts the objects
//! back that the bucket has lost. The log's own state cannot say how far the partition relies on the bucket, because
//! its replica may have missed those entries. So each attempt asks the leader.
//!
//! Invariant: a check goes on until the log is released, or the plan no longer gives it up. It keeps nothing on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::deletion::{ReleasedLog, UnprovenRecords};
use chronik_broker_replication::replica::{TierReader, TopicIdPartition, UploadedRange, remnant};
use chronik_storage::PartitionLog;
use chronik_types::backoff::Backoff;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// Logs that are checked at the same time.
const PARALLEL_MAX: usize = 16;
/// Delay after a failed attempt; doubles up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(400);
const RETRY_MAX: Duration = Duration::from_secs(24);
/// A move often ends with a change of the leader. So a log is reported only when the leader has failed this often.
const QUIET_ATTEMPTS: u32 = 3;

const NO_BUCKET: &str =
    "may have the last copy of tiered records: give the broker the [bucket] of the controllers";
const NO_LEADER: &str = "is kept until the partition's leader responds";

/// What the tier does for logs that no replica uses.
pub trait UnusedLogTier: Send + Sync {
    fn reader(&self) -> &dyn TierReader;

    /// The offsets for which the partition's leader relies on the bucket. `None` if it does not respond.
    fn ask_leader(
        &self,
        partition: TopicIdPartition,
        group: RaftGroupId,
    ) -> BoxFuture<'_, Option<UploadedRange>>;

    /// Uploads the object with the first offset of `lost` again. Records from `committed_end` on are used only if they
    /// have the object's checksums. The error is the cause and the remedy, for an operator.
    fn upload_again<'a>(
        &'a self,
        log: &'a PartitionLog,
        lost: &'a UploadedRange,
        committed_end: Offset,
    ) -> BoxFuture<'a, Result<(), String>>;
}

/// A log that other replicas have replaced.
pub(super) struct UnusedLog {
    pub log: PartitionLog,
    pub topic: Arc<str>,
    pub partition: TopicIdPartition,
    /// The partition may have other records at the log's offsets.
    pub predates_recovery: bool,
}

/// The running checks, one task for each log.
pub(super) struct BucketChecks {
    tier: Option<Arc<dyn UnusedLogTier>>,
    permits: Arc<Semaphore>,
    changed: Arc<Notify>,
    by_log: BTreeMap<RaftGroupId, RunningCheck>,
}

struct RunningCheck {
    state: Arc<Mutex<CheckState>>,
    predates_recovery: bool,
    _task: Option<AbortOnDropHandle<()>>,
}

#[derive(Default)]
struct CheckState {
    released: Option<ReleasedLog>,
    /// It continues a sentence whose subject is the log.
    kept_reason: Option<String>,
}

struct CheckTask {
    unused: UnusedLog,
    tier: Arc<dyn UnusedLogTier>,
    state: Arc<Mutex<CheckState>>,
    changed: Arc<Notify>,
}

impl BucketChecks {
    pub(super) fn new(tier: Option<Arc<dyn UnusedLogTier>>) -> BucketChecks {
        BucketChecks {
            tier,
            permits: Arc::new(Semaphore::new(PARALLEL_MAX)),
            changed: Arc::default(),
            by_log: BTreeMap::new(),
        }
    }

    /// Returns the log's release if its check has ended with one. Otherwise a check runs afterwards.
    pub(super) fn take_or_start(&mut self, unused: UnusedLog) -> Option<ReleasedLog> {
        let group = unused.log.group_id();
        let running = self.by_log.get(&group);
        if let Some(check) = running.filter(|it| it.predates_recovery == unused.predates_recovery) {
            let released = check.state.lock().released.take()?;
            if released.covers(&unused.log) {
                return Some(released);
            }
        }
        let state = Arc::new(Mutex::new(CheckState {
            kept_reason: self.tier.is_none().then(|| NO_BUCKET.to_owned()),
            released: None,
        }));
        let predates_recovery = unused.predates_recovery;
        let task = self.tier.clone().map(|tier| {
            let task = CheckTask {
                unused,
                tier,
                state: state.clone(),
                changed: self.changed.clone(),
            };
            AbortOnDropHandle::new(tokio::spawn(task.run(self.permits.clone())))
        });
        let check = RunningCheck {
            state,
            predates_recovery,
            _task: task,
        };
        self.by_log.insert(group, check);
        None
    }

    pub(super) fn stop(&mut self, group: RaftGroupId) {
        self.by_log.remove(&group);
    }

    pub(super) fn stop_all_but(&mut self, groups: &BTreeSet<RaftGroupId>) {
        self.by_log.retain(|group, _| groups.contains(group));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_log.is_empty()
    }

    pub(super) fn is_checking(&self, group: RaftGroupId) -> bool {
        self.by_log.contains_key(&group)
    }

    /// Why the log has not been released, and the remedy. `None` before its check has failed.
    pub(super) fn kept_reason(&self, group: RaftGroupId) -> Option<String> {
        self.by_log.get(&group)?.state.lock().kept_reason.clone()
    }

    pub(super) fn checked_logs(&self) -> impl Iterator<Item = RaftGroupId> {
        self.by_log.keys().copied()
    }

    /// Like `kept_reason`, but it is empty only if the log has no check.
    pub(super) fn status(&self, group: RaftGroupId) -> String {
        let running = || {
            self.is_checking(group)
                .then(|| "is being checked against the bucket".to_owned())
        };
        self.kept_reason(group).or_else(running).unwrap_or_default()
    }

    /// Returns when a log was released, or has got its first reason to be kept.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl CheckTask {
    async fn run(self, permits: Arc<Semaphore>) {
        let (mut backoff, mut unanswered) = (Backoff::new(RETRY_MIN, RETRY_MAX), 0);
        let group = remnant::source_group(self.unused.log.group_id());
        let released = loop {
            let permit = permits.acquire().await;
            match self.tier.ask_leader(self.unused.partition, group).await {
                Some(uploaded) => match self.check_and_repair(&uploaded).await {
                    Some(released) => break released,
                    None => unanswered = 0,
                },
                None if unanswered < QUIET_ATTEMPTS => unanswered += 1,
                None => self.set_kept_reason(NO_LEADER.to_owned()),
            }
            drop(permit);
            sleep(backoff.next_delay_with_jitter()).await;
        };
        self.state.lock().released = Some(released);
        self.changed.notify_one();
    }

    async fn check_and_repair(&self, uploaded: &UploadedRange) -> Option<ReleasedLog> {
        let (log, mut last_uploaded) = (&self.unused.log, None);
        loop {
            let check = ReleasedLog::after_bucket_check(log, uploaded, Some(self.tier.reader()));
            let unproven = match check.await {
                Ok(released) => return Some(released),
                Err(unproven) => unproven,
            };
            let (failure, first) = (&unproven.failure, unproven.range.offsets.start);
            let remedy = if failure.is_bucket_wide {
                "it is deleted once the bucket works".to_owned()
            } else if failure.offsets.is_none() {
                self.manifest_remedy()
            } else if last_uploaded.replace(first) == Some(first) {
                return None;
            } else {
                if self.state.lock().kept_reason.is_none() {
                    self.report(&unproven, "the broker uploads the object again");
                }
                let committed_end = match self.unused.predates_recovery {
                    true => Offset::ZERO,
                    false => remnant::committed_end_offset(log),
                };
                match self
                    .tier
                    .upload_again(log, &unproven.range, committed_end)
                    .await
                {
                    Ok(()) => continue,
                    Err(remedy) => remedy,
                }
            };
            self.report(&unproven, &remedy);
            return None;
        }
    }

    fn manifest_remedy(&self) -> String {
        let rebuild = format!("run `chronik tier rebuild {}`", self.unused.topic);
        let is_moved =
            !remnant::is_remnant(self.unused.log.group_id()) && !self.unused.predates_recovery;
        match is_moved {
            true => format!(
                "{rebuild}, or, if the objects are lost too, move the partition back to this broker and make it \
                 the leader"
            ),
            false => format!("put the lost objects back from a copy, and {rebuild}"),
        }
    }

    fn report(&self, unproven: &UnprovenRecords, remedy: &str) {
        let (offsets, cause) = (&unproven.range.offsets, &unproven.failure.cause);
        let (first, last) = (offsets.start, offsets.end.0 - 1);
        self.set_kept_reason(format!(
            "may have the last copy of offsets {first} to {last}, because {cause}: {remedy}"
        ));
    }

    fn set_kept_reason(&self, reason: String) {
        if self.state.lock().kept_reason.replace(reason).is_none() {
            self.changed.notify_one();
        }
    }
}
