//! Log maintenance for this broker's replicas: leaders apply retention, unless records are in the bucket (`tier`);
//! every replica forgets idle producers, seals segments, purges its Raft log and compacts on its own.
//!
//! Invariant: records are deleted only below the log start offset, or by compaction of committed entries that are
//! purged from the Raft log.

mod compact;
mod compaction_queue;
mod rules;

use std::collections::{HashSet, VecDeque};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_broker_replication::disk::blocking;
use chronik_storage::{SegmentState, ThreadPool};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

pub use self::compact::will_compact;
pub use self::compaction_queue::COMPACTIONS_MAX;
use chronik_broker_replication::metrics::BrokerMetrics;
use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::throttle::ReplicationThrottle;

use self::compaction_queue::{CompactionCandidate, CompactionQueue};
use super::deletion::{RetentionHold, delete_records_below, retention_target_unless_held};
use super::retention::SegmentExtent;

/// Replicas whose logs are maintained at the same time.
const PARALLEL_MAX: usize = 16;

/// Inputs of [`run_log_maintenance`].
pub struct LogMaintenanceOptions {
    pub replicas: ReplicaRegistry,
    /// Has `producer.id.expiration.ms` and the cleaner's rate.
    pub image: Arc<ArcSwap<ClusterImage>>,
    /// Groups whose logs need maintenance now.
    pub requests: mpsc::UnboundedReceiver<RaftGroupId>,
    /// How often all replicas are checked.
    pub check_interval: Duration,
    /// How often the replicas of compacted topics are checked besides.
    pub compaction_check_interval: Duration,
    pub hold: Arc<dyn RetentionHold>,
    pub compaction: CompactionLimits,
    /// Runs the compactions, and has a thread for each of `COMPACTIONS_MAX`.
    pub background: ThreadPool,
    pub metrics: BrokerMetrics,
    pub stop: CancellationToken,
}

/// Resource limits of all compactions together.
#[derive(Debug, Clone, Copy)]
pub struct CompactionLimits {
    /// Its `log.cleaner.io.max.bytes.per.second` can lower the rate.
    pub broker_id: BrokerId,
    /// Bytes read and written; `None` means no limit.
    pub bytes_per_second: Option<NonZeroU64>,
    /// Memory for keys.
    pub map_max_bytes: usize,
}

struct MaintenanceContext {
    replicas: ReplicaRegistry,
    image: Arc<ArcSwap<ClusterImage>>,
    hold: Arc<dyn RetentionHold>,
    limits: CompactionLimits,
    throttle: ReplicationThrottle,
    background: ThreadPool,
    metrics: BrokerMetrics,
    stop: CancellationToken,
}

/// Runs until the token is cancelled.
pub fn run_log_maintenance(options: LogMaintenanceOptions) -> BoxFuture<'static, ()> {
    Box::pin(maintain_until_stopped(options))
}

async fn maintain_until_stopped(options: LogMaintenanceOptions) {
    let LogMaintenanceOptions {
        replicas,
        image,
        mut requests,
        check_interval,
        compaction_check_interval,
        hold,
        compaction,
        background,
        metrics,
        stop,
    } = options;
    let shared = Arc::new(MaintenanceContext {
        replicas,
        image,
        hold,
        limits: compaction,
        throttle: ReplicationThrottle::with_own_rate(None),
        background,
        metrics,
        stop: stop.clone(),
    });
    let mut ticks = ticker(check_interval).await;
    let mut compaction_ticks = ticker(compaction_check_interval).await;
    let mut maintenance = MaintenanceTasks::default();
    let (mut queue, mut compactions) = (CompactionQueue::default(), JoinSet::new());
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            _ = ticks.tick() => {
                for (group, _) in shared.replicas.all() {
                    maintenance.add(group);
                }
                let late = count_late_transactions(&shared.replicas, now_ms());
                shared.metrics.late_transactions.set(late);
            }
            _ = compaction_ticks.tick() => {
                for (group, replica) in shared.replicas.all() {
                    if replica.log_config().compacts {
                        maintenance.add(group);
                    }
                }
            }
            group = requests.recv() => match group {
                Some(group) => maintenance.add(group),
                None => break,
            },
            Some(ended) = maintenance.running.join_next() => {
                if let Some(due) = maintenance.on_finished(unwrap_joined(ended)) {
                    queue.add(due);
                }
            }
            Some(ended) = compactions.join_next() => queue.finish(unwrap_joined(ended)),
        }
        maintenance.start_waiting_groups(&shared);
        while let Some(group) = queue.start_next() {
            let shared = shared.clone();
            compactions.spawn(async move {
                if let Some(replica) = shared.replicas.get(group) {
                    compact::compact_if_due(&shared, &replica).await;
                }
                group
            });
        }
    }
    maintenance.running.shutdown().await;
    compactions.shutdown().await;
}

/// These tasks are not aborted while they are awaited, so one without a result has panicked.
fn unwrap_joined<T>(ended: Result<T, JoinError>) -> T {
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

async fn ticker(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Skip the first tick, which is immediate: no replica is open yet.
    ticks.tick().await;
    ticks
}

/// How many partitions led here have a transaction that should have ended.
fn count_late_transactions(replicas: &ReplicaRegistry, now_ms: i64) -> i64 {
    let is_late = |replica: &Replica| {
        replica.watch_leadership().borrow().is_leader && replica.has_late_transaction(now_ms)
    };
    let replicas = replicas.all().into_iter();
    let late = replicas.filter(|(_, replica)| is_late(replica)).count();
    i64::try_from(late).unwrap_or(i64::MAX)
}

/// Groups whose maintenance waits or runs.
#[derive(Default)]
struct MaintenanceTasks {
    waiting: VecDeque<RaftGroupId>,
    queued: HashSet<RaftGroupId>,
    busy: HashSet<RaftGroupId>,
    running: JoinSet<(RaftGroupId, Option<CompactionCandidate>)>,
}

impl MaintenanceTasks {
    fn add(&mut self, group: RaftGroupId) {
        if self.queued.insert(group) {
            self.waiting.push_back(group);
        }
    }

    fn on_finished(
        &mut self,
        (group, due): (RaftGroupId, Option<CompactionCandidate>),
    ) -> Option<CompactionCandidate> {
        self.busy.remove(&group);
        due
    }

    /// Starts the maintenance of waiting groups. A group whose previous task still runs keeps waiting.
    fn start_waiting_groups(&mut self, shared: &Arc<MaintenanceContext>) {
        let mut later = Vec::new();
        while self.running.len() < PARALLEL_MAX
            && let Some(group) = self.waiting.pop_front()
        {
            if self.busy.contains(&group) {
                later.push(group);
                continue;
            }
            self.queued.remove(&group);
            if let Some(replica) = shared.replicas.get(group) {
                self.busy.insert(group);
                let shared = shared.clone();
                self.running
                    .spawn(async move { (group, maintain_replica(&shared, &replica).await) });
            }
        }
        self.waiting.extend(later);
    }
}

/// Does the maintenance that is due for one replica. Returns its log if that needs compaction.
async fn maintain_replica(
    shared: &MaintenanceContext,
    replica: &Arc<Replica>,
) -> Option<CompactionCandidate> {
    replica.clear_maintenance_request();
    replica.expire_producers(&shared.image.load().resource_configs, now_ms());
    let config = replica.log_config();
    let log = replica.log();
    config.apply_segment_limits(log);
    let segments = log.segments();
    let frees_space = rules::is_roll_due_on_full_disk(&segments, &config) && log.is_disk_full();
    if frees_space || rules::is_roll_due(&segments, &config, now_ms()) {
        let rolling = log.clone();
        match blocking::spawn(move || rolling.roll()).await {
            Ok(Ok(())) | Err(_) => {}
            Ok(Err(error)) => {
                let partition = replica.log().name();
                warn!(%partition, %error, "replica log segment cannot be sealed, will retry");
            }
        }
    }
    apply_retention(shared, replica).await;
    let purged = match rules::required_purge_index(&log.segments(), log.log_start_offset()) {
        Some(index) => replica.purge(index).await,
        None => replica.purge_for_new_replica().await,
    };
    if let Err(error) = purged {
        let partition = replica.log().name();
        debug!(%partition, %error, "replica log not purged, will retry");
    }
    (config.compacts && compact::due_compaction(replica, &config).is_some()).then(|| {
        let segments = log.segments().into_iter();
        let sealed = segments.filter(|segment| segment.state == SegmentState::Sealed);
        CompactionCandidate {
            group: log.group_id(),
            topic: config.topic_partition.topic_id,
            size_bytes: sealed.map(|segment| segment.size_bytes).sum(),
        }
    })
}

/// Applies retention by time and size if this replica leads. It need not have committed in its term, since that may
/// take the room which retention frees on a follower.
async fn apply_retention(shared: &MaintenanceContext, replica: &Arc<Replica>) {
    let leadership = *replica.watch_leadership().borrow();
    // Until a leader is ready, it may not have applied the entry that makes its log rely on the bucket.
    let may_lack_tier_state = !leadership.ready && replica.log_config().tier.may_have_objects();
    if !leadership.is_leader
        || may_lack_tier_state
        || replica
            .tier_state()
            .is_some_and(|tier| tier.relies_on_bucket())
    {
        return;
    }
    let segments: Vec<SegmentExtent> = replica
        .log()
        .segments()
        .iter()
        .map(SegmentExtent::from)
        .collect();
    let target = retention_target_unless_held(replica, segments, &*shared.hold);
    if let Some(target) = target.max(replica.uncommitted_log_start()) {
        delete_records_below(replica, target, &shared.metrics.retention_runs).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use chronik_broker_replication::replica::LogConfig;
    use chronik_broker_testing::batches::transactional;
    use chronik_broker_testing::cluster::Cluster;
    use chronik_storage::producer_state::{CoordinatorConfirmation, NO_MARKER};
    use chronik_types::offset::Offset;

    use super::*;

    /// Retention offers each log to the hold before it deletes anything.
    #[derive(Default)]
    struct RecordingHold {
        was_offered: AtomicBool,
    }

    impl RetentionHold for RecordingHold {
        fn wants_check(&self, _: &Replica, _: u64) -> bool {
            false
        }

        fn try_hold(
            &self,
            _: &Arc<Replica>,
            _: &LogConfig,
            _: Vec<SegmentExtent>,
            _: Option<Offset>,
        ) -> bool {
            self.was_offered.store(true, Ordering::Relaxed);
            true
        }
    }

    async fn applies_retention(replica: &Arc<Replica>) -> bool {
        let hold = Arc::new(RecordingHold::default());
        let shared = MaintenanceContext {
            replicas: ReplicaRegistry::default(),
            image: Arc::new(ArcSwap::from_pointee(ClusterImage::default())),
            hold: hold.clone(),
            limits: CompactionLimits {
                broker_id: replica.replica_id().broker_id,
                bytes_per_second: None,
                map_max_bytes: 0,
            },
            throttle: ReplicationThrottle::with_own_rate(None),
            background: ThreadPool::new("compaction", 1, None).unwrap(),
            metrics: BrokerMetrics::default(),
            stop: CancellationToken::new(),
        };
        apply_retention(&shared, replica).await;
        hold.was_offered.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn a_leader_that_is_not_ready_applies_retention_unless_its_topic_is_tiered() {
        let mut cluster = Cluster::start(3, 2).await;
        cluster.wait_for_followers(0).await;
        let replica = cluster.replica(1).clone();
        assert!(!applies_retention(&replica).await, "it follows");
        let delayed = cluster.router.append_responses().write_owned().await;
        let before_first_commit = async {
            cluster.wait_for_leadership(1, |it| it.is_leader).await;
            assert!(!replica.watch_leadership().borrow().ready);
            assert!(applies_retention(&replica).await, "it has no tier");
            cluster
                .state
                .send_modify(|it| it.log.tier.is_enabled = true);
            assert!(
                !applies_retention(&replica).await,
                "it may rely on the bucket"
            );
            drop(delayed);
        };
        tokio::join!(cluster.elect(1), before_first_commit);
        assert!(applies_retention(&replica).await, "it has uploaded nothing");
        cluster.stop_all().await;
    }

    #[tokio::test]
    async fn a_transaction_that_stays_open_is_counted_where_its_partition_is_led() {
        let mut cluster = Cluster::start(3, 3).await;
        let leader = cluster.replica(0).clone();
        let epoch = leader.watch_leadership().borrow().leader_epoch;
        let confirmation = Some(CoordinatorConfirmation::SinceMarker(NO_MARKER));
        let records = transactional(7, 0, 0, 1).into();
        let written = leader.append_transactional(epoch, records, confirmation);
        written.await.unwrap();
        cluster.wait_for_watermark(1, 1).await;
        let late = |n: usize, minutes: i64| {
            let replicas = ReplicaRegistry::default();
            let replica = cluster.replica(n).clone();
            replicas.insert(replica.group_id(), replica);
            count_late_transactions(&replicas, now_ms() + minutes * 60_000)
        };
        assert_eq!((late(0, 10), late(0, 30), late(1, 30)), (0, 1, 0));
        cluster.stop_all().await;
    }
}
