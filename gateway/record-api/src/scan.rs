//! One step of a search, without calls to brokers: keeps the first matches of all partitions, in timestamp order.
//!
//! Invariant: each match is either in the answer or still ahead of the cursor, wherever the step ends. One that a
//! better match displaces goes back to the cursor, so memory does not grow with the number of partitions.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::{ControlFlow, Range};
use std::time::Instant;

use bytes::Bytes;
use chronik_records::edit::{self, Record};
use chronik_rest_types::{
    FoundRecord, FoundRecords, OpenTransaction, RECORDS_MAX, RecordSearch, SearchProblem,
};
use chronik_types::cluster_image::Topic;
use chronik_types::record_batch::BatchHeader;

use crate::admission::CHUNK_BYTES;
use crate::cursor::Cursor;
use crate::filter::Filter;
use crate::preview::{self, Candidate, Decoder, Decoding};
use crate::reader::{Chunk, ReadError};

const LIMIT: u32 = 50;
const PREVIEW_BYTES: u32 = 16 << 10;
/// An answer is larger only if it has a single record.
pub const ANSWER_BYTES_MAX: usize = 8 << 20;
/// Each read of a partition is this many times as large as the one before, up to `CHUNK_BYTES`.
const GROWTH: usize = 4;
const FIRST_FETCH_BYTES: usize = 32 << 10;

pub struct Scan {
    pub cursor: Cursor,
    pub filter: Filter,
    pub problems: Vec<SearchProblem>,
    /// By partition.
    pub open_transactions: BTreeMap<i32, OpenTransaction>,
    pub answer_bytes_max: usize,
    pub scanned_bytes: u64,
    scanned_records: u64,
    limit: usize,
    cut: Option<usize>,
    decoding: Decoding,
    /// Offsets that a filter could not decide on, by partition.
    undecoded: HashMap<i32, Vec<i64>>,
    undecoded_cause: Option<String>,
    is_unmerged: bool,
    fetched: Fetched,
    has_reported_outage: bool,
    lanes: HashMap<i32, PartitionProgress>,
    found: BTreeMap<Rank, FoundRecord>,
    found_bytes: usize,
    /// No record from this rank on can enter the answer any more.
    bar: Option<Rank>,
}

/// A record's place in the answer. `time` never falls within a partition, whatever the timestamps do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    time: i64,
    partition: i32,
    sequence: u64,
}

/// How far this step has got with a partition.
#[derive(Debug, Clone, Copy, Default)]
struct PartitionProgress {
    last: Option<Rank>,
    has_failed: bool,
    /// The size of the next read: bytes, and offsets if it goes backwards.
    next_bytes: usize,
    next_offsets: i64,
}

/// What the reads of this step have returned.
#[derive(Default)]
struct Fetched {
    count: usize,
    bytes: usize,
    batch_bytes_max: usize,
}

/// What to read next of one partition.
pub struct Read {
    pub partition: i32,
    pub offsets: Range<i64>,
    pub max_bytes: usize,
}

impl Scan {
    pub fn new(request: &RecordSearch, topic: &Topic, decoder: Decoder) -> Result<Self, String> {
        let limit = request.limit.unwrap_or(LIMIT) as usize;
        if !(1..=RECORDS_MAX).contains(&limit) {
            return Err(format!(
                "limit must be from 1 to {RECORDS_MAX}, not {limit}"
            ));
        }
        let cursor = Cursor::of(request, topic)?;
        Ok(Self {
            is_unmerged: request.unmerged && !cursor.is_backwards(),
            fetched: Fetched::default(),
            cursor,
            open_transactions: BTreeMap::new(),
            filter: Filter::of(request)?,
            problems: Vec::new(),
            answer_bytes_max: ANSWER_BYTES_MAX,
            scanned_bytes: 0,
            scanned_records: 0,
            limit,
            cut: (!request.whole)
                .then_some(request.preview_bytes.unwrap_or(PREVIEW_BYTES) as usize),
            decoding: Decoding::of(request, decoder),
            undecoded: HashMap::new(),
            undecoded_cause: None,
            has_reported_outage: false,
            lanes: HashMap::new(),
            found: BTreeMap::new(),
            found_bytes: 0,
            bar: None,
        })
    }

    /// A read for each partition that may still change the answer.
    pub fn reads(&self) -> Vec<Read> {
        let read = |(&partition, left): (&i32, &Option<Range<i64>>)| {
            let mut offsets = left
                .clone()
                .filter(|left| !left.is_empty() && self.is_open(partition))?;
            let lane = self.lanes.get(&partition).copied().unwrap_or_default();
            if self.cursor.is_backwards() {
                let share = 2 + 2 * self.limit / self.cursor.left.len();
                let count = if lane.next_offsets > 0 {
                    lane.next_offsets
                } else {
                    share as i64
                };
                offsets.start = offsets.start.max(offsets.end - count);
            }
            Some(Read {
                partition,
                offsets,
                max_bytes: lane.next_bytes.max(FIRST_FETCH_BYTES),
            })
        };
        self.cursor.left.iter().filter_map(read).collect()
    }

    /// Takes the next reads from `round`, at most `count_max`. None if the answer is full.
    ///
    /// A merge needs the next records of every partition, and drops what does not fit. An unmerged step reads only as
    /// much as fits, judging by its reads so far. So it begins with a single one, and at most doubles their number.
    pub fn wave(&self, round: &mut Vec<Read>, count_max: usize) -> Vec<Read> {
        if !self.is_unmerged {
            return round.split_off(round.len().saturating_sub(count_max));
        }
        let (mut wave, mut room) = (Vec::new(), self.room_bytes());
        // A broker sends at least one batch.
        let least = self.fetched.batch_bytes_max.max(1);
        while wave.len() < count_max.min(self.fetched.count.max(1))
            && room >= least
            && let Some(mut read) = round.pop()
        {
            read.max_bytes = read.max_bytes.min(room);
            room -= read.max_bytes.max(least);
            wave.push(read);
        }
        wave
    }

    /// About how many more bytes of batches would fill the answer.
    fn room_bytes(&self) -> usize {
        if self.bar.is_some() {
            return 0;
        } else if self.found.is_empty() {
            return usize::MAX;
        }
        let by_count = self.limit as f64 / self.found.len() as f64;
        let by_size = self.answer_bytes_max as f64 / self.found_bytes as f64;
        (self.fetched.bytes as f64 * (by_count.min(by_size) - 1.0)) as usize
    }

    /// Takes the result of a read. At `deadline` it stops, and leaves the rest to the cursor.
    pub fn take(&mut self, read: &Read, result: Result<Chunk, ReadError>, deadline: Instant) {
        let partition = read.partition;
        // Since the read began, one of the partition's matches may have gone back to the cursor.
        if !self.is_open(partition) {
            return;
        }
        let mut chunk = match result {
            Ok(chunk) => chunk,
            Err(ReadError::OutOfRange(existing)) => return self.narrow(partition, existing),
            Err(ReadError::Unavailable(detail)) => return self.fail(partition, detail, true),
        };
        self.fetched.count += 1;
        self.fetched.bytes += chunk.size_bytes;
        for (_, batch) in &chunk.batches {
            self.fetched.batch_bytes_max = self.fetched.batch_bytes_max.max(batch.len());
        }
        let lane = self.lanes.entry(partition).or_default();
        let growth = (CHUNK_BYTES / chunk.size_bytes.max(1)).clamp(1, GROWTH);
        lane.next_offsets = (chunk.offsets.end - chunk.offsets.start).saturating_mul(growth as i64);
        lane.next_bytes = (read.max_bytes * GROWTH).min(CHUNK_BYTES);
        if self.cursor.is_backwards() {
            chunk.batches.reverse();
        }
        for (header, bytes) in chunk
            .batches
            .iter()
            .filter(|(header, _)| !header.is_control())
        {
            match self.batch(partition, header, bytes, deadline) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return,
                Err(error) => {
                    let (first, last) = (header.base_offset.0, header.last_offset().0);
                    // A group's cursor gets committed, and its other consumers may be able to read the batch.
                    let stays = self.cursor.group.is_some();
                    if !stays {
                        self.pass(partition, first..last + 1);
                    }
                    return self.fail(
                        partition,
                        format!("offsets {first} to {last} are unreadable: {error}"),
                        stays,
                    );
                }
            }
        }
        self.pass(partition, chunk.offsets);
    }

    /// Reports a problem, and reads no more of the partition in this step.
    pub fn fail(&mut self, partition: i32, detail: String, retried: bool) {
        if !std::mem::replace(
            &mut self.lanes.entry(partition).or_default().has_failed,
            true,
        ) {
            self.problems.push(SearchProblem {
                partition,
                detail,
                retried,
            });
        }
    }

    pub fn finish(self, follows: bool, follow_cursor: Option<Cursor>) -> FoundRecords {
        // Those that have gone back to the cursor are counted by a later step.
        let mut undecoded_records = 0;
        for (partition, offsets) in &self.undecoded {
            let left = self.cursor.left[partition].clone().unwrap_or_default();
            undecoded_records += offsets.iter().filter(|one| !left.contains(*one)).count() as u64;
        }
        FoundRecords {
            undecoded_records,
            undecoded_cause: self.undecoded_cause.filter(|_| undecoded_records > 0),
            open_transactions: self.open_transactions.into_values().collect(),
            records: self.found.into_values().collect(),
            cursor: self.cursor.encode(),
            follow_cursor: follow_cursor.as_ref().map(Cursor::encode),
            done: !follows && self.cursor.is_done(),
            scanned_records: self.scanned_records,
            scanned_bytes: self.scanned_bytes,
            remaining_offsets: self.cursor.remaining_offsets(),
            problems: self.problems,
        }
    }

    fn batch(
        &mut self,
        partition: i32,
        header: &BatchHeader,
        bytes: &Bytes,
        deadline: Instant,
    ) -> io::Result<ControlFlow<()>> {
        let body = edit::body_of(header, bytes)?;
        let (mut rest, mut starts) = (&body[..], Vec::new());
        let left = self.left(partition).clone();
        for _ in 0..header.record_count {
            // Only positions are kept, because a batch may have millions of records.
            let start = (body.len() - rest.len()) as u32;
            if left.contains(&edit::take_record(header, &mut rest)?.offset(header)) {
                starts.push(start);
            }
        }
        if self.cursor.is_backwards() {
            starts.reverse();
        }
        for start in starts {
            let mut rest = &body[start as usize..];
            let record = edit::take_record(header, &mut rest)?;
            let rank = self.rank(partition, record.timestamp(header));
            if self.bar.is_some_and(|bar| rank >= bar) {
                return Ok(ControlFlow::Break(()));
            }
            self.scanned_records += 1;
            self.scanned_bytes += (body.len() - rest.len()) as u64 - u64::from(start);
            self.check(rank, header, record);
            if self.bar.is_some_and(|bar| rank >= bar) || Instant::now() >= deadline {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn rank(&mut self, partition: i32, timestamp: i64) -> Rank {
        let time = if self.cursor.is_backwards() {
            !timestamp
        } else {
            timestamp
        };
        let last = &mut self.lanes.entry(partition).or_default().last;
        let time = last.map_or(time, |last| last.time.max(time));
        *last.insert(Rank {
            time,
            partition,
            sequence: self.scanned_records,
        })
    }

    fn check(&mut self, rank: Rank, header: &BatchHeader, record: Record<'_>) {
        let (partition, offset) = (rank.partition, record.offset(header));
        self.pass(partition, offset..offset + 1);
        let candidate = Candidate::new(record, &self.decoding);
        let cause = match self.filter.matches(&candidate) {
            Ok(true) => {
                let found = candidate.found(partition, header, self.cut);
                return self.keep(rank, found);
            }
            Ok(false) => return,
            Err(cause) => cause,
        };
        self.undecoded.entry(partition).or_default().push(offset);
        self.undecoded_cause.get_or_insert(cause);
        if let Some(outage) = candidate.outage().filter(|_| !self.has_reported_outage) {
            self.has_reported_outage = true;
            let detail =
                format!("matches may be missing, because records were not decoded: {outage}");
            self.problems.push(SearchProblem {
                partition,
                detail,
                retried: false,
            });
        }
    }

    fn keep(&mut self, rank: Rank, record: FoundRecord) {
        self.found_bytes += preview::size_bytes(&record);
        self.found.insert(rank, record);
        while (self.found.len() > self.limit
            || self.found.len() > 1 && self.found_bytes > self.answer_bytes_max)
            && let Some((rank, displaced)) = self.found.pop_last()
        {
            self.found_bytes -= preview::size_bytes(&displaced);
            self.bar = Some(rank);
            if self.cursor.is_backwards() {
                self.left(rank.partition).end = displaced.offset + 1;
            } else {
                self.left(rank.partition).start = displaced.offset;
            }
        }
        if self.found.len() == self.limit {
            self.bar = self.found.keys().next_back().copied();
        }
    }

    pub fn is_open(&self, partition: i32) -> bool {
        let lane = self.lanes.get(&partition).copied().unwrap_or_default();
        !lane.has_failed && (self.bar.is_none() || lane.last < self.bar)
    }

    /// Moves the cursor past these offsets.
    fn pass(&mut self, partition: i32, offsets: Range<i64>) {
        if self.cursor.is_backwards() {
            self.left(partition).end = offsets.start;
        } else {
            self.left(partition).start = offsets.end;
        }
    }

    /// Drops the offsets that retention, a user or a recovery has removed since the search began.
    fn narrow(&mut self, partition: i32, existing: Range<i64>) {
        let left = self.left(partition);
        *left = left.start.max(existing.start).min(existing.end)..left.end.min(existing.end);
        let detail = format!(
            "records were deleted during the search; the log now spans the offsets {existing:?}"
        );
        self.fail(partition, detail, false);
    }

    fn left(&mut self, partition: i32) -> &mut Range<i64> {
        let left = self
            .cursor
            .left
            .get_mut(&partition)
            .and_then(Option::as_mut);
        left.expect("only partitions with known offsets are read")
    }
}
