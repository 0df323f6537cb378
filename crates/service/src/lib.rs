//! The life of a service, the same in controllers, brokers and gateways: configuration, the process and its signals,
//! shards, the memory budget, and the ports with their HTTP server.

pub mod accepting;
pub mod config;
pub mod data_folder;
mod exposition;
pub mod http;
pub mod http_client;
pub mod http_guard;
pub mod login_limit;
pub mod memory;
pub mod process;
pub mod shards;
pub mod tls;
#[cfg(test)]
mod tls_test;
pub mod wake_filter;
pub mod worker_pool;
