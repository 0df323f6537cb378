//! A model check of the real `Raft` with stateright.
//!
//! `world` has the hosts and the network, `history` the laws of safety, and `schedule` that of liveness. `scenarios`
//! tries every order of a few events, and `walks` random orders of many. The list in `scripts/plant-raft-faults.py`
//! shows what they find.

mod event;
mod history;
mod scenarios;
mod schedule;
mod walks;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};

use stateright::{Checker, CheckerBuilder, HasDiscoveries, Model, Property};

use event::Event;
use history::{Law, Sight};
use world::World;

/// A recovery costs as much as many events. So it is tried from each of the first states, and then from a sample.
const RECOVERIES_IN_A_ROW: usize = 2_500;
const RECOVERY_SPACING: usize = 37;

struct Exploration {
    start: World,
    /// The decisions and faults that may happen, beside the work that is under way.
    events: Vec<Event>,
    mode: Mode,
    sights: &'static [Sight],
    visit_count: AtomicUsize,
}

enum Mode {
    /// Each event happens at most once. A message that is lost is one that is never delivered, and these links deliver
    /// none until the recovery. Only surveys pass them.
    Exhaustive { cut: &'static [(usize, usize)] },
    /// Events happen any number of times, and messages are also lost and repeated.
    Walk,
}

#[derive(Debug, Clone, PartialEq, Hash)]
struct State {
    world: World,
    /// A bit for each event that has happened. A walk counts its steps here, since stateright ends it at a loop.
    spent: u64,
}

impl Model for Exploration {
    type State = State;
    /// An event, and what it adds to `spent`.
    type Action = (Event, u64);

    fn init_states(&self) -> Vec<State> {
        let world = self.start.clone();
        vec![State { world, spent: 0 }]
    }

    fn actions(&self, State { world, spent }: &State, actions: &mut Vec<Self::Action>) {
        if world.broken.is_some() {
            return;
        }
        let work = world.work().into_iter();
        let events = self.events.iter().enumerate();
        let events = events.filter(|(_, event)| world.allows(event));
        match self.mode {
            Mode::Exhaustive { cut } => {
                let is_cut = |(a, b)| cut.contains(&(a, b)) || cut.contains(&(b, a));
                let passes =
                    |it: &Event| matches!(it, Event::Ask(..)) || !it.link().is_some_and(is_cut);
                actions.extend(work.filter(passes).map(|event| (event, 0)));
                let unspent = events.filter(|(bit, _)| spent & (1 << bit) == 0);
                actions.extend(unspent.map(|(bit, event)| (event.clone(), 1 << bit)));
            }
            Mode::Walk => {
                let messages = world.network.iter();
                let mishaps =
                    messages.flat_map(|it| [Event::Lose(it.clone()), Event::Repeat(it.clone())]);
                let all = work
                    .chain(events.map(|(_, event)| event.clone()))
                    .chain(mishaps);
                actions.extend(all.map(|event| (event, 1)));
            }
        }
    }

    fn next_state(&self, state: &State, (event, cost): Self::Action) -> Option<State> {
        let mut next = state.clone();
        next.spent += cost;
        next.world.sights.clear();
        let outcome = catch_unwind(AssertUnwindSafe(|| next.world.apply(&event)));
        next.world.require(Law::NoAssertionFails, outcome.is_ok());
        next.world
            .sights
            .retain(|sight| self.sights.contains(sight));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("safety", |_, state: &State| state.world.broken.is_none()),
            Property::always("liveness", Exploration::is_live),
        ];
        // A property is a plain function, so each sight needs one of its own.
        macro_rules! sights {
            ($($sight:ident)*) => {
                |sight: &Sight| match sight {
                    $(Sight::$sight => Property::sometimes(stringify!($sight), |_, state: &State| {
                        state.world.sights.contains(&Sight::$sight)
                    }),)*
                }
            };
        }
        properties.extend(self.sights.iter().map(sights! {
            Election TwoLeaders RemovedVoterWins CommitBeforeOwnSync CommitOfEarlierTerm JointCommit Truncation
            MembershipTruncation LostWrite Copy Confirmation DeposedLeaderAsks LossReport Completion
        }));
        properties
    }
}

impl Exploration {
    fn is_live(&self, State { world, .. }: &State) -> bool {
        let count = self.visit_count.fetch_add(1, Ordering::Relaxed);
        let is_tried = count < RECOVERIES_IN_A_ROW || count.is_multiple_of(RECOVERY_SPACING);
        !is_tried || world.broken.is_some() || world.broken_in_recovery().is_none()
    }

    /// The check ends at the first violation, or after about so many transitions.
    fn bounded(self, transitions_max: usize) -> CheckerBuilder<Self> {
        let checker = self.checker().target_state_count(transitions_max);
        checker.finish_when(HasDiscoveries::AnyFailures)
    }
}

/// Fails with the events that lead to a violation, or if a sight was never reached.
fn judge(checker: &impl Checker<Exploration>) {
    let (states, transitions) = (checker.unique_state_count(), checker.state_count());
    eprintln!(
        "{states} states, {transitions} transitions, depth {}",
        checker.max_depth()
    );
    let mut discoveries = checker.discoveries();
    if let Some(path) = discoveries
        .remove("safety")
        .or(discoveries.remove("liveness"))
    {
        let world = &path.last_state().world;
        let (law, when) = match world.broken {
            Some(law) => (law, "by these events"),
            None => {
                let law = world.broken_in_recovery();
                (
                    law.expect("it failed before"),
                    "in the recovery after these events",
                )
            }
        };
        for (event, _) in path.into_actions() {
            eprintln!("{event:?}");
        }
        panic!("violation of {law:?} {when}");
    }
    for sight in checker.model().sights {
        let is_reached = discoveries.contains_key(format!("{sight:?}").as_str());
        assert!(is_reached, "{sight:?} was never reached");
    }
}
