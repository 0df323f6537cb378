//! Deterministic simulation of a cluster: whole brokers, the controllers' state machine and decisions, and a bucket, in
//! one thread, over simulated time, network and disks. The seed decides everything that goes wrong.
//! docs/contributing/tests.md describes how to run many seeds.
//!
//! Invariant: a seed always gives the same run, so a failing seed is a test case.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests may panic and print"
)]

mod batches;
mod boot;
mod bucket;
mod catch_up;
mod clients;
mod controller;
mod copies;
mod coverage;
mod deleter;
mod disk;
mod fault_kinds;
mod faults;
mod full_follower;
mod host;
mod invariants;
mod last_copies;
mod machine;
mod network;
mod observer;
mod overload;
mod plan;
mod process;
mod producer;
mod reached;
mod reader;
mod regressions;
mod requests;
mod rig;
mod round_trips;
mod run;
mod session;
mod surveys;
mod tier_peers;
mod trace;
mod transactions;
mod transit;
mod workload;
mod world;

use std::collections::HashMap;
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use machine::Simulated;
use plan::Sabotage;
use trace::LogLines;

/// Seeds of `make test`. `make test-all` runs more.
const SEEDS: Range<u64> = 0..24;
/// A test that needs a certain event tries these until one has it. Any change of timing gives each seed another run, so
/// the event must be so common that some of them always do.
const SEARCHED_SEEDS: Range<u64> = 0..100;
/// Processes that run at the same time.
const PARALLEL: usize = 2;
/// Longer than a run takes on any machine. A run that exceeds it is in an endless loop.
const LIMIT: Duration = Duration::from_secs(600);

/// Selects the seed in a process that runs only one.
const SEED: &str = "CHRONIK_SIMULATION_SEED";
const SABOTAGE: &str = "CHRONIK_SIMULATION_SABOTAGE";
/// Log filter for the brokers.
const LOG: &str = "CHRONIK_SIMULATION_LOG";
/// Ends the faults after this time, in milliseconds, if the seed does not end them earlier.
const FAULT_MS_MAX: &str = "CHRONIK_SIMULATION_FAULT_MS_MAX";
/// If set, every line is printed as it is written.
const PRINT: &str = "CHRONIK_SIMULATION_PRINT";
/// Seeds to run instead of `SEEDS`, as from..to.
const RANGE: &str = "CHRONIK_SIMULATION_SEEDS";
/// Runs fresh seeds instead, for this time.
const MINUTES: &str = "CHRONIK_SIMULATION_MINUTES";

/// Prefixes of the lines that report how a run ended.
const PASSED: &str = "PASSED ";
const FAILED: &str = "FAILED ";

/// Runs one seed: 0, unless the environment selects another. Other tests run this test in a process of its own, since
/// tokio's randomness depends on what else has run in the process.
#[test]
fn one_seed_keeps_every_promise() {
    let seed = std::env::var(SEED).map_or(0, |seed| seed.parse().unwrap());
    let sabotage = std::env::var(SABOTAGE).map_or(Sabotage::None, |name| Sabotage::named(&name));
    let fault_ms_max = std::env::var(FAULT_MS_MAX).map_or(u64::MAX, |limit| limit.parse().unwrap());
    let log = std::env::var(LOG).unwrap_or("info".to_owned());
    let prints = std::env::var_os(PRINT).is_some();
    let (sender, ended) = mpsc::channel();
    let thread = thread::Builder::new().name(format!("seed {seed}"));
    let simulation = move || {
        // Must come before anything that draws randomness once per thread.
        let machine = Simulated::start(seed);
        trace::start(prints);
        let lines = tracing_subscriber::fmt()
            .with_writer(LogLines)
            .with_ansi(false)
            .without_time()
            .with_env_filter(log)
            .finish();
        let run = || run::run(machine, seed, sabotage, fault_ms_max);
        let result = tracing::subscriber::with_default(lines, run);
        sender.send((result, trace::finish())).ok();
    };
    thread.spawn(simulation).unwrap();
    let Ok((result, trace)) = ended.recv_timeout(LIMIT) else {
        panic!("\n{FAILED}seed {seed}: it panicked or is in an endless loop");
    };
    match result {
        Ok(summary) => println!("\n{PASSED}seed {seed}: {summary:?} {:?}", trace.fingerprint),
        Err(why) => {
            let tail = trace.tail.join("\n");
            panic!("\n{tail}\n{FAILED}seed {seed}: {why}");
        }
    }
}

/// How a run ended, and everything that it wrote.
type Outcome = (Result<String, String>, String);

/// A seed always gives the same run, so the tests that look at it share one.
fn run_once(seed: u64, sabotage: Sabotage) -> Outcome {
    type Runs = HashMap<(u64, String), Arc<OnceLock<Outcome>>>;
    static RUNS: LazyLock<Mutex<Runs>> = LazyLock::new(Mutex::default);
    let key = (seed, sabotage.name());
    let run = RUNS.lock().unwrap().entry(key).or_default().clone();
    run.get_or_init(|| run_alone(seed, sabotage, &[])).clone()
}

/// Runs a seed in a process of its own.
fn run_alone(seed: u64, sabotage: Sabotage, settings: &[(&str, &str)]) -> Outcome {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "one_seed_keeps_every_promise", "--nocapture"])
        .env_remove(RANGE)
        .env(SEED, seed.to_string())
        .env(SABOTAGE, sabotage.name())
        .env("RUST_BACKTRACE", "0")
        .envs(settings.iter().copied())
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    let last = |mark: &str| {
        let line = text.lines().rfind(|line| line.starts_with(mark));
        line.map(|line| line[mark.len()..].to_owned())
    };
    let result = match (output.status.success(), last(PASSED), last(FAILED)) {
        (true, Some(what), _) => Ok(what),
        (_, _, why) => Err(why.unwrap_or("the process died".to_owned())),
    };
    (result, text)
}

fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var(RANGE) else {
        return SEEDS;
    };
    let parsed = range
        .split_once("..")
        .and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    parsed.unwrap_or_else(|| panic!("{RANGE}={range} is not from..to"))
}

#[test]
fn seeds_keep_every_promise() {
    let minutes = std::env::var(MINUTES).ok();
    let stop_at = minutes.map(|text| Instant::now() + Duration::from_mins(text.parse().unwrap()));
    let seeds = stop_at.map_or_else(seeds, |_| rand::random::<u32>().into()..u64::MAX);
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let mut failed = Vec::new();
        loop {
            if stop_at.is_some_and(|at| at <= Instant::now()) {
                return failed;
            }
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if !seeds.contains(&seed) {
                return failed;
            }
            let (result, text) = run_once(seed, Sabotage::None);
            match result {
                Ok(what) => println!("{PASSED}{what}"),
                Err(why) => {
                    println!("{FAILED}{why}");
                    failed.push((seed, text));
                }
            }
        }
    };
    let failed: Vec<(u64, String)> = thread::scope(|scope| {
        let workers: Vec<_> = (0..PARALLEL).map(|_| scope.spawn(work)).collect();
        let results = workers.into_iter().map(|worker| worker.join().unwrap());
        results.flatten().collect()
    });
    let (count, seeds) = (failed.len(), seeds.start..next.into_inner().min(seeds.end));
    println!("{count} of the seeds {seeds:?} failed");
    if let Some((seed, text)) = failed.into_iter().next() {
        panic!(
            "{text}\n{count} of the seeds {seeds:?} failed; this was {seed}. Again: {SEED}={seed} \
             {PRINT}=1 cargo test --release -p chronik-broker --test simulation one_seed -- \
             --nocapture"
        );
    }
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    // Faults as short as those of the shortest runs: writing every line takes most of the time.
    let whole = [(LOG, "debug"), (PRINT, "1"), (FAULT_MS_MAX, "4000")];
    let lines = |seed| {
        let (result, text) = run_alone(seed, Sabotage::None, &whole);
        assert!(result.is_ok(), "seed {seed}: {result:?}");
        // The test runner prints the duration, and a notice after a minute.
        let is_kept = |line: &&str| !line.starts_with("test ");
        text.lines()
            .filter(is_kept)
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    // A seed whose partitions have only one replica writes few lines.
    let mut runs = SEARCHED_SEEDS.map(|seed| (seed, lines(seed)));
    let (seed, once) = runs.find(|(_, run)| run.len() > 1_000).unwrap();
    let [again, other] = thread::scope(|scope| {
        let runs = [seed, seed + 1].map(|seed| scope.spawn(move || lines(seed)));
        runs.map(|run| run.join().unwrap())
    });
    let differs = once.iter().zip(&again).find(|(one, other)| one != other);
    assert_eq!(differs, None);
    assert_eq!(once.len(), again.len());
    assert!(other != once, "another seed gives the same run");
}

/// Runs seeds until one ends as wanted.
fn search(sabotage: Sabotage, mut is_wanted: impl FnMut(&Result<String, String>) -> bool) {
    let found = SEARCHED_SEEDS.into_iter().any(|seed| {
        let (result, _) = run_once(seed, sabotage);
        println!("{sabotage:?}: {result:?}");
        is_wanted(&result)
    });
    assert!(
        found,
        "none of the seeds {SEARCHED_SEEDS:?} ended as wanted"
    );
}

/// A seed must fail with an error that contains one of `found`. Others may break another promise first.
fn is_caught(sabotage: Sabotage, found: &[&str]) {
    search(sabotage, |result| {
        result
            .as_ref()
            .is_err_and(|why| found.iter().any(|part| why.contains(part)))
    });
}

#[test]
fn seeds_reach_the_rare_paths() {
    let mut missing = [&coverage::EVENTS[..], &reached::EVENTS].concat();
    search(Sabotage::None, |result| {
        let summary = result.as_ref().unwrap();
        missing.retain(|event| !summary.contains(&format!("{event:?}")));
        missing.is_empty()
    });
}

const TWO_LEADERS: &str = "two leaders in one epoch";

#[test]
fn a_disk_that_lies_about_fsync_is_detected() {
    // WAL frames whose fsync was confirmed are missing.
    let torn = ".wal is corrupt at byte";
    is_caught(Sabotage::LyingDisks, &[torn, TWO_LEADERS]);
}

#[test]
fn forgotten_votes_are_detected() {
    is_caught(Sabotage::ForgetVotes, &[TWO_LEADERS]);
}

#[test]
fn acks_before_the_commit_are_detected() {
    let found = [
        "an acknowledged batch is lost",
        "two batches were acknowledged at offset",
        "but another batch was committed there",
        // A producer goes on behind a batch that is lost.
        "is out of order, although",
    ];
    is_caught(Sabotage::AckBeforeCommit, &found);
}
