//! A partition of keyed records of about 1 KiB, written and checked with kcat.
//!
//! Invariant: a record's offset decides its key and its value. So a check needs only the number of records written,
//! whatever retention or compaction has removed since.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use crate::kcat::Kcat;
use crate::wait::{holds, within};

const DEADLINE: Duration = Duration::from_secs(120);
/// The smallest `segment.bytes`.
pub const SEGMENT_BYTES: u64 = 1 << 20;
/// The records that fill such a segment, in batches of `BATCH_RECORDS`.
pub const SEGMENT_RECORDS: u64 = 1_000;
const BATCH_RECORDS: u64 = 100;
/// The size of a record in such a batch, rounded up.
pub const RECORD_BYTES: u64 = 1_019;
/// The size of a batch of one record is below this.
const RECORD_BYTES_MAX: u64 = 1_100;
/// The options of kcat for `KeyedLog::lines`.
const PRODUCER: &str = "-p 0 -K : -X acks=all -X enable.idempotence=true";

/// What may remove records from a log.
#[derive(Debug, Clone, Copy)]
pub enum CleanupPolicy {
    Never,
    Retention { bytes: u64 },
    Compaction { keys: u64 },
}

impl CleanupPolicy {
    /// The configs of a topic with this cleanup and the smallest segments.
    pub fn configs(self) -> Value {
        let mut configs = match self {
            Self::Never => json!({}),
            Self::Retention { bytes } => json!({"retention.bytes": bytes.to_string()}),
            Self::Compaction { .. } => {
                json!({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"})
            }
        };
        configs["segment.bytes"] = SEGMENT_BYTES.to_string().into();
        configs["min.insync.replicas"] = "2".into();
        configs
    }
}

/// Partition 0 of a topic that nothing else writes to.
pub struct KeyedLog {
    pub kcat: Kcat,
    pub cleanup: CleanupPolicy,
    /// The number of records written so far.
    pub end: u64,
}

impl KeyedLog {
    pub fn new(kcat: Kcat, cleanup: CleanupPolicy) -> Self {
        Self {
            kcat,
            cleanup,
            end: 0,
        }
    }

    /// Whole hundreds are written in batches of a hundred, however busy the machine is.
    pub fn write(&mut self, count: u64) {
        let is_whole = count.is_multiple_of(BATCH_RECORDS);
        let linger_ms = if is_whole { 10_000 } else { 5 };
        let batching = format!("-X linger.ms={linger_ms} -X batch.num.messages={BATCH_RECORDS}");
        let lines = self.lines(count);
        self.kcat.write(&format!("{PRODUCER} {batching}"), &lines);
    }

    /// The next records, as input for kcat. They count as written.
    pub fn lines(&mut self, count: u64) -> String {
        let offsets = self.end..self.end + count;
        self.end = offsets.end;
        offsets.map(|offset| self.record(offset) + "\n").collect()
    }

    /// With compaction, one of four keys is repeated at once, so that every segment shrinks.
    fn key(&self, offset: u64) -> u64 {
        match self.cleanup {
            CleanupPolicy::Compaction { keys } => offset * 3 / 4 % keys,
            CleanupPolicy::Never | CleanupPolicy::Retention { .. } => offset,
        }
    }

    fn record(&self, offset: u64) -> String {
        let value = format!("{offset:010}").repeat(100);
        format!("{:08}:{value}", self.key(offset))
    }

    /// Reads the log. Every record must be unchanged, and only the cleanup may have removed any. Returns their number.
    pub fn check(&self) -> Result<u64, String> {
        let output = within(DEADLINE, || {
            let start = self.kcat.offset_at(-2)?;
            let read = self
                .kcat
                .try_read("-p 0 -o beginning -X check.crcs=true -f %o:%k:%s\n");
            let is_steady = self.kcat.offset_at(-2)? == start;
            holds(is_steady, "retention deletes during each read").map(|()| read)
        })?;
        holds(output.success, &output.stderr)?;
        let offsets = output.stdout.lines().map(|line| self.offset_of(line));
        let offsets = offsets.collect::<Result<Vec<u64>, String>>()?;
        holds(
            offsets.is_sorted_by(|a, b| a < b),
            "offsets are out of order",
        )?;
        let first = offsets.first().copied().unwrap_or(self.end);
        let is_lost = |offset: &u64| offsets.binary_search(offset).is_err();
        let lost = self.required(first).find(is_lost);
        let last = offsets.last().copied();
        holds(
            lost.is_none() && last < Some(self.end),
            format!(
                "of {} records, read {first} to {last:?}; lost: {lost:?}",
                self.end
            ),
        )?;
        Ok(offsets.len() as u64)
    }

    fn offset_of(&self, line: &str) -> Result<u64, String> {
        let parsed = line.split_once(':').and_then(|(offset, record)| {
            let offset = offset.parse().ok()?;
            (record == self.record(offset)).then_some(offset)
        });
        parsed.ok_or_else(|| format!("a wrong record: {line:.60}"))
    }

    /// The offsets that a log whose first record is at `first` must have: the last of each key that is retained.
    fn required(&self, first: u64) -> impl Iterator<Item = u64> {
        let start = match self.cleanup {
            CleanupPolicy::Never | CleanupPolicy::Compaction { .. } => 0,
            CleanupPolicy::Retention { bytes } => {
                first.min(self.end.saturating_sub(bytes / RECORD_BYTES_MAX))
            }
        };
        let by_key = (start..self.end).map(|offset| (self.key(offset), offset));
        by_key.collect::<BTreeMap<_, _>>().into_values()
    }
}
