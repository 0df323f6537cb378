//! The controller's metrics: names, help texts, labels, and the code that updates them.

pub mod balancer;
mod node;
pub mod security;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use chronik_controller_metadata::command::CommandOutcome;
use chronik_controller_metadata::events::EventCounts;
use chronik_controller_metadata::partition_counts::{PartitionCounts, STATES};
use chronik_controller_metadata::raft::ProposeError;
use chronik_rest::observe::RestMetrics;
use chronik_rest_types::PartitionState;
use chronik_security::audit::AuditLog;
use chronik_service::tls::ProcessTls;
use chronik_telemetry::metrics::{ProposalFailure, RaftGauges};
use chronik_types::cluster_image::ClusterImage;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use self::node::ControllerNodeMetrics;
use crate::metrics::balancer::BalancerMetrics;
use crate::metrics::security::SecurityMetrics;
use crate::offline::OfflinePartitions;
use crate::placement::catch_up::CatchUpOverview;
use crate::sample::metrics::SampleMetrics;

/// Commands that this controller proposed; `result`: applied, not_leader, unknown, failed.
pub(crate) const COMMANDS: &str = "chronik_controller_commands";
/// Heartbeats of brokers and gateways that this controller received as leader; `kind`: broker, gateway.
pub(crate) const HEARTBEATS: &str = "chronik_controller_heartbeats";
/// Open watch streams of this controller.
pub(crate) const WATCHERS: &str = "chronik_controller_watchers";
/// Full images sent to watchers. All other updates are sent as changes.
pub(crate) const FULL_IMAGES: &str = "chronik_controller_full_images_sent";
/// 1 while this controller leads, else 0.
pub(crate) const IS_LEADER: &str = "chronik_controller_is_leader";
pub(crate) const REVISION: &str = "chronik_controller_image_revision";
/// Brokers by `state`: active, fenced.
pub(crate) const BROKERS: &str = "chronik_controller_brokers";
/// Events that this controller recorded, by `category` and `severity`.
pub(crate) const EVENTS: &str = "chronik_controller_events";
pub(crate) const GATEWAYS: &str = "chronik_controller_gateways";
pub(crate) const TOPICS: &str = "chronik_controller_topics";
/// Partitions by `state`: led, leaderless, and those that need attention: under_replicated,
/// under_min_isr, at_min_isr, offline, reassigning, not_preferred_leader. Only the leader also counts as offline what
/// the brokers report.
pub(crate) const PARTITIONS: &str = "chronik_controller_partitions";
/// Moves of replicas by `state`: active, waiting.
pub(crate) const REASSIGNMENTS: &str = "chronik_controller_reassignments";
/// Log entries that the replicas being filled still lack, in total. Only the leader reports it.
pub(crate) const REASSIGNMENT_LAG: &str = "chronik_controller_reassignment_lag_entries";
/// Bytes that replicas still have to receive, by `kind`: recovery, move. Only the leader reports it.
pub(crate) const CATCH_UP_BYTES: &str = "chronik_controller_catch_up_remaining_bytes";
/// Copies and repairs of logs that do not begin because they would not fit on the disk. Only the leader reports it.
pub(crate) const COPIES_WITHOUT_ROOM: &str = "chronik_controller_copies_without_room";

type NumberGauge = Gauge<u64, AtomicU64>;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabel {
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabel {
    kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabel {
    state: &'static str,
}

/// Cheap to clone; all clones feed the same metrics.
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    commands: Family<ResultLabel, Counter>,
    heartbeats: Family<KindLabel, Counter>,
    pub balancer: BalancerMetrics,
    pub events: EventCounts,
    pub watchers: Gauge,
    pub full_images: Counter,
    pub sample: SampleMetrics,
    pub security: SecurityMetrics,
    pub rest: RestMetrics,
    is_leader: NumberGauge,
    revision: NumberGauge,
    brokers: Family<StateLabel, NumberGauge>,
    gateways: NumberGauge,
    topics: NumberGauge,
    partitions: Family<StateLabel, NumberGauge>,
    /// The partitions that take no writes according to their brokers.
    offline_partitions: Arc<Mutex<OfflinePartitions>>,
    reassignments: Family<StateLabel, NumberGauge>,
    reassignment_lag: NumberGauge,
    catch_up_bytes: Family<KindLabel, NumberGauge>,
    copies_without_room: NumberGauge,
    pub node: ControllerNodeMetrics,
}

/// The state of the controller at the time of a request for `/metrics`.
pub struct GaugeReadings<'a> {
    pub image: &'a ClusterImage,
    pub partition_counts: &'a PartitionCounts,
    pub is_leader: bool,
    pub audit: &'a AuditLog,
    pub reassignment_lag: u64,
    pub catch_up: CatchUpOverview,
    pub raft: RaftGauges,
    pub data_dir: &'a Path,
}

impl Metrics {
    /// The metrics, and the registry that `/metrics` prints.
    pub fn new() -> (Self, Arc<Registry>) {
        let (metrics, registry) = Self::new_with_tls(&ProcessTls::default());
        (metrics, Arc::new(registry))
    }

    pub fn new_with_tls(tls: &ProcessTls) -> (Self, Registry) {
        let mut registry = Registry::default();
        let metrics = Self {
            node: ControllerNodeMetrics::register(&mut registry),
            ..Self::default()
        };
        registry.register(
            COMMANDS,
            "Commands proposed by this controller, by result",
            metrics.commands.clone(),
        );
        registry.register(
            HEARTBEATS,
            "Heartbeats received as leader, by kind of sender",
            metrics.heartbeats.clone(),
        );
        registry.register(EVENTS, "Events of the cluster", metrics.events.clone());
        registry.register(WATCHERS, "Open watch streams", metrics.watchers.clone());
        registry.register(
            FULL_IMAGES,
            "Full cluster images sent to watchers",
            metrics.full_images.clone(),
        );
        registry.register(
            IS_LEADER,
            "1 while this controller is the leader",
            metrics.is_leader.clone(),
        );
        registry.register(
            REVISION,
            "Revision of the applied cluster image",
            metrics.revision.clone(),
        );
        registry.register(
            BROKERS,
            "Registered brokers, by state",
            metrics.brokers.clone(),
        );
        registry.register(GATEWAYS, "Registered gateways", metrics.gateways.clone());
        registry.register(TOPICS, "Topics", metrics.topics.clone());
        registry.register(
            PARTITIONS,
            "Partitions, by state",
            metrics.partitions.clone(),
        );
        registry.register(
            REASSIGNMENTS,
            "Partitions whose replicas are being moved, by state",
            metrics.reassignments.clone(),
        );
        registry.register(
            REASSIGNMENT_LAG,
            "Log entries that replicas being filled still lack",
            metrics.reassignment_lag.clone(),
        );
        registry.register(
            CATCH_UP_BYTES,
            "Bytes that replicas still have to receive: to recover lagging or damaged replicas, and for moves",
            metrics.catch_up_bytes.clone(),
        );
        registry.register(
            COPIES_WITHOUT_ROOM,
            "Copies and repairs of logs that do not begin, because they would not fit on the disk",
            metrics.copies_without_room.clone(),
        );
        metrics.balancer.register(&mut registry);
        metrics.sample.register(&mut registry);
        metrics.security.register(&mut registry);
        metrics
            .rest
            .register(&mut registry, "controller", "/v1/cluster");
        tls.register_metrics(&mut registry, Vec::new());
        (metrics, registry)
    }

    /// All metrics with every value of their labels, for the manual.
    #[cfg(feature = "testing")]
    pub fn example_registry() -> Registry {
        let (metrics, registry) = Self::new();
        for result in ["applied", "not_leader", "unknown", "failed"] {
            metrics
                .commands
                .get_or_create(&ResultLabel { result })
                .inc();
        }
        metrics.sample.add_example_series();
        metrics.record_broker_heartbeat();
        metrics.record_gateway_heartbeat();
        for state in ["active", "fenced"] {
            set_state_gauge(&metrics.brokers, state, 0);
        }
        metrics.update_partition_gauges(&PartitionCounts::default());
        metrics.update_catch_up_gauges(&CatchUpOverview::default());
        metrics.node.add_example_series();
        chronik_controller_metadata::events::EventLog::default().attach_counters(&metrics.events);
        Arc::into_inner(registry).expect("no other owner")
    }

    pub(crate) fn record_proposal(&self, result: &Result<CommandOutcome, ProposeError>) {
        if let Err(error) = result {
            self.node.raft.record_proposal_failure(match error {
                ProposeError::NotLeader | ProposeError::Behind(_) => ProposalFailure::NotLeader,
                ProposeError::UnknownOutcome => ProposalFailure::UnknownOutcome,
                ProposeError::Stopped(_) => ProposalFailure::Storage,
                ProposeError::Unencodable(_) | ProposeError::LevelTooLow(_) => {
                    ProposalFailure::Invalid
                }
            });
        }
        let result = match result {
            Ok(_) => "applied",
            Err(ProposeError::NotLeader | ProposeError::Behind(_)) => "not_leader",
            Err(ProposeError::UnknownOutcome) => "unknown",
            Err(
                ProposeError::Stopped(_)
                | ProposeError::Unencodable(_)
                | ProposeError::LevelTooLow(_),
            ) => "failed",
        };
        self.commands.get_or_create(&ResultLabel { result }).inc();
    }

    pub fn record_broker_heartbeat(&self) {
        self.heartbeats
            .get_or_create(&KindLabel { kind: "broker" })
            .inc();
    }

    pub fn record_gateway_heartbeat(&self) {
        self.heartbeats
            .get_or_create(&KindLabel { kind: "gateway" })
            .inc();
    }

    /// These partitions count as offline until the next call, also if the image shows a leader with a majority.
    pub fn set_offline_partitions(&self, partitions: OfflinePartitions) {
        *self.offline_partitions.lock() = partitions;
    }

    pub fn offline_partitions(&self) -> OfflinePartitions {
        self.offline_partitions.lock().clone()
    }

    /// Updates the gauges. Called on each request for `/metrics`, so they cost nothing otherwise.
    pub fn update_gauges(&self, readings: GaugeReadings<'_>) {
        let image = readings.image;
        self.is_leader.set(u64::from(readings.is_leader));
        self.revision.set(image.revision);
        self.security.update_gauges(image, readings.audit);
        let fenced = image.brokers.values().filter(|one| one.fenced).count();
        set_state_gauge(&self.brokers, "fenced", fenced);
        set_state_gauge(&self.brokers, "active", image.brokers.len() - fenced);
        self.gateways.set(image.gateways.len() as u64);
        self.topics.set(image.topics.len() as u64);
        self.update_partition_gauges(readings.partition_counts);
        self.reassignment_lag.set(readings.reassignment_lag);
        self.update_catch_up_gauges(&readings.catch_up);
        self.node.update_gauges(readings);
    }

    fn update_catch_up_gauges(&self, overview: &CatchUpOverview) {
        for (kind, summary) in [("recovery", &overview.needed), ("move", &overview.moves)] {
            let bytes = summary.as_ref().map_or(0, |it| it.remaining_bytes);
            self.catch_up_bytes
                .get_or_create(&KindLabel { kind })
                .set(bytes);
        }
        self.copies_without_room
            .set(overview.without_room.len() as u64);
    }

    fn update_partition_gauges(&self, counts: &PartitionCounts) {
        set_state_gauge(
            &self.partitions,
            "led",
            counts.partition_count - counts.leaderless_count,
        );
        set_state_gauge(&self.partitions, "leaderless", counts.leaderless_count);
        for (label, state) in STATES {
            let count = match state {
                PartitionState::Offline => self.offline_partitions().count(counts),
                _ => counts.count_in_state(state),
            };
            set_state_gauge(&self.partitions, label, count);
        }
        let moving = counts.count_in_state(PartitionState::Reassigning);
        set_state_gauge(&self.reassignments, "active", counts.active_move_count);
        set_state_gauge(
            &self.reassignments,
            "waiting",
            moving - counts.active_move_count,
        );
    }
}

fn set_state_gauge(gauges: &Family<StateLabel, NumberGauge>, state: &'static str, count: usize) {
    let label = StateLabel { state };
    gauges.get_or_create(&label).set(count as u64);
}
