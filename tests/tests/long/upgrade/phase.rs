//! What clients noticed of one phase, which lies between two notes with its name in the history.
//!
//! Errors count for all consumers, and for the steady producers that retry, as Kafka's clients do by default. The other
//! producers fail on purpose: they send to former leaders, abort, and fence each other.

use std::collections::{HashMap, HashSet};

use chronik_tests::checker::conversions::Conversions;
use chronik_tests::checker::history::{Event, Mode, TimedEvent};
use chronik_tests::figures::{goal_failure, report};

const PAUSE_GOAL_SECONDS: f64 = 1.0;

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
    pub fn of(history: &[TimedEvent], name: &str) -> Option<Self> {
        let seconds = |timed: &TimedEvent| timed.micros as f64 / 1e6;
        let is_mark =
            |timed: &&TimedEvent| matches!(&timed.event, Event::Note { what } if what == name);
        let marks: Vec<f64> = history.iter().filter(is_mark).map(seconds).collect();
        let during = *marks.first()?..*marks.get(1)?;
        let mut phase = Self {
            name: name.to_owned(),
            seconds: during.end - during.start,
            ..Self::default()
        };
        let (mut steady, mut unacked, mut unread) =
            (HashSet::new(), HashMap::new(), HashMap::new());
        let mut conversions = Conversions::default();
        for timed in history {
            let now = seconds(timed);
            conversions.follow(&timed.event, now);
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
                    if is_notice(why) || conversions.explains(*reader, why, now) {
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

    /// The client errors, and under `make figures` a pause that misses its goal.
    pub fn failures(&self) -> Vec<String> {
        let name = &self.name;
        let errors = self.errors.iter().map(|error| format!("{name}: {error}"));
        let mut failures: Vec<String> = errors.collect();
        if self.acked == 0 {
            failures.push(format!("{name}: nothing was written"));
        }
        let what = format!("upgrade, {name}: longest pause in seconds");
        let pause = self.write_pause_seconds.max(self.read_pause_seconds);
        failures.extend(goal_failure(&what, pause, PAUSE_GOAL_SECONDS));
        failures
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
