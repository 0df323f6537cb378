//! The broker: stores partition replicas (one Raft group per partition, one WAL for all), carries the Raft messages of
//! all partitions between brokers, hosts the coordinators of groups and transactions, and serves share groups.
//!
//! This crate reads the configuration and puts the parts together: the core (`replication/` and `core/`) and the
//! features (such as `mirror/` and `tier/`), which only this crate names. Services never import each other: brokers,
//! gateways and controllers communicate only through the contracts in `chronik_proto`.

pub mod config;
mod process;
mod program;

pub use chronik_broker_replication::disk::file_system::unsupported_reason as file_system_risk;
pub use process::{BrokerEnvironment, RunningBroker, start_with_environment};
pub use program::run;

/// All metrics, each with its labels, for the manual.
#[cfg(feature = "testing")]
pub fn metric_examples() -> prometheus_client::registry::Registry {
    use chronik_broker_replication::disk::readers::DiskReaders;
    use chronik_broker_replication::metrics::{BrokerMetrics, disks};

    let mut registry = prometheus_client::registry::Registry::default();
    BrokerMetrics::register(&mut registry);
    chronik_broker_core::gauges::ReplicaGauges::register_examples(&mut registry);
    DiskReaders::default().register_metrics(&mut registry);
    disks::register_example_series(&mut registry);
    chronik_broker_tier::register_metric_examples(&mut registry);
    chronik_broker_dead_letters::DeadLetterMetrics::register(&mut registry);
    chronik_broker_retention_hold::RetentionHolds::register_metric_examples(&mut registry);
    chronik_broker_mirror::register_metric_examples(&mut registry);
    registry
}
