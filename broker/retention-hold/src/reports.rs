//! What the last check has found in each held partition, for the cluster's health and the metrics.
//!
//! Invariant: a report counts until the next check, unless its leadership ends or the hold is lifted. So a change of the
//! limit cannot make the cluster look healthy before it is known to be.

use std::collections::HashMap;

use chronik_broker_replication::replicas::WeakReplicas;
use chronik_client::ClusterView;
use chronik_proto::v1::{self, feature_finding::Kind};
use chronik_telemetry::metrics::on_scrape;
use chronik_types::id::{PartitionIndex, RaftGroupId};
use chronik_types::leadership::Leadership;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::config::Hold;
use crate::progress::Progress;
use crate::rule::{Decision, Pressure};

/// One per broker.
pub struct Reports {
    replicas: WeakReplicas,
    view: watch::Receiver<ClusterView>,
    all: Mutex<HashMap<RaftGroupId, Report>>,
}

pub struct Report {
    pub leadership: Leadership,
    pub hold: Hold,
    pub partition: PartitionIndex,
    pub decision: Decision,
    pub slowest_group: String,
    pub progress: Progress,
}

/// Over the partitions that this broker leads.
#[derive(Default)]
pub struct Totals {
    held_bytes: u64,
    near_limit_count: u64,
}

/// Returns the counter of the records that were given up.
pub fn register_metrics(
    registry: &mut Registry,
    totals: impl Fn() -> Totals + Send + Sync + 'static,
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
    let given_up = Counter::default();
    registry.register(
        "chronik_broker_retention_hold_records_given_up",
        "Offsets that retention has deleted above retention.hold.bytes, although a group may not have read them",
        given_up.clone(),
    );
    given_up
}

impl Reports {
    pub fn new(replicas: WeakReplicas, view: watch::Receiver<ClusterView>) -> Self {
        Self {
            replicas,
            view,
            all: Mutex::default(),
        }
    }

    /// A report that has nothing to say removes the last one.
    pub fn set(&self, group: RaftGroupId, report: Option<Report>) {
        let says_something =
            |one: &Report| one.decision.held_bytes > 0 || one.decision.pressure.is_some();
        match report.filter(says_something) {
            Some(report) => self.all.lock().insert(group, report),
            None => self.all.lock().remove(&group),
        };
    }

    pub fn has(&self, group: RaftGroupId) -> bool {
        self.all.lock().contains_key(&group)
    }

    pub fn findings(&self) -> Vec<v1::FeatureFinding> {
        self.current().values().filter_map(finding).collect()
    }

    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for Report { decision, .. } in self.current().values() {
            totals.held_bytes += decision.held_bytes;
            totals.near_limit_count += u64::from(decision.pressure.is_some());
        }
        totals
    }

    pub fn forget_old(&self) {
        drop(self.current());
    }

    fn current(&self) -> MutexGuard<'_, HashMap<RaftGroupId, Report>> {
        let image = self.view.borrow().image.clone();
        let mut all = self.all.lock();
        all.retain(|group, report| {
            self.replicas.get(*group).is_some_and(|replica| {
                *replica.leadership().borrow() == report.leadership
                    && Hold::of(&image, &replica.log_config()).is_some()
            })
        });
        all
    }
}

fn finding(report: &Report) -> Option<v1::FeatureFinding> {
    let kind = match report.decision.pressure? {
        Pressure::NearLimit => Kind::RetentionHoldNearLimit,
        Pressure::Exceeded => Kind::RetentionHoldExceeded,
    };
    let (size_bytes, limit_bytes) = (report.decision.size_bytes, report.hold.limit_bytes);
    Some(v1::FeatureFinding {
        kind: kind.into(),
        topic: report.hold.topic.clone(),
        partition: report.partition.0,
        group: report.slowest_group.clone(),
        detail: format!("{}; {size_bytes} of {limit_bytes} bytes", report.progress),
    })
}
