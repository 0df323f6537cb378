//! An operator's mistakes and mishaps, each followed by the steps that the manual gives for it.
//!
//! Invariant: a mistake begins with all replicas in sync and no other fault, and leaves a good copy of every
//! acknowledged record. It ends when all replicas are in sync again.

mod backup;
mod clock;
pub(super) mod damage;
pub(super) mod folders;
mod second_cluster;

use std::path::PathBuf;
use std::time::Duration;

use chronik_fuzz::Random;

use super::fleet::Fleet;
use super::nemesis::WHOLE_DEADLINE;
use super::workload::Workload;
use crate::wait::{holds, measure_over, quietly_within};

/// A kind of mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mistake {
    /// One, two or all brokers start on empty folders. Then the real ones are put back.
    EmptyFolders,
    /// A broker starts on an older copy of its folder.
    StaleFolder,
    /// Two brokers get each other's folder, and must refuse it.
    SwappedFolders,
    /// A bit flips in a file of a broker's storage. If the broker refuses to start, it gets an empty folder.
    FlippedBit,
    /// The same with 4 KiB of zeros.
    ZeroedBlock,
    /// Two brokers lose their disks. The repair is `partition recover --all`.
    LostDisks,
    /// The controllers are restored from an earlier backup. The repair is `topic recover` and `group recover`.
    OldBackup,
    /// A broker and a controller swap addresses with those of a second cluster.
    ReusedAddress,
    /// A second cluster restores from the bucket: read-only, or by force, which `tier take-back` repairs.
    SharedBucket,
    /// One service's clock is off, by -30 minutes to +6 hours.
    ClockStep,
}

pub const ALL_MISTAKES: &[Mistake] = &[
    Mistake::EmptyFolders,
    Mistake::StaleFolder,
    Mistake::SwappedFolders,
    Mistake::FlippedBit,
    Mistake::ZeroedBlock,
    Mistake::LostDisks,
    Mistake::OldBackup,
    Mistake::ReusedAddress,
    Mistake::SharedBucket,
    Mistake::ClockStep,
];

impl Mistake {
    /// By a name such as `empty-folders`.
    pub fn named(name: &str) -> Option<Self> {
        let mut all = ALL_MISTAKES.iter().copied();
        all.find(|mistake| format!("{mistake:?}").eq_ignore_ascii_case(&name.replace('-', "")))
    }

    /// Whether a topic that is created meanwhile could end up only in folders that are discarded.
    fn endangers_new_topics(self) -> bool {
        matches!(self, Self::EmptyFolders | Self::LostDisks | Self::OldBackup)
    }
}

/// What one mistake of a run leaves for the next.
#[derive(Default)]
pub struct LeftoverState {
    /// Backups of the controllers, oldest first.
    backups: Vec<PathBuf>,
    /// The only broker that may have damage that nothing has read yet. That keeps damage on a minority of the disks.
    bad_disk: Option<String>,
}

/// One mistake, from its start to the end of its repair.
pub struct Incident<'a> {
    pub fleet: &'a mut Fleet,
    pub workload: &'a mut Workload,
    pub leftover_state: &'a mut LeftoverState,
    /// The number of the fault.
    pub number: usize,
    pub random: Random,
}

impl Incident<'_> {
    /// An error means that the documented steps did not work.
    pub fn run(mut self, mistake: Mistake) -> Result<(), String> {
        if mistake.endangers_new_topics() {
            self.workload.command("hold");
        }
        let outcome = self.make_and_mend(mistake);
        if mistake.endangers_new_topics() {
            self.workload.command("resume");
        }
        outcome
    }

    fn make_and_mend(&mut self, mistake: Mistake) -> Result<(), String> {
        self.until_whole()
            .map_err(|why| format!("before it began: {why}"))?;
        match mistake {
            Mistake::EmptyFolders => self.empty_folders(),
            Mistake::StaleFolder => self.stale_folder(),
            Mistake::SwappedFolders => self.swapped_folders(),
            Mistake::FlippedBit => self.damage(damage::flip_bit),
            Mistake::ZeroedBlock => self.damage(damage::zero_block),
            Mistake::LostDisks => self.lost_disks(),
            Mistake::OldBackup => self.old_backup(),
            Mistake::ReusedAddress => self.reused_address(),
            Mistake::SharedBucket => self.shared_bucket(),
            Mistake::ClockStep => self.clock_step(),
        }?;
        self.until_whole()?;
        self.leftover_state.back_up(self.fleet)
    }

    /// Waits until every producer is served, and then until all replicas are in sync. Without new records, a replica
    /// that has lost some would still look whole.
    fn until_whole(&mut self) -> Result<(), String> {
        for name in self.fleet.names("") {
            self.fleet.wait_until_ready(&name, WHOLE_DEADLINE)?;
        }
        self.workload.command("warm");
        quietly_within(WHOLE_DEADLINE, || self.fleet.is_surely_whole(None))
    }

    /// Kills services, calls `change`, starts them, and waits until the brokers among them have registered again.
    fn while_down(
        &mut self,
        names: &[String],
        change: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut epochs = Vec::new();
        for broker in names.iter().filter(|name| name.starts_with("broker")) {
            epochs.push((
                broker,
                quietly_within(WHOLE_DEADLINE, || self.fleet.epoch_of(broker))?,
            ));
        }
        self.fleet.kill(self.number, names);
        change(self)?;
        self.fleet.lift(self.number);
        self.fleet.settle();
        epochs.into_iter().try_for_each(|(broker, before)| {
            quietly_within(WHOLE_DEADLINE, || {
                holds(
                    self.fleet.epoch_of(broker)? > before,
                    format!("{broker} has not registered again"),
                )
            })
        })
    }

    /// The clients run on until the operator notices.
    fn go_unnoticed(&mut self) {
        measure_over(Duration::from_millis(500 + self.random.below(5000)));
    }

    /// Different services of a role, or of any role if it is empty.
    fn choose(&mut self, role: &str, count: usize) -> Vec<String> {
        let mut names = self.fleet.names(role);
        while names.len() > count {
            names.remove(self.random.index(names.len()));
        }
        names
    }

    /// A path for what this mistake sets aside. It is kept if the run is not clean.
    fn aside(&self, name: &str) -> PathBuf {
        self.fleet
            .folder()
            .join(format!("fault-{}-{name}", self.number))
    }

    /// Runs a command on the cluster under test, and adds its output to the history.
    fn follow_manual(&mut self, line: &str) -> Result<(), String> {
        let output = succeed(self.fleet, line)?;
        self.note(&format!("chronik {line}: {output}"));
        Ok(())
    }

    fn note(&mut self, what: &str) {
        let what = what.replace('\n', " | ");
        self.workload
            .note(&format!("fault {}: {what:.20000}", self.number));
    }
}

/// Repeats a command of `chronik` until it succeeds: the controllers may have no leader for a moment.
fn succeed(fleet: &Fleet, line: &str) -> Result<String, String> {
    quietly_within(WHOLE_DEADLINE, || {
        let finished = fleet.operator().run(line);
        holds(finished.success, format!("chronik {line}: {finished:?}")).map(|()| finished.stdout)
    })
}
