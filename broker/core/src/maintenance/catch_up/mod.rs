//! Fetches from other brokers what Raft does not send: for replicas whose log ends before their leader's Raft log
//! begins, because they are new or retention or compaction has passed them, and for replicas with damaged files.
//!
//! Invariant: a replica installs only what is complete and verified. After a source failed, the leader changed or this
//! broker restarted, the next attempt resumes the copy. All copies of a broker together keep to the configured rate.

mod context;
mod download;
mod log_starts;
mod missed_entries;
mod origin;
mod queue;
mod remote_segments;
mod repair;
mod source;
mod unfinished;
mod whole_log;

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::metrics::BrokerMetrics;
use chronik_broker_replication::peers::LogCopyRequest;
use chronik_broker_replication::replica::copy_progress::CopiesInProgress;
use chronik_broker_replication::replica::remnant;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::throttle::ReplicationThrottle;
use chronik_client::ClusterView;
use chronik_storage::{Storage, ThreadPool};
use chronik_types::broker_config::FOLLOWER_THROTTLED_RATE;
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::context::CatchUpContext;
pub use self::context::CatchUpError;
use self::missed_entries::MissedEntries;
use self::queue::{COPY_DELAY_MAX, CatchUpJob, CatchUpQueue, REPAIR_DELAY_MAX};
pub use self::remote_segments::{CopyChunkStream, RemoteSegments, SegmentsConnector};

/// A copy that lacks disk space is no longer reported if it was not tried again for this long.
const NO_SPACE_REPORTED_FOR: Duration = REPAIR_DELAY_MAX.saturating_mul(2);
/// Applies only while there are unfinished copies, or copies that wait for disk space.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(1);

/// Inputs of [`run_catch_up`].
pub struct CatchUpOptions {
    pub broker_id: BrokerId,
    pub storage: Storage,
    pub replicas: ReplicaRegistry,
    pub view: watch::Receiver<ClusterView>,
    pub connector: Arc<dyn SegmentsConnector>,
    pub copy_requests: mpsc::Receiver<LogCopyRequest>,
    /// Limit for all copies together; `None` means no limit.
    pub bytes_per_second: Option<NonZeroU64>,
    /// The slots of each kind of work in the queue.
    pub parallel_max: usize,
    /// Writes and verifies received data.
    pub background: ThreadPool,
    /// Lists the copies in progress.
    pub copies: CopiesInProgress,
    pub metrics: BrokerMetrics,
    pub stop: CancellationToken,
}

/// The result of a job says whether it has installed a copy, or repaired anything.
type FinishedJob = (RaftGroupId, CatchUpJob, Result<bool, CatchUpError>);

struct CatchUpWorker {
    broker_id: BrokerId,
    shared: Arc<CatchUpContext>,
    queue: CatchUpQueue,
    /// The copies and repairs that did not fit on the disk, each with the time of its last attempt.
    waiting_for_space: HashMap<RaftGroupId, Instant>,
    clean_up_at: Option<Instant>,
    tasks: JoinSet<FinishedJob>,
}

/// Runs until the token is cancelled.
pub fn run_catch_up(options: CatchUpOptions) -> BoxFuture<'static, ()> {
    Box::pin(catch_up_until_stopped(options))
}

async fn catch_up_until_stopped(options: CatchUpOptions) {
    let CatchUpOptions {
        broker_id,
        storage,
        replicas,
        view,
        connector,
        mut copy_requests,
        bytes_per_second,
        parallel_max,
        background,
        copies,
        metrics,
        stop,
    } = options;
    let mut damage = storage.damage_changes();
    let throttle = || {
        let config = FOLLOWER_THROTTLED_RATE;
        ReplicationThrottle::new(bytes_per_second, view.clone(), broker_id, config)
    };
    let shared = Arc::new(CatchUpContext {
        storage,
        replicas,
        move_throttle: throttle(),
        urgent_throttle: throttle().without_broker_config(),
        view,
        connector,
        background,
        copies,
        metrics,
    });
    let mut worker = CatchUpWorker {
        broker_id,
        shared: shared.clone(),
        queue: CatchUpQueue::new(parallel_max),
        waiting_for_space: HashMap::new(),
        clean_up_at: Some(Instant::now() + CLEAN_UP_INTERVAL),
        tasks: JoinSet::new(),
    };
    let mut log_starts = std::pin::pin!(log_starts::poll_log_starts_while_full(&shared));
    loop {
        worker.start_jobs();
        let (retry_at, clean_up_at) = (worker.queue.next_retry_at(), worker.clean_up_at);
        tokio::select! {
            () = stop.cancelled() => return worker.tasks.shutdown().await,
            request = copy_requests.recv() => match request {
                Some(request) => worker.on_copy_request(request),
                None => return worker.tasks.shutdown().await,
            },
            () = &mut log_starts => {}
            () = damage.changed() => worker.update_damage(),
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
            () = sleep_until(clean_up_at.unwrap_or_else(Instant::now)), if clean_up_at.is_some() => {
                worker.clean_up();
            }
            Some(ended) = worker.tasks.join_next() => match ended {
                Ok(ended) => worker.on_job_finished(ended),
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
        }
    }
}

/// Brings a replica that is behind its leader's Raft log up to that. Returns whether it has installed a copy.
async fn catch_up(
    shared: Arc<CatchUpContext>,
    request: LogCopyRequest,
) -> Result<bool, CatchUpError> {
    let replica = shared.replicas.get(request.group);
    let replica = replica.ok_or(CatchUpError::NoReplica)?;
    let (origin, description) = origin::choose_copy_source(&shared, &replica, &request).await?;
    let term = description.term;
    replica.check_same_history(term, &description.manifest)?;
    if term != request.term || replica.log().committed_index() >= Some(request.purged_index) {
        // The request is outdated. The leader sends another if there is still a need.
        return Ok(false);
    }
    if let Some(missed) = MissedEntries::find(&replica, &request, &description) {
        let fetched = missed.fetch(&shared, &replica, origin.broker).await;
        return fetched.map(|()| false);
    }
    whole_log::replace_log(&shared, &replica, (origin, description), term).await
}

impl CatchUpWorker {
    fn on_copy_request(&mut self, request: LogCopyRequest) {
        let priority = self.shared.copy_priority(request.group);
        self.queue.request_copy(request, priority, Instant::now());
    }

    fn update_damage(&mut self) {
        let mut damaged = self.shared.storage.damaged_logs();
        // No replica ever runs on a remnant, and health reports it as a kept log.
        damaged.retain(|damage| !remnant::is_remnant(damage.group));
        let count = i64::try_from(damaged.len()).unwrap_or(i64::MAX);
        self.shared.metrics.logs_damaged.set(count);
        let groups = damaged.into_iter().map(|damage| damage.group).collect();
        self.queue.set_damaged(&groups, Instant::now());
    }

    /// Starts all jobs for which a slot is free.
    fn start_jobs(&mut self) {
        while let Some((group, job)) = self.queue.pop(Instant::now()) {
            let shared = self.shared.clone();
            let work = match job {
                CatchUpJob::Repair => repair::repair_damaged_log(shared, group).boxed(),
                CatchUpJob::Copy(request) => {
                    let replica = shared.replicas.get(group);
                    let step = replica.map(|it| it.trace_assignment_event("broker.copy_log"));
                    let step = step.unwrap_or_default();
                    step.run_and_end_span(catch_up(shared, request)).boxed()
                }
            };
            self.tasks
                .spawn(work.map(move |result| (group, job, result)));
        }
    }

    fn on_job_finished(&mut self, (group, job, result): FinishedJob) {
        let now = Instant::now();
        let delay = self.queue.finish(group, result.is_err(), now);
        if let Err(CatchUpError::InsufficientSpace(_)) = result {
            self.waiting_for_space.insert(group, now);
        } else if self.waiting_for_space.remove(&group).is_some() {
            self.shared.copies.forget_waiting(|other| other == group);
        }
        self.clean_up_at.get_or_insert(now + CLEAN_UP_INTERVAL);
        let result = result.map_err(|error| (error, delay.unwrap_or_default()));
        match job {
            CatchUpJob::Copy(_) => self.report_copy(group, result),
            CatchUpJob::Repair => {
                self.report_repair(group, result);
                // Otherwise the queue would repeat the repair before the storage's notice arrives.
                self.update_damage();
            }
        }
    }

    /// An error comes with the delay of the next attempt.
    fn report_copy(&self, group: RaftGroupId, result: Result<bool, (CatchUpError, Duration)>) {
        let metrics = &self.shared.metrics.raft;
        let (error, delay) = match result {
            Ok(is_installed) => {
                metrics.snapshot_transfers.inc_by(u64::from(is_installed));
                return;
            }
            Err(failure) => failure,
        };
        metrics.snapshot_transfers_failed.inc();
        let error = &error as &dyn std::error::Error;
        let partition = self.shared.storage.log_name(group);
        if delay < COPY_DELAY_MAX {
            info!(%partition, error, "replica catch-up failed, will retry");
        } else {
            warn!(%partition, error, "replica catch-up keeps failing, will retry");
        }
    }

    fn report_repair(&self, group: RaftGroupId, result: Result<bool, (CatchUpError, Duration)>) {
        let (error, delay) = match result {
            Ok(is_repaired) => {
                self.shared.metrics.repairs.inc_by(u64::from(is_repaired));
                return;
            }
            // The replica is not open yet, or the log is a kept one.
            Err((CatchUpError::NoReplica, _)) => return,
            Err(failure) => failure,
        };
        self.shared.metrics.repairs_failed.inc();
        let retry_in_s = delay.as_secs_f64();
        let error = &error as &dyn std::error::Error;
        warn!(
            partition = %self.shared.storage.log_name(group),
            error,
            retry_in_s,
            "a damaged log stays damaged for now: the repair from another replica failed"
        );
    }

    /// Removes the unfinished copies that are no longer needed, and stops reporting their lack of disk space.
    fn clean_up(&mut self) {
        let CatchUpContext {
            storage,
            replicas,
            copies,
            ..
        } = &*self.shared;
        let unneeded = unfinished::unneeded_copies(&self.shared, self.broker_id);
        if !unneeded.is_empty() {
            // Their next attempts find out what they still lack. An outdated lack would cost further copies.
            copies.forget_waiting(|_| true);
            let storage = storage.clone();
            let remove = move |group| storage.remove_unfinished_copy(group);
            drop(blocking::spawn(|| unneeded.into_iter().for_each(remove)));
        }
        self.waiting_for_space.retain(|group, tried_at| {
            tried_at.elapsed() < NO_SPACE_REPORTED_FOR && replicas.get(*group).is_some()
        });
        // A running attempt may have listed its lack of disk space already.
        copies.forget_waiting(|group| {
            !self.waiting_for_space.contains_key(&group) && !self.queue.is_running(group)
        });
        let is_idle = self.waiting_for_space.is_empty() && storage.unfinished_copies().is_empty();
        self.clean_up_at = (!is_idle).then(|| Instant::now() + CLEAN_UP_INTERVAL);
    }
}
