//! Tests that only `make test-all` runs: a real Jaeger, a live Apache Kafka, containers, applications through kills,
//! and long measurements.

mod addresses;
mod applications;
mod balancer;
mod benchmark;
mod broken_build;
mod catch_up;
mod cloned_broker;
mod combined;
mod compaction;
mod console;
mod containers;
mod discovery;
mod failover;
mod figures;
mod import;
mod kafka;
mod kept_logs;
mod login_flood;
mod memory;
mod mirror;
mod packages;
mod replication_lag;
mod rolling;
mod scale;
mod schemas;
mod securing;
mod sign_on;
mod sites;
mod soundness;
mod tier;
mod tracing;
mod upgrade;
