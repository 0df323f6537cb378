//! Retention that waits for the groups in a topic's `retention.hold.groups`, up to `retention.hold.bytes`. It takes
//! such a log over from log maintenance or the tier: `progress` queries the coordinators, `rule` decides, and `reports`
//! keeps the outcome for health and metrics.
//!
//! Invariant: below the limit, a record is deleted only if every group is known to have read it. Each check is a task
//! of its own, so a coordinator delays only the partitions that wait for its groups.

mod config;
mod progress;
mod reports;
mod rule;

#[cfg(test)]
mod races_test;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_broker_core::controller_client::BrokerControllerClient;
use chronik_broker_core::maintenance::deletion::{RetentionHold, delete_records_below};
use chronik_broker_core::maintenance::retention::{RetentionLimits, SegmentExtent};
use chronik_broker_replication::replica::{LogConfig, Replica};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_client::ClusterView;
use chronik_proto::v1;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::config::{HoldConfig, is_retention_current};
use crate::progress::{GroupOffsetLookups, GroupReadProgress};
use crate::reports::{HoldReport, HoldReports, HoldTotals, register_metrics};
use crate::rule::{LogUnderHold, is_near_limit};

/// How often the memory of old lookups and reports is freed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

/// What the holds need of the broker.
pub struct HoldOptions<'a> {
    pub broker_id: BrokerId,
    pub replicas: &'a ReplicaRegistry,
    pub image: Arc<ArcSwap<ClusterImage>>,
    pub client: &'a BrokerControllerClient,
    /// The counter that retention without a hold uses too.
    pub retention_runs: Counter,
}

/// One per broker.
pub struct RetentionHolds {
    broker_id: BrokerId,
    /// The replicas get their configs from it, so it is never older than they are.
    view: watch::Receiver<ClusterView>,
    lookups: GroupOffsetLookups,
    reports: Arc<HoldReports>,
    queue: Mutex<HoldCheckQueue>,
    queued: Notify,
    retention_runs: Counter,
    unread_deleted: Counter,
}

/// Has at most one check for each partition.
#[derive(Default)]
struct HoldCheckQueue {
    waiting: Vec<HoldCheck>,
    /// The partitions whose check waits or runs.
    busy: HashSet<RaftGroupId>,
}

struct HoldCheck {
    replica: Arc<Replica>,
    leadership: PartitionLeadership,
    hold: HoldConfig,
    segments: Vec<SegmentExtent>,
}

impl RetentionHolds {
    /// Registers the metrics.
    pub fn new(options: HoldOptions<'_>, registry: &mut Registry) -> Arc<Self> {
        let (view, cluster) = (options.client.view(), options.client.cluster());
        let reports = Arc::new(HoldReports::new(options.replicas.downgrade(), view.clone()));
        let scraped = reports.clone();
        Arc::new(Self {
            broker_id: options.broker_id,
            view,
            lookups: GroupOffsetLookups::new(options.image, cluster),
            reports,
            queue: Mutex::default(),
            queued: Notify::new(),
            retention_runs: options.retention_runs,
            unread_deleted: register_metrics(registry, move || scraped.totals()),
        })
    }

    /// Registers the metrics without a broker, for the manual.
    pub fn register_metric_examples(registry: &mut Registry) {
        register_metrics(registry, HoldTotals::default);
    }

    pub fn findings(&self) -> Vec<v1::FeatureFinding> {
        self.reports.findings()
    }

    /// Runs the checks until the token is cancelled.
    pub fn into_task(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut running, mut ticks) = (JoinSet::new(), interval(CLEANUP_INTERVAL));
            loop {
                tokio::select! {
                    () = stop.cancelled() => break,
                    () = self.queued.notified() => {
                        for check in std::mem::take(&mut self.queue.lock().waiting) {
                            let holds = self.clone();
                            running.spawn(async move {
                                let group = check.replica.group_id();
                                holds.reports.set(group, holds.run_check(check).await);
                                group
                            });
                        }
                    }
                    Some(ended) = running.join_next() => {
                        // These tasks are never aborted, so an error is a panic.
                        let group = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                        self.queue.lock().busy.remove(&group);
                    }
                    _ = ticks.tick() => {
                        self.lookups.clear();
                        self.reports.remove_outdated();
                    }
                }
            }
            running.shutdown().await;
            self.queue.lock().waiting.clear();
        })
    }

    /// `None` if the leadership or the configs have changed while the coordinators were queried.
    async fn run_check(&self, check: HoldCheck) -> Option<HoldReport> {
        let HoldCheck {
            replica,
            leadership,
            hold,
            segments,
        } = check;
        let offsets = join_all(
            hold.groups
                .iter()
                .map(|group| self.lookups.look_up_offsets(group)),
        )
        .await;
        let (config, image) = (replica.log_config(), self.image());
        let now = (*replica.watch_leadership().borrow(), &*image, &config);
        if !is_check_still_current((leadership, &hold), now, self.broker_id) {
            return None;
        }
        let (start, end) = (replica.log_start_offset(), replica.high_watermark());
        let progress = offsets
            .iter()
            .map(|one| one.progress(config.topic_partition, end));
        let groups: Vec<(&String, GroupReadProgress)> = hold.groups.iter().zip(progress).collect();
        let slowest = groups.iter().min_by_key(|one| one.1.first_unread(start));
        let (slowest_group, progress) = slowest.map(|one| (one.0.clone(), one.1))?;
        let unread = progress.first_unread(start);
        let target = RetentionLimits::for_whole_log(&config).new_start_offset(
            &segments,
            now_ms(),
            start,
            end,
        );
        let decision = LogUnderHold::new(&segments, start, target).decide(unread, hold.limit_bytes);
        if decision.log_start > start {
            // Before the deletion, whose outcome may stay unknown.
            warn_of_unread_deletions(&replica, &groups, start, decision.log_start);
            // The records below an earlier proposal are counted already.
            let proposed = replica.engine().proposed_log_start();
            let unread = unread.max(proposed.unwrap_or_default());
            let is_deleted =
                delete_records_below(&replica, decision.log_start, &self.retention_runs).await;
            if is_deleted && decision.log_start > unread {
                self.unread_deleted
                    .inc_by(decision.log_start.0.abs_diff(unread.0));
            }
        }
        Some(HoldReport {
            leadership,
            hold,
            partition: config.topic_partition.partition,
            decision,
            slowest_group,
            progress,
        })
    }

    fn image(&self) -> Arc<ClusterImage> {
        self.view.borrow().image.clone()
    }
}

impl RetentionHold for RetentionHolds {
    fn wants_check(&self, replica: &Replica, size_bytes: u64) -> bool {
        HoldConfig::for_log(&self.image(), &replica.log_config()).is_some_and(|hold| {
            is_near_limit(size_bytes, hold.limit_bytes) || self.reports.contains(replica.group_id())
        })
    }

    fn try_hold(
        &self,
        replica: &Arc<Replica>,
        config: &LogConfig,
        segments: Vec<SegmentExtent>,
        target: Option<Offset>,
    ) -> bool {
        let (image, group) = (self.image(), replica.group_id());
        let Some(hold) = HoldConfig::for_log(&image, config) else {
            return target.is_some() && !is_retention_current(&image, config, self.broker_id);
        };
        let log = LogUnderHold::new(&segments, replica.log_start_offset(), target);
        if !log.needs_group_offsets(hold.limit_bytes) {
            self.reports.set(group, None);
            return true;
        }
        let leadership = *replica.watch_leadership().borrow();
        let mut queue = self.queue.lock();
        if leadership.is_leader && queue.busy.insert(group) {
            queue.waiting.push(HoldCheck {
                replica: replica.clone(),
                leadership,
                hold,
                segments,
            });
            self.queued.notify_one();
        }
        true
    }
}

/// Whether the leadership and the hold that a check began with still apply, and the log has the image's retention.
fn is_check_still_current(
    (leadership, hold): (PartitionLeadership, &HoldConfig),
    (leadership_now, image, config): (PartitionLeadership, &ClusterImage, &LogConfig),
    broker_id: BrokerId,
) -> bool {
    leadership_now == leadership
        && HoldConfig::for_log(image, config).as_ref() == Some(hold)
        && is_retention_current(image, config, broker_id)
}

/// Logs what each group loses if the log start rises from `start` to `end`.
fn warn_of_unread_deletions(
    replica: &Replica,
    groups: &[(&String, GroupReadProgress)],
    start: Offset,
    end: Offset,
) {
    for (consumer_group, progress) in groups {
        let unread = progress.first_unread(start);
        if unread < end {
            warn!(
                partition = %replica.log().name(),
                consumer_group,
                first_offset = unread.0,
                last_offset = end.0 - 1,
                %progress,
                "partition is above retention.hold.bytes: deleting records that a group has not read"
            );
        }
    }
}
