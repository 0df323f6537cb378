//! Encodes records and batches as a client does.

use chronik_types::record_batch::{HEADER_SIZE, LENGTH_PREFIX_SIZE, crc32c};
use chronik_types::varint::put_varint;

/// A record without a key, with the offset delta `at`.
pub fn record(at: usize, value: &[u8]) -> Vec<u8> {
    keyed_record(at, None, value)
}

pub fn keyed_record(at: usize, key: Option<u64>, value: &[u8]) -> Vec<u8> {
    let mut record = vec![0, 0];
    put_varint(&mut record, at as i64);
    put_varint(&mut record, key.map_or(-1, |_| 8));
    record.extend(key.iter().flat_map(|key| key.to_be_bytes()));
    put_varint(&mut record, value.len() as i64);
    record.extend_from_slice(value);
    record.push(0);
    let mut out = Vec::new();
    put_varint(&mut out, record.len() as i64);
    out.extend(record);
    out
}

/// What identifies a batch of an idempotent producer.
pub struct Numbers {
    pub producer_id: i64,
    pub epoch: i16,
    pub sequence: i32,
}

/// A record batch v2 as a client sends it.
pub fn encode(body: &[u8], count: usize, attributes: i16, numbers: Option<Numbers>) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_SIZE];
    bytes.extend_from_slice(body);
    let length = (bytes.len() - LENGTH_PREFIX_SIZE) as i32;
    let count = count as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[16] = 2;
    bytes[21..23].copy_from_slice(&attributes.to_be_bytes());
    bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    let numbers = numbers.unwrap_or(Numbers {
        producer_id: -1,
        epoch: -1,
        sequence: -1,
    });
    bytes[43..51].copy_from_slice(&numbers.producer_id.to_be_bytes());
    bytes[51..53].copy_from_slice(&numbers.epoch.to_be_bytes());
    bytes[53..57].copy_from_slice(&numbers.sequence.to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}
