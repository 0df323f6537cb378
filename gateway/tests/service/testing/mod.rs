//! What the tests share: fake services, a Kafka client, requests and batches.

pub mod fakes;
pub mod kafka_client;
pub mod requests;
#[path = "../../../core/src/testing/samples.rs"]
mod samples;

use bytes::{Bytes, BytesMut};
use chronik_types::record_batch::crc32c;

pub use samples::{batch, batch_with_headers, hint, live_broker};

/// A batch of one record from an idempotent producer.
pub fn numbered_batch(producer_id: i64, sequence: i32) -> Bytes {
    from_producer(0, producer_id, 0, sequence)
}

/// A batch of one record in a transaction.
pub fn transactional_batch(producer_id: i64, epoch: i16, sequence: i32) -> Bytes {
    from_producer(0x10, producer_id, epoch, sequence)
}

fn from_producer(attributes: u8, producer_id: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut bytes = BytesMut::from(&batch_with_headers(&[])[..]);
    bytes[22] = attributes;
    bytes[43..51].copy_from_slice(&producer_id.to_be_bytes());
    bytes[51..53].copy_from_slice(&epoch.to_be_bytes());
    bytes[53..57].copy_from_slice(&sequence.to_be_bytes());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.freeze()
}
