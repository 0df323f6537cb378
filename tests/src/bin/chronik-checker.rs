//! Runs the consistency checker repeatedly, each time with a new cluster and the next seed, until the time is over or
//! an anomaly is found. Exit code 1: an anomaly was found.
#![allow(clippy::print_stdout, reason = "a person or a script reads it")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use chronik_tests::checker::combined::{self, ALL_STEPS, Step};
use chronik_tests::checker::judge::judge;
use chronik_tests::checker::mistakes::{ALL_MISTAKES, Mistake};
use chronik_tests::checker::run::{Options, new_seed, run};
use chronik_tests::checker::schedule::{ALL_KINDS, FaultFamily};
use chronik_tests::checker::workload::{WORKLOADS, read_history};
use clap::Parser;

/// After this time, every kind of fault must have occurred, and some replicas must have copied segment files.
const ALL_WITHIN: Duration = Duration::from_secs(1_200);
/// In `--faults`, stands for all mistakes.
const MISTAKES: &str = "mistakes";

/// Checks consistency: many Kafka clients write and read while faults are injected, then everything is read back and
/// judged. Needs the product's binaries (CHRONIK_BIN_DIR) and scripts/install-test-tools.sh.
#[derive(Parser)]
#[command(name = "chronik-checker")]
struct Arguments {
    /// Total time in minutes.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Minutes of faults per run; each run has a new cluster and the next seed.
    #[arg(long, default_value_t = 5.0)]
    run_minutes: f64,
    /// Seed of the first run; a new one by default.
    #[arg(long)]
    seed: Option<u64>,
    /// Faults, comma-separated; all by default. Families: kill, pause, network, disk, roll, move, wipe, bucket,
    /// overload. An operator's mistakes: empty-folders, stale-folder, swapped-folders, flipped-bit, zeroed-block,
    /// lost-disks, old-backup, reused-address, shared-bucket, clock-step, or mistakes for all ten.
    #[arg(long, value_delimiter = ',', value_parser = fault)]
    faults: Vec<String>,
    /// Steady producers of each of the three modes.
    #[arg(long, default_value_t = 2)]
    producers: usize,
    /// Workloads in addition to the steady producers, comma-separated; all by default.
    #[arg(long, value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(WORKLOADS))]
    workloads: Vec<String>,
    /// Sends per second of each producer.
    #[arg(long, default_value_t = 60)]
    rate: usize,
    /// Number of brokers, at least 3. Partitions have three replicas, so with 3 brokers none can move.
    #[arg(long, default_value_t = 4)]
    brokers: usize,
    /// Whether each service has its least memory budget. By default, those of a run with an odd seed have.
    #[arg(long, value_name = "BOOL")]
    least_memory: Option<bool>,
    /// Use TLS on every port. Clients log in with SCRAM, and ACLs allow them only what they need.
    #[arg(long)]
    secure: bool,
    /// Run the balancer, so eagerly that it replaces a broker that is down for a second, and fills it again later.
    #[arg(long)]
    balancer: bool,
    /// Use two clusters with a mirror and all features on, and mix faults with restores, recoveries and switches. Each
    /// seed is an episode of a few steps.
    #[arg(long, conflicts_with_all = ["run_minutes", "faults", "producers", "workloads", "rate", "brokers",
        "least_memory", "secure", "balancer", "sabotage", "judge"])]
    combined: bool,
    /// With --combined, the steps of every episode, comma-separated; the seed chooses by default. They are faults,
    /// outage, reverse, drill, promote, failover, staged, rights, restore, returning, snapshots, damage, behind, clone,
    /// stale, recovery, reset, tier, policy and groups.
    #[arg(long, value_delimiter = ',', value_parser = step, requires = "combined")]
    steps: Vec<Step>,
    /// Seconds within which all clients must make progress after the faults end, and the cluster must get quiet.
    #[arg(long, default_value_t = 60)]
    bound_seconds: u64,
    /// Run brokers with a deliberate bug: ack-before-commit, forget-sequences, read-uncommitted, read-open-transactions
    /// or forget-acknowledgements. Needs chronik-broker-sabotaged, which scripts/test-e2e.sh builds.
    #[arg(long)]
    sabotage: Option<String>,
    /// Continue with the next seed after an anomaly.
    #[arg(long)]
    go_on: bool,
    /// Keep the files of clean runs as well.
    #[arg(long)]
    keep: bool,
    /// Only judge a kept history again.
    #[arg(long, value_name = "FILE")]
    judge: Option<PathBuf>,
}

fn fault(name: &str) -> Result<String, &'static str> {
    let is_known =
        name == MISTAKES || FaultFamily::named(name).is_some() || Mistake::named(name).is_some();
    is_known
        .then(|| name.to_owned())
        .ok_or("expected one of the faults that --help lists")
}

fn step(name: &str) -> Result<Step, &'static str> {
    Step::named(name).ok_or("expected one of the steps that --help lists")
}

/// Runs episodes with two clusters until the time is over.
fn run_combined(arguments: &Arguments, first_seed: u64, length: Duration) -> ExitCode {
    let started = Instant::now();
    let (mut clean, mut failed, mut counts) = (Vec::new(), Vec::new(), BTreeMap::new());
    counts.extend(ALL_STEPS.map(|step| (step, 0)));
    for seed in first_seed.. {
        let mut options = combined::Options::new(seed);
        if !arguments.steps.is_empty() {
            options.steps.clone_from(&arguments.steps);
        }
        options.bound = Duration::from_secs(arguments.bound_seconds);
        options.keep = arguments.keep;
        let outcome = combined::run(&options, &|line| {
            println!("[{:>6.0} s] {line}", started.elapsed().as_secs_f64());
        });
        println!("{outcome}");
        for step in &outcome.steps {
            *counts.entry(*step).or_default() += 1;
        }
        match outcome.finding {
            None => clean.push(seed),
            Some(_) => failed.push(seed),
        }
        if started.elapsed() >= length || !(failed.is_empty() || arguments.go_on) {
            break;
        }
    }
    println!("steps: {counts:?}\nclean seeds: {clean:?}\nfailed seeds: {failed:?}");
    ExitCode::from(u8::from(!failed.is_empty()))
}

fn choose_faults(options: &mut Options, names: &[String]) {
    if !names.is_empty() {
        options.families = names
            .iter()
            .filter_map(|name| FaultFamily::named(name))
            .collect();
    }
    options.mistakes = if names.is_empty() || names.iter().any(|name| name == MISTAKES) {
        ALL_MISTAKES.to_vec()
    } else {
        names
            .iter()
            .filter_map(|name| Mistake::named(name))
            .collect()
    };
}

fn options(arguments: &Arguments, seed: u64, length: Duration) -> Options {
    let mut options = Options::new(seed, length);
    choose_faults(&mut options, &arguments.faults);
    options.producers = arguments.producers;
    if !arguments.workloads.is_empty() {
        options.workloads.clone_from(&arguments.workloads);
    }
    options.rate = arguments.rate;
    options.bound = Duration::from_secs(arguments.bound_seconds);
    options.shape.brokers = arguments.brokers;
    if let Some(is_least) = arguments.least_memory {
        options.shape.has_least_memory = is_least;
    }
    options.shape.secure = arguments.secure;
    if let Some(name) = &arguments.sabotage {
        options.shape = options.shape.sabotaged(name);
    }
    options.keep = arguments.keep;
    options.balancer = arguments.balancer;
    options
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(path) = &arguments.judge {
        let verdict = judge(&read_history(path)?);
        print!("{verdict}");
        return Ok(ExitCode::from(u8::from(!verdict.is_clean())));
    }
    if arguments.minutes.min(arguments.run_minutes) <= 0.0 || arguments.brokers < 3 {
        bail!("minutes must be above 0, brokers at least 3");
    }
    let started = Instant::now();
    let length = Duration::from_secs_f64(arguments.minutes * 60.0);
    let mut seed = arguments.seed.unwrap_or_else(new_seed);
    if arguments.combined {
        return Ok(run_combined(&arguments, seed, length));
    }
    let (mut runs, mut failed, mut copies) = (0, Vec::new(), 0);
    let mut faults: BTreeMap<String, usize> = BTreeMap::new();
    while runs == 0 || started.elapsed() < length {
        let left = length.saturating_sub(started.elapsed());
        let per_run = Duration::from_secs_f64(arguments.run_minutes * 60.0);
        let options = options(
            &arguments,
            seed,
            per_run.min(left).max(Duration::from_secs(20)),
        );
        let outcome = run(&options, &|line| {
            println!("[{:>6.0} s] {line}", started.elapsed().as_secs_f64());
        });
        println!("{outcome}");
        runs += 1;
        copies += outcome.copies;
        for (kind, count) in &outcome.faults {
            *faults.entry(kind.clone()).or_default() += count;
        }
        if !outcome.is_clean() {
            failed.push(seed);
            if !arguments.go_on {
                break;
            }
        }
        seed += 1;
    }
    let counts: Vec<String> = faults
        .iter()
        .map(|(kind, n)| format!("{n} {kind}"))
        .collect();
    println!(
        "{runs} runs, {} with anomalies; faults: {}; {copies} log copies; failed seeds: {failed:?}",
        failed.len(),
        counts.join(", ")
    );
    if arguments.faults.is_empty() && started.elapsed() >= ALL_WITHIN {
        let mistakes = ALL_MISTAKES.iter().map(|mistake| format!("{mistake:?}"));
        let kinds = mistakes.chain(ALL_KINDS.map(str::to_owned));
        let missing = kinds.filter(|kind| !faults.contains_key(kind));
        let missing: Vec<_> = missing.collect();
        if copies == 0 || !missing.is_empty() {
            bail!(
                "the runs covered too little: {copies} log copies, and these faults never occurred: {missing:?}"
            );
        }
    }
    Ok(ExitCode::from(u8::from(!failed.is_empty())))
}
