//! Looks in a compacted copy for a record of the source. Headers show no divergence where either side has compacted.
//!
//! Invariant: a record counts as missing only if the copy has another one at its offset, or no later one with its key.

use std::io;

use bytes::Bytes;
use chronik_records::Limit;
use chronik_records::edit::{body_of, records_of};
use chronik_types::offset::Offset;
use chronik_types::record_batch::{self, BatchHeader};

use crate::disk::blocking;
use crate::replica::{ReadError, Replica, memory_to_decode};

const READ_BYTES: usize = 1 << 20;

#[derive(Clone)]
struct Wanted {
    offset: Offset,
    key: Bytes,
    value: Bytes,
}

/// What a part of the copy shows.
enum Finding {
    /// The record itself, or a later one for which compaction may have removed it.
    Present,
    Replaced,
    NothingBefore(Offset),
}

/// Whether the copy lacks the last record of the source's `batch`. Markers and tombstones expire, so they show nothing.
/// Nor does a batch that cannot be decoded.
pub async fn copy_lacks_last_record(
    replica: &Replica,
    end: Offset,
    theirs: BatchHeader,
    batch: Bytes,
) -> Result<bool, ReadError> {
    if theirs.is_control() || theirs.base_offset < replica.local_start_offset() {
        return Ok(false);
    }
    let own = replica.read_committed_from(theirs.base_offset, 1).await?;
    let ours = own.first().and_then(|own| BatchHeader::parse(own).ok());
    if ours.is_some_and(|ours| (ours.base_offset, ours.crc) == (theirs.base_offset, theirs.crc)) {
        return Ok(false);
    }
    let Ok(Some(wanted)) = decode(replica, move || last_value(&theirs, &batch)).await? else {
        return Ok(false);
    };
    let mut from = wanted.offset;
    while from < end {
        let part = replica.read_committed_from(from, READ_BYTES).await?;
        let wanted = wanted.clone();
        match decode(replica, move || look_for(&wanted, &part)).await? {
            Ok(Finding::NothingBefore(next)) if next > from => from = next,
            Ok(Finding::Replaced) => break,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Decompression runs on another thread, with a share of the broker's memory.
async fn decode<T: Send + 'static>(
    replica: &Replica,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ReadError> {
    let _memory = memory_to_decode(replica.log(), Limit::WIDEST.memory_bytes()).await;
    let done = blocking::run(replica.log(), move |_| work()).await;
    done.map_err(|_| ReadError::NotLeader { leader: None })
}

fn last_value(header: &BatchHeader, batch: &Bytes) -> io::Result<Option<Wanted>> {
    let body = body_of(header, batch)?;
    let last = records_of(header, &body)?.pop();
    Ok(last.and_then(|last| {
        Some(Wanted {
            offset: header.base_offset.plus(last.offset_delta.into()),
            key: Bytes::copy_from_slice(last.key?),
            value: Bytes::copy_from_slice(last.value?),
        })
    }))
}

fn look_for(wanted: &Wanted, part: &[Bytes]) -> io::Result<Finding> {
    let mut next = wanted.offset;
    for bytes in part {
        for batch in record_batch::batches(bytes) {
            let (at, header) = batch.map_err(io::Error::other)?;
            next = header.next_offset();
            let body = body_of(&header, &bytes.slice(at..))?;
            for record in records_of(&header, &body)? {
                let offset = header.base_offset.plus(record.offset_delta.into());
                let has_key = !header.is_control() && record.key == Some(&wanted.key);
                if offset == wanted.offset && !(has_key && record.value == Some(&wanted.value)) {
                    return Ok(Finding::Replaced);
                }
                if offset >= wanted.offset && has_key {
                    return Ok(Finding::Present);
                }
            }
        }
    }
    Ok(Finding::NothingBefore(next))
}
