//! Small scenarios, in which every order of the events and of the work that they cause is tried.
//!
//! The long run adds further events. It tries the shorter orders first, and may end before it has tried all.

use chronik_broker_raft::Candidacy::{Above, Forced, PreVote};
use stateright::Checker;

use super::event::Body;
use super::event::Event::{self, *};
use super::history::Sight::{self, *};
use super::world::World;
use super::{Exploration, Mode, judge};
use crate::is_long;

const TRANSITIONS_MAX: usize = 1_000_000;
const LONG_TRANSITIONS_MAX: usize = 1_500_000;

#[derive(Default)]
struct Scenario<'a> {
    events: &'a [Event],
    long_events: &'a [Event],
    slow_disks: &'static [usize],
    cut: &'static [(usize, usize)],
    sights: &'static [Sight],
}

#[test]
fn two_candidates_ask_a_voter_that_crashes() {
    World::new(3, &[0, 1, 2]).explore(Scenario {
        events: &[Campaign(0, Forced), Campaign(2, Forced), Crash(1)],
        long_events: &[Campaign(2, PreVote), Crash(0)],
        slow_disks: &[1],
        cut: &[(0, 2)],
        sights: &[Election, LostWrite],
    });
}

#[test]
fn a_candidate_crashes_before_its_vote_is_durable() {
    World::new(3, &[0, 1, 2]).explore(Scenario {
        events: &[Campaign(0, Forced), Crash(0), Campaign(0, PreVote)],
        long_events: &[Campaign(1, PreVote), Tear(0)],
        slow_disks: &[0],
        cut: &[(0, 2)],
        sights: &[Election, LostWrite],
    });
}

#[test]
fn a_leader_crashes_with_an_entry_that_it_has_sent() {
    World::led(3, &[0, 1, 2]).explore(Scenario {
        events: &[Propose(0), Crash(0)],
        long_events: &[Campaign(2, PreVote)],
        slow_disks: &[0],
        sights: &[CommitBeforeOwnSync, LostWrite],
        ..Scenario::default()
    });
}

#[test]
fn a_follower_campaigns_while_the_leader_writes_and_crashes() {
    World::led(3, &[0, 1, 2]).explore(Scenario {
        events: &[Propose(0), Crash(0), Campaign(2, PreVote)],
        long_events: &[Campaign(0, PreVote), Crash(1)],
        slow_disks: &[0, 1],
        cut: &[(0, 2)],
        sights: &[LostWrite, TwoLeaders],
    });
}

#[test]
fn a_follower_crashes_in_a_pipeline() {
    let mut world = World::led(3, &[0, 1, 2]);
    world.window = 2;
    world.explore(Scenario {
        events: &[Propose(0), Propose(0), Tear(1), Disconnect(0, 1)],
        long_events: &[Propose(0), Campaign(2, Forced)],
        slow_disks: &[1],
        cut: &[(0, 2)],
        sights: &[LostWrite],
    });
}

/// Figure 3.7: replica 0 leads again, with an entry of its first term. Replica 2 has another one in that place.
#[test]
fn an_entry_of_an_earlier_term_reaches_a_majority() {
    let mut world = World::led(3, &[0, 1, 2]);
    world.entries_max = 1;
    world.run(&[Propose(0), StepDown(0)], &[]);
    world.elect(2, 1);
    // A lost campaign gives replica 2 the same term as replica 0. A pre-vote for that would make too many states.
    world.run(&[StepDown(2), Campaign(2, Forced)], &[]);
    world.elect(0, 1);
    world.explore(Scenario {
        events: &[Campaign(2, Forced)],
        long_events: &[Crash(1), Campaign(1, PreVote)],
        sights: &[CommitOfEarlierTerm, Truncation, TwoLeaders],
        ..Scenario::default()
    });
}

#[test]
fn a_learner_replaces_the_leader_in_a_joint_change() {
    let mut world = World::led(3, &[0, 1]);
    world.run(&[Change(0, &[0, 1], &[2])], &[0, 1, 2]);
    let change = Change(0, &[1, 2], &[]);
    world.explore(Scenario {
        events: &[change.clone(), change, StepDown(0), Campaign(0, Forced)],
        long_events: &[Campaign(1, Forced), Crash(2)],
        sights: &[JointCommit, RemovedVoterWins],
        ..Scenario::default()
    });
}

/// It may be the only one with the last membership, and it forgets that the one before is committed.
#[test]
fn a_leader_crashes_while_it_removes_itself() {
    let change = Change(0, &[1, 2], &[]);
    World::led(3, &[0, 1]).explore(Scenario {
        events: &[change.clone(), change, Crash(0)],
        long_events: &[Restore(1), Restart(2)],
        slow_disks: &[0],
        sights: &[JointCommit, LostWrite],
        ..Scenario::default()
    });
}

#[test]
fn a_new_replica_replaces_all_voters_while_one_campaigns() {
    let change = Change(0, &[3], &[]);
    World::led(4, &[0, 1, 2]).explore(Scenario {
        events: &[change.clone(), change, Campaign(2, Forced)],
        long_events: &[Campaign(3, Forced), Purge(0), Crash(0)],
        cut: &[(0, 2), (1, 3)],
        sights: &[JointCommit, TwoLeaders],
        ..Scenario::default()
    });
}

/// The joint membership is committed. Replica 0 has begun to return to the old voters, and replica 3 wants to go on.
#[test]
fn two_leaders_leave_a_joint_membership_in_opposite_directions() {
    let mut world = World::led(4, &[0, 1, 2]);
    world.run(&[Change(0, &[3], &[])], &[0, 1, 2, 3]);
    world.run(&[Change(0, &[0, 1, 2], &[]), StepDown(0)], &[]);
    world.apply(&Campaign(3, Forced));
    world.work_off(|event| is_call_among(event, &[1, 2, 3]));
    world.explore(Scenario {
        events: &[Change(3, &[3], &[]), Campaign(0, Above(2))],
        long_events: &[Crash(3), Campaign(1, Forced)],
        cut: &[(0, 2)],
        sights: &[JointCommit, MembershipTruncation, TwoLeaders],
        ..Scenario::default()
    });
}

#[test]
fn a_hand_over_overtakes_the_last_entry() {
    World::led(3, &[0, 1, 2]).explore(Scenario {
        events: &[Propose(0), HandOver(0, 1), CancelHandOver(0)],
        long_events: &[Propose(0), Crash(1), Confirm(0)],
        slow_disks: &[1],
        cut: &[(0, 2)],
        sights: &[TwoLeaders, Truncation],
    });
}

#[test]
fn a_leader_is_deposed_between_two_confirmations() {
    World::led(3, &[0, 1, 2]).explore(Scenario {
        events: &[Confirm(0), Campaign(2, Forced), Confirm(0)],
        long_events: &[Crash(1), Campaign(0, Forced), Confirm(2)],
        cut: &[(0, 2)],
        sights: &[Confirmation, DeposedLeaderAsks],
        ..Scenario::default()
    });
}

/// The response to a heartbeat of its first term may arrive in its second one, in a round with the same number.
#[test]
fn a_leader_asks_for_confirmations_in_two_terms() {
    World::led(3, &[0, 1, 2]).explore(Scenario {
        events: &[
            Confirm(0),
            StepDown(0),
            Campaign(0, Forced),
            Campaign(2, Above(2)),
            Confirm(0),
        ],
        long_events: &[Crash(1)],
        cut: &[(0, 2)],
        sights: &[Confirmation, DeposedLeaderAsks],
        ..Scenario::default()
    });
}

#[test]
fn a_deposed_leader_asks_a_voter_that_has_lost_its_vote() {
    World::led(3, &[0, 1, 2]).explore(Scenario {
        events: &[Campaign(2, Forced), Restore(1), Confirm(0)],
        long_events: &[Crash(1), Confirm(2)],
        cut: &[(0, 2)],
        sights: &[Completion, DeposedLeaderAsks],
        ..Scenario::default()
    });
}

/// Replicas 0, 3 and 4 are a majority of all voters, but not of the old ones, which have elected replica 1.
#[test]
fn a_deposed_leader_asks_the_new_voters_of_a_joint_change() {
    let mut world = World::led(5, &[0, 1, 2]);
    world.run(&[Change(0, &[0, 3, 4], &[])], &[0, 3, 4]);
    world.run(&[Campaign(1, Forced)], &[1, 2]);
    world.explore(Scenario {
        events: &[Confirm(0)],
        long_events: &[Campaign(3, Forced), Crash(4)],
        cut: &[(0, 1), (0, 2)],
        sights: &[DeposedLeaderAsks],
        ..Scenario::default()
    });
}

/// Replica 0 still leads in term 1, with entries that replica 1 has replaced and committed.
#[test]
fn a_copy_replaces_the_log_of_a_deposed_leader() {
    let mut world = World::led(3, &[0, 1, 2]);
    world.run(&[Propose(0), Propose(0)], &[]);
    world.run(&[Campaign(1, Forced), Propose(1)], &[1, 2]);
    world.explore(Scenario {
        events: &[Purge(1), Disconnect(1, 0), Crash(0)],
        long_events: &[Propose(1), Purge(1), Campaign(0, Forced)],
        slow_disks: &[0],
        cut: &[(0, 2), (1, 2)],
        sights: &[Sight::Copy, Truncation],
    });
}

#[test]
fn a_disk_loses_an_entry_that_it_has_confirmed() {
    World::led(3, &[0, 1, 2]).explore(Scenario {
        events: &[Propose(0), Restore(1), Campaign(2, Forced)],
        long_events: &[Crash(0), SurveyAgain(1), Campaign(1, Forced)],
        slow_disks: &[0],
        cut: &[(0, 2)],
        sights: &[LossReport, Completion, Election],
    });
}

#[test]
fn a_replica_campaigns_and_crashes_while_it_is_refilled() {
    let mut world = World::led(3, &[0, 1, 2]);
    world.run(&[Propose(0)], &[0, 1]);
    world.explore(Scenario {
        events: &[Restore(1), Crash(1), Campaign(1, Forced)],
        long_events: &[Campaign(2, Forced), Purge(0)],
        slow_disks: &[1],
        cut: &[(0, 2)],
        sights: &[Completion, LostWrite, Election],
    });
}

#[test]
fn a_disk_loses_a_vote() {
    World::new(3, &[0, 1, 2]).explore(Scenario {
        events: &[Campaign(0, Forced), Campaign(2, Forced), Restore(1)],
        long_events: &[Crash(1), Campaign(1, Forced)],
        cut: &[(0, 2)],
        sights: &[Completion, Election],
        ..Scenario::default()
    });
}

/// The term of its survey has to be on the disk before the mark is removed.
#[test]
fn a_replica_crashes_after_the_survey_that_restores_its_term() {
    World::new(3, &[0, 1, 2]).explore(Scenario {
        events: &[
            Campaign(0, Forced),
            Campaign(2, Forced),
            Restore(1),
            Crash(1),
        ],
        long_events: &[Campaign(1, Forced)],
        slow_disks: &[1],
        cut: &[(0, 2)],
        sights: &[Completion, Election, LostWrite],
    });
}

/// Only the learner may be left with the entry, and it cannot campaign.
#[test]
fn a_learner_has_the_longest_log_in_a_survey() {
    let mut world = World::led(3, &[0, 1]);
    world.run(&[Change(0, &[0, 1], &[2])], &[0, 1, 2]);
    world.explore(Scenario {
        events: &[Propose(0), Crash(0), Restore(1)],
        long_events: &[
            Distrust(0),
            Change(0, &[1, 2], &[0]),
            Change(0, &[1, 2], &[0]),
        ],
        slow_disks: &[0],
        sights: &[Completion, LostWrite],
        ..Scenario::default()
    });
}

impl World {
    /// A quiet group that replica 0 leads in term 1, with a backup of each disk.
    pub fn led(replica_count: usize, voters: &[usize]) -> World {
        let mut world = World::new(replica_count, voters);
        world.run(&[Campaign(0, PreVote)], voters);
        (0..replica_count).for_each(|n| world.apply(&BackUp(n)));
        world
    }

    /// After each event, these replicas finish their work. All other messages outside the sessions are lost.
    fn run(&mut self, events: &[Event], among: &[usize]) {
        for event in events {
            assert!(self.allows(event), "{event:?} cannot happen");
            self.apply(event);
            assert!(self.work_off(|event| is_among(event, among)));
            self.network.clear();
        }
    }

    /// The candidate wins with this voter, and none of its appends arrives yet.
    fn elect(&mut self, candidate: usize, voter: usize) {
        let term = self.hosts[voter].raft.vote().term;
        self.apply(&Campaign(candidate, Above(term)));
        self.work_off(|event| is_call_among(event, &[candidate, voter]));
        self.network.clear();
        assert!(self.hosts[candidate].raft.is_leader());
    }

    fn explore(mut self, scenario: Scenario) {
        self.slow_disks = scenario.slow_disks;
        self.sights.clear();
        let (events, transitions_max) = match is_long() {
            true => (
                [scenario.events, scenario.long_events].concat(),
                LONG_TRANSITIONS_MAX,
            ),
            false => (scenario.events.to_vec(), TRANSITIONS_MAX),
        };
        let exploration = Exploration {
            start: self,
            events,
            mode: Mode::Exhaustive { cut: scenario.cut },
            sights: scenario.sights,
            visit_count: 0.into(),
        };
        let checker = exploration.bounded(transitions_max).spawn_bfs().join();
        judge(&checker);
        let is_exhausted = checker.state_count() < transitions_max;
        assert!(
            is_exhausted || is_long(),
            "the scenario has too many states"
        );
    }
}

fn is_among(event: &Event, replicas: &[usize]) -> bool {
    (event.link()).is_some_and(|(a, b)| replicas.contains(&a) && replicas.contains(&b))
}

fn is_call_among(event: &Event, replicas: &[usize]) -> bool {
    matches!(event, Deliver(it) if !matches!(it.body, Body::Stray(_))) && is_among(event, replicas)
}
