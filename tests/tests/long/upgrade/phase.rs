//! What clients noticed of one phase, which lies between two notes with its name in the history.
//!
//! Errors count for all consumers, and for the steady producers that retry, as Kafka's clients do by default. The other
//! producers fail on purpose: they send to former leaders, abort, and fence each other.

use std::collections::{HashMap, HashSet};

use chronik_tests::checker::history::{Event, Mode, Timed};
use chronik_tests::figures::{Allowance, report};

const PAUSE_GOAL_SECONDS: f64 = 1.0;
/// A member that vanishes is removed after its session timeout of 6 s. The others notice that with their next
/// heartbeat, and a pause of the coordinator may delay both.
const REMOVAL_SECONDS: f64 = 10.0;
/// A new member reaches its coordinator within the longest pause that is allowed.
const JOIN_SECONDS: f64 = 3.0;

#[derive(Default)]
pub struct Phase {
    name: String,
    seconds: f64,
    acked: usize,
    /// The longest times from a send until its ack, and until the first consumer had the record.
    write_pause_seconds: f64,
    read_pause_seconds: f64,
    /// When the send with the longest time until its ack began.
    write_pause_at: f64,
    errors: Vec<String>,
    notices: Vec<String>,
}

impl Phase {
    /// `None` if the phase did not reach its end.
    pub fn of(history: &[Timed], name: &str) -> Option<Self> {
        let seconds = |timed: &Timed| timed.micros as f64 / 1e6;
        let is_mark = |timed: &&Timed| matches!(&timed.event, Event::Note { what } if what == name);
        let marks: Vec<f64> = history.iter().filter(is_mark).map(seconds).collect();
        let during = *marks.first()?..*marks.get(1)?;
        let mut phase = Self {
            name: name.to_owned(),
            seconds: during.end - during.start,
            ..Self::default()
        };
        let (mut steady, mut unacked, mut unread) =
            (HashSet::new(), HashMap::new(), HashMap::new());
        let mut protocols = Protocols::default();
        for timed in history {
            let now = seconds(timed);
            protocols.follow(&timed.event, now);
            match &timed.event {
                Event::Client {
                    client,
                    mode: Mode::Idempotent | Mode::Retry,
                    kind,
                } if kind == "steady" => {
                    steady.insert(*client);
                }
                Event::Send {
                    partition, value, ..
                } if during.contains(&now) && steady.contains(&value.client) => {
                    unacked.insert((partition, value), now);
                    unread.insert((partition, value), now);
                }
                Event::Ok {
                    partition, value, ..
                } => {
                    if let Some(sent) = unacked.remove(&(partition, value)) {
                        phase.acked += 1;
                        if now - sent > phase.write_pause_seconds {
                            (phase.write_pause_seconds, phase.write_pause_at) = (now - sent, sent);
                        }
                    }
                }
                Event::Poll {
                    partition, values, ..
                } => {
                    for sent in values
                        .iter()
                        .filter_map(|value| unread.remove(&(partition, value)))
                    {
                        phase.read_pause_seconds = phase.read_pause_seconds.max(now - sent);
                    }
                }
                Event::Error { reader, why } if during.contains(&now) => {
                    let line = format!("at {now:.3} s, reader {reader}: {why}");
                    if is_notice(why) || protocols.explains(*reader, why, now) {
                        phase.notices.push(line);
                    } else {
                        phase.errors.push(line);
                    }
                }
                _ => {}
            }
        }
        let failed = |(send, at): (_, f64)| format!("at {at:.3} s: no ack for {send:?}");
        phase.errors.extend(unacked.into_iter().map(failed));
        Some(phase)
    }

    pub fn report(&self) {
        report(&format!(
            "upgrade, {}: {:.0} s, {} writes, {} client errors, {} notices of franz-go; \
             longest pause {:.3} s to the ack (at {:.1} s), {:.3} s to a consumer",
            self.name,
            self.seconds,
            self.acked,
            self.errors.len(),
            self.notices.len(),
            self.write_pause_seconds,
            self.write_pause_at,
            self.read_pause_seconds
        ));
        for notice in &self.notices {
            eprintln!("  {notice}");
        }
    }

    /// The client errors, and a pause that is longer than allowed.
    pub fn failures(&self) -> Vec<String> {
        let name = &self.name;
        let errors = self.errors.iter().map(|error| format!("{name}: {error}"));
        let mut failures: Vec<String> = errors.collect();
        if self.acked == 0 {
            failures.push(format!("{name}: nothing was written"));
        }
        let what = format!("upgrade, {name}: longest pause in seconds");
        let pause = self.write_pause_seconds.max(self.read_pause_seconds);
        failures.extend(Allowance::of_this_run().excess(&what, pause, PAUSE_GOAL_SECONDS));
        failures
    }
}

/// The checker's members come and go with either protocol, so their group changes between the two.
#[derive(Default)]
struct Protocols {
    /// The members that use the consumer protocol, and those of them that still run.
    consumers: HashSet<u32>,
    running: HashSet<u32>,
    /// The first of them has started. The joins that wait get REBALANCE_IN_PROGRESS, as in Apache Kafka
    /// (`GroupMetadataManager.convertToConsumerGroup`).
    to_consumer: Conversion,
    /// The last of them has stopped. A classic group has one generation, so a member with an earlier epoch gets
    /// ILLEGAL_GENERATION, as in Apache Kafka (`ClassicGroup.fromConsumerGroup`).
    to_classic: Conversion,
}

/// The group's latest change to one of the protocols.
#[derive(Default)]
struct Conversion {
    ends_at: f64,
    /// The classic members that have had their one error.
    explained: HashSet<u32>,
}

impl Conversion {
    fn until(ends_at: f64) -> Self {
        Self {
            ends_at,
            explained: HashSet::new(),
        }
    }
}

impl Protocols {
    fn follow(&mut self, event: &Event, now: f64) {
        match event {
            Event::Note { what } => {
                if let Some(reader) = what.strip_prefix("consumer protocol: ") {
                    let reader: u32 = reader.parse().expect("a reader's number");
                    self.consumers.insert(reader);
                    if self.running.is_empty() {
                        self.to_consumer = Conversion::until(now + JOIN_SECONDS);
                    }
                    self.running.insert(reader);
                }
            }
            Event::Gone { reader } => {
                let was_running = self.running.remove(reader);
                if was_running && self.running.is_empty() {
                    self.to_classic = Conversion::until(now + REMOVAL_SECONDS);
                }
            }
            _ => {}
        }
    }

    /// A conversion may cost each classic member one error, with or without a restart.
    fn explains(&mut self, reader: u32, why: &str, now: f64) -> bool {
        let error = why.strip_prefix("unable to join group session: ");
        let conversion = match error.and_then(|error| error.split(':').next()) {
            Some("REBALANCE_IN_PROGRESS") => &mut self.to_consumer,
            Some("ILLEGAL_GENERATION") => &mut self.to_classic,
            _ => return false,
        };
        !self.consumers.contains(&reader)
            && now < conversion.ends_at
            && conversion.explained.insert(reader)
    }
}

/// Whether franz-go returns this from a poll, and then continues by itself:
/// - A group member has dialled a gateway that is stopped.
/// - A consumer has skipped aborted records of a new leader epoch. franz-go keeps the epoch of the last record that it
///   returned, so it suspects a truncation at the next leader change. The judge would find a real one.
fn is_notice(why: &str) -> bool {
    (why.starts_with("unable to join group session") && why.contains(": unable to dial"))
        || (why.starts_with("topic checker-transacted-") && why.contains("lost records"))
}

#[test]
fn a_conversion_explains_one_error_of_each_classic_member() {
    const REBALANCE: &str = "unable to join group session: REBALANCE_IN_PROGRESS: text";
    const GENERATION: &str = "unable to join group session: ILLEGAL_GENERATION: text";
    let start = |reader: u32| Event::Note {
        what: format!("consumer protocol: {reader}"),
    };
    let mut group = Protocols::default();
    assert!(!group.explains(1, REBALANCE, 1.0));
    group.follow(&start(8), 10.0);
    assert!(!group.explains(1, GENERATION, 10.1));
    assert!(group.explains(1, REBALANCE, 10.1));
    assert!(!group.explains(1, REBALANCE, 10.2), "a second error");
    assert!(!group.explains(8, REBALANCE, 10.2), "not a classic member");
    group.follow(&start(9), 20.0);
    assert!(!group.explains(2, REBALANCE, 20.1), "converted long ago");
    for reader in [8, 9] {
        assert!(!group.explains(1, GENERATION, 30.0));
        group.follow(&Event::Gone { reader }, 30.0);
    }
    assert!(!group.explains(1, REBALANCE, 30.1));
    assert!(group.explains(1, GENERATION, 30.1));
}
