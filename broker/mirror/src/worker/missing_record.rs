//! Looks in a compacted copy for a record of the source. Headers show no divergence where either side has compacted.
//!
//! Invariant: a record counts as missing only if the copy has another one at its offset, or no later one with its key.
//! A batch that cannot be decoded is an error.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use chronik_broker_replication::replica::decode::decode;
use chronik_broker_replication::replica::{ReadError, Replica};
use chronik_records::edit::{Record, body_of, take_record};
use chronik_records::{Limit, Unreadable};
use chronik_types::offset::Offset;
use chronik_types::record_batch::{self, BatchHeader};

const READ_BYTES: usize = 1 << 20;

/// The side whose records could not be read.
pub enum Unread {
    Source(Unreadable),
    Copy(ReadError),
}

impl From<ReadError> for Unread {
    fn from(error: ReadError) -> Self {
        Unread::Copy(error)
    }
}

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
/// The search goes beyond the first read only if the copy has no record at that offset, and then up to its `end`.
pub async fn copy_lacks_last_record(
    replica: &Replica,
    end: Offset,
    theirs: BatchHeader,
    batch: Bytes,
) -> Result<bool, Unread> {
    if theirs.is_control() || theirs.base_offset < replica.local_start_offset() {
        return Ok(false);
    }
    let own = replica.read_committed_from(theirs.base_offset, 1).await?;
    let ours = own.first().and_then(|own| BatchHeader::parse(own).ok());
    if ours.is_some_and(|ours| (ours.base_offset, ours.crc) == (theirs.base_offset, theirs.crc)) {
        return Ok(false);
    }
    let stopped = |_| ReadError::NotLeader { leader: None };
    let read_last = move |batch: &Bytes, limit| last_value(&theirs, batch, limit);
    let batch = batch.slice(..theirs.size_bytes());
    let last = decode(replica.log(), batch, read_last, Result::is_err).await;
    let Some(wanted) = last.map_err(stopped)?.map_err(Unread::Source)? else {
        return Ok(false);
    };
    let mut from = wanted.offset;
    while from < end {
        let begun_at = from;
        for part in replica.read_committed_from(from, READ_BYTES).await? {
            let wanted = wanted.clone();
            let look = move |part: &Bytes, limit| look_for(&wanted, part, limit);
            let finding = decode(replica.log(), part, look, Result::is_err).await;
            match finding.map_err(stopped)? {
                Ok(Finding::Present) => return Ok(false),
                Ok(Finding::Replaced) => return Ok(true),
                Ok(Finding::NothingBefore(next)) => from = from.max(next),
                Err(error) => return Err(ReadError::Corrupt(error.to_string()).into()),
            }
        }
        if from == begun_at {
            return Err(ReadError::Corrupt(format!("no batch covers offset {from}")).into());
        }
    }
    Ok(true)
}

fn last_value(
    header: &BatchHeader,
    batch: &Bytes,
    limit: Limit,
) -> Result<Option<Wanted>, Unreadable> {
    let body = body_within(header, batch, limit)?;
    let mut last = None;
    for record in records(header, &body) {
        last = Some(record?);
    }
    Ok(last.and_then(|last| {
        Some(Wanted {
            offset: Offset(last.offset(header)),
            key: Bytes::copy_from_slice(last.key?),
            value: Bytes::copy_from_slice(last.value?),
        })
    }))
}

fn look_for(wanted: &Wanted, part: &Bytes, limit: Limit) -> Result<Finding, Unreadable> {
    let mut next = wanted.offset;
    for batch in record_batch::batches(part) {
        let (at, header) = batch?;
        next = header.next_offset();
        let body = body_within(&header, &part.slice(at..), limit)?;
        for record in records(&header, &body) {
            let record = record?;
            let offset = Offset(record.offset(&header));
            let has_key = !header.is_control() && record.key == Some(&wanted.key);
            if offset == wanted.offset && !(has_key && record.value == Some(&wanted.value)) {
                return Ok(Finding::Replaced);
            }
            if offset >= wanted.offset && has_key {
                return Ok(Finding::Present);
            }
        }
    }
    Ok(Finding::NothingBefore(next))
}

/// The walk keeps no record, so it refuses a batch before that takes more memory than `limit` allows.
fn body_within(header: &BatchHeader, batch: &Bytes, limit: Limit) -> Result<Bytes, Unreadable> {
    // Compaction leaves no compressed frame in an empty batch.
    if header.record_count == 0 {
        return Ok(Bytes::new());
    }
    chronik_records::walk(header, batch, limit, |_| ControlFlow::Continue(()))?;
    Ok(body_of(header, batch)?)
}

fn records<'a>(
    header: &BatchHeader,
    mut body: &'a [u8],
) -> impl Iterator<Item = io::Result<Record<'a>>> {
    (0..header.record_count).map(move |_| take_record(header, &mut body))
}
