//! The gRPC services for control work: one file for each. `routes` puts them together.

mod assigned_groups;
mod groups;
#[cfg(test)]
mod groups_test;
pub mod health;
pub mod holdings;
pub mod routes;
mod samples;
pub mod segments;
mod transactions;
#[cfg(test)]
mod transactions_test;
