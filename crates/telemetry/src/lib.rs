//! What every Chronik process needs to run and to be monitored: configuration, process life cycle,
//! logs, traces with OTLP export, metrics and health endpoints.
//!
//! Invariant: a request that is not sampled creates no span, and allocates nothing here.

pub mod build;
pub mod config;

mod logging;
pub mod process;

pub mod accepting;
pub mod collector;
mod exposition;
pub mod http;
pub mod http_guard;
pub mod lane;
pub mod latency;
pub mod login_limit;
pub mod memory;
pub mod metrics;
pub mod rpc;
pub mod shards;
pub mod step;
pub mod tls;
pub mod trace;

#[cfg(test)]
mod tls_test;

pub use opentelemetry::trace::SpanKind;
