//! What was written in an episode, and so must be in both clusters. Each read is turned into a history for the judge.
//!
//! Invariant: an acknowledged value leaves `SentRecords` only by a failover, and only if no command had called it
//! copied. It is given up only if the operator has reset the disks that had it, or has asked for its deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Finding;
use crate::checker::history::{
    CORRUPT, Event, History, KEYS, Mode, RetentionRule, TimedEvent, WrittenValue,
};
use crate::checker::judge::{Kind, judge};

/// A topic and a partition.
pub type TopicPartition = (String, usize);
/// The committed records of a cluster, with their offsets.
pub type Logs = BTreeMap<TopicPartition, Vec<(u64, WrittenValue)>>;

#[derive(Debug, Clone)]
pub struct Topic {
    pub name: String,
    pub partitions: usize,
    pub keeps: RetentionRule,
    /// How far in the past the timestamps of its records are.
    pub age_ms: u64,
    /// The size of a header that only takes room.
    pub padding_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    Acked(Option<u64>),
    Aborted,
    Unknown,
    /// It may be gone. If it is there, it has the offset at which it was acknowledged.
    GivenUp(Option<u64>),
}

#[derive(Debug, Clone)]
pub struct Entry {
    pub topic_partition: TopicPartition,
    pub value: WrittenValue,
    pub transaction: Option<u64>,
    pub outcome: WriteOutcome,
}

#[derive(Debug, Default)]
pub struct SentRecords {
    pub topics: Vec<Topic>,
    pub entries: Vec<Entry>,
    /// The number of first entries that the standby was said to have.
    copied: usize,
}

/// Parses `CLIENT:SEQUENCE`.
pub fn value_of(text: &str) -> WrittenValue {
    let parse = |(client, sequence): (&str, &str)| {
        Some(WrittenValue {
            client: client.parse().ok()?,
            sequence: sequence.parse().ok()?,
        })
    };
    text.split_once(':').and_then(parse).unwrap_or(CORRUPT)
}

impl SentRecords {
    /// Checks that a cluster has each acknowledged value once at its offset, and no aborted or foreign one.
    pub fn judge(&self, logs: &Logs) -> Result<(), Finding> {
        let verdict = judge(&self.history(logs));
        let Some(kind) = verdict.counts.keys().next().copied() else {
            return self.judge_offsets(logs);
        };
        let example = verdict.anomalies.iter().find(|one| one.kind == kind);
        let example = example.map_or("", |one| &one.what);
        let what = format!(
            "{:?} of {} values, such as: {example}",
            verdict.counts, verdict.acked
        );
        Err(Finding { kind, what })
    }

    pub fn mark_as_copied(&mut self) {
        self.copied = self.entries.len();
    }

    /// From now on, these entries may be missing. An aborted value must still never be read.
    pub fn give_up(&mut self, entries: Range<usize>) {
        for entry in &mut self.entries[entries] {
            entry.outcome = match entry.outcome {
                WriteOutcome::Acked(offset) => WriteOutcome::GivenUp(offset),
                WriteOutcome::Unknown => WriteOutcome::GivenUp(None),
                other => other,
            };
        }
    }

    /// Removes the values that a failover to a cluster with these logs may lose, and has lost. Returns those of them
    /// that the old source must still have.
    pub fn fail_over(&mut self, logs: &Logs) -> Vec<Entry> {
        let is_there = |entry: &Entry| {
            let mut log = logs.get(&entry.topic_partition).into_iter().flatten();
            log.any(|(_, value)| *value == entry.value)
        };
        let later = self.entries.split_off(self.copied);
        let is_replaced = |entry: &Entry| {
            let is_compacted = |it: &Topic| {
                it.name == entry.topic_partition.0 && it.keeps == RetentionRule::LastOfKey
            };
            let next = WrittenValue {
                sequence: entry.value.sequence + KEYS,
                ..entry.value
            };
            self.topics.iter().any(is_compacted) && later.iter().any(|it| it.value == next)
        };
        let is_due = |it: &&Entry| {
            matches!(it.outcome, WriteOutcome::Acked(_)) && !is_there(it) && !is_replaced(it)
        };
        let tail = later.iter().filter(is_due).cloned().collect();
        // All of a transaction stays if a part is there, so that the judge finds it torn.
        let whole = BTreeSet::from_iter(
            later
                .iter()
                .filter(|it| is_there(it))
                .filter_map(|it| it.transaction),
        );
        let stays =
            |it: &Entry| is_there(it) || it.transaction.is_some_and(|it| whole.contains(&it));
        self.entries.extend(later.into_iter().filter(stays));
        tail
    }

    /// The judge notices a value that has moved only if another one has taken its offset.
    fn judge_offsets(&self, logs: &Logs) -> Result<(), Finding> {
        for entry in &self.entries {
            let mut log = logs.get(&entry.topic_partition).into_iter().flatten();
            if let WriteOutcome::Acked(Some(acked)) | WriteOutcome::GivenUp(Some(acked)) =
                entry.outcome
                && let Some((offset, _)) =
                    log.find(|(offset, value)| *value == entry.value && *offset != acked)
            {
                return Err(Finding {
                    kind: Kind::InconsistentOffset,
                    what: format!("{entry:?} is at offset {offset}"),
                });
            }
        }
        Ok(())
    }

    fn history(&self, logs: &Logs) -> History {
        let (mut events, mut numbers) = (Vec::new(), BTreeMap::new());
        for topic in &self.topics {
            for index in 0..topic.partitions {
                let partition = numbers.len();
                numbers.insert((topic.name.clone(), index), partition);
                events.push(Event::Partition {
                    partition,
                    name: format!("{}-{index}", topic.name),
                    followed: false,
                    keeps: topic.keeps,
                });
            }
        }
        // Any part of a transaction that was given up may remain, which the judge would call torn.
        let mut unjudged = BTreeSet::new();
        for entry in &self.entries {
            if matches!(entry.outcome, WriteOutcome::GivenUp(_)) && entry.transaction.is_some() {
                unjudged.insert((&entry.topic_partition, entry.value));
            } else {
                events.extend(entry.events(numbers[&entry.topic_partition]));
            }
        }
        let (reader, what) = (0, "all committed records".to_owned());
        events.push(Event::ReadBack { reader, what });
        for (topic_partition, log) in logs {
            let judged = log
                .iter()
                .filter(|(_, value)| !unjudged.contains(&(topic_partition, *value)));
            events.extend(judged.map(|(offset, value)| Event::Poll {
                reader,
                partition: numbers[topic_partition],
                offset: *offset,
                values: vec![*value],
            }));
        }
        events.push(Event::Complete { reader });
        let timed = |event| TimedEvent { micros: 0, event };
        events.into_iter().map(timed).collect()
    }
}

impl Entry {
    /// A partition has one producer at a time, so its entries are in the order of their offsets.
    fn events(&self, partition: usize) -> Vec<Event> {
        let (value, transaction, why) = (self.value, self.transaction, String::new());
        let mut events = vec![
            Event::Client {
                client: value.client,
                mode: transaction.map_or(Mode::Idempotent, |_| Mode::Transactional),
                kind: "combined".to_owned(),
            },
            Event::Send {
                partition,
                value,
                transaction,
            },
            match self.outcome {
                WriteOutcome::Acked(offset) => Event::Ok {
                    partition,
                    value,
                    offset,
                },
                WriteOutcome::Aborted => Event::Fail {
                    partition,
                    value,
                    why,
                },
                WriteOutcome::Unknown | WriteOutcome::GivenUp(_) => Event::Unknown {
                    partition,
                    value,
                    why,
                },
            },
        ];
        let commits = self.outcome != WriteOutcome::Aborted;
        events.extend(transaction.map(|transaction| Event::Ending {
            transaction,
            commits,
        }));
        events
    }
}

/// Checks that the records which a fail back has saved include the old source's tail.
pub fn judge_saved(tail: &[Entry], saved: &Logs) -> Result<(), Finding> {
    let is_saved = |entry: &&Entry| {
        let mut log = saved.get(&entry.topic_partition).into_iter().flatten();
        log.any(|(_, value)| *value == entry.value)
    };
    let missing = Vec::from_iter(tail.iter().filter(|entry| !is_saved(entry)));
    missing.first().map_or(Ok(()), |first| {
        let (count, all) = (missing.len(), tail.len());
        Err(Finding {
            kind: Kind::Lost,
            what: format!(
                "{count} of the {all} records that only the old source had are not saved: {first:?}"
            ),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic_partition() -> TopicPartition {
        ("t".to_owned(), 0)
    }

    /// The values `1:0` and so on, each acknowledged at the offset of its sequence.
    fn sent_records(keeps: RetentionRule, count: u32, copied: usize) -> SentRecords {
        let entry = |sequence| Entry {
            topic_partition: topic_partition(),
            value: WrittenValue {
                client: 1,
                sequence,
            },
            transaction: (keeps == RetentionRule::Committed).then_some(u64::from(sequence / 2)),
            outcome: WriteOutcome::Acked(Some(sequence.into())),
        };
        SentRecords {
            topics: vec![Topic {
                name: topic_partition().0,
                partitions: 1,
                keeps,
                age_ms: 0,
                padding_bytes: 0,
            }],
            entries: (0..count).map(entry).collect(),
            copied,
        }
    }

    /// A value for each offset, or `-` for a gap.
    fn logs(values: &str) -> Logs {
        let records = (0..)
            .zip(values.split(' '))
            .filter(|(_, text)| *text != "-");
        [(
            topic_partition(),
            records
                .map(|(offset, text)| (offset, value_of(text)))
                .collect(),
        )]
        .into()
    }

    fn kind(sent_records: &SentRecords, values: &str) -> Option<Kind> {
        sent_records
            .judge(&logs(values))
            .err()
            .map(|finding| finding.kind)
    }

    #[test]
    fn deleted_moved_foreign_and_aborted_values_are_found() {
        let mut sent_records = sent_records(RetentionRule::All, 2, 0);
        assert_eq!(kind(&sent_records, "1:0 1:1"), None);
        assert_eq!(kind(&sent_records, "- 1:1"), Some(Kind::Lost));
        assert_eq!(
            kind(&sent_records, "- - 1:0 1:1"),
            Some(Kind::InconsistentOffset)
        );
        assert_eq!(kind(&sent_records, "1:0 1:1 2:0"), Some(Kind::Phantom));
        sent_records.entries[1].outcome = WriteOutcome::Aborted;
        assert_eq!(kind(&sent_records, "1:0 1:1"), Some(Kind::FailedRead));
    }

    #[test]
    fn values_that_were_given_up_may_be_gone_but_may_not_move_or_replace_later_ones() {
        let mut sent_records = sent_records(RetentionRule::All, 3, 0);
        sent_records.give_up(1..3);
        for kept in ["1:0", "1:0 1:1", "1:0 1:1 1:2"] {
            assert_eq!(kind(&sent_records, kept), None);
        }
        assert_eq!(kind(&sent_records, "- 1:1 1:2"), Some(Kind::Lost));
        assert_eq!(
            kind(&sent_records, "1:0 1:2"),
            Some(Kind::InconsistentOffset)
        );
        sent_records.entries.push(Entry {
            topic_partition: topic_partition(),
            value: value_of("2:0"),
            transaction: None,
            outcome: WriteOutcome::Acked(Some(1)),
        });
        assert_eq!(kind(&sent_records, "1:0 2:0"), None);
        assert_eq!(kind(&sent_records, "1:0 1:1"), Some(Kind::Lost));
        // The bucket has brought them back, and the next value follows them.
        sent_records.entries[3].outcome = WriteOutcome::Acked(Some(3));
        assert_eq!(kind(&sent_records, "1:0 1:1 1:2 2:0"), None);
        assert_eq!(kind(&sent_records, "1:0 - 1:2 2:0"), Some(Kind::Skipped));
    }

    #[test]
    fn a_failover_may_lose_only_what_was_not_called_copied() {
        let mut three_copied = sent_records(RetentionRule::All, 4, 3);
        three_copied.fail_over(&logs("1:0 1:1"));
        assert_eq!(kind(&three_copied, "1:0 1:1"), Some(Kind::Lost));

        let mut one_copied = sent_records(RetentionRule::All, 4, 1);
        let tail = one_copied.fail_over(&logs("1:0 1:1"));
        assert_eq!(kind(&one_copied, "1:0 1:1"), None);
        assert_eq!(kind(&one_copied, "1:0 1:1 1:2"), Some(Kind::Phantom));
        assert_eq!(judge_saved(&tail, &logs("- - 1:2 1:3")), Ok(()));
        assert!(judge_saved(&tail, &logs("- - 1:2")).is_err());
    }

    #[test]
    fn a_failover_tears_no_transaction_of_one_partition() {
        let mut sent_records = sent_records(RetentionRule::Committed, 4, 2);
        sent_records.fail_over(&logs("1:0 1:1 1:2"));
        assert_eq!(kind(&sent_records, "1:0 1:1 1:2"), Some(Kind::Lost));
    }

    #[test]
    fn of_a_compacted_tail_only_the_last_value_of_each_key_must_be_saved() {
        let tail = sent_records(RetentionRule::LastOfKey, KEYS + 2, 0).fail_over(&Logs::new());
        assert!(tail.iter().map(|it| it.value.sequence).eq(2..KEYS + 2));
    }
}
