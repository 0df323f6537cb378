//! Applies a schedule of faults to a fleet, and heals everything at the end. Every fault is recorded in the history
//! with its target, and has ended when `heal` returns.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use chronik_fuzz::Random;

use super::balancer;
use super::fleet::Fleet;
use super::mistakes::{Incident, LeftoverState, Mistake};
use super::network::{Effect, Rule};
use super::schedule::{Fault, Step};
use super::strike::TURN_DEADLINE;
use super::workload::{BURST_TOPIC, Workload};
use crate::wait::{measure_over, within};

/// Time between two checks of the schedule, the processes and the workload.
const TICK: Duration = Duration::from_millis(20);
const READY_DEADLINE: Duration = Duration::from_secs(60);
/// Time limit for all replicas, refilled ones included, to be in sync after healing.
pub(super) const WHOLE_DEADLINE: Duration = Duration::from_secs(90);

pub struct Nemesis<'a> {
    pub fleet: &'a mut Fleet,
    pub workload: &'a mut Workload,
    /// Whether the balancer runs during the faults.
    pub balances: bool,
    /// Whether the cluster has the topics of `crate::history`. Each move then moves those too.
    pub has_history: bool,
    /// How often each kind of fault began.
    pub counts: BTreeMap<String, usize>,
    /// Active faults, and when they end.
    active: BTreeMap<usize, Instant>,
    /// Time spent on mistakes, and on faults that restart the brokers one by one.
    pub in_turn: Duration,
    /// The broker whose disk was wiped last, and its broker epoch before that.
    wiped: Option<(String, u64)>,
    leftover_state: LeftoverState,
    /// Why the repair of a mistake failed. That ends the schedule.
    unrepaired: Option<String>,
}

impl<'a> Nemesis<'a> {
    pub fn new(fleet: &'a mut Fleet, workload: &'a mut Workload) -> Self {
        Self {
            fleet,
            workload,
            balances: false,
            has_history: false,
            counts: BTreeMap::new(),
            active: BTreeMap::new(),
            in_turn: Duration::ZERO,
            wiped: None,
            leftover_state: LeftoverState::default(),
            unrepaired: None,
        }
    }

    /// Runs the schedule to its end, and calls `tick` in every round.
    pub fn run(&mut self, steps: &[Step], length: Duration, mut tick: impl FnMut(&mut Self)) {
        if steps
            .iter()
            .any(|step| matches!(step.fault, Fault::Mistake(..)))
        {
            self.unrepaired = self.leftover_state.back_up(self.fleet).err();
        }
        self.set_balancer("full");
        let started = Instant::now();
        let mut next = 0;
        while self.unrepaired.is_none() {
            // The schedule's clock stops during mistakes, and while brokers are restarted one by one.
            let now = started.elapsed().saturating_sub(self.in_turn);
            let over = self
                .active
                .iter()
                .filter(|(_, end)| **end <= Instant::now());
            for number in over.map(|(number, _)| *number).collect::<Vec<_>>() {
                self.end(number);
            }
            if let Some(step) = steps.get(next).filter(|step| step.begin <= now) {
                self.begin(next, step);
                next += 1;
                continue;
            }
            if now >= length && next >= steps.len() && self.active.is_empty() {
                return;
            }
            self.fleet.settle();
            tick(self);
            measure_over(TICK);
        }
    }

    /// Ends all faults, starts all services except `left_down`, and waits until they are ready. Returns what was not
    /// ready in time.
    pub fn heal(&mut self, left_down: Option<&str>) -> Vec<String> {
        for number in std::mem::take(&mut self.active).into_keys() {
            self.fleet.lift(number);
            self.workload.relieve(number);
        }
        self.fleet.network().heal();
        self.set_balancer("off");
        let mut late = Vec::from_iter(self.unrepaired.take());
        if left_down.is_some() && self.wiped.is_some() {
            // A wiped broker counts for no majority until it is refilled, and until it has registered again the
            // controllers still show its old state.
            self.fleet.settle();
            let is_whole = || self.fleet.is_surely_whole(self.wiped.as_ref());
            late.extend(within(WHOLE_DEADLINE, is_whole).err());
        }
        if let Some(name) = left_down
            && late.is_empty()
        {
            self.workload.note(&format!("{name} stays down"));
            self.fleet.kill(usize::MAX, &[name.to_owned()]);
        }
        self.fleet.settle();
        for name in self.fleet.names("") {
            if Some(name.as_str()) != left_down
                && let Err(why) = self.fleet.wait_until_ready(&name, READY_DEADLINE)
            {
                late.push(format!("{why} after all faults ended"));
            }
        }
        late
    }

    fn begin(&mut self, number: usize, step: &Step) {
        let fault = &step.fault;
        if let Fault::Mistake(mistake, seed) = fault {
            *self.counts.entry(fault.kind()).or_default() += 1;
            return self.make_mistake(number, *mistake, *seed);
        }
        let lasts = step.end.saturating_sub(step.begin);
        let what = format!("fault {number}: {fault:?} for {} ms", lasts.as_millis());
        match self.start(number, fault, lasts) {
            Ok(hit) => {
                *self.counts.entry(fault.kind()).or_default() += 1;
                self.workload.note(&format!("{what} begins: {hit}"));
            }
            Err(why) => {
                self.fleet.lift(number);
                self.workload.note(&format!("{what} does not begin: {why}"));
                return;
            }
        }
        // A fault that starts late, because another one took its time, still lasts as long.
        self.active.insert(number, Instant::now() + lasts);
    }

    fn make_mistake(&mut self, number: usize, mistake: Mistake, seed: u64) {
        let began = Instant::now();
        self.end_all();
        self.set_balancer("off");
        let what = format!("fault {number}: {mistake:?}");
        self.workload.note(&format!("{what} begins"));
        let wiped = self.wiped.take();
        let refilled = within(WHOLE_DEADLINE, || {
            self.fleet.is_surely_whole(wiped.as_ref())
        });
        let incident = Incident {
            fleet: self.fleet,
            workload: self.workload,
            leftover_state: &mut self.leftover_state,
            number,
            random: Random(seed),
        };
        let outcome = refilled.and_then(|()| incident.run(mistake));
        self.unrepaired = self
            .unrepaired
            .take()
            .or(outcome.err().map(|why| format!("{what}: {why}")));
        if let Some(why) = &self.unrepaired {
            self.workload.note(&why.replace('\n', " | "));
        }
        self.end(number);
        self.set_balancer("full");
        self.in_turn += began.elapsed();
    }

    /// No fault may be active.
    fn set_balancer(&mut self, mode: &str) {
        if self.balances && self.unrepaired.is_none() {
            self.fleet.settle();
            self.unrepaired = balancer::set_mode(self.fleet, mode).err();
        }
    }

    fn end_all(&mut self) {
        for active in std::mem::take(&mut self.active).into_keys() {
            self.end(active);
        }
    }

    fn end(&mut self, number: usize) {
        self.active.remove(&number);
        self.workload.relieve(number);
        self.fleet.lift(number);
        self.fleet.settle();
        self.workload.note(&format!("fault {number} ends"));
    }

    /// Starts a fault, and returns what it hit.
    fn start(&mut self, number: usize, fault: &Fault, lasts: Duration) -> Result<String, String> {
        match fault {
            Fault::KillInTurn => Ok(self.take_turns(number, lasts, |fleet, name| {
                fleet.kill(number, &[name.to_owned()]);
            })),
            Fault::Roll => Ok(self.take_turns(number, lasts, |fleet, name| {
                // Another fault may have started the broker a moment ago, and SIGTERM kills a process that has no
                // handler yet. One that does not get ready is stopped anyway.
                let _ = fleet.wait_until_ready(name, TURN_DEADLINE);
                fleet.terminate(number, name);
                fleet.wait_for_end(name);
            })),
            Fault::Wipe(target) => {
                let name = self.fleet.name_if_up(target)?;
                self.fleet.is_surely_whole(self.wiped.as_ref())?;
                let epoch = self.fleet.epoch_of(&name)?;
                self.fleet.wipe(number, &name);
                self.wiped = Some((name.clone(), epoch));
                Ok(name)
            }
            Fault::Burst {
                record_bytes,
                acks,
                link_bytes_per_second,
            } => {
                if let Some(rate) = link_bytes_per_second {
                    self.narrow_between_brokers(number, *rate);
                }
                self.workload.burst(number, *record_bytes, *acks);
                Ok(BURST_TOPIC.0.to_owned())
            }
            Fault::SlowReaders {
                count,
                bytes_per_second,
            } => {
                self.workload.read_slowly(number, *count, *bytes_per_second);
                Ok("the gateways".to_owned())
            }
            Fault::Move { shift, .. } if self.has_history => {
                let moved = self.fleet.strike(number, fault, self.balances)?;
                let old_logs = self.fleet.move_history(*shift);
                Ok(format!("{moved}, and the old logs: {old_logs:?}"))
            }
            other => self.fleet.strike(number, other, self.balances),
        }
    }

    fn narrow_between_brokers(&self, number: usize, bytes_per_second: u64) {
        let (brokers, mut rules) = (self.fleet.names("broker"), Vec::new());
        for from in &brokers {
            rules.extend(brokers.iter().map(|to| Rule {
                from: from.clone(),
                to: to.clone(),
                effect: Effect::Narrow(bytes_per_second),
            }));
        }
        self.fleet.network().impose(number, rules);
    }

    /// Restarts the brokers one by one.
    fn take_turns(
        &mut self,
        number: usize,
        pause: Duration,
        down: impl Fn(&mut Fleet, &str),
    ) -> String {
        let began = Instant::now();
        // Active faults could delay an orderly stop or a start until they end.
        self.end_all();
        let names = self.fleet.restart_in_turn(number, pause, |fleet, name| {
            down(fleet, name);
            self.workload
                .note(&format!("fault {number}: {name} is down"));
        });
        self.in_turn += began.elapsed();
        names
    }
}
