//! One step of a search, without calls to brokers: keeps the first matches of all partitions, in timestamp order.
//!
//! Invariant: each match is either in the response or still ahead of the cursor, wherever the step ends. One that a
//! better match displaces goes back to the cursor, so memory does not grow with the number of partitions.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::{ControlFlow, Range};
use std::time::Instant;

use bytes::Bytes;
use chronik_records::edit::{self, BatchRecord};
use chronik_rest_types::{
    FoundRecord, FoundRecords, OpenTransaction, RECORDS_MAX, RecordSearch, SearchProblem,
};
use chronik_types::cluster_image::Topic;
use chronik_types::record_batch::BatchHeader;

use crate::admission::CHUNK_BYTES;
use crate::cursor::SearchCursor;
use crate::filter::RecordFilter;
use crate::preview::{self, CandidateRecord, RegistryDecoder, SearchDecoding};
use crate::reader::{FetchedBatches, LeaderReadError};

const LIMIT: u32 = 50;
const PREVIEW_BYTES: u32 = 16 << 10;
/// A response is larger only if it has a single record.
pub const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Each read of a partition is this many times as large as the one before, up to `CHUNK_BYTES`.
const GROWTH: usize = 4;
const FIRST_FETCH_BYTES: usize = 32 << 10;

pub struct SearchScan {
    pub cursor: SearchCursor,
    pub filter: RecordFilter,
    pub problems: Vec<SearchProblem>,
    /// By partition.
    pub open_transactions: BTreeMap<i32, OpenTransaction>,
    pub response_bytes_max: usize,
    /// The work of this step, also on records that have gone back to the cursor.
    pub scanned_bytes: u64,
    scanned_records: u64,
    limit: usize,
    preview_bytes: Option<usize>,
    decoding: SearchDecoding,
    /// Offsets that a filter could not decide on, by partition.
    undecoded: HashMap<i32, Vec<i64>>,
    undecoded_cause: Option<String>,
    is_unmerged: bool,
    fetched: ReadTotals,
    has_reported_outage: bool,
    progress: HashMap<i32, PartitionProgress>,
    /// Each match, and what its partition had passed before it.
    found: BTreeMap<MatchRank, (FoundRecord, PassedRecords)>,
    found_bytes: usize,
    /// No record from this rank on can enter the response any more.
    cutoff_rank: Option<MatchRank>,
}

/// A record's position in the response. `time` never falls within a partition, whatever the timestamps do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MatchRank {
    time: i64,
    partition: i32,
    sequence: u64,
}

/// How far this step has got with a partition.
#[derive(Debug, Clone, Copy, Default)]
struct PartitionProgress {
    last: Option<MatchRank>,
    has_failed: bool,
    passed: PassedRecords,
    /// The size of the next read: bytes, and offsets if it goes backwards.
    next_bytes: usize,
    next_offsets: i64,
}

/// The records of a partition that this step has checked, and that are no longer ahead of the cursor.
#[derive(Debug, Clone, Copy, Default)]
struct PassedRecords {
    count: u64,
    bytes: u64,
}

/// What the reads of this step have returned.
#[derive(Default)]
struct ReadTotals {
    count: usize,
    bytes: usize,
    batch_bytes_max: usize,
}

/// What to read next of one partition.
pub struct PartitionRead {
    pub partition: i32,
    pub offsets: Range<i64>,
    pub max_bytes: usize,
}

impl SearchScan {
    pub fn new(
        request: &RecordSearch,
        topic: &Topic,
        decoder: RegistryDecoder,
    ) -> Result<Self, String> {
        let limit = request.limit.unwrap_or(LIMIT) as usize;
        if !(1..=RECORDS_MAX).contains(&limit) {
            return Err(format!(
                "limit must be from 1 to {RECORDS_MAX}, not {limit}"
            ));
        }
        let cursor = SearchCursor::from_request(request, topic)?;
        Ok(Self {
            is_unmerged: request.unmerged && !cursor.is_backwards(),
            fetched: ReadTotals::default(),
            cursor,
            open_transactions: BTreeMap::new(),
            filter: RecordFilter::from_request(request)?,
            problems: Vec::new(),
            response_bytes_max: RESPONSE_BYTES_MAX,
            scanned_bytes: 0,
            scanned_records: 0,
            limit,
            preview_bytes: (!request.whole)
                .then_some(request.preview_bytes.unwrap_or(PREVIEW_BYTES) as usize),
            decoding: SearchDecoding::from_request(request, decoder),
            undecoded: HashMap::new(),
            undecoded_cause: None,
            has_reported_outage: false,
            progress: HashMap::new(),
            found: BTreeMap::new(),
            found_bytes: 0,
            cutoff_rank: None,
        })
    }

    /// A read for each partition that may still change the response.
    pub fn plan_reads(&self) -> Vec<PartitionRead> {
        let read = |(&partition, left): (&i32, &Option<Range<i64>>)| {
            let mut offsets = left
                .clone()
                .filter(|left| !left.is_empty() && self.is_partition_active(partition))?;
            let progress = self.progress.get(&partition).copied().unwrap_or_default();
            if self.cursor.is_backwards() {
                let share = 2 + 2 * self.limit / self.cursor.left.len();
                let count = if progress.next_offsets > 0 {
                    progress.next_offsets
                } else {
                    share as i64
                };
                offsets.start = offsets.start.max(offsets.end - count);
            }
            Some(PartitionRead {
                partition,
                offsets,
                max_bytes: progress.next_bytes.max(FIRST_FETCH_BYTES),
            })
        };
        self.cursor.left.iter().filter_map(read).collect()
    }

    /// Takes the next reads from `round`, at most `count_max`. None if the response is full.
    ///
    /// A merge needs the next records of every partition, and drops what does not fit. An unmerged step reads only as
    /// much as fits, judging by its reads so far. So it begins with a single one, and at most doubles their number.
    pub fn take_next_reads(
        &self,
        round: &mut Vec<PartitionRead>,
        count_max: usize,
    ) -> Vec<PartitionRead> {
        if !self.is_unmerged {
            return round.split_off(round.len().saturating_sub(count_max));
        }
        let (mut wave, mut remaining) = (Vec::new(), self.remaining_bytes());
        // A broker sends at least one batch.
        let least = self.fetched.batch_bytes_max.max(1);
        while wave.len() < count_max.min(self.fetched.count.max(1))
            && remaining >= least
            && let Some(mut read) = round.pop()
        {
            read.max_bytes = read.max_bytes.min(remaining);
            remaining -= read.max_bytes.max(least);
            wave.push(read);
        }
        wave
    }

    /// About how many more bytes of batches would fill the response.
    fn remaining_bytes(&self) -> usize {
        if self.cutoff_rank.is_some() {
            return 0;
        } else if self.found.is_empty() {
            return usize::MAX;
        }
        let by_count = self.limit as f64 / self.found.len() as f64;
        let by_size = self.response_bytes_max as f64 / self.found_bytes as f64;
        (self.fetched.bytes as f64 * (by_count.min(by_size) - 1.0)) as usize
    }

    /// Takes the result of a read. At `deadline` it stops, and leaves the rest to the cursor.
    pub fn accept_read(
        &mut self,
        read: &PartitionRead,
        result: Result<FetchedBatches, LeaderReadError>,
        deadline: Instant,
    ) {
        let partition = read.partition;
        // Since the read began, one of the partition's matches may have gone back to the cursor.
        if !self.is_partition_active(partition) {
            return;
        }
        let mut chunk = match result {
            Ok(chunk) => chunk,
            Err(LeaderReadError::OutOfRange(existing)) => {
                return self.clamp_to_existing(partition, existing);
            }
            Err(LeaderReadError::Unavailable(detail)) => {
                return self.fail_partition(partition, detail, true);
            }
        };
        self.fetched.count += 1;
        self.fetched.bytes += chunk.size_bytes;
        for (_, batch) in &chunk.batches {
            self.fetched.batch_bytes_max = self.fetched.batch_bytes_max.max(batch.len());
        }
        let progress = self.progress.entry(partition).or_default();
        let growth = (CHUNK_BYTES / chunk.size_bytes.max(1)).clamp(1, GROWTH);
        progress.next_offsets =
            (chunk.offsets.end - chunk.offsets.start).saturating_mul(growth as i64);
        progress.next_bytes = (read.max_bytes * GROWTH).min(CHUNK_BYTES);
        if self.cursor.is_backwards() {
            chunk.batches.reverse();
        }
        for (header, bytes) in chunk
            .batches
            .iter()
            .filter(|(header, _)| !header.is_control())
        {
            match self.scan_batch(partition, header, bytes, deadline) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return,
                Err(error) => {
                    let (first, last) = (header.base_offset.0, header.last_offset().0);
                    // A group's cursor gets committed, and its other consumers may be able to read the batch.
                    let stays = self.cursor.group.is_some();
                    if !stays {
                        self.advance_cursor(partition, first..last + 1);
                    }
                    return self.fail_partition(
                        partition,
                        format!("offsets {first} to {last} are unreadable: {error}"),
                        stays,
                    );
                }
            }
        }
        self.advance_cursor(partition, chunk.offsets);
    }

    /// Reports a problem, and reads no more of the partition in this step.
    pub fn fail_partition(&mut self, partition: i32, detail: String, retried: bool) {
        if !std::mem::replace(
            &mut self.progress.entry(partition).or_default().has_failed,
            true,
        ) {
            self.problems.push(SearchProblem {
                partition,
                detail,
                retried,
            });
        }
    }

    pub fn finish(self, follows: bool, follow_cursor: Option<SearchCursor>) -> FoundRecords {
        // Those that have gone back to the cursor are counted by a later step.
        let mut undecoded_records = 0;
        for (partition, offsets) in &self.undecoded {
            let left = self.cursor.left[partition].clone().unwrap_or_default();
            undecoded_records += offsets.iter().filter(|one| !left.contains(*one)).count() as u64;
        }
        let passed = || self.progress.values().map(|progress| progress.passed);
        let scanned_records = passed().map(|passed| passed.count).sum();
        let scanned_bytes = passed().map(|passed| passed.bytes).sum();
        FoundRecords {
            undecoded_records,
            undecoded_cause: self.undecoded_cause.filter(|_| undecoded_records > 0),
            open_transactions: self.open_transactions.into_values().collect(),
            records: self.found.into_values().map(|(record, _)| record).collect(),
            cursor: self.cursor.encode(),
            follow_cursor: follow_cursor.as_ref().map(SearchCursor::encode),
            done: !follows && self.cursor.is_done(),
            scanned_records,
            scanned_bytes,
            remaining_offsets: self.cursor.remaining_offsets(),
            problems: self.problems,
        }
    }

    fn scan_batch(
        &mut self,
        partition: i32,
        header: &BatchHeader,
        bytes: &Bytes,
        deadline: Instant,
    ) -> io::Result<ControlFlow<()>> {
        let body = edit::decompressed_body(header, bytes)?;
        let (mut rest, mut starts) = (&body[..], Vec::new());
        let left = self.remaining_range(partition).clone();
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
            let rank = self.next_rank(partition, record.timestamp(header));
            if self.cutoff_rank.is_some_and(|cutoff| rank >= cutoff) {
                return Ok(ControlFlow::Break(()));
            }
            self.scanned_records += 1;
            let size_bytes = (body.len() - rest.len()) as u64 - u64::from(start);
            self.scanned_bytes += size_bytes;
            self.scan_record(rank, header, record, size_bytes);
            if self.cutoff_rank.is_some_and(|cutoff| rank >= cutoff) || Instant::now() >= deadline {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn next_rank(&mut self, partition: i32, timestamp: i64) -> MatchRank {
        let time = if self.cursor.is_backwards() {
            !timestamp
        } else {
            timestamp
        };
        let last = &mut self.progress.entry(partition).or_default().last;
        let time = last.map_or(time, |last| last.time.max(time));
        *last.insert(MatchRank {
            time,
            partition,
            sequence: self.scanned_records,
        })
    }

    fn scan_record(
        &mut self,
        rank: MatchRank,
        header: &BatchHeader,
        record: BatchRecord<'_>,
        size_bytes: u64,
    ) {
        let (partition, offset) = (rank.partition, record.offset(header));
        self.advance_cursor(partition, offset..offset + 1);
        let passed = &mut self.progress.entry(partition).or_default().passed;
        let passed_before = *passed;
        passed.count += 1;
        passed.bytes += size_bytes;
        if !self.cursor.includes_time(record.timestamp(header)) {
            return;
        }
        let candidate = CandidateRecord::new(record, &self.decoding);
        let cause = match self.filter.matches(&candidate) {
            Ok(true) => {
                let found = candidate.to_found_record(partition, header, self.preview_bytes);
                return self.keep_match(rank, found, passed_before);
            }
            Ok(false) => return,
            Err(cause) => cause,
        };
        self.undecoded.entry(partition).or_default().push(offset);
        self.undecoded_cause.get_or_insert(cause);
        if let Some(outage) = candidate
            .registry_outage()
            .filter(|_| !self.has_reported_outage)
        {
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

    fn keep_match(&mut self, rank: MatchRank, record: FoundRecord, passed_before: PassedRecords) {
        self.found_bytes += preview::record_memory_bytes(&record);
        self.found.insert(rank, (record, passed_before));
        while (self.found.len() > self.limit
            || self.found.len() > 1 && self.found_bytes > self.response_bytes_max)
            && let Some((rank, (displaced, passed))) = self.found.pop_last()
        {
            self.found_bytes -= preview::record_memory_bytes(&displaced);
            self.cutoff_rank = Some(rank);
            self.progress.entry(rank.partition).or_default().passed = passed;
            if self.cursor.is_backwards() {
                self.remaining_range(rank.partition).end = displaced.offset + 1;
            } else {
                self.remaining_range(rank.partition).start = displaced.offset;
            }
        }
        if self.found.len() == self.limit {
            self.cutoff_rank = self.found.keys().next_back().copied();
        }
    }

    pub fn is_partition_active(&self, partition: i32) -> bool {
        let progress = self.progress.get(&partition).copied().unwrap_or_default();
        !progress.has_failed && (self.cutoff_rank.is_none() || progress.last < self.cutoff_rank)
    }

    /// Moves the cursor past these offsets.
    fn advance_cursor(&mut self, partition: i32, offsets: Range<i64>) {
        if self.cursor.is_backwards() {
            self.remaining_range(partition).end = offsets.start;
        } else {
            self.remaining_range(partition).start = offsets.end;
        }
    }

    /// Drops the offsets that retention, a user or a recovery has removed since the search began.
    fn clamp_to_existing(&mut self, partition: i32, existing: Range<i64>) {
        let left = self.remaining_range(partition);
        *left = left.start.max(existing.start).min(existing.end)..left.end.min(existing.end);
        let detail = format!(
            "records were deleted during the search; the log now spans the offsets {existing:?}"
        );
        self.fail_partition(partition, detail, false);
    }

    fn remaining_range(&mut self, partition: i32) -> &mut Range<i64> {
        let left = self
            .cursor
            .left
            .get_mut(&partition)
            .and_then(Option::as_mut);
        left.expect("only partitions with known offsets are read")
    }
}
