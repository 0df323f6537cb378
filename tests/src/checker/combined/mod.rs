//! The combined mode: two clusters with a mirror, the tier, compaction, transactions, the balancer and ACLs. A seed
//! chooses an episode of a few steps. Each makes something go wrong or switches clusters, and follows the manual.
//!
//! Invariant: a step begins and ends with two healthy clusters, of which the standby has all that the source has. No
//! verdict rests on speed: a deadline only ends the wait for something that must happen.

mod brokers;
mod clients;
mod controllers;
mod episode;
mod groups;
mod rights;
mod sent_records;
mod site;
mod switches;
mod tier;
mod words;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use chronik_fuzz::Random;

use super::judge::Kind;
use crate::permit::ClusterPermit;
use episode::Episode;

const STEPS_PER_EPISODE: usize = 3;

/// A kind of step. Only `Failover`, `Reset` and `Tier` may lose records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Kills, pauses, cuts, hanging disks and moves, in both clusters at once.
    Faults,
    /// The gateway reaches no broker.
    Outage,
    /// A planned switch, often while a topic is new or its name is taken.
    Reverse,
    /// One topic is reversed and reversed back. Then a topic is created.
    Drill,
    /// A planned switch by a promotion, and then a fail back.
    Promote,
    /// The source is lost with records from after the last "caught up". The fail back must save those.
    Failover,
    /// One topic is promoted, and its producer is denied at the source.
    Staged,
    /// A broad ALLOW and several DENYs are added at the source.
    Rights,
    /// The controllers are restored from any earlier backup, at times with a broker's disk lost too.
    Restore,
    /// After a restore, one or two controllers start on their folders from before it.
    Returning,
    /// All controllers start on older copies of their folders.
    Snapshots,
    /// One controller's database gets flipped bits or a block of zeros.
    Damage,
    /// Only a controller runs that has missed the deletion of an administrator.
    Behind,
    /// A copy of a broker starts beside it.
    Clone,
    /// A broker starts on an older copy of its folder.
    Stale,
    /// Two of four brokers lose their disks, or the only broker of the standby does.
    Recovery,
    /// The disks of all brokers, or of all services, go back to before some uploads. Later records may be lost.
    Reset,
    /// A topic's tier is turned off and on again. Records that had left all disks may be lost.
    Tier,
    /// A topic gets compaction or a longer retention at the source, and then old records. A switch follows.
    Policy,
    /// 500 more old groups commit. Then brokers are killed, one by one and all at once.
    Groups,
}

pub const ALL_STEPS: [Step; 20] = [
    Step::Faults,
    Step::Outage,
    Step::Reverse,
    Step::Drill,
    Step::Promote,
    Step::Failover,
    Step::Staged,
    Step::Rights,
    Step::Restore,
    Step::Returning,
    Step::Snapshots,
    Step::Damage,
    Step::Behind,
    Step::Clone,
    Step::Stale,
    Step::Recovery,
    Step::Reset,
    Step::Tier,
    Step::Policy,
    Step::Groups,
];

impl Step {
    pub fn named(name: &str) -> Option<Self> {
        let mut all = ALL_STEPS.into_iter();
        all.find(|step| format!("{step:?}").eq_ignore_ascii_case(name))
    }
}

/// Options of an episode.
#[derive(Debug, Clone)]
pub struct Options {
    pub seed: u64,
    pub steps: Vec<Step>,
    /// How long health may be wrong. Clients and the steps of the manual get twice as long.
    pub bound: Duration,
    /// Keep all files, even of a clean episode.
    pub keep: bool,
}

impl Options {
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            steps: plan(seed),
            bound: Duration::from_secs(60),
            keep: false,
        }
    }
}

/// The anomaly that ends an episode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    pub what: String,
}

/// A step of the manual did not work.
impl From<String> for Finding {
    fn from(what: String) -> Self {
        Self {
            kind: Kind::Stuck,
            what,
        }
    }
}

/// The result of an episode.
#[derive(Debug)]
pub struct Outcome {
    pub seed: u64,
    /// The steps that began.
    pub steps: Vec<Step>,
    pub finding: Option<Finding>,
    pub took: Duration,
    /// Logs and data; deleted after a clean episode.
    pub folder: PathBuf,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (seed, seconds) = (self.seed, self.took.as_secs());
        write!(f, "seed {seed}, {seconds} s, {:?}: ", self.steps)?;
        match &self.finding {
            None => write!(f, "no anomaly"),
            Some(Finding { kind, what }) => {
                let folder = self.folder.display();
                write!(f, "ANOMALY {kind:?}: {what}\nlogs and data: {folder}")
            }
        }
    }
}

/// Runs one episode, and reports what it does to `say`.
pub fn run(options: &Options, say: &dyn Fn(&str)) -> Outcome {
    let (_permit, began, seed) = (ClusterPermit::shared(), Instant::now(), options.seed);
    let folder = tempfile::Builder::new()
        .prefix("chronik-checker-")
        .tempdir()
        .expect("the temporary folder is writable")
        .keep();
    say(&format!(
        "seed {seed}: {:?}, files in {}",
        options.steps,
        folder.display()
    ));
    let mut steps = Vec::new();
    let play = || {
        let mut episode = Episode::start(options, &folder, say)?;
        options.steps.iter().try_for_each(|step| {
            steps.push(*step);
            episode.take(*step)
        })
    };
    // The harness panics at some deadlines, and has printed why. Later seeds still run.
    let played = catch_unwind(AssertUnwindSafe(play)).unwrap_or_else(|panic| {
        let why = panic.downcast_ref::<String>().cloned();
        Err(why.unwrap_or_else(|| "a panic".to_owned()).into())
    });
    if played.is_ok() && !options.keep {
        let _ = std::fs::remove_dir_all(&folder);
    }
    Outcome {
        seed,
        steps,
        finding: played.err(),
        took: began.elapsed(),
        folder,
    }
}

/// The seed's remainder chooses one of the steps, so that a few consecutive seeds have all kinds.
fn plan(seed: u64) -> Vec<Step> {
    let mut random = Random(seed);
    let mut steps =
        Vec::from_iter((0..STEPS_PER_EPISODE).map(|_| ALL_STEPS[random.index(ALL_STEPS.len())]));
    let remainder = usize::try_from(seed % ALL_STEPS.len() as u64).expect("below a usize");
    steps[random.index(STEPS_PER_EPISODE)] = ALL_STEPS[remainder];
    steps
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_has_the_same_steps_every_time_and_twenty_seeds_have_all() {
        assert_eq!(plan(7), plan(7));
        for first in [0, 5, 1_000_003] {
            let steps = BTreeSet::from_iter((first..first + 20).flat_map(plan));
            assert_eq!(steps, ALL_STEPS.into());
        }
        assert_eq!(Step::named("failover"), Some(Step::Failover));
    }
}
