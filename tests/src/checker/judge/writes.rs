//! Compares what was sent with what is in the log: finds lost, duplicated and reordered values, failed sends that were
//! written, and wrong offsets in acknowledgements.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::index::{Index, ObservedValue, Outcome, ReadBack};
use super::{Kind, Verdict};
use crate::checker::history::{CORRUPT, KEYS, Mode, PartitionNumber, RetentionRule, WrittenValue};

/// The first offset of each value in a partition, and how often the value occurs.
type Occurrences = HashMap<WrittenValue, (u64, usize)>;

pub fn check(index: &Index, verdict: &mut Verdict) {
    lost(index, verdict);
    for partition in 0..index.names.len() {
        // `copies` compares these with what they were copied from.
        if let RetentionRule::CopyOf(_) = index.keeps[partition] {
            continue;
        }
        let occurrences = occurrences(&index.log[partition]);
        duplicated(index, partition, verdict);
        reordered(index, partition, &occurrences, verdict);
        numbered_in_order(index, partition, verdict);
        pipelined_in_order(index, partition, verdict);
        outcomes(index, partition, &occurrences, verdict);
        acknowledged_offsets(index, partition, verdict);
    }
}

fn occurrences(log: &BTreeMap<u64, ObservedValue>) -> Occurrences {
    let mut occurrences = Occurrences::new();
    for (offset, observed) in log {
        if observed.value != CORRUPT {
            occurrences.entry(observed.value).or_insert((*offset, 0)).1 += 1;
        }
    }
    occurrences
}

/// Every acknowledged value is in every read back, unless retention or compaction may have deleted it.
fn lost(index: &Index, verdict: &mut Verdict) {
    for read_back in &index.read_backs {
        for (partition, sends) in index.sends.iter().enumerate() {
            for (value, send) in sends {
                let Outcome::Acked { offset, micros } = send.outcome else {
                    continue;
                };
                if !read_back.values[partition].contains_key(value)
                    && !may_be_deleted(index.keeps[partition], read_back, partition, *value, offset)
                {
                    let what = format!(
                        "{} was acknowledged at offset {offset:?} at {:.3} s and is missing when \
                         read back ({}, reader {})",
                        index.describe(partition, *value),
                        micros as f64 / 1e6,
                        read_back.what,
                        read_back.reader,
                    );
                    verdict.add(Kind::Lost, read_back.micros, what);
                }
            }
        }
    }
}

fn may_be_deleted(
    keeps: RetentionRule,
    read_back: &ReadBack,
    partition: PartitionNumber,
    value: WrittenValue,
    offset: Option<u64>,
) -> bool {
    let there = &read_back.values[partition];
    match keeps {
        RetentionRule::All
        | RetentionRule::Committed
        | RetentionRule::CopyOf(_)
        | RetentionRule::Letters { .. } => false,
        // `holds` judges these by the group's commits.
        RetentionRule::Held => true,
        RetentionRule::Newest(records) => {
            let first = there.values().min().copied().unwrap_or(u64::MAX);
            // Some clients get no offset for a record that an earlier attempt had written.
            offset.is_none_or(|it| it < first && it + records < read_back.ends[partition])
        }
        RetentionRule::LastOfKey => there.keys().any(|other| {
            other.client == value.client
                && other.sequence > value.sequence
                && (other.sequence - value.sequence).is_multiple_of(KEYS)
        }),
    }
}

fn duplicated(index: &Index, partition: PartitionNumber, verdict: &mut Verdict) {
    let mut first: HashMap<WrittenValue, u64> = HashMap::new();
    for (offset, observed) in &index.log[partition] {
        let value = observed.value;
        if value == CORRUPT {
            continue;
        }
        let Some(before) = first.insert(value, *offset) else {
            continue;
        };
        match index.modes.get(&value.client) {
            Some(Mode::Retry | Mode::Pipelined) if !index.undisturbed.contains(&value.client) => {
                verdict.note("duplicates from retries without sequence numbers");
            }
            _ => {
                let what = format!(
                    "{} is at offset {before} and at offset {offset}",
                    index.describe(partition, value)
                );
                verdict.add(Kind::Duplicated, observed.micros, what);
            }
        }
    }
}

/// A value that was sent after an acknowledgement is behind the acknowledged value, whichever clients sent them.
fn reordered(
    index: &Index,
    partition: PartitionNumber,
    occurrences: &Occurrences,
    verdict: &mut Verdict,
) {
    for (value, (offset, _)) in occurrences {
        let Some(send) = index.sends[partition].get(value) else {
            continue;
        };
        if let Some(floor) = send.floor.filter(|floor| offset <= floor) {
            let what = format!(
                "{} is at offset {offset}, though offset {floor} was acknowledged before it was sent",
                index.describe(partition, *value),
            );
            verdict.add(Kind::Reordered, send.micros, what);
        }
    }
}

/// An idempotent producer's values are in the log in the order of sending, without holes before the last one. Aborted
/// transactions leave holes.
fn numbered_in_order(index: &Index, partition: PartitionNumber, verdict: &mut Verdict) {
    // Next sequence number expected of each client.
    let mut expected: HashMap<u32, u32> = HashMap::new();
    for (offset, observed) in &index.log[partition] {
        let value = observed.value;
        let mode = index.modes.get(&value.client);
        if !matches!(mode, Some(Mode::Idempotent | Mode::Transactional)) {
            continue;
        }
        let next = expected.entry(value.client).or_default();
        // Retention or compaction may have deleted the values before it.
        let keeps_all = index.keeps[partition] == RetentionRule::All;
        let given_up = |missing| was_given_up(index, partition, value, missing);
        if keeps_all && value.sequence > *next && !(*next..value.sequence).all(given_up) {
            let what = format!(
                "{} is at offset {offset}, but values {} to {} of its client are not before it",
                index.describe(partition, value),
                next,
                value.sequence - 1
            );
            verdict.add(Kind::Hole, observed.micros, what);
        } else if value.sequence < *next {
            // This includes duplicates, which `duplicated` reports as well.
            let what = format!(
                "{} is at offset {offset}, behind value {} of its client",
                index.describe(partition, value),
                *next - 1
            );
            verdict.add(Kind::Reordered, observed.micros, what);
        }
        *next = (*next).max(value.sequence.saturating_add(1));
    }
}

/// What a client sends on one connection without waiting for responses stays in order: everything if the client was
/// undisturbed, otherwise what was acknowledged at the first attempt, since the client got an error for the rest. Only
/// the first place of a value counts: when a broker disappears from the metadata, librdkafka resends unanswered records
/// without an error, whatever its settings. A value that it resent on another connection may be late, but never early.
fn pipelined_in_order(index: &Index, partition: PartitionNumber, verdict: &mut Verdict) {
    let mut latest: HashMap<u32, WrittenValue> = HashMap::new();
    let mut seen: HashSet<WrittenValue> = HashSet::new();
    for (offset, observed) in &index.log[partition] {
        let value = observed.value;
        let outcome = index.sends[partition].get(&value).map(|send| send.outcome);
        let is_bound = match index.modes.get(&value.client) {
            Some(Mode::Retry) => index.undisturbed.contains(&value.client),
            Some(Mode::Pipelined) => matches!(outcome, Some(Outcome::Acked { .. })),
            _ => false,
        };
        if !is_bound || !seen.insert(value) {
            continue;
        }
        let before = latest.entry(value.client).or_insert(value);
        let is_late = value.sequence < before.sequence;
        if is_late && index.resent.contains(&(partition, value)) {
            verdict.note("values that librdkafka resent behind later ones");
        } else if is_late {
            let what = format!(
                "{} is at offset {offset}, behind value {} of its client, which got no error",
                index.describe(partition, value),
                before.sequence
            );
            verdict.add(Kind::Reordered, observed.micros, what);
        }
        *before = value.max(*before);
    }
}

/// Whether the client had reported the outcome of `missing` as unknown before it sent `later`. For example, a client
/// that gets no producer id gives up its waiting records and continues with the next.
fn was_given_up(
    index: &Index,
    partition: PartitionNumber,
    later: WrittenValue,
    missing: u32,
) -> bool {
    let sends = &index.sends[partition];
    let earlier = WrittenValue {
        sequence: missing,
        ..later
    };
    match (
        sends.get(&earlier).map(|send| send.outcome),
        sends.get(&later),
    ) {
        (Some(Outcome::Unknown { micros }), Some(later)) => micros <= later.micros,
        _ => false,
    }
}

/// No value whose send certainly failed is in the log.
fn outcomes(
    index: &Index,
    partition: PartitionNumber,
    occurrences: &Occurrences,
    verdict: &mut Verdict,
) {
    for (value, (offset, _)) in occurrences {
        let Some(send) = index.sends[partition].get(value) else {
            continue;
        };
        match send.outcome {
            Outcome::Failed => {
                let what = format!(
                    "{} is at offset {offset}, though its producer was told that it was not written",
                    index.describe(partition, *value)
                );
                verdict.add(Kind::FailedRead, send.micros, what);
            }
            Outcome::Unknown { .. } => verdict.note("sends of unknown outcome that were written"),
            Outcome::Pending | Outcome::Acked { .. } => {}
        }
    }
}

/// Every value is at its acknowledged offset, and no offset was acknowledged twice.
fn acknowledged_offsets(index: &Index, partition: PartitionNumber, verdict: &mut Verdict) {
    let mut told: HashMap<u64, WrittenValue> = HashMap::new();
    for (value, send) in &index.sends[partition] {
        let Outcome::Acked {
            offset: Some(offset),
            micros,
        } = send.outcome
        else {
            continue;
        };
        if let Some(other) = told.insert(offset, *value) {
            let what = format!(
                "{} and {} were both acknowledged at offset {offset}",
                index.describe(partition, *value),
                index.describe(partition, other),
            );
            verdict.add(Kind::InconsistentOffset, micros, what);
        }
        let Some(there) = index.log[partition].get(&offset) else {
            continue;
        };
        if there.value != *value {
            let what = format!(
                "{} was acknowledged at offset {offset}, where {} is",
                index.describe(partition, *value),
                index.describe(partition, there.value),
            );
            verdict.add(Kind::InconsistentOffset, micros, what);
        }
    }
}
