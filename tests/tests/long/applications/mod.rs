//! Apache Kafka's own applications keep their guarantees while brokers, gateways, controllers and their own processes
//! are killed. Each test compares the output with the expected result.

mod client;
mod kills;
mod topics;

mod connect;
mod copier;
mod streams;
mod verifiable;

use std::time::Duration;

/// Time limit for each step. The slowest ones wait for a session and a transaction to time out, and for a JVM to start.
const DEADLINE: Duration = Duration::from_secs(180);
