//! Tests the consistency checker itself: in a few runs, it must catch brokers that each break a guarantee. They are
//! built with the feature `sabotage` (`scripts/test-e2e.sh`).

use std::time::{Duration, Instant};

use chronik_tests::checker::judge::Kind;
use chronik_tests::checker::run::{Options, Outcome, run, seed_from_environment};
use chronik_tests::checker::schedule::FaultFamily;
use chronik_tests::figures::report;

/// Whether a run finds a broken broker depends on its faults and their timing.
const RUNS_MAX: u64 = 8;
/// How long faults are injected per run. Several short runs find more than a long one.
const RUN: Duration = Duration::from_secs(30);

/// Runs the checker until it finds an anomaly of these kinds. A crash or a stuck client is not enough: the broken
/// guarantee itself must show.
fn is_caught(sabotage: &str, kinds: &[Kind]) {
    let began = Instant::now();
    let seed = seed_from_environment();
    for runs in 1..=RUNS_MAX {
        let outcome = run(&broken(seed + runs - 1, sabotage), &|_| {});
        let found: Vec<Kind> = kinds
            .iter()
            .copied()
            .filter(|kind| outcome.verdict.counts.contains_key(kind))
            .collect();
        if !found.is_empty() {
            tell(sabotage, &found, &outcome, began.elapsed());
            let _ = std::fs::remove_dir_all(&outcome.folder);
            return;
        }
        assert!(
            runs < RUNS_MAX,
            "{sabotage} was not caught in {RUNS_MAX} runs: {outcome}"
        );
        let _ = std::fs::remove_dir_all(&outcome.folder);
    }
}

fn broken(seed: u64, sabotage: &str) -> Options {
    let mut options = Options::new(seed, RUN);
    options.families = vec![FaultFamily::Kill, FaultFamily::Network];
    options.shape = options.shape.sabotaged(sabotage);
    // No replica moves here, and with fewer brokers, reading back takes less time.
    options.shape.brokers = 3;
    // Broken brokers may get stuck at the end, which is not worth a long wait.
    options.bound = Duration::from_secs(20);
    options
}

fn tell(sabotage: &str, found: &[Kind], outcome: &Outcome, took: Duration) {
    let example = outcome
        .verdict
        .anomalies
        .iter()
        .find(|anomaly| found.contains(&anomaly.kind))
        .map(|anomaly| anomaly.what.clone());
    report(&format!(
        "checker: {sabotage} caught after {:.0} s (seed {}): {found:?}, such as: {}",
        took.as_secs_f64(),
        outcome.seed,
        example.unwrap_or_default()
    ));
}

#[test]
fn acks_before_the_commit_are_detected() {
    is_caught("ack-before-commit", &[Kind::Lost, Kind::InconsistentOffset]);
}

#[test]
fn missing_sequence_checks_are_detected() {
    is_caught("forget-sequences", &[Kind::Duplicated]);
}

#[test]
fn records_of_open_transactions_are_detected() {
    is_caught(
        "read-open-transactions",
        &[Kind::ReadTooEarly, Kind::FailedRead],
    );
}

#[test]
fn forgotten_acknowledgements_of_a_share_group_are_detected() {
    is_caught("forget-acknowledgements", &[Kind::Redelivered]);
}

#[test]
fn reads_above_the_high_watermark_are_detected() {
    is_caught(
        "read-uncommitted",
        &[
            Kind::InconsistentOffset,
            Kind::NonMonotonicRead,
            Kind::Refused,
        ],
    );
}
