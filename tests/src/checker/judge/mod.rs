//! Finds what is wrong with a history. Pure functions, one file per family of checks.
//!
//! What Kafka's contract allows is never reported as an anomaly, however unlikely it is; if it is worth knowing, it is
//! counted in `notes`. Every anomaly names the values, offsets and times that show it.

mod groups;
mod holds;
mod index;
mod letters;
mod progress;
mod reads;
mod shares;
mod transactions;
mod watermarks;
mod writes;

#[cfg(test)]
mod judge_test;

use std::collections::BTreeMap;

use super::history::TimedEvent;
use index::Index;

/// The kinds of anomaly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Acknowledged, but missing at the end.
    Lost,
    /// In the log twice, though its producer uses sequence numbers or sends nothing twice.
    Duplicated,
    /// After a value that was sent later, or before one that had been acknowledged when it was sent.
    Reordered,
    /// An idempotent producer's later value is there, an earlier one is missing.
    Hole,
    /// Read, but never sent.
    Phantom,
    /// Read, though its producer got an error that means that it was certainly not written, or has aborted it.
    FailedRead,
    /// Read by a consumer of committed records, before the producer asked for the commit.
    ReadTooEarly,
    /// Of a transaction, some values are there and others are missing.
    Torn,
    /// Two values at one offset, or a value at another offset than was acknowledged.
    InconsistentOffset,
    /// A reader got an offset again.
    NonMonotonicRead,
    /// A reader skipped an offset.
    Skipped,
    /// No reader of the whole log got a record that was there.
    Unseen,
    /// The high watermark fell, under the same leader epoch or a later one.
    WatermarkFell,
    /// A group's committed offset went back, or an acknowledged commit is gone.
    CommitFell,
    /// A share group got a record again after it was accepted, or twice with one delivery count.
    Redelivered,
    /// A record was delivered more often than the share group's limit allows.
    OverLimit,
    /// A dead letter for a record that was accepted, or with a cause that is not true.
    FalseLetter,
    /// The bytes are not those that were written.
    Corrupt,
    /// A valid request was refused with an error that it should never get.
    Refused,
    /// No progress within the time limit after all faults ended.
    Stuck,
    /// "Healthy", "caught up" or the exit code 0 was not true.
    FalseWord,
    /// A user may do what was denied to it.
    Widened,
    /// A clone took the place of a broker that was running.
    Displaced,
    /// The history does not show enough to be judged.
    Incomplete,
}

/// One violation of Kafka's contract.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anomaly {
    pub kind: Kind,
    /// When it was seen, in microseconds since the start of the run.
    pub micros: u64,
    pub what: String,
}

/// Notes without which the checks of dead letters and of the hold would have had nothing to judge.
pub const REJECTED_LETTERS: &str = "dead letters of rejected records";
pub const EXHAUSTED_LETTERS: &str = "dead letters of records that had used up their deliveries";
pub const DELETED_BEHIND_HOLD: &str = "records that retention deleted behind the slow group";

/// Examples kept per kind of anomaly; the counts include all.
const EXAMPLES_MAX: usize = 20;

/// The result of judging a history.
#[derive(Debug, Clone, Default)]
pub struct Verdict {
    pub anomalies: Vec<Anomaly>,
    pub counts: BTreeMap<Kind, usize>,
    /// Allowed behaviour that is worth knowing, such as duplicates from retries without sequence numbers.
    pub notes: BTreeMap<String, usize>,
    pub sends: usize,
    pub acked: usize,
    pub reads: usize,
}

impl Verdict {
    pub fn is_clean(&self) -> bool {
        self.counts.is_empty()
    }

    fn add(&mut self, kind: Kind, micros: u64, what: String) {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        if *count <= EXAMPLES_MAX {
            self.anomalies.push(Anomaly { kind, micros, what });
        }
    }

    fn note(&mut self, what: &str) {
        *self.notes.entry(what.to_owned()).or_default() += 1;
    }
}

/// Judges a whole history.
pub fn judge(history: &[TimedEvent]) -> Verdict {
    let mut verdict = Verdict::default();
    let index = Index::of(history, &mut verdict);
    writes::check(&index, &mut verdict);
    transactions::check(&index, &mut verdict);
    reads::check(history, &index, &mut verdict);
    groups::check(history, &index, &mut verdict);
    shares::check(history, &index, &mut verdict);
    holds::check(history, &index, &mut verdict);
    watermarks::check(history, &index, &mut verdict);
    progress::check(history, &index, &mut verdict);
    verdict.anomalies.sort_by_key(|anomaly| anomaly.micros);
    verdict
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(
            f,
            "{} sends, {} acknowledged, {} records read",
            self.sends, self.acked, self.reads
        )?;
        for (what, count) in &self.notes {
            writeln!(f, "  legal: {count} x {what}")?;
        }
        if self.is_clean() {
            return writeln!(f, "no anomaly");
        }
        for (kind, count) in &self.counts {
            writeln!(f, "ANOMALY {kind:?}: {count}")?;
        }
        for anomaly in &self.anomalies {
            let seconds = anomaly.micros as f64 / 1e6;
            writeln!(
                f,
                "  {:?} at {seconds:.3} s: {}",
                anomaly.kind, anomaly.what
            )?;
        }
        Ok(())
    }
}
