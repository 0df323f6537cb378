//! Finds the partitions that have a key. Clients hash keys in different ways, so only a search shows where a key is.
//!
//! Invariant: the result covers every partition up to its high watermark. A search that does not get there fails.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::ops::Range;

use axum::http::StatusCode;
use chronik_records::edit::{decompressed_body, take_record};
use chronik_rest::error::ApiError;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::admission::{AdmittedRequest, CHUNK_BYTES};
use crate::reader::{EARLIEST, FetchedBatches, LATEST, LeaderReadError, LeaderReader};

/// As many partitions are read at a time as fit into this with their largest batch.
const WAVE_BYTES: usize = 4 << 20;
pub const KEY_SEARCH_ADVICE: &str =
    "give the tombstone's partition, or set skip_key_search if Java's client has placed the key";

/// For each key, the partitions in which it has a value.
pub type KeyPartitions = HashMap<Vec<u8>, BTreeSet<i32>>;

/// Adds the partitions to `keys`.
pub async fn find_key_partitions(
    reading: &AdmittedRequest,
    keys: KeyPartitions,
    deadline: Instant,
) -> Result<KeyPartitions, ApiError> {
    let too_long = |_| {
        let detail = format!(
            "the topic cannot be searched for a tombstone's key in half of timeout_ms; {KEY_SEARCH_ADVICE}"
        );
        ApiError::new(
            StatusCode::CONFLICT,
            "key-search-incomplete",
            "The key's partition is unknown",
            detail,
        )
    };
    timeout_at(deadline, search_partitions(reading, keys))
        .await
        .map_err(too_long)?
}

async fn search_partitions(
    reading: &AdmittedRequest,
    mut keys: KeyPartitions,
) -> Result<KeyPartitions, ApiError> {
    // The value of an open transaction may still be committed.
    let reader = LeaderReader {
        admitted: reading,
        read_committed: false,
    };
    let partitions = Vec::from_iter(0..reading.topic.partitions.len() as i32);
    let starts = reader.list_offsets_or_fail(&partitions, EARLIEST).await?;
    let ends = reader.list_offsets_or_fail(&partitions, LATEST).await?;
    let mut left: Vec<(i32, Range<i64>)> = partitions
        .iter()
        .map(|index| (*index, starts[index]..ends[index]))
        .collect();
    left.retain(|(_, offsets)| !offsets.is_empty());
    // The request holds the memory of its body, and so must not wait for more.
    let gateway = &reading.shared.gateway;
    let read_bytes = reading.read_bytes_max();
    let wave_size = WAVE_BYTES.div_ceil(read_bytes);
    let _memory = gateway.force_reserve_request_memory(wave_size * read_bytes);
    while !left.is_empty() {
        let wave = left.split_off(left.len().saturating_sub(wave_size));
        let mut reads = Vec::new();
        for (partition, offsets) in &wave {
            reads.push(reader.read_forwards(*partition, offsets.clone(), CHUNK_BYTES));
        }
        let results = join_all(reads).await;
        for ((partition, offsets), result) in wave.into_iter().zip(results) {
            let rest = match result {
                Ok(chunk) => {
                    let rest = chunk.offsets.end..offsets.end;
                    reading
                        .shared
                        .metrics
                        .scanned_bytes
                        .inc_by(chunk.size_bytes as u64);
                    let marked = reading.run_blocking(move || mark_keys(keys, partition, &chunk));
                    keys = marked.await?.map_err(|error| {
                        ApiError::internal(format!(
                            "a batch of partition {partition} is unreadable: {error}"
                        ))
                    })?;
                    rest
                }
                Err(LeaderReadError::OutOfRange(existing)) => {
                    offsets.start.max(existing.start)..offsets.end.min(existing.end)
                }
                Err(LeaderReadError::Unavailable(why)) => {
                    return Err(ApiError::unavailable(format!(
                        "partition {partition} cannot be searched for a tombstone's key: {why}"
                    )));
                }
            };
            if !rest.is_empty() {
                left.push((partition, rest));
            }
        }
    }
    Ok(keys)
}

fn mark_keys(
    mut keys: KeyPartitions,
    partition: i32,
    chunk: &FetchedBatches,
) -> io::Result<KeyPartitions> {
    for (header, bytes) in chunk
        .batches
        .iter()
        .filter(|(header, _)| !header.is_control())
    {
        let body = decompressed_body(header, bytes)?;
        let mut rest = &body[..];
        for _ in 0..header.record_count {
            let record = take_record(header, &mut rest)?;
            if record.value.is_some()
                && let Some(partitions) = record.key.and_then(|key| keys.get_mut(key))
            {
                partitions.insert(partition);
            }
        }
    }
    Ok(keys)
}
