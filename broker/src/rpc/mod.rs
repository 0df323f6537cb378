//! The broker's gRPC services: one file for each.

pub mod assigned_groups;
pub mod data;
#[cfg(test)]
pub(crate) mod data_test;
pub mod error;
pub mod groups;
#[cfg(test)]
mod groups_test;
pub mod health;
pub mod holdings;
pub mod mirrors;
pub mod samples;
pub mod segments;
pub mod settings;
pub mod tier;
pub mod transactions;
#[cfg(test)]
mod transactions_test;
