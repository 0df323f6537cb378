//! The bucket of the S3 tier: its layout, and how partitions are written to it and read from it. No Raft, no local
//! logs. The modules are declared in reading order.
//!
//! Invariant: of a partition's objects, only the manifest is ever replaced, and only by a conditional write. Every
//! object that it references exists, and no other is read.

pub mod config;
mod error;

pub mod bucket;

pub mod layout;
pub mod manifest;

pub mod writer;

mod cache;
pub mod reader;

pub mod inventory;
pub mod object;
pub mod range_check;
pub mod rebuild;

#[cfg(test)]
mod formats_test;
#[cfg(test)]
mod tier_test;

pub use bucket::Bucket;
pub use config::BucketConfig;
pub use error::TierError;
