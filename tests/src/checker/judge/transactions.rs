//! Checks transactions as consumers with `read_committed` see them: none of their records before the commit, then all
//! of them. Also checks partitions that were copied in transactions: each value is there once.
//!
//! `writes` finds values of aborted transactions, and committed ones that are missing.

use std::collections::HashMap;

use super::index::{Index, ReadBack};
use super::{Kind, Verdict};
use crate::checker::history::{PartitionNumber, RetentionRule, WrittenValue};

pub fn check(index: &Index, verdict: &mut Verdict) {
    read_too_early(index, verdict);
    for read_back in &index.read_backs {
        torn(index, read_back, verdict);
        for (partition, keeps) in index.keeps.iter().enumerate() {
            if let RetentionRule::CopyOf(source) = keeps {
                copied_once(index, read_back, (*source, partition), verdict);
            }
        }
    }
}

/// No value was read before its client had asked for the commit.
fn read_too_early(index: &Index, verdict: &mut Verdict) {
    for (partition, log) in index.log.iter().enumerate() {
        for (offset, observed) in log {
            let send = index.sends[partition].get(&observed.value);
            let Some(transaction) = send.and_then(|send| send.transaction) else {
                continue;
            };
            let asked = index.commits.get(&transaction);
            if asked.is_none_or(|asked| observed.micros < *asked) {
                let what = format!(
                    "reader {} found {} at offset {offset}, before its client asked for the commit \
                     of transaction {transaction}",
                    observed.reader,
                    index.describe(partition, observed.value),
                );
                verdict.add(Kind::ReadTooEarly, observed.micros, what);
            }
        }
    }
}

/// Of each transaction, either all values are there or none, whatever its client was told.
fn torn(index: &Index, read_back: &ReadBack, verdict: &mut Verdict) {
    type Values = Vec<(PartitionNumber, WrittenValue)>;
    let mut there_and_missing: HashMap<u64, (Values, Values)> = HashMap::new();
    for (partition, sends) in index.sends.iter().enumerate() {
        for (value, send) in sends {
            let Some(transaction) = send.transaction else {
                continue;
            };
            let values = there_and_missing.entry(transaction).or_default();
            let list = match read_back.values[partition].contains_key(value) {
                true => &mut values.0,
                false => &mut values.1,
            };
            list.push((partition, *value));
        }
    }
    for (transaction, (there, missing)) in there_and_missing {
        if let (Some(one), Some(other)) = (there.iter().min(), missing.iter().min()) {
            let what = format!(
                "{} of {} values of transaction {transaction} are missing when read back ({}): {} is \
                 there, {} is not",
                missing.len(),
                there.len() + missing.len(),
                read_back.what,
                index.describe(one.0, one.1),
                index.describe(other.0, other.1),
            );
            verdict.add(Kind::Torn, read_back.micros, what);
        }
    }
}

/// A copy has the values of its source, in the same order.
fn copied_once(
    index: &Index,
    read_back: &ReadBack,
    (source, copy): (PartitionNumber, PartitionNumber),
    verdict: &mut Verdict,
) {
    let (originals, copies) = (&read_back.order[source], &read_back.order[copy]);
    // How often each value has to be copied yet. A source may have a value twice.
    let mut due: HashMap<WrittenValue, i64> = HashMap::new();
    for value in originals {
        *due.entry(*value).or_default() += 1;
    }
    for value in copies {
        *due.entry(*value).or_default() -= 1;
    }
    let mut differing: Vec<_> = due.into_iter().filter(|(_, count)| *count != 0).collect();
    differing.sort_unstable();
    let names = (index.name(source), index.name(copy));
    for (value, count) in &differing {
        let (kind, what) = match *count {
            1.. => (Kind::Lost, "was not copied"),
            _ => (Kind::Duplicated, "was copied again, or was never there"),
        };
        let what = format!(
            "{} {what} from there to {}",
            index.describe(source, *value),
            names.1
        );
        verdict.add(kind, read_back.micros, what);
    }
    let first = originals.iter().zip(copies).find(|(one, two)| one != two);
    if let Some((original, copied)) = first.filter(|_| differing.is_empty()) {
        let what = format!(
            "{} has {} where {} has {}",
            names.1,
            index.describe(source, *copied),
            names.0,
            index.describe(source, *original),
        );
        verdict.add(Kind::Reordered, read_back.micros, what);
    }
}
