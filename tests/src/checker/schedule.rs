//! Plans the faults of a run from a seed, before anything runs.
//!
//! The same seed, length and cluster size give the same schedule on every machine. Faults may overlap; all end with the
//! schedule. Whether a seed shows an anomaly again depends on the machine, too.

use std::time::Duration;

use chronik_fuzz::Random;

use super::fleet::S3_SERVER;
use super::mistakes::Mistake;

/// Time between two mistakes among other faults: five minutes have each kind once.
const MISTAKE_INTERVAL: Duration = Duration::from_secs(28);
/// The same without other faults.
const MISTAKE_INTERVAL_ALONE: Duration = Duration::from_secs(5);

/// Above half of a broker's pool `log`, with the least budget.
pub const BURST_RECORD_BYTES_MAX: usize = 20_000_000;

/// The target of a fault. Leaders are looked up when the fault begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A service by its name.
    Named(String),
    /// The broker that leads a partition of the workload.
    LeaderOf(usize),
    /// The controllers' leader.
    LeadingController,
}

/// The services from which a service is cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Everybody,
    /// Gateways, and so clients, still reach a broker that no other broker reaches.
    Brokers,
    Controllers,
    Gateways,
}

/// The direction in which no bytes arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Both,
    /// From the service, or from the first of two.
    Out,
    /// To the service, or to the first of two.
    In,
}

/// A fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// kill -9, with a restart at the end.
    Kill(Target),
    /// kill -9 of every broker, one after the other, each started again before the next.
    KillInTurn,
    /// kill -9 of all processes of a role at once, or of all processes if it is empty.
    KillAll(String),
    /// SIGTERM of every broker, one after the other, each started again before the next.
    Roll,
    /// SIGSTOP, and SIGCONT at the end.
    Pause(Target),
    /// The broker's WAL thread is stopped.
    StallDisk(Target),
    /// No bytes between a service and others.
    Cut {
        target: Target,
        from: Scope,
        direction: Direction,
    },
    /// Connections between a service and others are reset, and new ones as well.
    Reset { target: Target, from: Scope },
    /// No bytes between two brokers; both still reach the others.
    CutPair {
        one: String,
        other: String,
        direction: Direction,
    },
    /// Everything to and from a service is delayed.
    Slow(Target, Duration),
    /// Each link between a broker and another service passes only so many bytes per second.
    Narrow(Target, u64),
    /// Producers write as fast as the cluster takes it.
    Burst {
        record_bytes: usize,
        /// 1, or -1 for all.
        acks: i16,
        /// Meanwhile, all links between brokers pass only this much.
        link_bytes_per_second: Option<u64>,
    },
    /// Consumers read from the start, over slow connections.
    SlowReaders { count: usize, bytes_per_second: u64 },
    /// One replica of a partition moves to a broker that has none.
    Move { partition: usize, shift: usize },
    /// kill -9, and a start with an empty disk. Only while all replicas are in sync: two lost disks would be a majority
    /// of the replicas.
    Wipe(Target),
    /// An operator's mistake with its repair, and the seed of its details.
    Mistake(Mistake, u64),
}

const COVERING_FROM: Duration = Duration::from_secs(300);

/// The names of all faults except mistakes.
pub const ALL_KINDS: [&str; 15] = [
    "Kill",
    "KillInTurn",
    "KillAll",
    "Roll",
    "Pause",
    "StallDisk",
    "Cut",
    "Reset",
    "CutPair",
    "Slow",
    "Narrow",
    "Burst",
    "SlowReaders",
    "Move",
    "Wipe",
];

impl Fault {
    /// The name under which the fault is counted.
    pub fn kind(&self) -> String {
        if let Self::Mistake(mistake, _) = self {
            return format!("{mistake:?}");
        }
        let whole = format!("{self:?}");
        whole
            .split(['(', ' '])
            .next()
            .unwrap_or_default()
            .to_owned()
    }
}

/// A fault with its start and end, measured from the start of the schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub begin: Duration,
    pub end: Duration,
    pub fault: Fault,
}

/// Groups of faults, from which a run may use a selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultFamily {
    Kill,
    Pause,
    Network,
    Disk,
    Roll,
    Move,
    Wipe,
    /// Network faults of the S3 server.
    Bucket,
    /// Bursts, narrow links and slow readers.
    Overload,
}

pub const ALL_FAMILIES: &[FaultFamily] = &[
    FaultFamily::Kill,
    FaultFamily::Pause,
    FaultFamily::Network,
    FaultFamily::Disk,
    FaultFamily::Roll,
    FaultFamily::Move,
    FaultFamily::Wipe,
    FaultFamily::Bucket,
    FaultFamily::Overload,
];

impl FaultFamily {
    pub fn named(name: &str) -> Option<Self> {
        ALL_FAMILIES
            .iter()
            .copied()
            .find(|family| format!("{family:?}").eq_ignore_ascii_case(name))
    }
}

/// Size of the cluster and the workload.
#[derive(Debug, Clone, Copy)]
pub struct RunSize {
    pub controllers: usize,
    pub brokers: usize,
    pub gateways: usize,
    pub partitions: usize,
}

/// Like `plan`, but a long run with all families has every kind of fault. A slow machine completes too few runs to
/// leave that to chance.
pub fn covering_plan(
    seed: u64,
    length: Duration,
    run_size: RunSize,
    families: &[FaultFamily],
) -> Vec<Step> {
    let must_cover = length >= COVERING_FROM && families == ALL_FAMILIES;
    let (mut steps, mut further_seeds) = (plan(seed, length, run_size, families), Random(seed));
    while must_cover && !has_all_kinds(&steps) {
        steps = plan(further_seeds.below(u64::MAX), length, run_size, families);
    }
    steps
}

fn has_all_kinds(steps: &[Step]) -> bool {
    ALL_KINDS
        .iter()
        .all(|kind| steps.iter().any(|step| step.fault.kind() == *kind))
}

/// The schedule of a seed.
fn plan(seed: u64, length: Duration, run_size: RunSize, families: &[FaultFamily]) -> Vec<Step> {
    let mut chooser = Chooser {
        random: Random(seed),
        run_size,
    };
    let mut steps = Vec::new();
    let mut at = Duration::from_millis(1000 + chooser.below(1000));
    while at < length && !families.is_empty() {
        let mut family = families[chooser.index(families.len())];
        if family == FaultFamily::Roll && chooser.below(3) > 0 {
            // A rolling restart takes as long as several other faults.
            family = families[chooser.index(families.len())];
        }
        let (fault, lasts) = chooser.fault(family);
        let end = (at + lasts).min(length);
        steps.push(Step {
            begin: at,
            end,
            fault,
        });
        // Three in four wait for the previous fault to end, the others overlap it.
        let calm = Duration::from_millis(200 + chooser.below(2000));
        at = if chooser.below(4) == 0 {
            at + calm.min(lasts)
        } else {
            end + calm
        };
    }
    steps
}

/// Adds mistakes to a schedule, at even intervals. No kind comes again before all have come.
pub fn add_mistakes(steps: &mut Vec<Step>, seed: u64, length: Duration, kinds: &[Mistake]) {
    let interval = if steps.is_empty() {
        MISTAKE_INTERVAL_ALONE
    } else {
        MISTAKE_INTERVAL
    };
    let (mut random, mut left, mut at) = (Random(!seed), Vec::new(), interval);
    while at < length && !kinds.is_empty() {
        if left.is_empty() {
            left = kinds.to_vec();
        }
        let fault = Fault::Mistake(left.remove(random.index(left.len())), random.any());
        steps.push(Step {
            begin: at,
            end: at,
            fault,
        });
        at += interval;
    }
    steps.sort_by_key(|step| step.begin);
}

struct Chooser {
    random: Random,
    run_size: RunSize,
}

impl Chooser {
    fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).expect("below a usize")
    }

    fn named(&mut self, role: &str, count: usize) -> String {
        format!("{role}-{}", 1 + self.index(count))
    }

    /// A broker, mostly one that leads a partition.
    fn broker(&mut self) -> Target {
        if self.below(3) > 0 {
            Target::LeaderOf(self.index(self.run_size.partitions))
        } else {
            Target::Named(self.named("broker", self.run_size.brokers))
        }
    }

    fn anybody(&mut self) -> Target {
        match self.below(6) {
            0 => Target::LeadingController,
            1 => Target::Named(self.named("controller", self.run_size.controllers)),
            2 => Target::Named(self.named("gateway", self.run_size.gateways)),
            _ => self.broker(),
        }
    }

    fn two_brokers(&mut self) -> (String, String) {
        let one = self.index(self.run_size.brokers);
        let other =
            (one + 1 + self.index(self.run_size.brokers.max(2) - 1)) % self.run_size.brokers;
        let name = |index: usize| format!("broker-{}", index + 1);
        (name(one), name(other))
    }

    /// Both directions half of the time.
    fn direction(&mut self) -> Direction {
        match self.below(4) {
            0 => Direction::Out,
            1 => Direction::In,
            _ => Direction::Both,
        }
    }

    fn scope(&mut self) -> Scope {
        match self.below(3) {
            0 => Scope::Everybody,
            1 => Scope::Brokers,
            _ => Scope::Gateways,
        }
    }

    fn millis(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + self.below(to - from))
    }

    fn fault(&mut self, family: FaultFamily) -> (Fault, Duration) {
        match family {
            FaultFamily::Kill => self.kill(),
            // Shorter and longer than the broker's session of 3 s, and than the 1 s after which peers notice its
            // silence.
            FaultFamily::Pause => {
                let lasts = match self.below(3) {
                    0 => self.millis(100, 900),
                    1 => self.millis(1000, 3000),
                    _ => self.millis(3500, 8000),
                };
                // At least half of the long pauses hit a leader, which is replaced while its clients still wait for it.
                let target = if lasts > Duration::from_secs(3) && self.below(2) == 0 {
                    Target::LeaderOf(self.index(self.run_size.partitions))
                } else {
                    self.anybody()
                };
                (Fault::Pause(target), lasts)
            }
            FaultFamily::Network => self.network(),
            FaultFamily::Disk => (Fault::StallDisk(self.broker()), self.millis(200, 6000)),
            FaultFamily::Roll => (Fault::Roll, self.millis(500, 1000)),
            FaultFamily::Move => {
                let partition = self.index(self.run_size.partitions);
                let shift = self.index(64);
                (Fault::Move { partition, shift }, self.millis(500, 2000))
            }
            FaultFamily::Wipe => (Fault::Wipe(self.broker()), self.millis(0, 4000)),
            FaultFamily::Bucket => (self.bucket(), self.millis(300, 7000)),
            FaultFamily::Overload => (self.overload(), self.millis(2000, 10_000)),
        }
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    fn overload(&mut self) -> Fault {
        match self.below(4) {
            0 => Fault::Narrow(self.broker(), self.one_of(&[200_000, 2_000_000])),
            1 => Fault::SlowReaders {
                count: 2 + self.index(23),
                bytes_per_second: self.one_of(&[50_000, 2_000_000]),
            },
            _ => Fault::Burst {
                record_bytes: self.one_of(&[1_000, 900_000, 5_000_000, BURST_RECORD_BYTES_MAX]),
                acks: self.one_of(&[1, -1]),
                link_bytes_per_second: self.one_of(&[None, Some(2_000_000), Some(12_500_000)]),
            },
        }
    }

    fn bucket(&mut self) -> Fault {
        let (target, from) = (Target::Named(S3_SERVER.to_owned()), Scope::Everybody);
        match self.below(4) {
            0 => Fault::Reset { target, from },
            1 => Fault::Slow(target, self.millis(20, 1500)),
            _ => Fault::Cut {
                target,
                from,
                direction: self.direction(),
            },
        }
    }

    fn kill(&mut self) -> (Fault, Duration) {
        match self.below(12) {
            0 => (Fault::KillAll(String::new()), self.millis(0, 1000)),
            1 => (
                Fault::KillAll("controller".to_owned()),
                self.millis(1000, 6000),
            ),
            2 => (Fault::KillAll("broker".to_owned()), self.millis(0, 1500)),
            3 => (Fault::KillInTurn, self.millis(500, 1500)),
            // Restarted before the other services notice.
            4..=6 => (Fault::Kill(self.anybody()), self.millis(0, 50)),
            _ => (Fault::Kill(self.anybody()), self.millis(0, 5000)),
        }
    }

    fn network(&mut self) -> (Fault, Duration) {
        let lasts = self.millis(300, 7000);
        let fault = match self.below(10) {
            0 => Fault::Cut {
                target: self.anybody(),
                from: Scope::Everybody,
                direction: self.direction(),
            },
            1..=3 => Fault::Cut {
                target: self.broker(),
                from: Scope::Brokers,
                direction: self.direction(),
            },
            // This may also cut one controller off from the others while brokers and gateways still reach it.
            4 => Fault::Cut {
                target: self.anybody(),
                from: Scope::Controllers,
                direction: self.direction(),
            },
            5 => Fault::Cut {
                target: self.broker(),
                from: Scope::Gateways,
                direction: self.direction(),
            },
            6 => Fault::Reset {
                target: self.anybody(),
                from: self.scope(),
            },
            7 | 8 => {
                let (one, other) = self.two_brokers();
                Fault::CutPair {
                    one,
                    other,
                    direction: self.direction(),
                }
            }
            _ => {
                let delay = self.millis(20, 600);
                Fault::Slow(self.anybody(), delay)
            }
        };
        (fault, lasts)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::checker::mistakes::ALL_MISTAKES;

    const RUN_SIZE: RunSize = RunSize {
        controllers: 3,
        brokers: 4,
        gateways: 2,
        partitions: 6,
    };

    #[test]
    fn a_seed_gives_the_same_schedule_every_time_and_another_seed_another() {
        let length = Duration::from_secs(600);
        let once = plan(7, length, RUN_SIZE, ALL_FAMILIES);
        assert_eq!(once, plan(7, length, RUN_SIZE, ALL_FAMILIES));
        assert_ne!(once, plan(8, length, RUN_SIZE, ALL_FAMILIES));
        assert!(once.len() > 60, "{}", once.len());
        assert!(
            once.iter()
                .all(|step| step.begin < length && step.end <= length)
        );
        assert!(
            once.windows(2).any(|pair| pair[1].begin < pair[0].end),
            "none overlap"
        );
    }

    #[test]
    fn every_kind_is_named_and_chosen() {
        let length = Duration::from_secs(180);
        let steps = (0..20).flat_map(|seed| plan(seed, length, RUN_SIZE, ALL_FAMILIES));
        let chosen: BTreeSet<String> = steps.map(|step| step.fault.kind()).collect();
        assert_eq!(chosen, ALL_KINDS.map(str::to_owned).into());
    }

    #[test]
    fn five_minutes_have_every_mistake_once() {
        let length = Duration::from_secs(300);
        for seed in 0..20 {
            let mut steps = plan(seed, length, RUN_SIZE, ALL_FAMILIES);
            add_mistakes(&mut steps, seed, length, ALL_MISTAKES);
            assert!(steps.is_sorted_by_key(|step| step.begin));
            for mistake in ALL_MISTAKES {
                let is_it = |step: &&Step| step.fault.kind() == format!("{mistake:?}");
                assert_eq!(steps.iter().filter(is_it).count(), 1, "{mistake:?}");
            }
        }
        assert_eq!(Mistake::named("old-backup"), Some(Mistake::OldBackup));
    }

    #[test]
    fn even_a_short_schedule_has_real_faults() {
        for seed in 0..2000 {
            let steps = plan(seed, Duration::from_secs(25), RUN_SIZE, ALL_FAMILIES);
            let harmful = steps
                .iter()
                .filter(|s| !matches!(s.fault, Fault::Move { .. }));
            assert!(harmful.count() >= 2, "seed {seed}: {steps:?}");
        }
    }

    #[test]
    fn a_long_run_has_every_kind_of_fault() {
        let all_cover = |plan: fn(u64, Duration, RunSize, &[FaultFamily]) -> Vec<Step>| {
            (0..20).all(|seed| has_all_kinds(&plan(seed, COVERING_FROM, RUN_SIZE, ALL_FAMILIES)))
        };
        assert!(!all_cover(plan) && all_cover(covering_plan));
    }

    #[test]
    fn only_allowed_fault_families_are_chosen() {
        let steps = plan(1, Duration::from_secs(3600), RUN_SIZE, ALL_FAMILIES);
        for wanted in [
            "Kill(",
            "KillInTurn",
            "KillAll",
            "Roll",
            "Pause",
            "StallDisk",
            "Cut {",
            "Reset",
            "CutPair",
            "Slow",
            "Move",
            "Wipe",
        ] {
            let found = steps
                .iter()
                .any(|step| format!("{:?}", step.fault).starts_with(wanted));
            assert!(found, "no {wanted} in an hour");
        }
        let steps = plan(1, Duration::from_secs(600), RUN_SIZE, &[FaultFamily::Pause]);
        assert!(
            steps
                .iter()
                .all(|step| matches!(step.fault, Fault::Pause(_)))
        );
        assert_eq!(FaultFamily::named("network"), Some(FaultFamily::Network));
        assert_eq!(FaultFamily::named("weather"), None);
    }
}
