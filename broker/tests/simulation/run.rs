//! One run, in phases. A cluster and its clients go through the faults of a seed. One broker may then get lasting
//! faults, with which the cluster has to work. Everything is healed, and has to become healthy and quiet. At last all
//! machines lose their power, and the logs are compared with what clients were promised.

use std::collections::{BTreeMap, BTreeSet};

use chronik_rest_types::{HealthProblem, ProblemKind};
use chronik_types::id::{BrokerId, RaftGroupId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::clients::Clients;
use crate::controller::partition_of;
use crate::coverage::Coverage;
use crate::fault_kinds::Focus;
use crate::faults::Faults;
use crate::invariants::known_damage_stays::KnownDamageStays;
use crate::invariants::last_copies_stay::{
    LastCopiesStay, has_damaged_last_copy, has_lost_records, keeps_lost_records,
};
use crate::invariants::life_despite_faults::LifeDespiteFaults;
use crate::invariants::moves_keep_racks::MovesKeepRacks;
use crate::invariants::new_voters_have_the_log::NewVotersHaveTheLog;
use crate::invariants::{
    Invariants, files_are_released, gets_quiet, health_is_true, logs_stay_bounded,
};
use crate::machine::Simulated;
use crate::observer::Observer;
use crate::plan::{Plan, Sabotage};
use crate::reader::Reader;
use crate::trace::event;
use crate::world::World;

/// How long the cluster may take to reach what a phase waits for.
const WAIT_LIMIT_MS: u64 = 45_000;
/// What each fetched segment adds to that. A copy can have a thousand tiny ones, each with its round trip and its
/// fsync.
const SEGMENT_COPY_MS: u64 = 60;
/// Time between two looks at that.
const WAIT_INTERVAL_MS: u64 = 20;

/// The result of a successful run.
#[derive(Debug)]
#[expect(dead_code, reason = "printed as a whole")]
pub struct Summary {
    simulated_ms: u64,
    acked: usize,
    elections: usize,
    /// Time from the healing until all producers succeeded.
    healing_ms: u64,
    coverage: Coverage,
    reached: BTreeMap<&'static str, u64>,
}

struct Run {
    faults: Faults,
    clients: Clients,
    observer: Observer,
    invariants: Invariants,
    known_damage: KnownDamageStays,
    last_copies: LastCopiesStay,
    new_voters: NewVotersHaveTheLog,
    racks: MovesKeepRacks,
    coverage: Coverage,
    /// The groups whose topics exist.
    groups: BTreeSet<RaftGroupId>,
    /// Set while faults last.
    life: Option<LifeDespiteFaults>,
    world: World,
}

/// Runs a seed on this thread, which must be new. Its faults end after `fault_ms_max` at the latest.
pub fn run(
    simulated: Simulated,
    seed: u64,
    sabotage: Sabotage,
    fault_ms_max: u64,
) -> Result<Summary, String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut plan = Plan::new(sabotage, Focus::of_seed(seed, sabotage), &mut random);
    plan.fault_ms = plan.fault_ms.min(fault_ms_max);
    event!("{plan:?}");
    let run = Run {
        faults: Faults::new(&plan),
        clients: Clients::new(&plan, &mut random),
        observer: Observer::default(),
        invariants: Invariants::default(),
        known_damage: KnownDamageStays::default(),
        last_copies: LastCopiesStay::default(),
        new_voters: NewVotersHaveTheLog::default(),
        racks: MovesKeepRacks::default(),
        coverage: Coverage::default(),
        groups: BTreeSet::new(),
        life: None,
        world: World::new(simulated, plan, random),
    };
    run.whole()
}

impl Run {
    fn whole(mut self) -> Result<Summary, String> {
        self.world.start_all()?;
        self.pass(self.world.cluster.plan.fault_ms)?;
        if self.world.cluster.plan.has_lasting_faults {
            self.endure()?;
        }
        let healing_ms = self.heal()?;
        self.check_after_power_failure()?;
        self.check_after_trim()?;
        self.invariants.finish()?;
        Ok(Summary {
            simulated_ms: self.world.now_ms,
            acked: self.invariants.acked.count(),
            elections: self.observer.election_count(),
            healing_ms,
            coverage: self.coverage,
            reached: crate::reached::take(),
        })
    }

    /// With faults that stay, each partition with a healthy majority takes writes, its elections cease, and retention
    /// goes on.
    fn endure(&mut self) -> Result<(), String> {
        self.faults.heal_except_controllers(&mut self.world)?;
        // Without writes, nothing shows a leader that it was replaced.
        let is_idle = self.world.random.random_bool(0.4);
        if is_idle {
            self.clients.stop_writing();
        }
        let pause_ms = self.world.random.random_range(0..3_000);
        self.pass(pause_ms)?;
        let lasting = self.faults.begin_lasting(&mut self.world);
        self.life = Some(LifeDespiteFaults::new(lasting));
        self.pass(if is_idle { 9_000 } else { 2_000 })?;
        self.clients.write_steadily();
        self.wait_for("no progress with lasting faults", |run| {
            let life = run.life.as_ref().unwrap();
            life.missing(&run.world, &run.clients)
        })?;
        self.clients.stop_writing();
        self.wait_for("logs stay too large with lasting faults", |run| {
            logs_stay_bounded::missing(&run.world, &run.invariants.replicas, Some(lasting))
        })?;
        self.life = None;
        Ok(())
    }

    /// Ends the faults. Waits until every partition accepts writes, then until all writes and reads are done, and
    /// then until the cluster is healthy and quiet. Returns the time until writes succeeded.
    fn heal(&mut self) -> Result<u64, String> {
        const FAILURE: &str = "no recovery after healing";
        self.faults.heal(&mut self.world)?;
        let healed_at_ms = self.world.now_ms;
        self.clients.write_steadily();
        self.wait_for(FAILURE, |run| run.clients.failing(|_, _| true))?;
        let healing_ms = self.world.now_ms - healed_at_ms;
        self.clients.stop_writing();
        self.wait_for(FAILURE, |run| run.clients.busy())?;
        // A reader may have far to go, so the time limit is for each of its steps.
        while let lag @ 1.. = self.reader_lag() {
            self.wait_for(FAILURE, |run| match run.reader_lag() == lag {
                true => run.unsettled(),
                false => Vec::new(),
            })?;
        }
        self.wait_for(FAILURE, Run::unsettled)?;
        self.wait_for("logs stay too large", |run| {
            logs_stay_bounded::missing(&run.world, &run.invariants.replicas, None)
        })?;
        self.wait_for("files are left behind", |run| {
            files_are_released::missing(&run.world)
        })?;
        self.wait_for(FAILURE, |run| {
            gets_quiet::missing(run.world.now_ms, run.world.cluster.network.last_sent_ms())
        })?;
        Ok(healing_ms)
    }

    /// What was acknowledged must survive a power failure of the whole cluster.
    fn check_after_power_failure(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        for host in world.hosts.values_mut() {
            host.lose_power(&world.cluster.network, &mut world.random, 0.0);
        }
        world.start_all()?;
        self.observer.waits_for_repairs = true;
        self.wait_for("no recovery after the last power failure", Run::unsettled)
    }

    /// What has just left the disks of a tiered log must stay readable if all brokers are killed at that moment.
    fn check_after_trim(&mut self) -> Result<(), String> {
        const FAILURE: &str = "no recovery after the last trim";
        let cluster = self.world.cluster.clone();
        let is_whole = |group| !cluster.bucket.faults.lock().lost_at_ms.contains_key(group);
        let mut groups = self.groups.iter();
        let Some(&group) = groups.find(|id| cluster.plan.group(**id).is_tiered() && is_whole(*id))
        else {
            return Ok(());
        };
        // An only replica knows after a restart that all its entries are committed.
        let mut brokers = partition_of(&self.world.image(), group)
            .unwrap()
            .planned_brokers();
        if let [only] = brokers[..] {
            brokers.extend(
                cluster
                    .plan
                    .brokers
                    .iter()
                    .filter(|id| **id != only)
                    .take(2),
            );
            cluster.controller.lock().reassign(group, Some(brokers));
            self.wait_for(FAILURE, Run::unsettled)?;
        }
        self.clients.write_steadily();
        self.pass(100)?;
        self.clients.stop_writing();
        self.wait_for(FAILURE, |run| run.clients.busy())?;
        self.faults.kill_all_after_trim(group, &mut self.world);
        while self.faults.has_sequence() {
            self.step()?;
        }
        self.wait_for(FAILURE, Run::unsettled)
    }

    fn wait_for(
        &mut self,
        failure: &str,
        missing: impl Fn(&Run) -> Vec<String>,
    ) -> Result<(), String> {
        let (began_ms, fetched_before) = (self.world.now_ms, self.observer.fetched_segment_count);
        loop {
            let missing = missing(self);
            if missing.is_empty() {
                return Ok(());
            }
            let fetched = self.observer.fetched_segment_count - fetched_before;
            let copying_ms = (fetched * SEGMENT_COPY_MS).min(2 * WAIT_LIMIT_MS);
            if self.world.now_ms - began_ms > WAIT_LIMIT_MS + copying_ms {
                return Err(format!("{failure}: {}", missing.join("; ")));
            }
            self.pass(WAIT_INTERVAL_MS)?;
        }
    }

    /// The offsets that all readers together have yet to read.
    fn reader_lag(&self) -> i64 {
        let lag = |reader: &Reader| self.invariants.replicas.end(reader.group).0 - reader.next.0;
        self.clients.readers.iter().map(lag).sum()
    }

    /// Moves that have not ended, replicas and readers that lack committed batches, and what health reports.
    fn unsettled(&self) -> Vec<String> {
        let (image, mut missing) = (self.world.image(), Vec::new());
        for partition in image.partitions() {
            let group = partition.raft_group_id;
            let end = self.invariants.replicas.end(group);
            if partition.reassignment.is_some() {
                missing.push(format!("group {group} is still moving"));
            }
            for broker in partition.brokers() {
                let at = self.observer.checked(broker, group);
                if at != Some(end) && !self.is_beyond_repair(broker, group) {
                    missing.push(format!(
                        "group {group}: broker {broker} is at {at:?} of {end}"
                    ));
                }
            }
            let readers = self.clients.readers.iter();
            for reader in readers.filter(|reader| reader.group == group && reader.next != end) {
                missing.push(format!(
                    "group {group}: a reader is at {} of {end}",
                    reader.next
                ));
            }
        }
        if missing.is_empty() {
            let problems = health_is_true::problems(&self.world).into_iter();
            let unexpected = problems.filter(|problem| !self.needs_operator(problem));
            missing.extend(unexpected.map(|problem| problem.detail));
        }
        missing
    }

    fn is_beyond_repair(&self, broker: BrokerId, group: RaftGroupId) -> bool {
        let replica = self.world.replica(broker, group);
        replica.is_some_and(|replica| has_damaged_last_copy(&self.world, &replica))
    }

    /// Whether the problem stays because the bucket has lost records.
    fn needs_operator(&self, problem: &HealthProblem) -> bool {
        let world = &self.world;
        if problem.kind == ProblemKind::LogsKept.into() {
            return (world.hosts.values()).any(|host| keeps_lost_records(world, host));
        }
        let mut damaged = Vec::new();
        for host in world.hosts.values() {
            let logs = host.logs().into_iter().filter(|log| log.is_damaged());
            damaged.extend(logs.map(|log| (host.id, log)));
        }
        problem.kind == ProblemKind::LogsDamaged.into()
            && !damaged.is_empty()
            && damaged.iter().all(
                |(broker, log)| match world.replica(*broker, log.group_id()) {
                    Some(replica) => has_damaged_last_copy(world, &replica),
                    // A kept log is not repaired, and counts until an operator deletes it.
                    None => has_lost_records(world, log),
                },
            )
    }

    fn pass(&mut self, time_ms: u64) -> Result<(), String> {
        (0..time_ms).try_for_each(|_| self.step())
    }

    /// Advances the whole simulation by one millisecond.
    fn step(&mut self) -> Result<(), String> {
        self.faults.step(&mut self.world)?;
        self.known_damage.check(&self.world)?;
        self.follow_topics();
        self.clients.step(&mut self.world, &mut self.invariants)?;
        self.world.step()?;
        self.coverage.observe(&self.world);
        // The next faults may end a process that has just repaired its log.
        self.known_damage.check(&self.world)?;
        let elections = self.observer.election_count();
        self.observer.observe(&self.world, &mut self.invariants)?;
        if self.observer.election_count() > elections {
            self.faults.after_election(&mut self.world);
        }
        if self.world.cluster.plan.has_bucket() {
            self.last_copies
                .check_disks(&self.world, &self.invariants.replicas)?;
        }
        if self.world.cluster.plan.sabotage == Sabotage::None {
            self.new_voters.check(&self.world)?;
            self.racks.check(&self.world)?;
        }
        if let Some(life) = &mut self.life {
            life.check(&self.world, &self.observer.elections)?;
        }
        Ok(())
    }

    /// Nothing is promised about a topic once it is deleted.
    fn follow_topics(&mut self) {
        let image = self.world.image();
        for group in self.world.cluster.plan.groups.iter().map(|group| group.id) {
            if partition_of(&image, group).is_some() {
                self.groups.insert(group);
            } else if self.groups.remove(&group) {
                self.clients.remove(group);
                self.invariants.forget(group);
            }
        }
    }
}
