//! One run of the checker: start a cluster and clients, inject faults, heal, read everything back, judge the history.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use chronik_fuzz::Random;
use serde_json::{Value, json};

use super::fleet::{Fleet, Shape};
use super::judge::{Verdict, judge};
use super::mistakes::Mistake;
use super::nemesis::{Nemesis, WHOLE_DEADLINE};
use super::schedule::{
    BURST_RECORD_BYTES_MAX, Fault, FaultFamily, RunSize, Step, add_mistakes, covering_plan,
};
use super::workload::{BURST_TOPIC, Load, OTHER_TOPICS, TIERED, TOPICS, WORKLOADS, Workload};
use super::{balancer, features, liveness, tier};
use crate::agreement::controllers_agree;
use crate::history::{AgedLogs, BROKER_SETTINGS};
use crate::kcat::Kcat;
use crate::permit::ClusterPermit;
use crate::wait::{measure_over, within};

const START_DEADLINE: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Time limit for controllers that lag to catch up.
const AGREE_DEADLINE: Duration = Duration::from_secs(60);
/// How long the disks stall when the flood begins: too short for a broker to lose its leadership.
const FLOOD_STALL: Duration = Duration::from_secs(2);
/// Upper bound of the time after the faults.
const AFTER_FAULTS: Duration = Duration::from_secs(900);

/// Upper bound of the time for a mistake and its repair.
const PER_MISTAKE: Duration = Duration::from_secs(600);

/// Options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    pub seed: u64,
    /// How long faults are injected. Mistakes add their own time.
    pub length: Duration,
    pub families: Vec<FaultFamily>,
    pub mistakes: Vec<Mistake>,
    pub shape: Shape,
    /// Let the balancer heal and balance during the faults.
    pub balancer: bool,
    pub producers: usize,
    /// Names from `WORKLOADS`.
    pub workloads: Vec<String>,
    pub rate: usize,
    /// Time limit for clients to make progress after all faults ended.
    pub bound: Duration,
    /// Keep all files, even of a clean run.
    pub keep: bool,
}

impl Options {
    /// With an odd seed, the services have the least memory budgets.
    pub fn new(seed: u64, length: Duration) -> Self {
        Self {
            seed,
            length,
            families: super::schedule::ALL_FAMILIES.to_vec(),
            mistakes: Vec::new(),
            shape: Shape {
                has_least_memory: seed % 2 == 1,
                ..Shape::default()
            },
            balancer: false,
            producers: 2,
            workloads: WORKLOADS.iter().map(|name| (*name).to_owned()).collect(),
            rate: 60,
            bound: Duration::from_secs(60),
            keep: false,
        }
    }

    pub fn runs(&self, workload: &str) -> bool {
        self.workloads.iter().any(|name| name == workload)
    }
}

/// The seed in `CHRONIK_CHECKER_SEED`, or a new one.
pub fn seed_from_environment() -> u64 {
    match std::env::var("CHRONIK_CHECKER_SEED") {
        Ok(text) => text.parse().expect("CHRONIK_CHECKER_SEED is a number"),
        Err(_) => new_seed(),
    }
}

/// A new seed, short enough to be typed.
pub fn new_seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let nanos = since.unwrap_or_default().as_nanos();
    Random(u64::try_from(nanos % u128::from(u64::MAX)).unwrap_or(1)).below(1_000_000_000)
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    pub seed: u64,
    pub verdict: Verdict,
    /// Services that exited unexpectedly, panicked, did not stop or were not ready in time, and failed repairs.
    pub crashes: Vec<String>,
    pub faults: BTreeMap<String, usize>,
    /// Number of copies that replicas made of others' segment files.
    pub copies: usize,
    /// Moves that the balancer requested, by task.
    pub moves: BTreeMap<String, usize>,
    /// From the end of the faults until every producer had an ack in every partition.
    pub recovered_in: Duration,
    pub took: Duration,
    /// History, logs and data; deleted after a clean run.
    pub folder: PathBuf,
}

impl Outcome {
    pub fn is_clean(&self) -> bool {
        self.verdict.is_clean() && self.crashes.is_empty()
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let faults: Vec<String> = self
            .faults
            .iter()
            .map(|(name, n)| format!("{n} {name}"))
            .collect();
        writeln!(
            f,
            "seed {}, {:.0} s: faults: {}; {} log copies; all clients served {:.1} s after the last fault",
            self.seed,
            self.took.as_secs_f64(),
            faults.join(", "),
            self.copies,
            self.recovered_in.as_secs_f64()
        )?;
        if !self.moves.is_empty() {
            writeln!(f, "moves of the balancer: {:?}", self.moves)?;
        }
        write!(f, "{}", self.verdict)?;
        for crash in &self.crashes {
            writeln!(f, "CRASH {crash}")?;
        }
        if !self.is_clean() {
            writeln!(f, "history, logs and data: {}", self.folder.display())?;
        }
        Ok(())
    }
}

/// Runs the checker once, and reports its progress to `say`.
pub fn run(options: &Options, say: &dyn Fn(&str)) -> Outcome {
    // The clients write at a fixed rate, so a run that other tests slow down has even more to read back.
    let _permit = ClusterPermit::alone();
    let began = Instant::now();
    let folder = tempfile::Builder::new()
        .prefix("chronik-checker-")
        .tempdir()
        .expect("the temporary folder is writable")
        .keep();
    let seed = options.seed;
    let memory = if options.shape.has_least_memory {
        "least"
    } else {
        "default"
    };
    say(&format!(
        "seed {seed}, {memory} memory, files in {}",
        folder.display()
    ));
    let mut fleet = start_fleet(&folder, options);
    let past = begin_history(&fleet);
    let steps = schedule(options);
    let mut workload = Workload::start(&fleet, &load(options, &steps));
    // Faults begin when all clients are being served.
    workload.command("warm");
    if options.runs("flood") {
        flood(&mut fleet, &mut workload);
    }
    let (faults, recovered_in, mut crashes) =
        harm_and_heal(options, &steps, &mut fleet, &mut workload, say);
    let past = past.finish();
    crashes.extend(features::without_hold(&mut fleet, options, |fleet| {
        expect_quiet(fleet, &mut workload, options.bound, say)
    }));
    crashes.extend(read_back_from_fewer(&mut fleet, &mut workload, say));
    let verdict = judge(&workload.finish().expect("the history can be read"));
    // A cluster that is known to be broken may not serve the reads.
    if verdict.is_clean() && crashes.is_empty() {
        crashes.extend(past.and_then(|past| past.check(&fleet.rest())).err());
    }
    crashes.extend(fleet.crashes());
    let (copies, moves) = (fleet.copies(), balancer::moves(&fleet));
    drop(fleet);
    let outcome = Outcome {
        seed,
        verdict,
        crashes,
        faults,
        copies,
        moves,
        recovered_in,
        took: began.elapsed(),
        folder,
    };
    if outcome.is_clean() && !options.keep {
        let _ = std::fs::remove_dir_all(&outcome.folder);
    }
    outcome
}

/// Starts the cluster with its topics. All of them get many segments, although the clients write little.
fn start_fleet(folder: &Path, options: &Options) -> Fleet {
    let mut shape = balancer::prepared(&options.shape, options.balancer);
    let settings = BROKER_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    shape.broker_environment.extend(settings);
    let fleet = Fleet::start(folder, &shape);
    create_topics(&fleet);
    create_burst_topic(&fleet);
    features::create_topics(&fleet, options);
    let topics = TOPICS.iter().map(|(name, _)| name);
    let topics = topics.chain(OTHER_TOPICS.iter().map(|(name, _)| name));
    for topic in topics.filter(|topic| !TIERED.contains(topic)) {
        let line = format!("topic alter-config {topic} --set segment.ms=2000");
        fleet.operator().chronik(&line);
    }
    fleet
}

fn begin_history(fleet: &Fleet) -> AgedLogs {
    let (bootstrap, login) = (fleet.bootstrap(), fleet.client_login());
    let kcat = |topic: &str| Kcat::at(&bootstrap, topic, WHOLE_DEADLINE).as_user(&login);
    AgedLogs::begin_at(&fleet.rest(), fleet.folder(), kcat)
}

/// Creates all topics, with retries: on a busy machine, a broker that was ready may have missed heartbeats since.
pub fn create_topics(fleet: &Fleet) {
    let rest = fleet.rest();
    let others = OTHER_TOPICS
        .iter()
        .map(|(name, configs)| (*name, 1, *configs));
    let followed = TOPICS
        .iter()
        .map(|(name, count)| (*name, *count, &[] as &[(&str, &str)]));
    for (topic, partitions, special) in followed.chain(others) {
        let mut configs = json!({"min.insync.replicas": "2", "segment.bytes": "1048576"});
        let tier = [
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "1"),
            ("segment.ms", "1000"),
        ];
        for (name, value) in special
            .iter()
            .chain(tier.iter().filter(|_| TIERED.contains(&topic)))
        {
            configs[*name] = Value::from(*value);
        }
        let body = json!({
            "name": topic, "partition_count": partitions, "replication_factor": 3,
            "configs": configs, "timeout_ms": 60_000,
        });
        rest.create_topic_in_the_end(&body, START_DEADLINE);
        rest.wait_until_healthy(topic, START_DEADLINE);
    }
}

/// It keeps little, so that bursts neither fill the disks nor delay the repairs after other faults.
fn create_burst_topic(fleet: &Fleet) {
    let (rest, (topic, partitions)) = (fleet.rest(), BURST_TOPIC);
    let body = json!({
        "name": topic, "partition_count": partitions, "replication_factor": 3, "timeout_ms": 60_000,
        "configs": {
            "min.insync.replicas": "2", "segment.bytes": "4194304", "retention.bytes": "4194304",
            "max.message.bytes": (2 * BURST_RECORD_BYTES_MAX).to_string(),
        },
    });
    rest.create_topic_in_the_end(&body, START_DEADLINE);
    rest.wait_until_healthy(topic, START_DEADLINE);
}

/// Producers send more than a broker queues while all disks stall for a moment. No client should notice.
fn flood(fleet: &mut Fleet, workload: &mut Workload) {
    for broker in fleet.names("broker") {
        if let Err(why) = fleet.stall(usize::MAX, &broker) {
            workload.note(&format!("{broker} is not stalled for the flood: {why}"));
        }
    }
    workload.begin("flood");
    measure_over(FLOOD_STALL);
    fleet.lift(usize::MAX);
    workload.wait_until_done("flood");
}

fn load(options: &Options, steps: &[Step]) -> Load {
    let mistakes = steps
        .iter()
        .filter(|step| matches!(step.fault, Fault::Mistake(..)));
    Load {
        seed: options.seed,
        producers: options.producers,
        rate: options.rate,
        members: 3,
        workloads: options.workloads.clone(),
        bound: options.bound,
        timeout: options.length + mistakes.map(|_| PER_MISTAKE).sum::<Duration>() + AFTER_FAULTS,
    }
}

fn schedule(options: &Options) -> Vec<Step> {
    let run_size = RunSize {
        controllers: options.shape.controllers,
        brokers: options.shape.brokers,
        gateways: options.shape.gateways,
        partitions: TOPICS.iter().map(|(_, partitions)| partitions).sum(),
    };
    let mut steps = covering_plan(options.seed, options.length, run_size, &options.families);
    add_mistakes(&mut steps, options.seed, options.length, &options.mistakes);
    steps
}

fn harm_and_heal(
    options: &Options,
    steps: &[Step],
    fleet: &mut Fleet,
    workload: &mut Workload,
    say: &dyn Fn(&str),
) -> (BTreeMap<String, usize>, Duration, Vec<String>) {
    // Every run has copies of whole logs, whichever faults its seed chooses.
    let is_moved = within(START_DEADLINE, || fleet.move_history(1));
    workload.note(&format!("the old logs move: {is_moved:?}"));
    let mut nemesis = Nemesis::new(fleet, workload);
    nemesis.has_history = true;
    nemesis.balances = options.balancer;
    let started = Instant::now();
    let mut told = Duration::ZERO;
    nemesis.run(steps, options.length, |nemesis| {
        let now = started.elapsed().saturating_sub(nemesis.in_turn);
        if now >= told + PROGRESS_INTERVAL {
            told = now;
            let faults: usize = nemesis.counts.values().sum();
            say(&format!(
                "{:.0} of {} s, {faults} faults, {}",
                now.as_secs_f64(),
                options.length.as_secs(),
                nemesis.workload.progress()
            ));
        }
    });
    // One in three runs ends with one broker down: a majority must be enough.
    let mut random = Random(options.seed ^ 0x5eed);
    let brokers = nemesis.fleet.names("broker");
    let left_down = (random.below(3) == 0)
        .then(|| brokers[usize::try_from(random.below(brokers.len() as u64)).unwrap_or(0)].clone());
    let late = nemesis.heal(left_down.as_deref());
    let counts = std::mem::take(&mut nemesis.counts);
    let recovered_in = workload.command("healed");
    say(&format!(
        "healed: all clients served after {:.1} s",
        recovered_in.as_secs_f64()
    ));
    workload.command("finish");
    let probed_in = workload.command("probe");
    say(&format!(
        "the last writes took {:.1} s",
        probed_in.as_secs_f64()
    ));
    workload.command("readback after the faults");
    (counts, recovered_in, late)
}

/// Starts the broker that was left down. No other service is restarted before this, since that would end a deadlock.
/// Returns what was not ready in time.
fn expect_quiet(
    fleet: &mut Fleet,
    workload: &mut Workload,
    bound: Duration,
    say: &dyn Fn(&str),
) -> Vec<String> {
    fleet.lift(usize::MAX);
    fleet.settle();
    let brokers = fleet.names("broker").into_iter();
    let late = brokers
        .filter_map(|name| fleet.wait_until_ready(&name, START_DEADLINE).err())
        .collect();
    match liveness::until_quiet(fleet, bound) {
        Ok(after) => say(&format!("quiet after {:.1} s", after.as_secs_f64())),
        Err(why) => {
            say(&why);
            workload.stuck(&why);
        }
    }
    late
}

/// Reads everything back without each broker in turn, and after kill -9 of all services.
fn read_back_from_fewer(
    fleet: &mut Fleet,
    workload: &mut Workload,
    say: &dyn Fn(&str),
) -> Vec<String> {
    let (mut late, mut incomplete) = (Vec::new(), Vec::new());
    let mut ready = |fleet: &mut Fleet, name: &str| {
        if let Err(why) = fleet.wait_until_ready(name, Duration::from_secs(60)) {
            late.push(why);
        }
    };
    let mut whole = |fleet: &mut Fleet| {
        incomplete.extend(within(WHOLE_DEADLINE, || fleet.is_whole()).err());
    };
    for name in fleet.names("broker") {
        // With all replicas in sync, the other brokers must have every record.
        whole(fleet);
        fleet.kill(usize::MAX, std::slice::from_ref(&name));
        workload.command(&format!("readback without {name}"));
        fleet.lift(usize::MAX);
        fleet.settle();
        ready(fleet, &name);
    }
    let all = fleet.names("");
    fleet.kill(usize::MAX, &all);
    fleet.lift(usize::MAX);
    fleet.settle();
    for name in &all {
        ready(fleet, name);
    }
    workload.command("readback after a start of everything");
    whole(fleet);
    late.extend(incomplete);
    late.extend(controllers_agree(&fleet.rest(), AGREE_DEADLINE).err());
    late.extend(within(WHOLE_DEADLINE, || tier::is_whole(fleet, say)).err());
    say("read back without each broker in turn, and after kill -9 of everything");
    late
}
