//! The broker's part of the S3 tier: every replica deletes the local records that it no longer needs, and leaders
//! update the bucket, in one pass per partition. Compacted topics use the same passes for their backups.
//!
//! Invariant: a partition has one pass at a time, which ends with its leader epoch. A check that finds nothing to do
//! sends no request. While the bucket is failing, only one pass runs at once.

mod backup;
mod compare;
mod history;
mod load;
mod local_retention;
mod metrics;
mod mount;
mod pass;
mod reupload;
mod rules;
mod switch;
mod unused_logs;
mod upload;
mod upload_wait;

use std::collections::{HashMap, VecDeque};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_proto::v1;
use chronik_storage::{ThreadPool, ThreadPriority};
use chronik_tier::layout::heartbeat_key;
use chronik_tier::manifest::OwnerCluster;
use chronik_tier::reader::BucketReader;
use chronik_tier::{Bucket, TierError};
use chronik_types::backoff::Backoff;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::{StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use rand::seq::SliceRandom;
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use uuid::Uuid;

use crate::manifests::ManifestReader;
use crate::peers::TierPeers;
use crate::reads::ReplicaBucketReader;

pub use metrics::BrokerTierMetrics;
pub use rules::partition_total_bytes;

use chronik_broker_core::maintenance::deletion::RetentionHold;
use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::throttle::ReplicationThrottle;

use self::history::HistoryConflict;
use self::local_retention::FailedRetentionChecks;
use self::pass::{DueTierWork, TierPass, TierPassError};
use self::upload_wait::UploadWaitTracker;
use crate::settings::TierSettings;

/// Passes at the same time. Fewer of them upload.
const PARALLEL_MAX: usize = 16;
/// Delay after a failure; doubles up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(400);
const RETRY_MAX: Duration = Duration::from_secs(24);
/// A new leader looks for orphans within this time, since it may not lead for long.
const FIRST_CLEANING_MAX: Duration = Duration::from_secs(3_600);
/// A replica that is read-only, or that is behind its manifest, reads the manifest with every so many checks.
const CHECKS_PER_MANIFEST_READ: u32 = 6;
/// The controllers write their first heartbeat when the first topic is created. So a broker reads the heartbeat this
/// many times, with this pause, before it reports a wrong bucket.
const FIRST_HEARTBEAT_READS: u32 = 12;
const FIRST_HEARTBEAT_PAUSE: Duration = Duration::from_millis(250);

/// What the tier needs of the broker.
pub struct TierOptions {
    pub broker_id: BrokerId,
    /// The id under which this process registers.
    pub incarnation_id: Uuid,
    /// `None` if the broker has no bucket.
    pub bucket: Option<Bucket>,
    pub settings: TierSettings,
    /// Time between two checks of a partition's retention.
    pub retention_interval: Duration,
    pub hold: Arc<dyn RetentionHold>,
    /// The settings of the same names, or their shares of the memory budget.
    pub cache_bytes: usize,
    pub uploads_max: usize,
    pub replicas: ReplicaRegistry,
    pub image: Arc<ArcSwap<ClusterImage>>,
    pub peers: Arc<dyn TierPeers>,
    /// The counter that retention on the disk uses too.
    pub retention_runs: Counter,
    /// How many topics may have series of their own.
    pub metrics_series_max: usize,
}

/// Runs the tier's passes and the local retention. Each broker that has a bucket has one.
pub struct TierWorker {
    bucket: Bucket,
    /// Set once the bucket is known to be this cluster's.
    has_heartbeat: OnceCell<()>,
    has_waited_for_heartbeat: AtomicBool,
    pub reads: Arc<ReplicaBucketReader>,
    settings: TierSettings,
    retention_interval: Duration,
    hold: Arc<dyn RetentionHold>,
    replicas: ReplicaRegistry,
    image: Arc<ArcSwap<ClusterImage>>,
    broker_id: BrokerId,
    incarnation_id: Uuid,
    peers: Arc<dyn TierPeers>,
    upload_permits: Semaphore,
    /// Reads the logs for uploads.
    read_pool: ThreadPool,
    throttle: ReplicationThrottle,
    metrics: BrokerTierMetrics,
    led_partitions: Mutex<HashMap<RaftGroupId, LedTierPartition>>,
    failed_checks: FailedRetentionChecks,
}

/// A tiered partition that this broker leads.
struct LedTierPartition {
    leader_epoch: LeaderEpoch,
    /// Whether the partition's pass is queued or running.
    is_busy: bool,
    upload_wait: UploadWaitTracker,
    next_release: Instant,
    next_retention: Instant,
    next_cleaning: Instant,
    /// The pause after a failure, or after the last read of a read-only partition's manifest.
    pause: RetryBackoff,
    failure: Option<String>,
    /// The conflict that the last pass has failed with, if any.
    conflict: Option<HistoryConflict>,
}

#[derive(Debug, Clone, Copy)]
struct RetryBackoff {
    until: Instant,
    has_failed: bool,
    backoff: Backoff,
}

impl TierWorker {
    /// Returns `None` if the broker has no bucket.
    pub fn open(
        options: TierOptions,
        metrics: BrokerTierMetrics,
    ) -> std::io::Result<Option<Arc<TierWorker>>> {
        let TierOptions {
            broker_id,
            incarnation_id,
            bucket,
            settings,
            retention_interval,
            hold,
            cache_bytes,
            uploads_max,
            replicas,
            image,
            peers,
            ..
        } = options;
        let Some(bucket) = bucket else {
            return Ok(None);
        };
        let reader = BucketReader::new(bucket.clone(), cache_bytes);
        let manifests = ManifestReader::new(bucket.clone(), image.clone());
        Ok(Some(Arc::new(TierWorker {
            bucket,
            has_heartbeat: OnceCell::new(),
            has_waited_for_heartbeat: AtomicBool::new(false),
            reads: Arc::new(ReplicaBucketReader::new(
                reader,
                manifests,
                metrics.read_bytes.clone(),
            )),
            retention_interval,
            hold,
            replicas,
            image,
            broker_id,
            incarnation_id,
            peers,
            upload_permits: Semaphore::new(uploads_max.min(PARALLEL_MAX)),
            read_pool: ThreadPool::new(
                "upload",
                uploads_max.min(PARALLEL_MAX),
                Some(ThreadPriority::Low),
            )?,
            throttle: ReplicationThrottle::with_own_rate(NonZeroU64::new(
                settings.upload_bytes_per_second,
            )),
            settings,
            metrics,
            led_partitions: Mutex::default(),
            failed_checks: FailedRetentionChecks::default(),
        })))
    }

    /// Runs until the token is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut checks = interval(self.check_interval());
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut queue, mut running, mut bucket_pause) =
            (VecDeque::new(), JoinSet::new(), RetryBackoff::none());
        let mut reading = Box::pin(self.run_manifest_refresh());
        let mut trimming = Box::pin(local_retention::run(&self));
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                () = &mut reading => {}
                () = &mut trimming => {}
                _ = checks.tick() => queue.extend(self.collect_due_passes().await),
                Some(ended) = running.join_next() => {
                    // These tasks are never aborted, so an error is a panic.
                    let (pass, outcome) = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                    queue.extend(self.complete_pass(pass, outcome, &mut bucket_pause));
                }
            }
            let parallel_max = if bucket_pause.has_failed {
                1
            } else {
                PARALLEL_MAX
            };
            while running.len() < parallel_max
                && bucket_pause.is_over()
                && let Some(pass) = queue.pop_front()
            {
                let tier = self.clone();
                running.spawn(async move {
                    let outcome = TierPass::run(&pass, &tier).await;
                    (pass, outcome)
                });
            }
        }
        running.shutdown().await;
    }

    /// Keeps each replica's view of its manifest up to date. Never returns.
    async fn run_manifest_refresh(&self) {
        let (manifests, interval) = (&self.reads.manifests, self.check_interval());
        loop {
            let mut due = self.replicas.all();
            due.retain(|(_, replica)| {
                replica.needs_manifest_read(interval * CHECKS_PER_MANIFEST_READ)
                    && manifests.uses_bucket(replica)
            });
            for_each_replica(due, |replica| async move {
                // The read has stored its result in the replica.
                manifests.read(&replica).await.ok();
            })
            .await;
            sleep(interval).await;
        }
    }

    /// Fails unless the controllers use the same bucket.
    async fn check_controllers_share_bucket(&self) -> Result<(), TierPassError> {
        let image = self.image.load_full();
        let key = heartbeat_key(&OwnerCluster::from_image(&image).folder());
        let check = async || {
            let has_waited = self.has_waited_for_heartbeat.load(Ordering::Relaxed);
            let reads = if has_waited { 1 } else { FIRST_HEARTBEAT_READS };
            for attempt in 0..reads {
                if attempt > 0 {
                    sleep(FIRST_HEARTBEAT_PAUSE).await;
                }
                match self.bucket.get(&key).await {
                    Err(TierError::Missing(_)) => {}
                    found => return Ok(found.map(drop)?),
                }
            }
            self.has_waited_for_heartbeat.store(true, Ordering::Relaxed);
            Err(TierPassError::NoHeartbeat {
                url: self.bucket.config().url.clone().unwrap_or_default(),
                broker_id: self.broker_id,
            })
        };
        self.has_heartbeat.get_or_try_init(check).await.copied()
    }

    fn manifest_conflict(&self, replica: &Replica) -> Option<v1::ManifestConflict> {
        let conflict = self
            .lock_led_partitions()
            .get(&replica.group_id())?
            .conflict
            .clone()?;
        Some(conflict.describe(replica))
    }

    /// Why the partition's last pass, a recent read or the last check has failed, and for how long records have waited.
    fn failure_and_wait_time(&self, replica: &Replica) -> (Option<String>, Duration) {
        let group = replica.group_id();
        let of = |led: &LedTierPartition| {
            (
                led.failure.clone(),
                led.upload_wait
                    .longest_wait(Instant::now())
                    .unwrap_or_default(),
            )
        };
        let (failure, waiting) = self
            .lock_led_partitions()
            .get(&group)
            .map(of)
            .unwrap_or_default();
        let failure = failure.or_else(|| Some(self.reads.recent_failure(group)?.to_string()));
        (
            failure.or_else(|| self.local_retention_failure(replica)),
            waiting,
        )
    }

    /// Why the replica keeps records that are past their local retention.
    pub fn local_retention_failure(&self, replica: &Replica) -> Option<String> {
        self.failed_checks.failure_message(replica)
    }

    /// Returns the passes that are due.
    async fn collect_due_passes(&self) -> Vec<TierPass> {
        let (mut due, mut described) = (Vec::new(), Vec::new());
        let mut tiered = self.replicas.all();
        tiered.retain(|(_, replica)| {
            let is_led = replica.watch_leadership().borrow().ready;
            is_led && self.reads.manifests.uses_bucket(replica)
        });
        let epoch_of = |group: &RaftGroupId| {
            Some(*self.replicas.get(*group)?.watch_leadership().borrow()).filter(|now| now.ready)
        };
        self.lock_led_partitions().retain(|group, led| {
            led.is_busy || epoch_of(group).is_some_and(|now| now.leader_epoch == led.leader_epoch)
        });
        for (group, replica) in tiered {
            if !self.lock_led_partitions().contains_key(&group) {
                let led = self.new_led_partition(&replica).await;
                self.lock_led_partitions().insert(group, led);
            }
            due.extend(self.prepare_pass_if_due(&replica));
            described.push((
                replica.log_config().topic_partition.topic_id,
                describe_partition(Some(self), &replica),
            ));
        }
        self.metrics.update_gauges(
            &self.image.load(),
            &described,
            self.reads.reader.cached_bytes(),
        );
        due
    }

    fn upload_wait_max(&self, is_backed_up: bool) -> Duration {
        let own_ms = if is_backed_up {
            self.settings.backup_after_ms
        } else {
            u64::MAX
        };
        Duration::from_millis(self.settings.upload_after_ms.min(own_ms))
    }

    async fn new_led_partition(&self, replica: &Replica) -> LedTierPartition {
        let age =
            upload_wait::estimate_record_age(replica, rules::uploaded_end_offset(replica)).await;
        let now = Instant::now();
        LedTierPartition {
            leader_epoch: replica.watch_leadership().borrow().leader_epoch,
            is_busy: false,
            // Records of unknown age are due.
            upload_wait: UploadWaitTracker::new(age.unwrap_or(
                self.upload_wait_max(self.reads.manifests.is_partition_backed_up(replica)),
            )),
            next_release: now,
            next_retention: now,
            next_cleaning: now + self.orphan_age().min(FIRST_CLEANING_MAX),
            pause: RetryBackoff::none(),
            failure: None,
            conflict: None,
        }
    }

    fn prepare_pass_if_due(&self, replica: &Arc<Replica>) -> Option<TierPass> {
        let (leadership, now) = (*replica.watch_leadership().borrow(), Instant::now());
        let (state, is_backed_up) = (
            replica.tier_state().unwrap_or_default(),
            self.reads.manifests.is_partition_backed_up(replica),
        );
        let mut all = self.lock_led_partitions();
        let led = all.get_mut(&replica.group_id())?;
        let uploads = rules::is_upload_enabled(replica, is_backed_up);
        if uploads {
            led.upload_wait.record_waiting(
                rules::uploaded_end_offset(replica),
                replica.high_watermark(),
                now,
            );
        } else {
            led.upload_wait = UploadWaitTracker::default();
        }
        if led.is_busy || !led.pause.is_over() || !leadership.ready {
            return None;
        }
        let waiting = rules::UploadBacklog::for_replica(replica, is_backed_up);
        let is_late = led.upload_wait.longest_wait(now) >= Some(self.upload_wait_max(is_backed_up));
        let work = DueTierWork {
            upload_until: waiting.upload_end_offset(self.settings.object_bytes, is_late),
            applies_retention: led.next_retention <= now
                && (rules::may_have_expired_records(replica, waiting.size_bytes, now_ms())
                    || rules::needs_hold_check(&*self.hold, replica)),
            deletes_orphans: led.next_cleaning <= now && replica.tier_state().is_some(),
            releases_objects: led.next_release <= now
                && state.is_closed
                && state.relies_on_bucket(),
            shrinks_backup: uploads
                && is_backed_up
                && !replica.log().is_damaged()
                && backup::is_mostly_compacted_away(&state, replica.log().size_bytes()),
        };
        led.is_busy = work != DueTierWork::default()
            || led.conflict.is_some()
            || self.failed_checks.needs_reupload_pass(replica)
            || rules::is_tier_state_outdated(replica, &self.image.load());
        led.failure.take_if(|_| !led.is_busy);
        led.is_busy.then(|| TierPass {
            replica: replica.clone(),
            leadership,
            work,
            is_retry: led.pause.has_failed,
            last_conflict: led.conflict.clone(),
        })
    }

    /// Returns the partition's next pass, if it has more to upload.
    fn complete_pass(
        &self,
        pass: TierPass,
        outcome: Result<bool, TierPassError>,
        bucket_pause: &mut RetryBackoff,
    ) -> Option<TierPass> {
        let (partition, now) = (pass.replica.log().name(), Instant::now());
        let mut all = self.lock_led_partitions();
        let led = all.get_mut(&pass.replica.group_id());
        let led = led.expect("a partition is kept while it is busy");
        assert!(led.is_busy, "{partition} has had two passes at once");
        led.is_busy = false;
        led.conflict = match &outcome {
            Err(TierPassError::Conflict(conflict)) => Some(conflict.clone()),
            _ => None,
        };
        let error = match outcome {
            Ok(has_uploaded) => {
                if led.failure.take().is_some() {
                    info!(%partition, "partition's tier works again");
                }
                (led.pause, *bucket_pause) = (RetryBackoff::none(), RetryBackoff::none());
                if pass.replica.log_config().tier.is_read_only() {
                    led.pause.until = now + self.check_interval() * CHECKS_PER_MANIFEST_READ;
                }
                if pass.work.applies_retention {
                    led.next_retention = now + self.retention_interval;
                }
                if pass.work.deletes_orphans {
                    led.next_cleaning = now + self.orphan_age();
                }
                if pass.work.releases_objects {
                    led.next_release = now + self.retention_interval;
                }
                drop(all);
                return has_uploaded.then(|| self.prepare_pass_if_due(&pass.replica))?;
            }
            Err(error) => error,
        };
        led.pause.record_failure();
        match &error {
            // The next leader takes over, or the next check here does.
            TierPassError::NotLeader(_) => {
                debug!(%partition, %error, "partition's tier postponed")
            }
            // The session logs why the broker is not registered.
            TierPassError::NotRegistered => led.failure = Some(error.to_string()),
            _ if led.failure.replace(error.to_string()).is_none() => {
                warn!(%partition, %error, "partition's tier fails, will retry")
            }
            _ => {}
        }
        // The passes that were running together count once.
        if error.is_bucket_wide() && bucket_pause.is_over() {
            bucket_pause.record_failure();
            all.values_mut()
                .filter(|led| led.is_busy)
                .for_each(|led| led.failure = Some(error.to_string()));
        }
        None
    }

    fn check_interval(&self) -> Duration {
        Duration::from_millis(self.settings.check_interval_ms)
    }

    fn orphan_age(&self) -> Duration {
        Duration::from_millis(self.bucket.config().orphan_age_ms)
    }

    fn lock_led_partitions(&self) -> MutexGuard<'_, HashMap<RaftGroupId, LedTierPartition>> {
        self.led_partitions.lock()
    }
}

impl RetryBackoff {
    fn none() -> RetryBackoff {
        RetryBackoff {
            until: Instant::now(),
            has_failed: false,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        }
    }

    fn is_over(&self) -> bool {
        self.until <= Instant::now()
    }

    fn record_failure(&mut self) {
        self.has_failed = true;
        self.until = Instant::now() + self.backoff.next_delay_with_jitter();
    }
}

/// Runs work that begins with a read of the manifest, for several replicas at once.
async fn for_each_replica<F: Future<Output = ()>>(
    mut due: Vec<(RaftGroupId, Arc<Replica>)>,
    work: impl Fn(Arc<Replica>) -> F,
) {
    // A failure may end the round, so a manifest that always fails must not always come first.
    due.shuffle(&mut rand::rng());
    // The first read goes alone, so that its failure can spare the bucket the others.
    if let Some((_, first)) = due.pop() {
        work(first).await;
    }
    stream::iter(due)
        .for_each_concurrent(PARALLEL_MAX, |(_, replica)| work(replica))
        .await;
}

/// For operators. `tier` is None if the broker has no bucket.
pub fn describe_partition(tier: Option<&TierWorker>, replica: &Replica) -> v1::TierPartition {
    let (failure, waiting) = match tier {
        Some(tier) => tier.failure_and_wait_time(replica),
        None => (
            Some("this broker has no bucket.url".to_owned()),
            Duration::ZERO,
        ),
    };
    let state = replica.tier_state().unwrap_or_default();
    let is_backed_up =
        tier.is_some_and(|tier| tier.reads.manifests.is_partition_backed_up(replica));
    let failure = failure.or_else(|| rules::operator_warning(replica, is_backed_up));
    let start = replica.log_start_offset();
    let leader_epoch = replica.watch_leadership().borrow().leader_epoch.0;
    v1::TierPartition {
        raft_group_id: replica.group_id().0,
        leader_epoch,
        log_start_offset: start.0,
        local_start_offset: replica.local_start_offset().0,
        bucket_end_offset: state.end_offset.max(start).0,
        high_watermark: replica.high_watermark().0,
        local_bytes: replica.log().size_bytes(),
        bucket_bytes: state.size_bytes,
        waiting_bytes: rules::UploadBacklog::for_replica(replica, is_backed_up).size_bytes,
        waiting_ms: waiting.as_millis().try_into().unwrap_or(u64::MAX),
        failure: failure.unwrap_or_default(),
        is_mounting: replica.is_mounting(),
        log_id: state.log_id,
        is_closed: state.is_closed,
        conflict: tier.and_then(|tier| tier.manifest_conflict(replica)),
    }
}
