//! What a Chronik process reports about itself: its release, logs, traces with OTLP export, and metrics.
//!
//! Invariant: a request that is not sampled creates no span, and allocates nothing here.

pub mod build;

pub mod log_limit;
pub mod logging;

pub mod collector;
pub mod latency;
pub mod metrics;
pub mod rpc;
pub mod step;
pub mod trace;

pub use opentelemetry::trace::SpanKind;
