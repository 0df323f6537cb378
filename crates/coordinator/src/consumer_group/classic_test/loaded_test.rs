//! Tests of a group that was loaded from its record, which has only the chosen assignor of each member.

use super::*;

/// Static members with two assignors, stable in generation 1 with `range`, at a new coordinator.
const LOADED: &str = "
    join a new=A instance=i protocols=range,sticky rebalance=5 session=30
    join b new=B instance=j protocols=range,sticky rebalance=5 session=30
    time 5
    > a: A in gen=1 range leader=A A B
    > b: B in gen=1 range leader=A
    sync a id=A gen=1 instance=i give=A:p0,B:p1
    > write gen=1 A:p0 B:p1
    stored ok
    > a: assigned 'p0'
    load
";

fn check_from_loaded(transcript: &str) {
    check(&format!("{LOADED}{transcript}"));
}

#[test]
fn a_newcomer_with_another_assignor_is_judged_after_a_rebalance() {
    check_from_loaded(
        "join c new=C protocols=sticky
         > c: Loading
         heartbeat id=A gen=1 instance=i
         > RebalanceInProgress
         join a id=A instance=i protocols=range,sticky
         join c new=C protocols=sticky
         > c: Loading
         join d new=D protocols=other
         > d: InconsistentProtocol
         join b id=B instance=j protocols=range,sticky
         > a: A in gen=2 range leader=A A B
         > b: B in gen=2 range leader=A
         join c new=C protocols=sticky
         join a id=A instance=i protocols=range,sticky
         join b id=B instance=j protocols=range,sticky
         > a: A in gen=3 sticky leader=A A B C
         > b: B in gen=3 sticky leader=A
         > c: C in gen=3 sticky leader=A",
    );
}

#[test]
fn a_static_member_with_another_assignor_does_not_wait_for_its_former_process() {
    check_from_loaded(
        "join b2 new=B2 instance=j protocols=sticky
         > b2: Loading
         join a id=A instance=i protocols=range,sticky
         join b2 new=B2 instance=j protocols=sticky
         > a: A in gen=2 sticky leader=A A B2
         > b2: B2 in gen=2 sticky leader=A",
    );
}

#[test]
fn a_wrong_newcomer_causes_at_most_one_rebalance() {
    check_from_loaded(
        "join c new=C type=connect
         > c: InconsistentProtocol
         show
         > Stable gen=1 [A B]
         join c new=C protocols=sticky
         > c: Loading
         join a id=A instance=i protocols=range,sticky rebalance=5 session=30
         time 5
         > a: A in gen=2 range leader=A A B
         join c new=C protocols=sticky
         > c: InconsistentProtocol",
    );
}
