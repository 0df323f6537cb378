//! The broker's metrics: names, help texts and handles.
//!
//! Invariant: every metric registered here is updated by the code that holds its handle.

pub mod disks;
mod scrub;
mod traffic;
mod writes;

use std::sync::Arc;

use chronik_storage::Storage;
use chronik_telemetry::metrics::RaftMetrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

pub use scrub::ScrubMetrics;
pub use traffic::{TopicTraffic, TrafficCounters, TrafficTotals};
pub use writes::WriteMetrics;

pub const PREFIX: &str = "chronik_broker";
pub const REPLICAS: &str = "chronik_broker_replicas";
pub const PARTITIONS_LED: &str = "chronik_broker_partitions_led";
pub const REPLICAS_MISSING: &str = "chronik_broker_replicas_missing";
pub const REPLICATION_SECONDS: &str = "chronik_broker_replication_seconds";
pub const REPORTS: &str = "chronik_broker_partition_reports";
pub const DISK_STUCK: &str = "chronik_broker_disk_stuck";
pub const DISK_FREE_BYTES: &str = "chronik_broker_disk_free_bytes";
pub const DISK_SIZE_BYTES: &str = "chronik_broker_disk_size_bytes";
pub const WAL_FILES: &str = "chronik_broker_wal_files";
pub const WAL_WRITTEN_BYTES: &str = "chronik_broker_wal_written_bytes";
pub const FORCED_RECOVERIES: &str = "chronik_broker_forced_recoveries";
pub const DISK_RESERVED_BYTES: &str = "chronik_broker_disk_reserved_bytes";
pub const REPLICAS_INCOMPLETE: &str = "chronik_broker_replicas_incomplete";
pub const PEERS_CONNECTED: &str = "chronik_broker_peers_connected";
pub const PEER_CONNECTIONS: &str = "chronik_broker_peer_connections";
pub const PEER_APPENDS_SPLIT: &str = "chronik_broker_peer_appends_split";
pub const COPIED_BYTES: &str = "chronik_broker_copied_bytes";
pub const COPIED_BYTES_SERVED: &str = "chronik_broker_copied_bytes_served";
pub const COPIES_INSTALLED: &str = "chronik_broker_copies_installed";
pub const COPIES_FAILED: &str = "chronik_broker_copies_failed";
pub const LOGS_DAMAGED: &str = "chronik_broker_logs_damaged";
pub const LOGS_KEPT: &str = "chronik_broker_logs_kept";
pub const REPAIRS: &str = "chronik_broker_rebuilds";
pub const REPAIRS_FAILED: &str = "chronik_broker_rebuilds_failed";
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
    pub logs_kept: Gauge,
    pub replicas_missing: Gauge,
    pub partitions_led: Gauge,
    pub raft: Arc<RaftMetrics>,
    pub traffic: TopicTraffic,
    pub forced_recoveries: Counter,
    /// From passing entries to a follower's link, including the wait for the link's budget, to the response that they
    /// are on the follower's disk.
    pub replication_seconds: Histogram,
    pub reports: Counter,
    /// 1 while the disk is stuck, else 0.
    pub disk_stuck: Gauge,
    pub disk_free_bytes: Gauge,
    pub disk_reserved_bytes: Gauge,
    pub disk_size_bytes: Gauge,
    pub wal_files: Gauge,
    wal_written_bytes: Counter,
    pub writes: WriteMetrics,
    pub scrub: ScrubMetrics,
    pub replicas_incomplete: Gauge,
    pub peers_connected: Gauge,
    pub peer_connections: Gauge,
    pub peer_appends_split: Counter,
    pub copied_bytes: Counter,
    pub copied_bytes_served: Counter,
    pub logs_damaged: Gauge,
    pub repairs: Counter,
    pub repairs_failed: Counter,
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
            disk_stuck: register_metric(
                registry,
                DISK_STUCK,
                "1 while the disk is stuck and other brokers take over the partitions led here",
            ),
            disk_free_bytes: register_metric(
                registry,
                DISK_FREE_BYTES,
                "Free space on the disk of the data folder, including the reserve",
            ),
            disk_reserved_bytes: register_metric(
                registry,
                DISK_RESERVED_BYTES,
                "Free space below which the disk counts as full",
            ),
            replicas_incomplete: register_metric(
                registry,
                REPLICAS_INCOMPLETE,
                "Replicas that may have lost confirmed entries and are not refilled yet",
            ),
            replicas: register_metric(registry, REPLICAS, "Replicas that run on this broker"),
            logs_kept: register_metric(
                registry,
                LOGS_KEPT,
                "Logs that are kept on disk although no partition uses them",
            ),
            replicas_missing: register_metric(
                registry,
                REPLICAS_MISSING,
                "Replicas that are assigned to this broker but do not run",
            ),
            partitions_led: register_metric(
                registry,
                PARTITIONS_LED,
                "Partitions that this broker leads",
            ),
            logs_damaged: register_metric(
                registry,
                LOGS_DAMAGED,
                "Logs with missing, unreadable or corrupt files",
            ),
            peers_connected: register_metric(
                registry,
                PEERS_CONNECTED,
                "Brokers that this broker is connected to",
            ),
            peer_connections: register_metric(
                registry,
                PEER_CONNECTIONS,
                "Connections for replication that this broker has opened to others",
            ),
            peer_appends_split: register_metric(
                registry,
                PEER_APPENDS_SPLIT,
                "Appends that were sent in pieces, because the link to the follower is slow or new",
            ),
            late_transactions: register_metric(
                registry,
                LATE_TRANSACTIONS,
                "Partitions led by this broker with a transaction open for 20 minutes without new records",
            ),
            registered: register_metric(
                registry,
                REGISTERED,
                "1 while the broker has a session with the controllers",
            ),
            image_revision: register_metric(
                registry,
                IMAGE_REVISION,
                "Revision of the cluster image in use",
            ),
            raft: Arc::new(RaftMetrics::register(registry, PREFIX)),
            traffic: TopicTraffic::default(),
            disk_size_bytes: register_metric(
                registry,
                DISK_SIZE_BYTES,
                "Size of the data folder's disk",
            ),
            wal_files: register_metric(registry, WAL_FILES, "Files of the WAL that are in use"),
            wal_written_bytes: register_metric(
                registry,
                WAL_WRITTEN_BYTES,
                "Bytes written to the WAL",
            ),
            writes: WriteMetrics::register(registry),
            scrub: ScrubMetrics::register(registry),
            forced_recoveries: register_metric(
                registry,
                FORCED_RECOVERIES,
                "Partitions that an operator continued from this broker's copy, at the risk of losing records",
            ),
            reports: register_metric(
                registry,
                REPORTS,
                "Partition reports sent to the controllers",
            ),
            copied_bytes: register_metric(
                registry,
                COPIED_BYTES,
                "Bytes of segment files copied from other brokers",
            ),
            copied_bytes_served: register_metric(
                registry,
                COPIED_BYTES_SERVED,
                "Bytes of segment files sent to other brokers",
            ),
            repairs: register_metric(
                registry,
                REPAIRS,
                "Logs whose damaged files were replaced from another replica",
            ),
            repairs_failed: register_metric(
                registry,
                REPAIRS_FAILED,
                "Rebuilds of damaged logs that failed and will be retried",
            ),
            retention_runs: register_metric(
                registry,
                RETENTION_RUNS,
                "How often retention raised a log start offset",
            ),
            compactions: register_metric(registry, COMPACTIONS, "Completed compactions of logs"),
            share_records_given_up: register_metric(
                registry,
                SHARE_RECORDS_GIVEN_UP,
                "Records that share groups gave up after their last delivery",
            ),
            replication_seconds: replication_histogram(),
        };
        registry.register(
            COPIES_INSTALLED,
            "Logs that were replaced by a copy of their leader's log",
            metrics.raft.snapshot_transfers.clone(),
        );
        registry.register(
            COPIES_FAILED,
            "Copies of logs that failed",
            metrics.raft.snapshot_transfers_failed.clone(),
        );
        registry.register(
            REPLICATION_SECONDS,
            "Time from passing entries to a follower's link to the answer that they are on the follower's disk",
            metrics.replication_seconds.clone(),
        );
        metrics
    }

    pub fn install_wal_observer(&self, storage: &Storage) {
        let (bytes, seconds) = (
            self.wal_written_bytes.clone(),
            self.raft.fsync_seconds.clone(),
        );
        storage.set_wal_observer(Box::new(move |size_bytes, took| {
            bytes.inc_by(size_bytes);
            seconds.observe(took.as_secs_f64());
        }));
    }
}

/// Metrics that no registry shows.
impl Default for BrokerMetrics {
    fn default() -> Self {
        BrokerMetrics::register(&mut Registry::default())
    }
}

fn register_metric<M: Metric + Clone + Default>(
    registry: &mut Registry,
    name: &str,
    help: &str,
) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

/// Buckets from 1 ms to 20 s, finer up to 0.2 s.
fn replication_histogram() -> Histogram {
    let fine = (1..=20).map(|step| f64::from(step) / 100.0);
    let bounds = [0.001, 0.002, 0.005].into_iter().chain(fine);
    Histogram::new(bounds.chain([0.3, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0]))
}
