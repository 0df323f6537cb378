//! Checks the share group's dead letters: each has a copy of a real record and a true cause, and none follows an
//! acceptance that has succeeded. A failover may repeat a letter.
//!
//! As in Apache Kafka, the acceptance of a record that is finished already succeeds and has no effect. So a letter
//! contradicts an acceptance only if a watermark shows that it was committed later.

use std::collections::{BTreeMap, HashMap};

use super::index::{Index, ReadBack};
use super::shares::{PartitionOffset, Record};
use super::{EXHAUSTED_LETTERS, Kind, REJECTED_LETTERS, Verdict};
use crate::checker::history::{Event, Letter, RetentionRule, TimedEvent};

/// The letters of a history. It is empty if the group has no dead-letter topic.
#[derive(Default)]
pub struct Letters {
    pub delivery_limit: Option<u32>,
    /// By reader and record, in the order of the dead-letter topic.
    found: HashMap<u32, BTreeMap<PartitionOffset, Vec<Letter>>>,
    watermarks: Vec<Watermark>,
}

/// A high watermark of the dead-letter topic.
struct Watermark {
    asked_micros: u64,
    epoch: i64,
    offset: u64,
}

impl Letters {
    pub fn of(history: &[TimedEvent], index: &Index) -> Self {
        let (mut letters, mut asked) = (Self::default(), HashMap::new());
        for TimedEvent { micros, event } in history {
            match *event {
                Event::Partition {
                    keeps: RetentionRule::Letters { delivery_limit },
                    ..
                } => {
                    letters.delivery_limit = Some(delivery_limit);
                }
                Event::Letter { reader, letter } => {
                    let found = letters.found.entry(reader).or_default();
                    found
                        .entry((letter.partition, letter.offset))
                        .or_default()
                        .push(letter);
                }
                Event::Ask { key } => {
                    asked.insert(key, *micros);
                }
                Event::Watermark {
                    key,
                    partition,
                    epoch,
                    offset,
                } if matches!(index.keeps[partition], RetentionRule::Letters { .. }) => {
                    let watermark = |asked_micros| Watermark {
                        asked_micros,
                        epoch,
                        offset,
                    };
                    letters.watermarks.extend(asked.remove(&key).map(watermark));
                }
                _ => {}
            }
        }
        letters
    }

    pub fn has(&self, read_back: &ReadBack, partition_offset: PartitionOffset) -> bool {
        self.found
            .get(&read_back.reader)
            .is_some_and(|found| found.contains_key(&partition_offset))
    }

    /// Judges the letters of the first read back, and that the later ones have them too.
    pub fn check(
        &self,
        index: &Index,
        records: &HashMap<PartitionOffset, Record>,
        verdict: &mut Verdict,
    ) {
        let Some((first, later)) = index.read_backs.split_first() else {
            return;
        };
        for (partition_offset, letters) in self.found.get(&first.reader).into_iter().flatten() {
            let record = records.get(partition_offset);
            let mut faults = Vec::from_iter(
                letters
                    .iter()
                    .filter_map(|letter| self.fault(index, letter, record)),
            );
            match record.and_then(|record| record.accepted_micros) {
                Some(micros) if self.is_later(&letters[0], micros) => {
                    let why = format!(
                        "was written after an acceptance had succeeded at {:.3} s",
                        micros as f64 / 1e6
                    );
                    faults.push((Kind::FalseLetter, why));
                }
                Some(_) => verdict.note("acceptances that may have come after the dead letter"),
                None => {}
            }
            if let Some(other) = later
                .iter()
                .find(|other| !self.has(other, *partition_offset))
            {
                faults.push((
                    Kind::Lost,
                    format!("is missing when read back ({})", other.what),
                ));
            }
            for (kind, why) in faults {
                let what = format!(
                    "the dead letter of offset {} of {} {why}",
                    partition_offset.1,
                    index.name(partition_offset.0)
                );
                verdict.add(kind, first.micros, what);
            }
            verdict.note(if letters[0].is_rejected {
                REJECTED_LETTERS
            } else {
                EXHAUSTED_LETTERS
            });
            if letters.len() > 1 {
                verdict.note("records with several dead letters");
            }
        }
    }

    fn fault(
        &self,
        index: &Index,
        letter: &Letter,
        record: Option<&Record>,
    ) -> Option<(Kind, String)> {
        let (count, limit) = (letter.delivery_count, self.delivery_limit?);
        let Some(original) = index.log[letter.partition].get(&letter.offset) else {
            return Some((Kind::Phantom, "names no record".to_owned()));
        };
        if letter.copy != original.value {
            let [copy, original] =
                [letter.copy, original.value].map(|value| index.describe(letter.partition, value));
            Some((
                Kind::Corrupt,
                format!("has a copy of {copy}, but the record is {original}"),
            ))
        } else if count > limit {
            Some((
                Kind::OverLimit,
                format!("counts {count} deliveries, but the limit is {limit}"),
            ))
        } else if letter.is_rejected {
            let is_true = record.is_some_and(|record| record.is_rejected);
            (!is_true).then(|| {
                (
                    Kind::FalseLetter,
                    "names a rejection that no member has sent".to_owned(),
                )
            })
        } else {
            (count < limit).then(|| {
                (
                    Kind::FalseLetter,
                    format!("came after only {count} of {limit} deliveries"),
                )
            })
        }
    }

    /// Whether the letter was certainly not committed at this time. A former leader may not know that it is.
    fn is_later(&self, letter: &Letter, micros: u64) -> bool {
        self.watermarks.iter().any(|watermark| {
            watermark.asked_micros > micros
                && watermark.epoch >= letter.epoch
                && watermark.offset <= letter.own_offset
        })
    }
}
