//! Checks what the readers got: every offset once and in order from their start, everything by the end, unchanged
//! bytes, and no error that ends reading.

use std::collections::HashMap;

use super::index::Index;
use super::{Kind, Verdict};
use crate::checker::history::{Event, Mode, PartitionNumber, RetentionRule, TimedEvent};

/// Errors that no client of these topics should get: all topics exist, all requested offsets were handed out before,
/// and all sequence numbers were sent in order.
const REFUSALS: &[&str] = &[
    "OFFSET_OUT_OF_RANGE",
    "data loss",
    "CORRUPT_MESSAGE",
    "INVALID_RECORD",
    "UNKNOWN_SERVER_ERROR",
    "OUT_OF_ORDER_SEQUENCE_NUMBER",
    "DUPLICATE_SEQUENCE_NUMBER",
    "UNKNOWN_PRODUCER_ID",
    "INVALID_PRODUCER_EPOCH",
    "MESSAGE_TOO_LARGE",
    "INVALID_TOPIC",
    "UNSUPPORTED_VERSION",
    "INVALID_REQUEST",
    "_FATAL",
    "shown without a leader",
];

pub fn check(history: &[TimedEvent], index: &Index, verdict: &mut Verdict) {
    let mut expected: HashMap<(u32, PartitionNumber), u64> = HashMap::new();
    for timed in history {
        let micros = timed.micros;
        match &timed.event {
            Event::Seek {
                reader,
                partition,
                offset,
            } => {
                expected.insert((*reader, *partition), *offset);
            }
            // `groups` checks where a member starts to read.
            Event::Assign { reader, partition } | Event::Revoke { reader, partition } => {
                expected.remove(&(*reader, *partition));
            }
            Event::Poll {
                reader,
                partition,
                offset,
                values,
            } => {
                let next = offset.saturating_add(values.len() as u64);
                let before = expected.insert((*reader, *partition), next);
                let kind = match before {
                    Some(before) if *offset < before => Kind::NonMonotonicRead,
                    // Retention and compaction leave gaps.
                    Some(before)
                        if *offset > before && index.keeps[*partition] == RetentionRule::All =>
                    {
                        Kind::Skipped
                    }
                    _ => continue,
                };
                let what = format!(
                    "reader {reader} of {} was at offset {} and got offset {offset}",
                    index.name(*partition),
                    before.unwrap_or_default(),
                );
                verdict.add(kind, micros, what);
            }
            Event::Corrupt {
                reader,
                partition,
                offset,
                why,
            } => {
                let name = index.name(*partition);
                let what = format!("reader {reader} at offset {offset} of {name}: {why}");
                verdict.add(Kind::Corrupt, micros, what);
            }
            Event::Error { reader, why } => told(&format!("reader {reader}"), micros, why, verdict),
            Event::Unknown { value, why, .. } | Event::Fail { value, why, .. } => {
                let is_transactional = index.modes.get(&value.client) == Some(&Mode::Transactional);
                if is_transactional && why.contains("INVALID_PRODUCER_EPOCH") {
                    // Faults may last longer than a transaction, which its coordinator then aborts.
                    verdict.note("values of transactions that took too long");
                    continue;
                }
                told(&format!("client {}", value.client), micros, why, verdict);
            }
            Event::Uncommitted { why, .. } => told("a group member", micros, why, verdict),
            _ => {}
        }
    }
    unseen(history, index, verdict);
}

fn told(who: &str, micros: u64, why: &str, verdict: &mut Verdict) {
    if REFUSALS.iter().any(|refusal| why.contains(refusal)) {
        verdict.add(Kind::Refused, micros, format!("{who} got the error: {why}"));
    } else {
        // The text before the first colon names the kind of error; addresses and numbers follow.
        let kind: String = why.chars().take_while(|c| *c != ':').take(40).collect();
        verdict.note(&format!("error '{kind}'"));
    }
}

/// Checks that the readers of everything, the follower of the log and the group as a whole, got all records that the
/// first read back found.
fn unseen(history: &[TimedEvent], index: &Index, verdict: &mut Verdict) {
    let Some(read_back) = index.read_backs.first() else {
        return;
    };
    for kind in ["tail", "member"] {
        let mut seen: Vec<Vec<(u64, u64)>> = vec![Vec::new(); index.names.len()];
        for timed in history {
            if let Event::Poll {
                reader,
                partition,
                offset,
                values,
            } = &timed.event
                && index.kinds.get(reader).is_some_and(|found| found == kind)
            {
                seen[*partition].push((*offset, offset + values.len() as u64));
            }
        }
        for (partition, ranges) in seen.iter_mut().enumerate() {
            if !index.followed[partition] {
                continue;
            }
            ranges.sort_unstable();
            for (from, to) in missing(ranges, read_back.ends[partition]) {
                let what = format!(
                    "no reader of kind {kind} ever got offsets {from} to {} of {}",
                    to - 1,
                    index.name(partition)
                );
                verdict.add(Kind::Unseen, read_back.micros, what);
            }
        }
    }
}

/// The parts of 0..end that the sorted, half-open ranges leave out.
fn missing(ranges: &[(u64, u64)], end: u64) -> Vec<(u64, u64)> {
    let mut missing = Vec::new();
    let mut next = 0;
    for (from, to) in ranges {
        if *from > next {
            missing.push((next, *from));
        }
        next = next.max(*to);
    }
    if next < end {
        missing.push((next, end));
    }
    missing
}
