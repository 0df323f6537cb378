//! What the last check has found in each held partition, for the cluster's health and the metrics.
//!
//! Invariant: a report counts until the next check, unless its leadership ends or the hold is lifted. So a change of
//! the limit cannot make the cluster look healthy before it is known to be.

use std::collections::HashMap;

use chronik_broker_replication::replicas::WeakReplicaRegistry;
use chronik_client::ClusterView;
use chronik_proto::v1::{self, feature_finding::Kind};
use chronik_telemetry::metrics::on_scrape;
use chronik_types::id::{PartitionIndex, RaftGroupId};
use chronik_types::leadership::PartitionLeadership;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::config::HoldConfig;
use crate::progress::GroupReadProgress;
use crate::rule::{HoldDecision, HoldPressure};

/// One per broker.
pub struct HoldReports {
    replicas: WeakReplicaRegistry,
    view: watch::Receiver<ClusterView>,
    all: Mutex<HashMap<RaftGroupId, HoldReport>>,
}

pub struct HoldReport {
    pub leadership: PartitionLeadership,
    pub hold: HoldConfig,
    pub partition: PartitionIndex,
    pub decision: HoldDecision,
    pub slowest_group: String,
    pub progress: GroupReadProgress,
}

/// The sums over the partitions that this broker leads.
#[derive(Default)]
pub struct HoldTotals {
    held_bytes: u64,
    near_limit_count: u64,
}

/// Returns the counter of the records that were deleted although a group may not have read them.
pub fn register_metrics(
    registry: &mut Registry,
    totals: impl Fn() -> HoldTotals + Send + Sync + 'static,
) -> Counter {
    on_scrape(registry, move |scrape| {
        let totals = totals();
        scrape.gauge(
            "chronik_broker_retention_held_bytes",
            "Bytes that retention keeps only for retention.hold.groups, in the partitions that this broker leads",
            totals.held_bytes,
        )?;
        scrape.gauge(
            "chronik_broker_retention_holds_near_limit",
            "Partitions led here that a group keeps at 80% of retention.hold.bytes or more",
            totals.near_limit_count,
        )
    });
    let unread_deleted = Counter::default();
    registry.register(
        "chronik_broker_retention_hold_records_given_up",
        "Offsets that retention has deleted above retention.hold.bytes, although a group may not have read them",
        unread_deleted.clone(),
    );
    unread_deleted
}

impl HoldReports {
    pub fn new(replicas: WeakReplicaRegistry, view: watch::Receiver<ClusterView>) -> Self {
        Self {
            replicas,
            view,
            all: Mutex::default(),
        }
    }

    /// A report without held bytes and without pressure removes the last one.
    pub fn set(&self, group: RaftGroupId, report: Option<HoldReport>) {
        let is_relevant =
            |one: &HoldReport| one.decision.held_bytes > 0 || one.decision.pressure.is_some();
        match report.filter(is_relevant) {
            Some(report) => self.all.lock().insert(group, report),
            None => self.all.lock().remove(&group),
        };
    }

    pub fn contains(&self, group: RaftGroupId) -> bool {
        self.all.lock().contains_key(&group)
    }

    pub fn findings(&self) -> Vec<v1::FeatureFinding> {
        self.lock_and_prune()
            .values()
            .filter_map(to_finding)
            .collect()
    }

    pub fn totals(&self) -> HoldTotals {
        let mut totals = HoldTotals::default();
        for HoldReport { decision, .. } in self.lock_and_prune().values() {
            totals.held_bytes += decision.held_bytes;
            totals.near_limit_count += u64::from(decision.pressure.is_some());
        }
        totals
    }

    pub fn remove_outdated(&self) {
        drop(self.lock_and_prune());
    }

    fn lock_and_prune(&self) -> MutexGuard<'_, HashMap<RaftGroupId, HoldReport>> {
        let image = self.view.borrow().image.clone();
        let mut all = self.all.lock();
        all.retain(|group, report| {
            self.replicas.get(*group).is_some_and(|replica| {
                *replica.watch_leadership().borrow() == report.leadership
                    && HoldConfig::for_log(&image, &replica.log_config()).is_some()
            })
        });
        all
    }
}

fn to_finding(report: &HoldReport) -> Option<v1::FeatureFinding> {
    let kind = match report.decision.pressure? {
        HoldPressure::NearLimit => Kind::RetentionHoldNearLimit,
        HoldPressure::Exceeded => Kind::RetentionHoldExceeded,
    };
    let HoldDecision {
        unread_bytes,
        held_bytes,
        ..
    } = report.decision;
    let (progress, limit_bytes) = (report.progress, report.hold.limit_bytes);
    Some(v1::FeatureFinding {
        kind: kind.into(),
        topic: report.hold.topic.clone(),
        partition: report.partition.0,
        group: report.slowest_group.clone(),
        detail: format!(
            "{progress}; {unread_bytes} bytes unread, {held_bytes} of {limit_bytes} held"
        ),
    })
}
