//! The faults of a run. They occur at random times, and each is repaired after a while.
//!
//! Invariant: after `heal`, no fault is left, except for data that a disk or the bucket has lost.

mod damage;
mod lasting;
mod leaders;
mod links;
mod machines;
mod sequences;
mod services;

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use chronik_types::id::{BrokerId, RaftGroupId};
use rand::RngExt;
use rand::seq::IndexedRandom;

pub use self::lasting::LastingFaults;
use self::machines::OldDisk;
use self::sequences::Trigger;
use crate::fault_kinds::{FaultKind, FaultSequence};
use crate::plan::{Plan, pick};
use crate::trace::event;
use crate::world::World;

type Repair = Box<dyn FnOnce(&mut World) -> Result<(), String>>;

/// The numbers of some faults, by which a sequence ends them before their time.
struct BegunFaults(RangeInclusive<u64>);

pub struct Faults {
    next_at_ms: u64,
    /// The sequences of the focus that are still to come, and after them `None` until the last one has ended.
    opening: VecDeque<Option<FaultSequence>>,
    /// The next steps of the sequences that have begun.
    triggers: Vec<Trigger>,
    /// By their time, and then by the order of their faults.
    repairs: BTreeMap<(u64, u64), Repair>,
    count: u64,
    /// Brokers whose process is about to die, and at what time at the latest.
    dying: BTreeMap<BrokerId, u64>,
    has_lost_disk: bool,
    old_disks: Vec<OldDisk>,
}

impl Faults {
    pub fn new(plan: &Plan) -> Faults {
        let opening = plan.focus.opening().iter().copied().map(Some);
        Faults {
            next_at_ms: 500,
            opening: opening.chain([None]).collect(),
            triggers: Vec::new(),
            repairs: BTreeMap::new(),
            count: 0,
            dying: BTreeMap::new(),
            has_lost_disk: false,
            old_disks: Vec::new(),
        }
    }

    /// Makes the repairs that are due, and the next fault if it is time for one.
    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        self.end_processes(world)?;
        while let Some(entry) = self.repairs.first_entry()
            && entry.key().0 <= world.now_ms
        {
            entry.remove()(world)?;
        }
        self.fire_triggers(world);
        self.raise_level_if_due(world);
        let (plan, random) = (&world.cluster.plan, &mut world.random);
        if world.now_ms < self.next_at_ms || world.now_ms >= plan.fault_ms {
            return Ok(());
        }
        if !self.opening.is_empty() {
            if self.triggers.is_empty()
                && let Some(sequence) = self.opening.pop_front().flatten()
            {
                self.begin_sequence(sequence, RaftGroupId(1), world);
            }
            return Ok(());
        }
        let mean_ms = plan.fault_interval_ms;
        self.next_at_ms = world.now_ms + random.random_range(mean_ms / 4..mean_ms * 2);
        let span_ms = match random.random_bool(plan.long_fault_share) {
            true => random.random_range(6_000..20_000),
            false => random.random_range(50..6_000),
        };
        let until_ms = world.now_ms + span_ms;
        match pick(&plan.fault_kinds, random) {
            FaultKind::Machine(fault) => self.strike_machine(fault, until_ms, world)?,
            FaultKind::Link(fault) => self.strike_links(fault, until_ms, world),
            FaultKind::Controller(fault) => self.strike_controller(fault, until_ms, world),
            FaultKind::Operator(action) => self.operate(action, until_ms, world),
            FaultKind::Bucket(fault) => self.strike_bucket(fault, until_ms, world),
            FaultKind::Sequence(sequence) => {
                let group = plan.groups.choose(random).unwrap().id;
                self.begin_sequence(sequence, group, world);
            }
        }
        Ok(())
    }

    /// Sometimes cuts all power before the new leader's first entry is durable. Only the stored votes then keep its
    /// epoch from being used again.
    pub fn after_election(&mut self, world: &mut World) {
        let plan = &world.cluster.plan;
        if world.now_ms < plan.fault_ms && world.random.random_bool(plan.interrupted_election_share)
        {
            event!("a power failure follows the election");
            self.cut_all_power(world);
        }
    }

    /// Ends all faults at once.
    pub fn heal(&mut self, world: &mut World) -> Result<(), String> {
        event!("everything is healed");
        self.dying.clear();
        self.triggers.clear();
        world.write_routes.clear();
        let cluster = world.cluster.clone();
        for host in world.hosts.values_mut() {
            if host.is_dying || host.is_asked_to_stop() {
                host.kill(&cluster.network);
            }
            host.frozen_until = host.frozen_until.min(world.now_ms);
            host.disk_stalls_until = 0;
        }
        while let Some((_, repair)) = self.repairs.pop_first() {
            repair(world)?;
        }
        world.start_all()
    }

    fn later(
        &mut self,
        at_ms: u64,
        repair: impl FnOnce(&mut World) -> Result<(), String> + 'static,
    ) {
        self.count += 1;
        self.repairs.insert((at_ms, self.count), Box::new(repair));
    }

    fn begin(&mut self, strike: impl FnOnce(&mut Faults)) -> BegunFaults {
        let first = self.count + 1;
        strike(self);
        BegunFaults(first..=self.count)
    }

    /// Makes their repairs in the next step. At their own time, those could end the faults of a later sequence.
    fn repair_early(&mut self, faults: BegunFaults) {
        let early = (self.repairs).extract_if(.., |(_, number), _| faults.0.contains(number));
        let early = Vec::from_iter(early.map(|((_, number), repair)| ((0, number), repair)));
        self.repairs.extend(early);
    }

    /// Notes a fault that has begun, and ends it at `until_ms` with a repair that cannot fail.
    fn lasts(&mut self, until_ms: u64, fault: String, repair: impl FnOnce(&mut World) + 'static) {
        event!("{fault}");
        self.later(until_ms, move |world| {
            event!("repaired: {fault}");
            repair(world);
            Ok(())
        });
    }
}

fn random_broker(world: &mut World) -> BrokerId {
    pick(&world.cluster.plan.brokers, &mut world.random)
}
