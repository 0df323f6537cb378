//! An index of the history by value and by offset, for the checks.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{Kind, Verdict};
use crate::checker::history::{
    CORRUPT, Event, Mode, PartitionNumber, RetentionRule, TimedEvent, WrittenValue,
};

/// The outcome of a send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No outcome by the end of the history.
    Pending,
    Acked {
        offset: Option<u64>,
        micros: u64,
    },
    Failed,
    Unknown {
        micros: u64,
    },
}

#[derive(Debug, Clone)]
pub struct Send {
    pub micros: u64,
    /// Highest offset that had been acknowledged to any client in the partition before this send.
    pub floor: Option<u64>,
    pub outcome: Outcome,
    pub transaction: Option<u64>,
}

/// A value that a reader found.
#[derive(Debug, Clone, Copy)]
pub struct ObservedValue {
    pub value: WrittenValue,
    pub reader: u32,
    pub micros: u64,
}

/// A read back that completed, with the values it found in each partition.
#[derive(Debug)]
pub struct ReadBack {
    pub reader: u32,
    pub what: String,
    pub micros: u64,
    /// By partition: each value with its offset.
    pub values: Vec<HashMap<WrittenValue, u64>>,
    /// By partition: all values in their order.
    pub order: Vec<Vec<WrittenValue>>,
    /// By partition: the log end offset when it began.
    pub ends: Vec<u64>,
}

#[derive(Debug, Default)]
pub struct Index {
    pub names: Vec<String>,
    pub keeps: Vec<RetentionRule>,
    /// Whether readers follow the partition.
    pub followed: Vec<bool>,
    pub modes: HashMap<u32, Mode>,
    /// The workload of each client.
    pub workloads: HashMap<u32, String>,
    /// Clients that wrote while no fault was active and no leader changed.
    pub undisturbed: HashSet<u32>,
    /// Values that a client without retries may have sent again on another connection.
    pub resent: HashSet<(PartitionNumber, WrittenValue)>,
    /// By partition.
    pub sends: Vec<HashMap<WrittenValue, Send>>,
    /// By partition and offset: the first observed value.
    pub log: Vec<BTreeMap<u64, ObservedValue>>,
    pub read_backs: Vec<ReadBack>,
    /// For each transaction that its client wanted to commit: when it first asked for that.
    pub commits: HashMap<u64, u64>,
    pub kinds: HashMap<u32, String>,
}

impl Index {
    pub fn of(history: &[TimedEvent], verdict: &mut Verdict) -> Self {
        let mut index = Self::default();
        let mut highest_acked: Vec<Option<u64>> = Vec::new();
        for timed in history {
            index.take(timed, &mut highest_acked, verdict);
        }
        index.find_read_backs(history);
        index
    }

    pub fn name(&self, partition: PartitionNumber) -> &str {
        self.names.get(partition).map_or("?", String::as_str)
    }

    /// Describes a value in a message.
    pub fn describe(&self, partition: PartitionNumber, value: WrittenValue) -> String {
        let mode = match self.modes.get(&value.client) {
            Some(mode) => format!("{mode:?}").to_lowercase(),
            None => "unknown".to_owned(),
        };
        let workload = self.workloads.get(&value.client);
        format!(
            "value {} of client {} ({}, {mode}) in {}",
            value.sequence,
            value.client,
            workload.map_or("?", String::as_str),
            self.name(partition)
        )
    }

    fn take(
        &mut self,
        timed: &TimedEvent,
        highest_acked: &mut Vec<Option<u64>>,
        verdict: &mut Verdict,
    ) {
        let micros = timed.micros;
        match &timed.event {
            Event::Partition {
                partition,
                name,
                followed,
                keeps,
            } => {
                assert_eq!(
                    *partition,
                    self.names.len(),
                    "partitions are numbered consecutively"
                );
                self.names.push(name.clone());
                self.followed.push(*followed);
                self.keeps.push(*keeps);
                self.sends.push(HashMap::new());
                self.log.push(BTreeMap::new());
                highest_acked.push(None);
            }
            Event::Client { client, mode, kind } => {
                self.modes.insert(*client, *mode);
                self.workloads.insert(*client, kind.clone());
            }
            Event::Undisturbed { client } => {
                self.undisturbed.insert(*client);
            }
            Event::Reader { reader, kind } => {
                self.kinds.insert(*reader, kind.clone());
            }
            Event::Send {
                partition,
                value,
                transaction,
            } => {
                verdict.sends += 1;
                let send = Send {
                    micros,
                    floor: highest_acked[*partition],
                    outcome: Outcome::Pending,
                    transaction: *transaction,
                };
                let before = self.sends[*partition].insert(*value, send);
                assert!(before.is_none(), "values are sent once: {value:?}");
            }
            Event::Resent { partition, value } => {
                self.resent.insert((*partition, *value));
            }
            Event::Ok {
                partition,
                value,
                offset,
            } => {
                verdict.acked += 1;
                let outcome = Outcome::Acked {
                    offset: *offset,
                    micros,
                };
                self.set_outcome(*partition, *value, outcome);
                highest_acked[*partition] = highest_acked[*partition].max(*offset);
            }
            Event::Ending {
                transaction,
                commits: true,
            } => {
                self.commits.entry(*transaction).or_insert(micros);
            }
            Event::Fail {
                partition, value, ..
            } => self.set_outcome(*partition, *value, Outcome::Failed),
            Event::Unknown {
                partition, value, ..
            } => self.set_outcome(*partition, *value, Outcome::Unknown { micros }),
            Event::Poll {
                reader,
                partition,
                offset,
                values,
            }
            | Event::Delivered {
                reader,
                partition,
                offset,
                values,
                ..
            } => {
                verdict.reads += values.len();
                for (offset, value) in (*offset..).zip(values) {
                    let observed = ObservedValue {
                        value: *value,
                        reader: *reader,
                        micros,
                    };
                    self.see(*partition, offset, observed, verdict);
                }
            }
            _ => {}
        }
    }

    fn set_outcome(&mut self, partition: PartitionNumber, value: WrittenValue, outcome: Outcome) {
        let send = self.sends[partition]
            .get_mut(&value)
            .unwrap_or_else(|| panic!("an outcome of a value that was not sent: {value:?}"));
        assert_eq!(send.outcome, Outcome::Pending, "two outcomes of {value:?}");
        send.outcome = outcome;
    }

    /// Records a value that was read. It must have been sent before, and all readers must find the same value at this
    /// offset.
    fn see(
        &mut self,
        partition: PartitionNumber,
        offset: u64,
        observed: ObservedValue,
        verdict: &mut Verdict,
    ) {
        let ObservedValue {
            value,
            reader,
            micros,
        } = observed;
        let is_copy = matches!(self.keeps[partition], RetentionRule::CopyOf(_));
        if value != CORRUPT && !is_copy && !self.sends[partition].contains_key(&value) {
            let what = format!(
                "reader {reader} found {} at offset {offset}, which no client had sent",
                self.describe(partition, value)
            );
            verdict.add(Kind::Phantom, micros, what);
        }
        let first = *self.log[partition].entry(offset).or_insert(observed);
        if first.value != value {
            let what = format!(
                "offset {offset} of {}: reader {} found {} at {:.3} s, reader {reader} found {}",
                self.name(partition),
                first.reader,
                self.describe(partition, first.value),
                first.micros as f64 / 1e6,
                self.describe(partition, value),
            );
            verdict.add(Kind::InconsistentOffset, micros, what);
        }
    }

    fn find_read_backs(&mut self, history: &[TimedEvent]) {
        let mut open: HashMap<u32, ReadBack> = HashMap::new();
        for timed in history {
            match &timed.event {
                Event::ReadBack { reader, what } => {
                    let read_back = ReadBack {
                        reader: *reader,
                        what: what.clone(),
                        micros: timed.micros,
                        values: vec![HashMap::new(); self.names.len()],
                        order: vec![Vec::new(); self.names.len()],
                        ends: vec![0; self.names.len()],
                    };
                    open.insert(*reader, read_back);
                }
                Event::End {
                    reader,
                    partition,
                    offset,
                } => {
                    if let Some(read_back) = open.get_mut(reader) {
                        read_back.ends[*partition] = *offset;
                    }
                }
                Event::Poll {
                    reader,
                    partition,
                    offset,
                    values,
                } => {
                    if let Some(read_back) = open.get_mut(reader) {
                        read_back.values[*partition].extend(values.iter().copied().zip(*offset..));
                        read_back.order[*partition].extend(values);
                    }
                }
                Event::Complete { reader } => self.read_backs.extend(open.remove(reader)),
                _ => {}
            }
        }
    }
}
