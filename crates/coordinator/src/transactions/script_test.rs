//! Runs transcripts against a transaction coordinator's table: one request per line, with its response.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::add_partitions::AddPartitionsCommand;
use super::config::TransactionConfig;
use super::end::EndTransactionCommand;
use super::init_producer::InitProducerCommand;
use super::record::transaction_record;
use super::table::{TransactionDecision, TransactionTable};
use super::transaction::{
    NO_PRODUCER, ProducerIdAndEpoch, TransactionMetadata, TransactionOutcome, TransactionPartitions,
};
use crate::runtime::batch::CoordinatorRecord;
use crate::runtime::{ClockReading, CoordinatorStateMachine};

/// A coordinator without a log: what is decided is committed at once.
pub struct Script {
    pub table: TransactionTable,
    pub log: Vec<CoordinatorRecord>,
    pub now: ClockReading,
    image_revision: u64,
    next_producer_id: i64,
}

/// Any time after the epoch.
const START_MS: i64 = 1_000_000;

impl Script {
    pub fn new() -> Script {
        Script {
            table: loaded(&[], unstepped(START_MS)),
            log: Vec::new(),
            now: unstepped(START_MS),
            image_revision: 7,
            next_producer_id: 1,
        }
    }

    pub fn apply(&mut self, records: Vec<CoordinatorRecord>) {
        self.table.set_time(self.now);
        for record in records {
            let offset = Offset(self.log.len() as i64);
            self.table.replay(&record, offset);
            self.log.push(record);
        }
    }

    pub fn decide<T>(
        &mut self,
        decide: impl FnOnce(&mut TransactionTable, i64) -> TransactionDecision<T>,
        show: impl FnOnce(T) -> String,
    ) -> String {
        let decision = decide(&mut self.table, self.now.wall_ms);
        self.apply(decision.records);
        match decision.response {
            Ok(response) => show(response),
            Err(error) => format!("{error:?}"),
        }
    }

    /// An unused producer id, as gateways send one with each request that may need it.
    fn new_producer_id(&mut self) -> ProducerId {
        self.next_producer_id += 1;
        ProducerId(self.next_producer_id - 1)
    }

    /// Carries out a request, and returns its response.
    pub fn step(&mut self, command: &str) -> String {
        let words: Vec<&str> = command.split_whitespace().collect();
        let (name, id) = (words[0], words.get(1).copied().unwrap_or_default());
        let at_ms = self.now.wall_ms;
        match name {
            "init" | "init-without-id" => {
                let request = InitProducerCommand {
                    transactional_id: id.to_owned(),
                    timeout_ms: 60_000,
                    current: words.get(2).map(|word| producer(word)),
                    new_producer_id: if name == "init" {
                        self.new_producer_id()
                    } else {
                        NO_PRODUCER
                    },
                };
                self.decide(|table, now| table.init_producer(&request, now), shown)
            }
            "add1" | "add2" | "check" => {
                let request = AddPartitionsCommand {
                    transactional_id: id.to_owned(),
                    producer: producer(words[2]),
                    partitions: partitions(&words[3..]),
                    verify_only: name == "check",
                    version: if name == "add2" { 2 } else { 1 },
                    image_revision: self.image_revision,
                };
                let show = |missing: TransactionPartitions| match missing.is_empty() {
                    true => "ok".to_owned(),
                    false => format!("without {}", topics(&missing)),
                };
                let response = self.decide(
                    |table, now| table.add_or_verify_partitions(&request, now),
                    show,
                );
                match response == "ok" && self.table.wait_for_previous_markers(id).is_some() {
                    true => "after markers".to_owned(),
                    false => response,
                }
            }
            "commit1" | "abort1" | "commit2" | "abort2" => {
                let request = EndTransactionCommand {
                    transactional_id: id.to_owned(),
                    producer: producer(words[2]),
                    is_commit: name.starts_with("commit"),
                    version: if name.ends_with('2') { 2 } else { 1 },
                    new_producer_id: match words.get(3) {
                        Some(&"without-id") => NO_PRODUCER,
                        _ => self.new_producer_id(),
                    },
                    arrived_ms: match words.get(3) {
                        Some(&"from-before") => self.now.monotonic_ms() - 1,
                        _ => self.now.monotonic_ms(),
                    },
                };
                self.decide(|table, now| table.end_txn(&request, now), shown)
            }
            "marked" => {
                let ending = self
                    .table
                    .next_ending_transaction(Offset(0), Offset(i64::MAX));
                let ending = ending.expect("a transaction ends");
                assert_eq!(&*ending.transactional_id, id);
                let complete = self.table.complete(id, ending.decided_at, self.now);
                self.apply(complete);
                let marker = |outcome: &TransactionOutcome| {
                    let kind = if outcome.is_commit { "commit" } else { "abort" };
                    format!("{kind}{} {}", outcome.version, shown(outcome.producer))
                };
                Vec::from_iter(ending.outcomes.iter().map(marker)).join(", ")
            }
            "unmarked" => match self.table.ending_transaction(id) {
                Some(ending) => topics(&ending.partitions()),
                None => "nothing".to_owned(),
            },
            "records" => self.log.len().to_string(),
            "revisions" => format!("{:?}", self.table.outcome(id).unwrap().image_revisions),
            // The revision of the gateway's image.
            "image" => {
                self.image_revision = id.parse().unwrap();
                "ok".to_owned()
            }
            "wait" => {
                self.now.wall_ms += id.parse::<i64>().unwrap();
                self.now.monotonic += Duration::from_millis(id.parse().unwrap());
                let due = self.table.expiration_records(self.now);
                let count = due.len();
                self.apply(due);
                count.to_string()
            }
            "set-clock" => {
                self.now.wall_ms += id.parse::<i64>().unwrap();
                "ok".to_owned()
            }
            // Another broker takes over, whose clock shows so much more.
            "move" => {
                self.now = unstepped(at_ms + id.parse::<i64>().unwrap());
                self.table = loaded(&self.log, self.now);
                "ok".to_owned()
            }
            // The controllers give out ids that are unique across clusters from now on.
            "upgrade" => {
                self.next_producer_id = ProducerId::LOWEST_UNIQUE.0;
                "ok".to_owned()
            }
            // As if the producer had reached this epoch.
            "epoch" => {
                let producer = producer(words[2]);
                let transaction = TransactionMetadata {
                    producer,
                    ..TransactionMetadata::new(producer.id, 60_000, at_ms)
                };
                self.apply(vec![transaction_record(id, Some(&transaction))]);
                "ok".to_owned()
            }
            "started" => self.table.get(id).unwrap().started_ms.to_string(),
            "show" => match self.table.get(id) {
                None => "nothing".to_owned(),
                Some(one) => {
                    let (state, topics) = (one.status.name(), topics(&one.partitions));
                    format!("{state} {} {topics}", shown(one.producer))
                        .trim()
                        .to_owned()
                }
            },
            other => panic!("unknown command {other}"),
        }
    }
}

/// The time on a broker whose wall clock was never set.
fn unstepped(wall_ms: i64) -> ClockReading {
    let moment = Duration::from_millis(wall_ms.unsigned_abs());
    ClockReading {
        monotonic: moment,
        wall_ms,
    }
}

/// The table of a broker that begins to lead now.
fn loaded(log: &[CoordinatorRecord], now: ClockReading) -> TransactionTable {
    let mut table = TransactionTable::new(Arc::new(TransactionConfig::default()));
    for (offset, record) in (0..).zip(log) {
        table.replay(record, Offset(offset));
    }
    table.on_loaded(now);
    table
}

pub fn producer(word: &str) -> ProducerIdAndEpoch {
    let (id, epoch) = word.split_once('/').unwrap();
    ProducerIdAndEpoch {
        id: ProducerId(id.parse().unwrap()),
        epoch: ProducerEpoch(epoch.parse().unwrap()),
    }
}

pub fn shown(producer: ProducerIdAndEpoch) -> String {
    format!("{}/{}", producer.id, producer.epoch)
}

fn partitions(words: &[&str]) -> TransactionPartitions {
    let mut partitions = TransactionPartitions::new();
    for word in words {
        let (topic, partition) = word.split_once('-').unwrap();
        let known: &mut BTreeSet<i32> = partitions.entry(topic.to_owned()).or_default();
        known.insert(partition.parse().unwrap());
    }
    partitions
}

fn topics(partitions: &TransactionPartitions) -> String {
    let all = partitions
        .iter()
        .flat_map(|(topic, all)| all.iter().map(move |one| format!("{topic}-{one}")));
    all.collect::<Vec<_>>().join(" ")
}

/// Each line is a request and its response. Lines without a response are comments.
pub fn check(transcript: &str) {
    let mut script = Script::new();
    let lines = transcript.lines().map(str::trim).filter(|l| !l.is_empty());
    let (mut expected, mut actual) = (Vec::new(), Vec::new());
    for line in lines {
        expected.push(line.to_owned());
        actual.push(match line.split_once(" -> ") {
            None => line.to_owned(),
            Some((command, _)) => format!("{command} -> {}", script.step(command)),
        });
    }
    assert_eq!(actual, expected, "\n{}\n", actual.join("\n"));
}
