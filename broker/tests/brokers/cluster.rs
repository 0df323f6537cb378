//! Tests with three real brokers over loopback and a fake controller. Each broker has its own runtime, so that it can
//! be killed instantly.

mod client;
mod harness;
mod links;

mod bad_disk_test;
mod budget_test;
mod catch_up_test;
mod clone_test;
mod cut_off_test;
mod idle_test;
mod level_test;
mod life_test;
mod lost_entries_test;
mod metrics_test;
mod mirror_test;
mod overload_test;
mod repair_test;
mod transactions_test;
