//! Checks a share group: each record is accepted by some member, and is not handed out again once that has succeeded.
//!
//! Chronik stores the delivery count before sending, so a count never repeats for the same record. Apache Kafka does
//! not promise that.

use std::collections::HashMap;

use super::index::Index;
use super::{Kind, Verdict};
use crate::checker::history::{Event, PartitionNumber, Timed};

/// What the members have seen of one offset.
#[derive(Default)]
struct Record {
    counts: Vec<u32>,
    /// The members that sent an acceptance before the first one succeeded, with the count of their delivery.
    accepting: Vec<(u32, u32)>,
    is_accepted: bool,
}

pub fn check(history: &[Timed], index: &Index, verdict: &mut Verdict) {
    let mut records: HashMap<(PartitionNumber, u64), Record> = HashMap::new();
    let mut awaited: HashMap<(u64, PartitionNumber), Vec<u64>> = HashMap::new();
    let mut shared = Vec::new();
    for Timed { micros, event } in history {
        match *event {
            Event::Shared { partition } => shared.push(partition),
            Event::Delivered {
                key,
                reader,
                partition,
                offset,
                ref values,
                delivery_count,
                accepts,
            } => {
                for offset in offset..offset + values.len() as u64 {
                    let record = records.entry((partition, offset)).or_default();
                    if let Some(why) = record.deliver(reader, delivery_count, accepts) {
                        let name = index.name(partition);
                        let what = format!(
                            "member {reader} got delivery {delivery_count} of offset {offset} of {name}, {why}"
                        );
                        verdict.add(Kind::Redelivered, *micros, what);
                    }
                    if accepts {
                        awaited.entry((key, partition)).or_default().push(offset);
                    }
                }
            }
            Event::Accepted { key, partition } => {
                for offset in awaited.remove(&(key, partition)).unwrap_or_default() {
                    records.entry((partition, offset)).or_default().is_accepted = true;
                }
            }
            _ => {}
        }
    }
    let Some(read_back) = index.read_backs.first() else {
        return;
    };
    for partition in shared {
        for offset in read_back.values[partition].values() {
            match records.get(&(partition, *offset)) {
                Some(record) if record.counts.len() > 1 && !record.accepting.is_empty() => {
                    verdict.note("records that the share group got several times");
                }
                Some(record) if !record.accepting.is_empty() => {}
                _ => {
                    let what = format!(
                        "no member of the share group accepted offset {offset} of {}",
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
        if self.is_accepted && self.accepting.iter().all(is_later) {
            return Some("which another member had accepted");
        }
        if accepts && !self.is_accepted {
            self.accepting.push((reader, count));
        }
        is_repeated.then_some("which was made before")
    }
}
