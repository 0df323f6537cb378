//! Tests of assignments: returned only after the log has them, and only in the generation they were made for.

use super::*;

#[test]
fn a_late_sync_gets_the_assignment_and_an_old_one_is_refused() {
    check(
        "join a new=A
         join b new=B
         time 6
         > a: A in gen=1 range leader=A A B
         > b: B in gen=1 range leader=A
         sync a id=A gen=1 give=A:p0,B:p1,X:p2
         > write gen=1 A:p0 B:p1
         stored ok
         > a: assigned 'p0'
         sync b id=B gen=0
         > b: IllegalGeneration
         sync b id=B gen=1 protocol=other
         > b: InconsistentProtocol
         sync b id=B gen=1
         > b: assigned 'p1'",
    );
}

#[test]
fn a_member_that_never_sends_sync_group_is_removed() {
    check(
        "join a new=A rebalance=20 session=30
         join b new=B rebalance=20 session=30
         time 6
         > a: A in gen=1 range leader=A A B
         > b: B in gen=1 range leader=A
         sync a id=A gen=1 give=A:p0
         > write gen=1 A:p0 B:
         stored ok
         > a: assigned 'p0'
         time 20
         show
         > PreparingRebalance gen=1 [A]",
    );
}

#[test]
fn a_sync_that_the_log_does_not_take_fails_and_the_group_rebalances() {
    check(
        "join a new=A
         join b new=B
         time 6
         > a: A in gen=1 range leader=A A B
         > b: B in gen=1 range leader=A
         sync b id=B gen=1
         sync a id=A gen=1 give=A:p0,B:p1
         > write gen=1 A:p0 B:p1
         stored timeout
         > a: TimedOut
         > b: TimedOut
         show
         > PreparingRebalance gen=1 [A B]",
    );
}

/// B waits for its assignment for longer than its session timeout, and dies meanwhile.
const LONG_WAIT: &str = "
    join a new=A session=30
    join b new=B session=10
    time 6
    > a: A in gen=1 range leader=A A B
    > b: B in gen=1 range leader=A
    sync b id=B gen=1
";

#[test]
fn the_session_of_a_waiting_member_starts_again_when_the_leader_times_out() {
    check(&format!(
        "{LONG_WAIT}
         time 30
         > b: RebalanceInProgress
         time 9
         show
         > PreparingRebalance gen=1 [B]
         time 1
         > write gen=2
         show
         > Empty gen=2 []"
    ));
}

#[test]
fn the_session_of_a_waiting_member_starts_again_when_it_is_interrupted() {
    check(&format!(
        "{LONG_WAIT}
         time 15
         interrupt
         > b: RebalanceInProgress
         time 9
         show
         > CompletingRebalance gen=1 [A B]
         time 1
         show
         > PreparingRebalance gen=1 [A]"
    ));
}

#[test]
fn a_leader_whose_assignments_are_refused_does_not_hold_the_others_for_ever() {
    check(&format!(
        "{LONG_WAIT}
         sync a id=A gen=1 give=A:p0,B:p1
         > write gen=1 A:p0 B:p1
         stored large
         > a: TooLarge
         time 25
         heartbeat id=A gen=1
         > ok
         time 25
         heartbeat id=A gen=1
         > ok
         time 10
         > b: RebalanceInProgress
         join a id=A
         time 10
         > a: A in gen=2 range leader=A A"
    ));
}
