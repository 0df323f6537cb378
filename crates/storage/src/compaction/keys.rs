//! The first half of a compaction: finds the newest record of every key.
//!
//! If the keys of the part that is not clean fit into memory, they are looked up there. Otherwise the keys of the whole
//! log are sorted on the disk. The ordinals of their newest records are then sorted again, into the order of the log.
//!
//! Invariant: only committed records count as newest. Everything below `end` has been read and its transaction outcomes
//! are known, so the result for a record is final.

use std::cmp::Reverse;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use chronik_records::edit::{self, BatchRecord, RECORDS_MAX};
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use chronik_types::varint::{VARLONG_BYTES_MAX, get_uvarint, put_uvarint};

use super::job::{CompactionAbort, CompactionJob};
use super::outcomes::{BatchTransactionState, TransactionOutcomes};
use super::sorter::{ExternalSorter, SortItem, SortedItems};
use crate::error::StorageError;
use crate::segment::Segment;

/// The values of the first half of a hash.
const ALL_HASHES: Range<u128> = 0..1 << 64;

/// The result of scanning the log's keys: which record is the newest of its key.
pub struct NewestRecordIndex<'a> {
    hashers: KeyHasher,
    outcomes: TransactionOutcomes,
    newest: NewestRecords<'a>,
    /// Everything below it is included. From here on, a transaction has no marker or the segments are not cleanable.
    pub end: Offset,
}

enum NewestRecords<'a> {
    /// Sorted. A key that is not among them has no record that is newer than the clean part.
    Keys(std::vec::IntoIter<KeyOccurrence>),
    /// The ordinals of the newest records of all keys, and the first one that was not passed yet.
    Ordinals(SortedItems<'a, RecordOrdinal>, Option<RecordOrdinal>),
}

/// A key is identified by 128 bits from SipHash, with secret seeds that are new for each compaction. So a client cannot
/// choose keys that collide, and by chance a billion keys have a collision in one of 10^20 compactions.
struct KeyHasher([RandomState; 2]);

/// Orders the records of a log: the base offset of a record's batch, plus its number there. Release 0.1 stored records
/// whose own offsets are in any order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RecordOrdinal(u64);

/// A record of a key. The newest is sorted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeyOccurrence {
    hash: [u64; 2],
    ordinal: Reverse<RecordOrdinal>,
}

/// Reads the keys of the cleanable segments.
struct KeyScan<'a, 's> {
    job: &'a CompactionJob<'a>,
    segments: &'s [Segment],
    cleaned: Offset,
    hashers: KeyHasher,
    outcomes: TransactionOutcomes,
    end: Offset,
    keys_memory_bytes: usize,
    ordinals: ExternalSorter<'a, RecordOrdinal>,
}

impl<'a> NewestRecordIndex<'a> {
    /// Reads `segments`, which are clean below `cleaned`, and the markers up to `limit`.
    pub fn new(
        job: &'a CompactionJob<'a>,
        segments: &[Segment],
        cleaned: Offset,
        limit: Offset,
        memory_bytes: usize,
    ) -> Result<Self, CompactionAbort> {
        let dirty = &segments[segments.partition_point(|segment| segment.next_offset <= cleaned)..];
        let mut scan = KeyScan {
            job,
            segments,
            cleaned,
            hashers: KeyHasher([RandomState::new(), RandomState::new()]),
            outcomes: TransactionOutcomes::read(job, dirty, cleaned, limit)?,
            end: dirty.last().map_or(cleaned, |last| last.next_offset),
            keys_memory_bytes: memory_bytes / 4 * 3,
            ordinals: ExternalSorter::new(job, memory_bytes / 4),
        };
        let newest = match scan.run()? {
            Some(keys) => NewestRecords::Keys(keys),
            None => {
                let mut ordinals = scan.ordinals.finish()?;
                let first = ordinals.next()?;
                NewestRecords::Ordinals(ordinals, first)
            }
        };
        Ok(NewestRecordIndex {
            hashers: scan.hashers,
            outcomes: scan.outcomes,
            newest,
            end: scan.end,
        })
    }

    /// How far the log is clean once all undamaged segments are rewritten. `None`: aborted records may stay anywhere.
    pub fn cleaned_offset(&self, job: &CompactionJob<'_>, segments: &[Segment]) -> Option<Offset> {
        let damaged = segments.iter().find(|it| job.is_segment_damaged(it));
        let end = damaged.map_or(self.end, |it| it.base_offset.min(self.end));
        self.outcomes.are_all_readable().then_some(end)
    }

    /// For each record of a batch below `end`, whether it is the newest committed one of its key. Batches must come in
    /// order. As in Kafka, a record without a key is not kept.
    pub fn flag_newest_records(
        &mut self,
        header: &BatchHeader,
        records: &[BatchRecord<'_>],
    ) -> Result<Vec<bool>, CompactionAbort> {
        let mut are_newest = vec![false; records.len()];
        match self.outcomes.state_of_batch(header) {
            BatchTransactionState::Aborted => return Ok(are_newest),
            BatchTransactionState::Unknown => return Ok(vec![true; records.len()]),
            BatchTransactionState::Committed | BatchTransactionState::Open => {}
        }
        for (number, record) in records.iter().enumerate() {
            let Some(key) = record.key else { continue };
            let ordinal = RecordOrdinal::from_batch_position(header, number);
            are_newest[number] = match &mut self.newest {
                NewestRecords::Keys(keys) => {
                    let (keys, hash) = (keys.as_slice(), self.hashers.hash(key));
                    let found = keys.binary_search_by_key(&hash, |key| key.hash);
                    !found.is_ok_and(|at| keys[at].ordinal.0 > ordinal)
                }
                NewestRecords::Ordinals(ordinals, next) => {
                    while next.is_some_and(|next| next < ordinal) {
                        *next = ordinals.next()?;
                    }
                    *next == Some(ordinal)
                }
            };
        }
        Ok(are_newest)
    }
}

impl<'a> KeyScan<'a, '_> {
    /// Returns the keys if they fit into memory, and fills `ordinals` otherwise. If the disk cannot hold all keys
    /// either, the log is read in rounds, each for a range of hashes.
    fn run(&mut self) -> Result<Option<std::vec::IntoIter<KeyOccurrence>>, CompactionAbort> {
        let (mut from, mut width) = (ALL_HASHES.start, ALL_HASHES.end);
        while from < ALL_HASHES.end {
            match self.read_and_sort_keys(&(from..from + width)) {
                Ok(SortedItems::InMemory(keys)) if width == ALL_HASHES.end => {
                    return Ok(Some(keys));
                }
                Ok(mut keys) => {
                    while let Some(key) = keys.next()? {
                        self.ordinals.push(key.ordinal.0)?;
                    }
                    from += width;
                }
                Err(CompactionAbort::NoSpace) if width > 1 => width /= 2,
                Err(other) => return Err(other),
            }
        }
        Ok(None)
    }

    fn read_and_sort_keys(
        &mut self,
        hashes: &Range<u128>,
    ) -> Result<SortedItems<'a, KeyOccurrence>, CompactionAbort> {
        let mut keys = ExternalSorter::new(self.job, self.keys_memory_bytes);
        let (segments, cleaned) = (self.segments, self.cleaned);
        let mut read =
            |segment: &Segment, is_clean: bool, keys: &mut ExternalSorter<'a, KeyOccurrence>| {
                // Its records then replace no older ones.
                if self.job.is_segment_damaged(segment) {
                    return Ok(());
                }
                let result = self.job.read_segment(segment, &mut |_, header, _, batch| {
                    if (header.next_offset() <= cleaned) == is_clean && !header.is_control() {
                        self.collect_batch_keys(header, batch, hashes, keys)?;
                    }
                    Ok(ControlFlow::Continue(()))
                });
                match result {
                    // Its records could only replace older ones, which are deleted too.
                    Err(CompactionAbort::Failed(StorageError::Superseded))
                        if self.job.is_segment_deleted(segment) =>
                    {
                        Ok(())
                    }
                    other => other,
                }
            };
        for segment in segments
            .iter()
            .filter(|segment| segment.next_offset > cleaned)
        {
            read(segment, false, &mut keys)?;
        }
        if *hashes != ALL_HASHES || !keys.is_in_memory() {
            for segment in segments
                .iter()
                .filter(|segment| segment.base_offset < cleaned)
            {
                read(segment, true, &mut keys)?;
            }
        }
        keys.finish()
    }

    fn collect_batch_keys(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        hashes: &Range<u128>,
        keys: &mut ExternalSorter<'a, KeyOccurrence>,
    ) -> Result<(), CompactionAbort> {
        match self.outcomes.state_of_batch(header) {
            BatchTransactionState::Committed => {}
            BatchTransactionState::Aborted | BatchTransactionState::Unknown => return Ok(()),
            BatchTransactionState::Open => {
                self.end = self.end.min(header.base_offset);
                return Ok(());
            }
        }
        let body = edit::decompressed_body(header, batch).ok();
        let Some(Ok(records)) = body.as_ref().map(|body| edit::parse_records(header, body)) else {
            // Its records must stay even if it can be read later, as after a decompressor has lacked memory.
            let count = usize::try_from(header.record_count).ok();
            let mut numbers = 0..count.filter(|count| *count <= RECORDS_MAX).unwrap_or(0);
            return numbers.try_for_each(|number| {
                self.ordinals
                    .push(RecordOrdinal::from_batch_position(header, number))
            });
        };
        for (number, record) in records.iter().enumerate() {
            let Some(key) = record.key else { continue };
            let (hash, ordinal) = (
                self.hashers.hash(key),
                Reverse(RecordOrdinal::from_batch_position(header, number)),
            );
            if hashes.contains(&hash[0].into()) {
                keys.push(KeyOccurrence { hash, ordinal })?;
            }
        }
        Ok(())
    }
}

impl KeyHasher {
    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.0.each_ref().map(|state| {
            let mut hasher = state.build_hasher();
            hasher.write(key);
            hasher.finish()
        })
    }
}

impl RecordOrdinal {
    fn from_batch_position(header: &BatchHeader, number: usize) -> RecordOrdinal {
        let offset = header.base_offset.plus(number as i64);
        RecordOrdinal(offset.min(header.last_offset()).0.cast_unsigned())
    }
}

impl SortItem for RecordOrdinal {
    const ENCODED_BYTES_MAX: usize = VARLONG_BYTES_MAX;

    fn is_duplicate_of(&self, other: &RecordOrdinal) -> bool {
        self == other
    }

    fn encode(&self, previous: Option<RecordOrdinal>, out: &mut Vec<u8>) {
        put_uvarint(out, self.0 - previous.map_or(0, |previous| previous.0));
    }

    fn decode(previous: Option<RecordOrdinal>, bytes: &mut &[u8]) -> Option<RecordOrdinal> {
        let distance = get_uvarint(bytes, VARLONG_BYTES_MAX).ok()?;
        distance
            .checked_add(previous.map_or(0, |previous| previous.0))
            .map(RecordOrdinal)
    }
}

impl SortItem for KeyOccurrence {
    const ENCODED_BYTES_MAX: usize = size_of::<[u64; 2]>() + RecordOrdinal::ENCODED_BYTES_MAX;

    fn is_duplicate_of(&self, other: &KeyOccurrence) -> bool {
        self.hash == other.hash
    }

    fn encode(&self, _: Option<KeyOccurrence>, out: &mut Vec<u8>) {
        out.extend_from_slice(self.hash.map(u64::to_le_bytes).as_flattened());
        self.ordinal.0.encode(None, out);
    }

    fn decode(_: Option<KeyOccurrence>, bytes: &mut &[u8]) -> Option<KeyOccurrence> {
        let mut half = || Some(u64::from_le_bytes(*bytes.split_off(..8)?.as_array()?));
        let hash = [half()?, half()?];
        let ordinal = Reverse(RecordOrdinal::decode(None, bytes)?);
        Some(KeyOccurrence { hash, ordinal })
    }
}
