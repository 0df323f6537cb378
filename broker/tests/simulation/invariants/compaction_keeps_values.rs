//! Invariant: a compacted log has the last committed value of each key, unchanged and at its own offset. A tombstone or
//! a marker stays for `delete.retention.ms`, and for as long as a value or a batch that it ends. The last batch of an
//! idempotent producer stays too, perhaps without its records. No batch changes within `min.compaction.lag.ms`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use chronik_types::clock::now_ms;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, HEADER_SIZE};

use super::Stored;
use super::committed_log::CommittedLog;
use crate::reached;

/// A delete horizon that is further away outlasts the waits of a run.
const HORIZON_WAIT_MAX_MS: i64 = 20_000;
/// What a record grows by when its timestamp counts from a delete horizon.
const REBASED_BYTES: u64 = 4;
/// The observer sees a commit at the end of its millisecond, or of the next one after an error.
const OBSERVED_LATE_MS: i64 = 2;

/// More batches than a partition commits within `min.compaction.lag.ms`.
const YOUNG_MAX: usize = 500;

/// What compaction must leave of one partition.
pub struct CompactionKeepsValues {
    /// The lowest and the highest `delete.retention.ms` so far.
    delete_retention_ms: (i64, i64),
    /// The lowest `min.compaction.lag.ms` so far.
    min_lag_ms: i64,
    /// All markers, and the records that are neither aborted nor replaced.
    needed: BTreeMap<Offset, Needed>,
    /// The last committed record of each key below `stable_end`. A later one replaces nothing yet, because consumers
    /// with `read_committed` cannot read it.
    latest: BTreeMap<u64, Offset>,
    stable_end: Offset,
    /// Markers that a replica has given a distant horizon, as it does with the last one of a producer.
    postponed: BTreeSet<Offset>,
}

#[derive(Debug)]
struct Needed {
    kind: NeededKind,
    /// The base offset of its batch.
    batch: Offset,
    size_bytes: u64,
    /// When the last stable offset passed it.
    stable_at_ms: Option<i64>,
    /// The marker of its transaction.
    marker: Option<Offset>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NeededKind {
    Value,
    Tombstone { key: u64 },
    Marker { producer: ProducerId },
}

/// What a read has shown so far.
#[derive(Default)]
struct Findings {
    /// The values that are replaced or aborted, and still there.
    old_values: BTreeMap<u64, Offset>,
    /// A batch of each transaction whose marker is still to come.
    unended: BTreeMap<ProducerId, Offset>,
    lacks_tombstone: bool,
    lacks_marker: bool,
}

impl CompactionKeepsValues {
    pub fn new(delete_retention_ms: i64) -> CompactionKeepsValues {
        CompactionKeepsValues {
            delete_retention_ms: (delete_retention_ms, delete_retention_ms),
            min_lag_ms: i64::MAX,
            needed: BTreeMap::new(),
            latest: BTreeMap::new(),
            stable_end: Offset::ZERO,
            postponed: BTreeSet::new(),
        }
    }

    /// Any broker may still act on an earlier value.
    pub fn add_delete_retention(&mut self, time_ms: i64) {
        let (lowest, highest) = self.delete_retention_ms;
        self.delete_retention_ms = (lowest.min(time_ms), highest.max(time_ms));
    }

    pub fn add_min_lag(&mut self, time_ms: i64) {
        self.min_lag_ms = self.min_lag_ms.min(time_ms);
    }

    /// Adds the batch that `log` has just taken.
    pub fn committed(&mut self, log: &CommittedLog, batch: &Stored) {
        let needed = |kind, size_bytes| Needed {
            kind,
            batch: batch.base_offset,
            size_bytes,
            stable_at_ms: None,
            marker: None,
        };
        if batch.commits.is_some() {
            let producer = batch.header.producer_id;
            let size_bytes = (batch.header.size_bytes() - HEADER_SIZE) as u64;
            let marker = needed(NeededKind::Marker { producer }, size_bytes);
            self.needed.insert(batch.base_offset, marker);
        }
        for record in &batch.records {
            let kind = match record.value_crc {
                Some(_) => NeededKind::Value,
                None => NeededKind::Tombstone { key: record.key },
            };
            self.needed
                .insert(record.offset, needed(kind, record.size_bytes));
        }
        let end = log.stable_end_at(log.end());
        let later = log.batches_from(std::mem::replace(&mut self.stable_end, end));
        for stable in later.iter().take_while(|batch| batch.base_offset < end) {
            self.settle(stable, log.marker_of(stable));
        }
    }

    fn settle(&mut self, batch: &Stored, marker: Option<&Stored>) {
        for (_, needed) in self.needed.range_mut(batch.base_offset..batch.next_offset) {
            needed.stable_at_ms = Some(now_ms());
            needed.marker = marker.map(|marker| marker.base_offset);
        }
        let is_aborted = marker.is_some_and(|marker| marker.commits == Some(false));
        for record in &batch.records {
            let removable = match is_aborted {
                true => Some(record.offset),
                false => self.latest.insert(record.key, record.offset),
            };
            if let Some(offset) = removable {
                self.needed.remove(&offset);
            }
        }
    }

    /// Checks the batches that one read has found at these offsets.
    pub fn compare(
        &self,
        log: &CommittedLog,
        offsets: Range<Offset>,
        batches: &[Stored],
    ) -> Result<(), String> {
        let mut needed = self.needed.range(offsets.clone()).peekable();
        let mut found = Findings::default();
        // Checks the needed records below `end`, which the read lacks. Returns whether `end` itself is needed.
        let mut pass = |end: Offset, is_there: bool, found: &mut Findings| {
            while let Some((offset, missing)) = needed.next_if(|(offset, _)| **offset < end) {
                self.check_removed(*offset, missing, found)?;
            }
            Ok::<_, String>(is_there && needed.next_if(|(offset, _)| **offset == end).is_some())
        };
        let mut previous_end = Offset::ZERO;
        for batch in batches {
            if batch.base_offset < std::mem::replace(&mut previous_end, batch.next_offset) {
                return Err(format!("{batch:?} is out of order"));
            }
            self.check_rest_of_batch(log, batch)?;
            pass(batch.base_offset, batch.commits.is_some(), &mut found)?;
            let producer = batch.header.producer_id;
            if batch.commits.is_some() {
                found.unended.remove(&producer);
            } else if batch.header.is_transactional() {
                found.unended.insert(producer, batch.base_offset);
            }
            for record in &batch.records {
                if !pass(record.offset, true, &mut found)? && record.value_crc.is_some() {
                    found.old_values.insert(record.key, record.offset);
                }
            }
        }
        pass(offsets.end, false, &mut found)?;
        if found.lacks_tombstone {
            reached::note("tombstone removed");
        }
        if found.lacks_marker {
            reached::note("marker removed");
        }
        self.check_young_batches(log, &offsets, batches)?;
        check_last_batches(log, offsets, batches)
    }

    fn check_young_batches(
        &self,
        log: &CommittedLog,
        offsets: &Range<Offset>,
        batches: &[Stored],
    ) -> Result<(), String> {
        let young_from_ms = now_ms() - self.min_lag_ms;
        let is_young = |batch: &&Stored| batch.header.max_timestamp > young_from_ms;
        let is_changed = |young: &&Stored| {
            offsets.contains(&young.base_offset)
                && !find_batch(batches, young.base_offset).is_some_and(|it| it.is_same(young))
        };
        let newest = log.batches_from(offsets.start).iter().rev();
        match newest.take(YOUNG_MAX).filter(is_young).find(is_changed) {
            Some(young) => Err(format!("a batch is compacted too young: {young:?}")),
            None => Ok(()),
        }
    }

    fn check_removed(
        &self,
        offset: Offset,
        missing: &Needed,
        found: &mut Findings,
    ) -> Result<(), String> {
        let (what, earlier) = match missing.kind {
            NeededKind::Value => {
                return Err(format!(
                    "the last committed value of a key is lost at offset {offset}"
                ));
            }
            NeededKind::Tombstone { key } => {
                found.lacks_tombstone = true;
                ("tombstone", found.old_values.get(&key))
            }
            NeededKind::Marker { producer } => {
                found.lacks_marker = true;
                ("marker", found.unended.get(&producer))
            }
        };
        if let Some(earlier) = earlier {
            return Err(format!(
                "a {what} is gone before the records that it ends: {offset} is gone, {earlier} is there"
            ));
        }
        match self.is_expired(missing, now_ms()) {
            true => Ok(()),
            false => Err(format!(
                "a {what} is gone before its time: offset {offset}, {missing:?} at {}",
                now_ms()
            )),
        }
    }

    fn is_expired(&self, needed: &Needed, time_ms: i64) -> bool {
        let retention_ms = self.delete_retention_ms.0;
        (needed.stable_at_ms)
            .is_some_and(|at_ms| at_ms + retention_ms <= time_ms + OBSERVED_LATE_MS)
    }

    /// A batch may lose records and get a delete horizon. All else stays as it was committed.
    fn check_rest_of_batch(&self, log: &CommittedLog, batch: &Stored) -> Result<(), String> {
        let Some(original) = log.batches_from(batch.base_offset).first() else {
            return Err(format!("{batch:?} was never committed"));
        };
        if batch.is_same(original) {
            return Ok(());
        }
        let identity = |batch: &Stored| {
            let BatchHeader {
                producer_id,
                producer_epoch,
                base_sequence,
                ..
            } = batch.header;
            let offsets = (batch.base_offset, batch.next_offset, batch.leader_epoch);
            let kind = (batch.header.is_transactional(), batch.commits);
            (offsets, kind, producer_id, producer_epoch, base_sequence)
        };
        let mut originals = original.records.iter();
        let is_part = (batch.records.iter()).all(|record| {
            record.timestamp <= batch.header.max_timestamp
                && originals.any(|original| original.is_same(record))
        });
        if !is_part || identity(batch) != identity(original) {
            return Err(format!("{batch:?} is no part of {original:?}"));
        }
        if (1..original.records.len()).contains(&batch.records.len()) {
            reached::note("batch partly compacted");
        }
        let Some(horizon_ms) = batch.header.delete_horizon_ms() else {
            return Ok(());
        };
        if batch.commits == Some(false) {
            // A marker gets its horizon once its batches are gone.
            reached::note("aborted batch removed");
        }
        let mut needed = self.needed.range(batch.base_offset..batch.next_offset);
        match needed.all(|(_, needed)| self.is_expired(needed, horizon_ms)) {
            true => Ok(()),
            false => Err(format!("the delete horizon is too early in {batch:?}")),
        }
    }

    pub fn note_postponed_markers(&mut self, batches: &[Stored]) {
        let markers = batches.iter().filter(|batch| batch.commits.is_some());
        let is_postponed = |marker: &&Stored| {
            marker.header.delete_horizon_ms() > Some(now_ms() + HORIZON_WAIT_MAX_MS)
        };
        self.postponed.extend(
            markers
                .filter(is_postponed)
                .map(|marker| marker.base_offset),
        );
    }

    pub fn is_last_value(&self, offset: Offset) -> bool {
        (self.needed.get(&offset)).is_some_and(|needed| needed.kind == NeededKind::Value)
    }

    /// The most that is left once compaction has done all that it can do within a run.
    pub fn live_bytes(&self) -> u64 {
        let keeps_all = self.delete_retention_ms.1 > HORIZON_WAIT_MAX_MS;
        let (mut markers, mut last_batch, mut bytes) = (self.postponed.clone(), None, 0);
        for (offset, needed) in &self.needed {
            if keeps_all || needed.kind == NeededKind::Value || markers.contains(offset) {
                markers.extend(needed.marker);
                let begins_batch = last_batch.replace(needed.batch) != Some(needed.batch);
                bytes += needed.size_bytes + REBASED_BYTES;
                bytes += if begins_batch { HEADER_SIZE as u64 } else { 0 };
            }
        }
        bytes
    }
}

fn find_batch(batches: &[Stored], base_offset: Offset) -> Option<&Stored> {
    let at = batches.binary_search_by_key(&base_offset, |batch| batch.base_offset);
    Some(&batches[at.ok()?])
}

fn check_last_batches(
    log: &CommittedLog,
    offsets: Range<Offset>,
    batches: &[Stored],
) -> Result<(), String> {
    let last_of = |producer| log.newest_of(producer, log.end()).next();
    let mut last_batches = log.producers().filter_map(last_of);
    let is_gone = |last: &&Stored| {
        !last.header.is_transactional()
            && offsets.contains(&last.base_offset)
            && find_batch(batches, last.base_offset).is_none()
    };
    match last_batches.find(is_gone) {
        Some(last) => Err(format!("the last batch of a producer is gone: {last:?}")),
        None => Ok(()),
    }
}
