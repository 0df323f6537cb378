//! The broker's metrics: names, help texts and handles.
//!
//! Invariant: every metric registered here is updated by the code that holds its handle.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};

pub const REPLICAS: &str = "chronik_broker_replicas";
pub const REPLICAS_OPEN: &str = "chronik_broker_replicas_open";
pub const REPLICAS_FAILED: &str = "chronik_broker_replicas_failed";
pub const PARTITIONS_LED: &str = "chronik_broker_partitions_led";
pub const REPLICAS_MISSING: &str = "chronik_broker_replicas_missing";
pub const LEADERS_ELECTED: &str = "chronik_broker_leaders_elected";
pub const CAMPAIGNS: &str = "chronik_broker_campaigns";
pub const ELECTION_SECONDS: &str = "chronik_broker_election_seconds";
pub const REPLICATION_SECONDS: &str = "chronik_broker_replication_seconds";
pub const REPORTS: &str = "chronik_broker_partition_reports";
pub const DISK_STUCK: &str = "chronik_broker_disk_stuck";
pub const DISK_FREE_BYTES: &str = "chronik_broker_disk_free_bytes";
pub const DISK_RESERVED_BYTES: &str = "chronik_broker_disk_reserved_bytes";
pub const REPLICAS_INCOMPLETE: &str = "chronik_broker_replicas_incomplete";
pub const PEERS_CONNECTED: &str = "chronik_broker_peers_connected";
pub const COPIED_BYTES: &str = "chronik_broker_copied_bytes";
pub const COPIED_BYTES_SERVED: &str = "chronik_broker_copied_bytes_served";
pub const COPIES_INSTALLED: &str = "chronik_broker_copies_installed";
pub const COPIES_FAILED: &str = "chronik_broker_copies_failed";
pub const LOGS_DAMAGED: &str = "chronik_broker_logs_damaged";
pub const LOGS_KEPT: &str = "chronik_broker_logs_kept";
pub const REBUILDS: &str = "chronik_broker_rebuilds";
pub const REBUILDS_FAILED: &str = "chronik_broker_rebuilds_failed";
pub const RETENTION_RUNS: &str = "chronik_broker_retention_runs";
pub const COMPACTIONS: &str = "chronik_broker_compactions";
pub const SHARE_RECORDS_GIVEN_UP: &str = "chronik_broker_share_records_given_up";
pub const LATE_TRANSACTIONS: &str = "chronik_broker_late_transactions";
pub const REGISTERED: &str = "chronik_broker_registered";
pub const IMAGE_REVISION: &str = "chronik_broker_image_revision";

/// Cheap to clone; clones update the same metrics. Their help texts are in `register`.
#[derive(Debug, Clone)]
pub struct BrokerMetrics {
    pub replicas: Gauge,
    /// Replicas whose Raft instance is open, as of the last pass of `resting`.
    pub replicas_open: Gauge,
    /// Replicas whose Raft instance failed and waits to be reopened, as of the same pass.
    pub replicas_failed: Gauge,
    pub logs_kept: Gauge,
    pub replicas_missing: Gauge,
    pub partitions_led: Gauge,
    pub leaders_elected: Counter,
    pub campaigns: Counter,
    /// From the decision to campaign to the won election.
    pub election_seconds: Histogram,
    /// From passing entries to a follower's link, including the wait for the link's budget, to the answer that they are
    /// on the follower's disk.
    pub replication_seconds: Histogram,
    pub reports: Counter,
    /// 1 while the disk is stuck, else 0.
    pub disk_stuck: Gauge,
    pub disk_free_bytes: Gauge,
    pub disk_reserved_bytes: Gauge,
    pub replicas_incomplete: Gauge,
    pub peers_connected: Gauge,
    pub copied_bytes: Counter,
    pub copied_bytes_served: Counter,
    pub copies_installed: Counter,
    pub copies_failed: Counter,
    pub logs_damaged: Gauge,
    pub rebuilds: Counter,
    pub rebuilds_failed: Counter,
    pub retention_runs: Counter,
    pub compactions: Counter,
    /// Records that a share group will not get again although it never accepted or rejected them.
    pub share_records_given_up: Counter,
    /// Partitions led here with a transaction that should have ended, as of the last pass of `log_life`.
    pub late_transactions: Gauge,
    pub registered: Gauge,
    pub image_revision: Gauge,
}

impl BrokerMetrics {
    /// Creates the metrics and registers them.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            disk_stuck: add_to(
                registry,
                DISK_STUCK,
                "1 while the disk is stuck and other brokers take over the partitions led here",
            ),
            disk_free_bytes: add_to(
                registry,
                DISK_FREE_BYTES,
                "Free space on the disk of the data folder, including the reserve",
            ),
            disk_reserved_bytes: add_to(
                registry,
                DISK_RESERVED_BYTES,
                "Free space below which the disk counts as full",
            ),
            replicas_incomplete: add_to(
                registry,
                REPLICAS_INCOMPLETE,
                "Replicas that may have lost confirmed entries and are not refilled yet",
            ),
            replicas: add_to(registry, REPLICAS, "Replicas that run on this broker"),
            logs_kept: add_to(
                registry,
                LOGS_KEPT,
                "Logs that are kept on disk although no partition uses them",
            ),
            replicas_missing: add_to(
                registry,
                REPLICAS_MISSING,
                "Replicas that are assigned to this broker but do not run",
            ),
            replicas_open: add_to(
                registry,
                REPLICAS_OPEN,
                "Replicas whose Raft instance is open; the others are at rest",
            ),
            replicas_failed: add_to(
                registry,
                REPLICAS_FAILED,
                "Replicas whose Raft instance failed and waits to be reopened",
            ),
            partitions_led: add_to(
                registry,
                PARTITIONS_LED,
                "Partitions that this broker leads",
            ),
            logs_damaged: add_to(
                registry,
                LOGS_DAMAGED,
                "Logs with missing, unreadable or corrupt files",
            ),
            peers_connected: add_to(
                registry,
                PEERS_CONNECTED,
                "Brokers that this broker is connected to",
            ),
            late_transactions: add_to(
                registry,
                LATE_TRANSACTIONS,
                "Partitions led by this broker with a transaction open for 20 minutes without new records",
            ),
            registered: add_to(
                registry,
                REGISTERED,
                "1 while the broker has a session with the controllers",
            ),
            image_revision: add_to(
                registry,
                IMAGE_REVISION,
                "Revision of the cluster image in use",
            ),
            leaders_elected: add_to(registry, LEADERS_ELECTED, "Elections that this broker won"),
            campaigns: add_to(registry, CAMPAIGNS, "Elections that this broker started"),
            reports: add_to(
                registry,
                REPORTS,
                "Partition reports sent to the controllers",
            ),
            copied_bytes: add_to(
                registry,
                COPIED_BYTES,
                "Bytes of segment files copied from other brokers",
            ),
            copied_bytes_served: add_to(
                registry,
                COPIED_BYTES_SERVED,
                "Bytes of segment files sent to other brokers",
            ),
            copies_installed: add_to(
                registry,
                COPIES_INSTALLED,
                "Logs that were replaced by a copy of their leader's log",
            ),
            copies_failed: add_to(registry, COPIES_FAILED, "Copies of logs that failed"),
            rebuilds: add_to(
                registry,
                REBUILDS,
                "Logs whose damaged files were replaced from another replica",
            ),
            rebuilds_failed: add_to(
                registry,
                REBUILDS_FAILED,
                "Rebuilds of damaged logs that failed and will be retried",
            ),
            retention_runs: add_to(
                registry,
                RETENTION_RUNS,
                "How often retention raised a log start offset",
            ),
            compactions: add_to(registry, COMPACTIONS, "Completed compactions of logs"),
            share_records_given_up: add_to(
                registry,
                SHARE_RECORDS_GIVEN_UP,
                "Records that share groups gave up after their last delivery",
            ),
            election_seconds: seconds_histogram(),
            replication_seconds: replication_histogram(),
        };
        registry.register(
            ELECTION_SECONDS,
            "Time from the decision to campaign to the won election",
            metrics.election_seconds.clone(),
        );
        registry.register(
            REPLICATION_SECONDS,
            "Time from passing entries to a follower's link to the answer that they are on the follower's disk",
            metrics.replication_seconds.clone(),
        );
        metrics
    }
}

fn add_to<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

/// Buckets from 1 ms to 16 s.
pub fn seconds_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 15))
}

/// Buckets from 1 ms to 20 s, finer up to 0.2 s.
fn replication_histogram() -> Histogram {
    let fine = (1..=20).map(|step| f64::from(step) / 100.0);
    let bounds = [0.001, 0.002, 0.005].into_iter().chain(fine);
    Histogram::new(bounds.chain([0.3, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_shown_under_its_name() {
        let mut registry = Registry::default();
        let metrics = BrokerMetrics::register(&mut registry);
        metrics.replicas.set(3);
        metrics.election_seconds.observe(0.01);
        metrics.replication_seconds.observe(0.01);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for name in [
            REPLICAS,
            REPLICAS_OPEN,
            REPLICAS_FAILED,
            REPLICAS_MISSING,
            PARTITIONS_LED,
            LEADERS_ELECTED,
            CAMPAIGNS,
            ELECTION_SECONDS,
            REPLICATION_SECONDS,
            REPORTS,
            DISK_STUCK,
            PEERS_CONNECTED,
            COPIED_BYTES,
            COPIED_BYTES_SERVED,
            COPIES_INSTALLED,
            COPIES_FAILED,
            LOGS_DAMAGED,
            REBUILDS,
            REBUILDS_FAILED,
            RETENTION_RUNS,
            COMPACTIONS,
            SHARE_RECORDS_GIVEN_UP,
            LATE_TRANSACTIONS,
            REGISTERED,
            IMAGE_REVISION,
        ] {
            assert!(text.contains(name), "{name}");
        }
        assert!(text.contains("chronik_broker_replicas 3"));
    }
}
