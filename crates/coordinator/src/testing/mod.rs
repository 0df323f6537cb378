//! What the tests of this crate share. The broker's tests get it through the feature `testing`.

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

pub mod groups;
pub mod memory_log;
pub(crate) mod wait;

use bytes::Bytes;
use chronik_service::memory::{MIB, MemoryPool};
use chronik_service::shards::ShardRuntimes;
use chronik_types::record_batch::{HEADER_SIZE, crc32c};

use crate::runtime::CoordinatorResources;

/// Those of the smallest broker.
pub fn resources() -> CoordinatorResources {
    CoordinatorResources::new(ShardRuntimes::default(), MemoryPool::new(4 * MIB))
}

/// The bytes with a checksum that is right again, so that the damage reaches the records.
pub fn sealed(batch: &[u8]) -> Bytes {
    let mut batch = batch.to_vec();
    if batch.len() >= HEADER_SIZE {
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    batch.into()
}
