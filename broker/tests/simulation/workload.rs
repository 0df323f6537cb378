//! Decides what the batches of one producer contain: records, keys, tombstones and timestamps.
//!
//! Invariant: no two batches of a run are equal. Most keys of a compacted topic are written a few times and then left
//! alone, because a key that is written all the time would hide the loss of its value.

use bytes::Bytes;
use chronik_types::clock::now_ms;
use chronik_types::record_batch::crc32c;
use chronik_types::varint::put_varint;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::batches::{Numbers, encode, record};
use crate::plan::{GroupPlan, Plan, TINY_LOG_BYTES, pick};

/// These keys are written throughout a run, and take the large values.
const COMMON_KEYS: u64 = 4;
const COMMON_KEY_SHARE: f64 = 0.4;
/// All producers share this many other keys, until each has sent about `BATCHES_PER_GENERATION` batches.
const KEYS_PER_GENERATION: u64 = 3;
const BATCHES_PER_GENERATION: u64 = 8;
/// The age of the generation from which a key is taken. Compaction has passed the older ones.
const KEY_AGES_MS: [u64; 8] = [0, 0, 0, 0, 0, 300, 1_500, 4_000];
const TOMBSTONE_SHARE: f64 = 0.3;
/// How far a producer's clock is behind, so that a log's timestamps are not in order.
const CLOCK_LAGS_MS: [i64; 4] = [0, 0, 0, 3_000];

pub struct Workload {
    client: usize,
    batch_count: u64,
    has_keys: bool,
    records_max: usize,
    record_bytes_max: usize,
    large_share: f64,
    generation_ms: u64,
    clock_lag_ms: i64,
}

/// The records of a batch that has no header yet.
pub struct Records {
    body: Vec<u8>,
    pub count: usize,
    first_timestamp: i64,
    max_timestamp: i64,
}

impl Workload {
    pub fn new(client: usize, group: &GroupPlan, plan: &Plan, random: &mut StdRng) -> Workload {
        let has_keys = group.is_compacted();
        Workload {
            client,
            batch_count: 0,
            has_keys,
            records_max: plan.records_max.max(if has_keys { 3 } else { 1 }),
            record_bytes_max: plan.record_bytes_max,
            large_share: plan.large_share,
            generation_ms: plan.pace_ms * BATCHES_PER_GENERATION,
            clock_lag_ms: pick(&CLOCK_LAGS_MS, random),
        }
    }

    /// For a producer that the plan's rate of bytes does not count.
    pub fn with_small_records(self) -> Workload {
        Workload {
            records_max: 3,
            record_bytes_max: 1,
            large_share: 0.0,
            ..self
        }
    }

    pub fn next_records(&mut self, random: &mut StdRng) -> Records {
        self.batch_count += 1;
        let count = random.random_range(1..=self.records_max);
        let size = match random.random_bool(self.large_share) {
            true => random.random_range(TINY_LOG_BYTES / 4..TINY_LOG_BYTES * 2) as usize / count,
            false => random.random_range(1..=self.record_bytes_max),
        };
        let name = format!("{} {} ", self.client, self.batch_count).into_bytes();
        let mut value = name.clone();
        value.resize(name.len() + size, b'x');
        let first_timestamp = now_ms() - self.clock_lag_ms;
        let mut body = Vec::new();
        for at in 0..count {
            if !self.has_keys {
                body.append(&mut record(at, &value));
                continue;
            }
            let (key, value) = match random.random_bool(COMMON_KEY_SHARE) {
                true => (random.random_range(0..COMMON_KEYS), &value[..]),
                false => (self.passing_key(random), &name[..]),
            };
            let value = (!random.random_bool(TOMBSTONE_SHARE)).then_some(value);
            put_keyed_record(&mut body, at, key, value, &name);
        }
        Records {
            body,
            count,
            first_timestamp,
            max_timestamp: first_timestamp + if self.has_keys { count as i64 - 1 } else { 0 },
        }
    }

    fn passing_key(&self, random: &mut StdRng) -> u64 {
        let generation = (now_ms() as u64 - pick(&KEY_AGES_MS, random)) / self.generation_ms;
        generation * KEYS_PER_GENERATION + random.random_range(0..KEYS_PER_GENERATION)
    }
}

impl Records {
    pub fn into_batch(self, attributes: i16, numbers: Option<Numbers>) -> Bytes {
        let mut bytes = encode(&self.body, self.count, attributes, numbers);
        bytes[27..35].copy_from_slice(&self.first_timestamp.to_be_bytes());
        bytes[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        let crc = crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes.into()
    }
}

/// `at` is the delta of both the offset and the timestamp. The header's name distinguishes batches of tombstones.
fn put_keyed_record(out: &mut Vec<u8>, at: usize, key: u64, value: Option<&[u8]>, header: &[u8]) {
    let put_bytes = |out: &mut Vec<u8>, bytes: Option<&[u8]>| {
        put_varint(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
        out.extend_from_slice(bytes.unwrap_or_default());
    };
    let mut record = vec![0];
    put_varint(&mut record, at as i64);
    put_varint(&mut record, at as i64);
    put_bytes(&mut record, Some(&key.to_be_bytes()));
    put_bytes(&mut record, value);
    put_varint(&mut record, 1);
    put_bytes(&mut record, Some(header));
    put_bytes(&mut record, None);
    put_bytes(out, Some(&record));
}
