//! Fsyncs do not grow with the number of partitions, and do not wait for each other.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

#[path = "../common/mod.rs"]
mod common;
mod counts;
mod hollow;
mod overlap;
