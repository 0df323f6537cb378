//! The first half of a compaction: finds the newest record of every key.
//!
//! If the keys of the part that is not clean fit into memory, they are looked up there. Otherwise the keys of the whole
//! log are sorted on the disk. The places of their newest records are then sorted again, into the order of the log.
//!
//! Invariant: only committed records count as newest. Everything below `end` has been read and its transaction outcomes
//! are known, so the result for a record is final.

use std::cmp::Reverse;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use chronik_records::edit::{self, RECORDS_MAX, Record};
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use chronik_types::varint::{VARLONG_BYTES_MAX, get_uvarint, put_uvarint};

use super::job::{Halt, Job};
use super::outcomes::{Outcome, Outcomes};
use super::sorter::{Item, Sorted, Sorter};
use crate::error::StorageError;
use crate::segment::Segment;

/// The values of the first half of a hash.
const ALL_HASHES: Range<u128> = 0..1 << 64;

/// What a compaction has found out about the log.
pub struct Learned<'a> {
    hashers: Hashers,
    outcomes: Outcomes,
    newest: Newest<'a>,
    /// Everything below it is included. From here on, a transaction has no marker or the segments are not cleanable.
    pub end: Offset,
}

enum Newest<'a> {
    /// Sorted. A key that is not among them has no record that is newer than the clean part.
    Keys(std::vec::IntoIter<Key>),
    /// Those of all keys, and the first that was not passed yet.
    Places(Sorted<'a, Place>, Option<Place>),
}

/// A key is known by 128 bits from SipHash, with secret seeds that are new for each compaction. So a client cannot
/// choose keys that collide, and by chance a billion keys have a collision in one of 10^20 compactions.
struct Hashers([RandomState; 2]);

/// Orders the records of a log: the base offset of a record's batch, plus its number there. Release 0.1 stored records
/// whose own offsets are in any order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place(u64);

/// A record of a key. The newest is sorted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    hash: [u64; 2],
    place: Reverse<Place>,
}

/// Reads the keys of the cleanable segments.
struct KeyScan<'a, 's> {
    job: &'a Job<'a>,
    segments: &'s [Segment],
    cleaned: Offset,
    hashers: Hashers,
    outcomes: Outcomes,
    end: Offset,
    keys_memory_bytes: usize,
    places: Sorter<'a, Place>,
}

impl<'a> Learned<'a> {
    /// Reads `segments`, which are clean below `cleaned`, and the markers up to `limit`.
    pub fn new(
        job: &'a Job<'a>,
        segments: &[Segment],
        cleaned: Offset,
        limit: Offset,
        memory_bytes: usize,
    ) -> Result<Self, Halt> {
        let dirty = &segments[segments.partition_point(|segment| segment.next_offset <= cleaned)..];
        let mut survey = KeyScan {
            job,
            segments,
            cleaned,
            hashers: Hashers([RandomState::new(), RandomState::new()]),
            outcomes: Outcomes::read(job, dirty, cleaned, limit)?,
            end: dirty.last().map_or(cleaned, |last| last.next_offset),
            keys_memory_bytes: memory_bytes / 4 * 3,
            places: Sorter::new(job, memory_bytes / 4),
        };
        let newest = match survey.run()? {
            Some(keys) => Newest::Keys(keys),
            None => {
                let mut places = survey.places.finish()?;
                let first = places.next()?;
                Newest::Places(places, first)
            }
        };
        Ok(Learned {
            hashers: survey.hashers,
            outcomes: survey.outcomes,
            newest,
            end: survey.end,
        })
    }

    /// For each record of a batch below `end`, whether it is the newest committed one of its key. Batches must come in
    /// order. As in Kafka, a record without a key is not kept.
    pub fn are_newest(
        &mut self,
        header: &BatchHeader,
        records: &[Record<'_>],
    ) -> Result<Vec<bool>, Halt> {
        let mut are_newest = vec![false; records.len()];
        if self.outcomes.of(header) == Outcome::Aborted {
            return Ok(are_newest);
        }
        for (number, record) in records.iter().enumerate() {
            let Some(key) = record.key else { continue };
            let place = Place::of(header, number);
            are_newest[number] = match &mut self.newest {
                Newest::Keys(keys) => {
                    let (keys, hash) = (keys.as_slice(), self.hashers.hash(key));
                    let found = keys.binary_search_by_key(&hash, |key| key.hash);
                    !found.is_ok_and(|at| keys[at].place.0 > place)
                }
                Newest::Places(places, next) => {
                    while next.is_some_and(|next| next < place) {
                        *next = places.next()?;
                    }
                    *next == Some(place)
                }
            };
        }
        Ok(are_newest)
    }
}

impl<'a> KeyScan<'a, '_> {
    /// Returns the keys if they fit into memory, and fills `places` otherwise. If the disk cannot hold all keys either,
    /// the log is read in rounds, each for a range of hashes.
    fn run(&mut self) -> Result<Option<std::vec::IntoIter<Key>>, Halt> {
        let (mut from, mut width) = (ALL_HASHES.start, ALL_HASHES.end);
        while from < ALL_HASHES.end {
            match self.sorted_keys(&(from..from + width)) {
                Ok(Sorted::InMemory(keys)) if width == ALL_HASHES.end => return Ok(Some(keys)),
                Ok(mut keys) => {
                    while let Some(key) = keys.next()? {
                        self.places.push(key.place.0)?;
                    }
                    from += width;
                }
                Err(Halt::NoRoom) if width > 1 => width /= 2,
                Err(other) => return Err(other),
            }
        }
        Ok(None)
    }

    fn sorted_keys(&mut self, hashes: &Range<u128>) -> Result<Sorted<'a, Key>, Halt> {
        let mut keys = Sorter::new(self.job, self.keys_memory_bytes);
        let (segments, cleaned) = (self.segments, self.cleaned);
        let mut read = |segment: &Segment, is_clean: bool, keys: &mut Sorter<'a, Key>| {
            let result = self.job.read(segment, &mut |_, header, _, batch| {
                if (header.next_offset() <= cleaned) == is_clean && !header.is_control() {
                    self.batch(header, batch, hashes, keys)?;
                }
                Ok(ControlFlow::Continue(()))
            });
            match result {
                // Its records could only replace older ones, which are deleted too.
                Err(Halt::Failed(StorageError::Superseded)) if self.job.is_deleted(segment) => {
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

    fn batch(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        hashes: &Range<u128>,
        keys: &mut Sorter<'a, Key>,
    ) -> Result<(), Halt> {
        match self.outcomes.of(header) {
            Outcome::Committed => {}
            Outcome::Aborted => return Ok(()),
            Outcome::Open => {
                self.end = self.end.min(header.base_offset);
                return Ok(());
            }
        }
        let body = edit::body_of(header, batch).ok();
        let Some(Ok(records)) = body.as_ref().map(|body| edit::records_of(header, body)) else {
            // Its records must stay even if it can be read later, as after a decompressor has lacked memory.
            let count = usize::try_from(header.record_count).ok();
            let mut numbers = 0..count.filter(|count| *count <= RECORDS_MAX).unwrap_or(0);
            return numbers.try_for_each(|number| self.places.push(Place::of(header, number)));
        };
        for (number, record) in records.iter().enumerate() {
            let Some(key) = record.key else { continue };
            let (hash, place) = (self.hashers.hash(key), Reverse(Place::of(header, number)));
            if hashes.contains(&hash[0].into()) {
                keys.push(Key { hash, place })?;
            }
        }
        Ok(())
    }
}

impl Hashers {
    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.0.each_ref().map(|state| {
            let mut hasher = state.build_hasher();
            hasher.write(key);
            hasher.finish()
        })
    }
}

impl Place {
    fn of(header: &BatchHeader, number: usize) -> Place {
        let offset = header.base_offset.plus(number as i64);
        Place(offset.min(header.last_offset()).0.cast_unsigned())
    }
}

impl Item for Place {
    const ENCODED_BYTES_MAX: usize = VARLONG_BYTES_MAX;

    fn is_same_group(&self, other: &Place) -> bool {
        self == other
    }

    fn encode(&self, previous: Option<Place>, out: &mut Vec<u8>) {
        put_uvarint(out, self.0 - previous.map_or(0, |previous| previous.0));
    }

    fn decode(previous: Option<Place>, bytes: &mut &[u8]) -> Option<Place> {
        let distance = get_uvarint(bytes, VARLONG_BYTES_MAX).ok()?;
        distance
            .checked_add(previous.map_or(0, |previous| previous.0))
            .map(Place)
    }
}

impl Item for Key {
    const ENCODED_BYTES_MAX: usize = size_of::<[u64; 2]>() + Place::ENCODED_BYTES_MAX;

    fn is_same_group(&self, other: &Key) -> bool {
        self.hash == other.hash
    }

    fn encode(&self, _: Option<Key>, out: &mut Vec<u8>) {
        out.extend_from_slice(self.hash.map(u64::to_le_bytes).as_flattened());
        self.place.0.encode(None, out);
    }

    fn decode(_: Option<Key>, bytes: &mut &[u8]) -> Option<Key> {
        let mut half = || Some(u64::from_le_bytes(*bytes.split_off(..8)?.as_array()?));
        let hash = [half()?, half()?];
        let place = Reverse(Place::decode(None, bytes)?);
        Some(Key { hash, place })
    }
}
