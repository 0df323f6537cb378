//! Compaction. `kept` tests the rules case by case. `model` checks that after any writes, compactions, copies and power
//! failures, the last committed value of each key is found at its own offset, and nothing is invented. `committed`
//! tests `read_committed`, `checkpoints` what a compaction records, `growth` its cost, `room` a full disk, `age`
//! the times of segments, `copies` an unfinished copy beside it, and `repair` and `repair_model` damage. This file has
//! shared helpers.

mod age;
mod checkpoints;
mod committed;
mod copies;
mod growth;
mod kept;
mod model;
mod repair;
mod repair_model;
mod room;

use std::collections::{BTreeMap, HashMap};
use std::io::Write;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use chronik_faulty_disk::FaultyDisk;
use chronik_records::edit::{RECORDS_MAX, decompressed_body, parse_records};
use chronik_storage::{
    CompactionReason, CompactionReport, CompactionRequest, CompactionSettings, Disk, LogEntry,
    LogEntryPayload, PartitionLog, SegmentState, Storage, StorageConfig, StorageError,
};
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, batch_headers as batches_in, crc32c};
use chronik_types::varint::put_varint;

use crate::common::*;
use proptest::prelude::*;

const SETTINGS: CompactionSettings = CompactionSettings {
    delete_retention_ms: 1000,
    min_compaction_lag_ms: 0,
    max_compaction_lag_ms: i64::MAX,
    min_cleanable_dirty_ratio: 0.0,
    keeps_tombstones: false,
};
/// Enough for all keys of most tests.
const MAP_BYTES: usize = 2 << 20;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// A record: its key, and its value (`None`: a tombstone).
type Pair = (Vec<u8>, Option<Vec<u8>>);

fn put_sized(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// A batch of records, compressed with gzip if the attributes say so.
fn keyed(base: i64, time: i64, attributes: i16, producer: i64, pairs: &[Pair]) -> Bytes {
    let mut body = Vec::new();
    for (delta, (key, value)) in pairs.iter().enumerate() {
        let mut record = vec![0];
        put_varint(&mut record, 0);
        put_varint(&mut record, delta as i64);
        put_sized(&mut record, Some(key));
        put_sized(&mut record, value.as_deref());
        put_varint(&mut record, 0);
        put_varint(&mut body, record.len() as i64);
        body.extend(record);
    }
    if attributes & 7 == 1 {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&body).unwrap();
        body = encoder.finish().unwrap();
    }
    let mut out = batch(base, pairs.len() as i32, time, 1, &body).to_vec();
    out[21..23].copy_from_slice(&attributes.to_be_bytes());
    out[43..51].copy_from_slice(&producer.to_be_bytes());
    let crc = crc32c(&out[21..]);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    Bytes::from(out)
}

fn marker_pair(is_abort: bool) -> Vec<Pair> {
    vec![(vec![0, 0, 0, u8::from(!is_abort)], Some(vec![0; 6]))]
}

fn append_batch(log: &PartitionLog, make: impl Fn(i64) -> Bytes) -> Result<LogEntry, StorageError> {
    let index = next_index(log);
    let base_offset = log.log_end_offset();
    let bytes = make(base_offset.0);
    let next_offset = BatchHeader::parse(&bytes).unwrap().next_offset();
    let payload = LogEntryPayload::Batches {
        bytes,
        base_offset,
        next_offset,
    };
    let entry = LogEntry {
        index,
        term: 1,
        payload,
    };
    append(log, vec![entry.clone()])?;
    log.set_committed(index);
    Ok(entry)
}

fn purge_all(log: &PartitionLog) -> Result<(), StorageError> {
    let Some((last, _)) = log.last_entry_id() else {
        return Ok(());
    };
    log.save_replica_state(last, Bytes::new());
    purge(log, last)
}

/// A request for the whole log, without active producers.
fn request_at(log: &PartitionLog, now_ms: i64, map_max_bytes: usize) -> CompactionRequest {
    CompactionRequest {
        settings: SETTINGS,
        now_ms,
        limit: log.log_end_offset(),
        active_producers: HashMap::new(),
        map_max_bytes,
        merge_window_ms: None,
    }
}

fn compact(log: &PartitionLog, request: &CompactionRequest) -> CompactionReport {
    log.compact(request, &mut |_| ControlFlow::Continue(()))
        .unwrap()
}

fn compact_at(log: &PartitionLog, now_ms: i64) -> CompactionReport {
    compact(log, &request_at(log, now_ms, MAP_BYTES))
}

/// Makes the whole log cleanable.
fn roll_and_purge(log: &PartitionLog) {
    log.roll().unwrap();
    purge_all(log).unwrap();
}

fn compact_all(log: &PartitionLog, now_ms: i64) -> CompactionReport {
    roll_and_purge(log);
    compact_at(log, now_ms)
}

/// Offset, key and value of every data record that can be read, in order, including aborted ones.
fn records(log: &PartitionLog) -> Result<Vec<(i64, Pair)>, StorageError> {
    let mut out = Vec::new();
    for batch in try_read_all(log)? {
        let header = BatchHeader::parse(&batch).unwrap();
        if header.is_control() {
            continue;
        }
        let body = decompressed_body(&header, &batch).unwrap();
        for record in parse_records(&header, &body).unwrap() {
            let offset = header.base_offset.0 + i64::from(record.offset_delta);
            let value = record.value.map(<[u8]>::to_vec);
            out.push((offset, (record.key.unwrap().to_vec(), value)));
        }
    }
    Ok(out)
}

fn pair(key: &str, value: &str) -> Pair {
    let value = (!value.is_empty()).then(|| value.as_bytes().to_vec());
    (key.as_bytes().to_vec(), value)
}

fn write(log: &PartitionLog, pairs: &[(&str, &str)]) {
    let pairs: Vec<Pair> = pairs.iter().map(|(key, value)| pair(key, value)).collect();
    append_batch(log, |base| keyed(base, 10, 0, -1, &pairs)).unwrap();
}

/// For logs of many megabytes, which have one segment and never recycle the WAL.
fn roomy(config: &mut StorageConfig) {
    config.memory_max_bytes = 64 << 20;
    config.segment_bytes = 64 << 20;
    config.wal_file_size_bytes = 1 << 20;
    config.wal_files_max = 1000;
    config.reserve_bytes = Some(0);
}

/// It makes a record of 51 bytes.
fn numbered(key: u32, round: u32) -> Pair {
    pair(&format!("key-{key:08}"), &format!("{round:031}"))
}

fn write_keys(log: &PartitionLog, keys: impl Iterator<Item = u32>, round: u32) {
    let pairs: Vec<Pair> = keys.map(|key| numbered(key, round)).collect();
    for pairs in pairs.chunks(1000) {
        append_batch(log, |base| keyed(base, 10, 0, -1, pairs)).unwrap();
    }
}

fn transaction(log: &PartitionLog, producer: i64, key: &str, value: &str) {
    let pairs = [pair(key, value)];
    append_batch(log, |base| keyed(base, 10, TRANSACTIONAL, producer, &pairs)).unwrap();
}

fn end(log: &PartitionLog, producer: i64, is_abort: bool) {
    let (attributes, pairs) = (TRANSACTIONAL | CONTROL, marker_pair(is_abort));
    append_batch(log, |base| keyed(base, 10, attributes, producer, &pairs)).unwrap();
}

fn shown(log: &PartitionLog) -> Vec<String> {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    let show = |(offset, (key, value)): (i64, Pair)| {
        format!("{offset}:{}={}", text(key), value.map_or("-".into(), text))
    };
    records(log).unwrap().into_iter().map(show).collect()
}

fn markers(log: &PartitionLog) -> usize {
    let read = read_all(log);
    let headers = read.iter().map(|batch| BatchHeader::parse(batch).unwrap());
    headers.filter(BatchHeader::is_control).count()
}
