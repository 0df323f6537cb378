//! Checks a share group: each record is accepted by some member or has a dead letter, and is not handed out again once
//! an acceptance has succeeded.
//!
//! Chronik stores the delivery count before sending, so a count never repeats for the same record. Apache Kafka does
//! not promise that.

use std::collections::HashMap;

use super::index::Index;
use super::letters::Letters;
use super::{Kind, Verdict};
use crate::checker::history::{Acknowledgement, Event, PartitionNumber, TimedEvent};

/// A partition and an offset.
pub type PartitionOffset = (PartitionNumber, u64);

/// What the members have seen of one offset.
#[derive(Default)]
pub struct Record {
    counts: Vec<u32>,
    /// The members that sent an acceptance before the first one succeeded, with the count of their delivery.
    accepting: Vec<(u32, u32)>,
    /// When an acceptance first succeeded.
    pub accepted_micros: Option<u64>,
    /// Whether a member has sent a rejection.
    pub is_rejected: bool,
}

pub fn check(history: &[TimedEvent], index: &Index, verdict: &mut Verdict) {
    let letters = Letters::of(history, index);
    let mut records: HashMap<PartitionOffset, Record> = HashMap::new();
    let mut awaited: HashMap<(u64, PartitionNumber), Vec<u64>> = HashMap::new();
    let mut shared = Vec::new();
    for TimedEvent { micros, event } in history {
        match *event {
            Event::Shared { partition } => shared.push(partition),
            Event::Delivered {
                key,
                reader,
                partition,
                offset,
                ref values,
                delivery_count,
                acknowledgement,
            } => {
                let (name, accepts) = (
                    index.name(partition),
                    acknowledgement == Acknowledgement::Accept,
                );
                for offset in offset..offset + values.len() as u64 {
                    let record = records.entry((partition, offset)).or_default();
                    record.is_rejected |= acknowledgement == Acknowledgement::Reject;
                    let what = |why| {
                        format!(
                            "member {reader} got delivery {delivery_count} of offset {offset} of {name}, {why}"
                        )
                    };
                    if let Some(why) = record.deliver(reader, delivery_count, accepts) {
                        verdict.add(Kind::Redelivered, *micros, what(why));
                    }
                    if letters
                        .delivery_limit
                        .is_some_and(|limit| delivery_count > limit)
                    {
                        verdict.add(Kind::OverLimit, *micros, what("which is beyond the limit"));
                    }
                    if accepts {
                        awaited.entry((key, partition)).or_default().push(offset);
                    }
                }
            }
            Event::Accepted { key, partition } => {
                for offset in awaited.remove(&(key, partition)).unwrap_or_default() {
                    let record = records.entry((partition, offset)).or_default();
                    record.accepted_micros.get_or_insert(*micros);
                }
            }
            _ => {}
        }
    }
    letters.check(index, &records, verdict);
    check_finished(index, &shared, &records, &letters, verdict);
}

/// An acceptance counts once it is sent, because it may take effect without a response.
fn check_finished(
    index: &Index,
    shared: &[PartitionNumber],
    records: &HashMap<PartitionOffset, Record>,
    letters: &Letters,
    verdict: &mut Verdict,
) {
    let Some(read_back) = index.read_backs.first() else {
        return;
    };
    for &partition in shared {
        for offset in read_back.values[partition].values() {
            match records.get(&(partition, *offset)) {
                Some(record) if record.counts.len() > 1 && !record.accepting.is_empty() => {
                    verdict.note("records that the share group got several times");
                }
                Some(record) if !record.accepting.is_empty() => {}
                _ if letters.has(read_back, (partition, *offset)) => {}
                _ => {
                    let what = format!(
                        "no member of the share group accepted offset {offset} of {}, and it has no dead letter",
                        index.name(partition)
                    );
                    verdict.add(Kind::Unseen, read_back.micros, what);
                }
            }
        }
    }
}

impl Record {
    /// Returns why the delivery must not have been made. Clients fetch ahead, so they may report an old delivery late,
    /// and an acceptance may count for a later delivery to the same member.
    fn deliver(&mut self, reader: u32, count: u32, accepts: bool) -> Option<&'static str> {
        let is_repeated = self.counts.contains(&count);
        self.counts.push(count);
        let is_later = |(member, accepted): &(u32, u32)| *member != reader && *accepted < count;
        let is_accepted = self.accepted_micros.is_some();
        if is_accepted && self.accepting.iter().all(is_later) {
            return Some("which another member had accepted");
        }
        if accepts && !is_accepted {
            self.accepting.push((reader, count));
        }
        is_repeated.then_some("which was made before")
    }
}
