//! Tests of static members: they return to a stable group without a rebalance, the later of two processes wins, and a
//! group can be restored from its record.

use super::*;

/// A static group of A (instance i, leader) and B (instance j), stable in generation 1.
const STATIC: &str = "
    join a new=A instance=i
    join b new=B instance=j
    time 6
    > a: A in gen=1 range leader=A A B
    > b: B in gen=1 range leader=A
    sync b id=B gen=1 instance=j
    sync a id=A gen=1 instance=i give=A:p0,B:p1
    > write gen=1 A:p0 B:p1
    stored ok
    > a: assigned 'p0'
    > b: assigned 'p1'
";

fn check_from_static(transcript: &str) {
    check(&format!("{STATIC}{transcript}"));
}

#[test]
fn a_static_member_comes_back_without_a_rebalance() {
    check_from_static(
        "join b2 new=B2 instance=j
         > write gen=1 A:p0 B2:p1
         stored ok
         > b2: B2 in gen=1 range leader=A
         sync b2 id=B2 gen=1 instance=j
         > b2: assigned 'p1'
         heartbeat id=B gen=1 instance=j
         > FencedInstance
         commit id=B gen=1 instance=j
         > FencedInstance
         sync b id=B gen=1 instance=j
         > b: FencedInstance
         join b id=B instance=j
         > b: FencedInstance B
         leave id=B instance=j
         > FencedInstance
         show
         > Stable gen=1 [A B2]",
    );
}

#[test]
fn a_static_member_that_returns_with_other_topics_causes_a_rebalance() {
    let stable = "
        join a new=A instance=i topics=orders,bills owns=orders
        join b new=B instance=j topics=orders,bills owns=bills
        time 6
        > a: A in gen=1 range leader=A A:orders,bills B:orders,bills
        > b: B in gen=1 range leader=A
        sync a id=A gen=1 instance=i give=A:p0,B:p1
        > write gen=1 A:p0 B:p1
        stored ok
        > a: assigned 'p0'";
    for reload in ["", "load"] {
        for topics in ["orders,bills,returns", "orders"] {
            check(&format!(
                "{stable}
                 {reload}
                 join b2 new=B2 instance=j topics=bills,orders
                 > write gen=1 A:p0 B2:p1
                 stored ok
                 > b2: B2 in gen=1 range leader=A
                 join b3 new=B3 instance=j topics={topics}
                 heartbeat id=A gen=1 instance=i
                 > RebalanceInProgress
                 join a id=A instance=i topics=orders,bills
                 > a: A in gen=2 range leader=A A:orders,bills B3:{topics}
                 > b3: B3 in gen=2 range leader=A"
            ));
        }
    }
}

#[test]
fn a_static_leader_comes_back_and_need_not_assign() {
    // A member that learns of its leadership would assign, so an old client gets the old leader's id instead.
    check_from_static(
        "join a2 new=A2 instance=i
         > write gen=1 A2:p0 B:p1
         stored ok
         > a2: A2 in gen=1 range leader=A",
    );
    check_from_static(
        "join a2 new=A2 instance=i skip
         > write gen=1 A2:p0 B:p1
         stored ok
         > a2: A2 in gen=1 range leader=A2 skip A2 B",
    );
    check_from_static(
        "join b2 new=B2 instance=j skip
         > write gen=1 A:p0 B2:p1
         stored ok
         > b2: B2 in gen=1 range leader=A",
    );
}

#[test]
fn a_static_member_can_rejoin_after_a_failed_write() {
    check_from_static(
        "join b2 new=B2 instance=j
         > write gen=1 A:p0 B2:p1
         stored timeout
         > b2: TimedOut
         join b3 new=B3 instance=j
         > write gen=1 A:p0 B3:p1
         stored ok
         > b3: B3 in gen=1 range leader=A",
    );
}

#[test]
fn the_later_of_two_processes_with_one_instance_id_wins() {
    check_from_static(
        "join c new=C
         join b2 new=B2 instance=j
         join b3 new=B3 instance=j
         > b2: FencedInstance B2
         join a id=A instance=i
         > a: A in gen=2 range leader=A A B3 C
         > b3: B3 in gen=2 range leader=A
         > c: C in gen=2 range leader=A",
    );
}

#[test]
fn a_static_member_that_comes_back_mid_rebalance_starts_it_again() {
    check(
        "join a new=A instance=i
         join b new=B instance=j
         time 6
         > a: A in gen=1 range leader=A A B
         > b: B in gen=1 range leader=A
         sync b id=B gen=1 instance=j
         join a2 new=A2 instance=i
         > b: RebalanceInProgress
         join b id=B instance=j
         > a2: A2 in gen=2 range leader=A2 A2 B
         > b: B in gen=2 range leader=A2",
    );
}

#[test]
fn a_static_member_that_misses_a_rebalance_stays_while_its_session_runs() {
    check(
        "join a new=A instance=i rebalance=5 session=30
         join b new=B instance=j rebalance=5 session=30
         time 5
         > a: A in gen=1 range leader=A A B
         > b: B in gen=1 range leader=A
         sync b id=B gen=1 instance=j
         sync a id=A gen=1 instance=i give=A:p0,B:p1
         > write gen=1 A:p0 B:p1
         stored ok
         > a: assigned 'p0'
         > b: assigned 'p1'
         join c new=C rebalance=5 session=30
         join a id=A instance=i rebalance=5 session=30
         time 5
         > a: A in gen=2 range leader=A A B C
         > c: C in gen=2 range leader=A
         show
         > CompletingRebalance gen=2 [A B C]",
    );
    // A static member that is silent for longer than its session timeout is removed like any other.
    check_from_static(
        "join c new=C
         join a id=A instance=i
         time 9
         show
         > PreparingRebalance gen=1 [A B C]
         time 1
         > a: A in gen=2 range leader=A A C
         > c: C in gen=2 range leader=A",
    );
}

#[test]
fn an_operator_removes_a_static_member_by_its_instance() {
    check_from_static(
        "leave instance=j
         > ok
         leave instance=nobody
         > UnknownMember
         show
         > PreparingRebalance gen=1 [A]",
    );
}

#[test]
fn a_group_is_restored_from_its_record() {
    let mut scene = Scene::new();
    for line in lines_of(STATIC).filter(|line| !line.starts_with('>')) {
        scene.run(line);
    }
    let value = scene.last_value.clone().unwrap();
    let mut loaded = Scene::new();
    loaded.group = ClassicGroup::from_value(config(), value);
    loaded.group.start_sessions(loaded.now());
    assert_eq!(
        loaded.group.describe_members(),
        scene.group.describe_members()
    );
    assert_eq!(loaded.group.state(), ClassicGroupState::Stable);
    assert_eq!(loaded.run("heartbeat id=B gen=1 instance=j"), vec!["ok"]);
    assert_eq!(
        loaded.run("sync b id=B gen=1 instance=j"),
        vec!["b: assigned 'p1'"]
    );
    // A sends no heartbeats, so its session times out.
    loaded.run("time 9");
    loaded.run("heartbeat id=B gen=1 instance=j");
    loaded.run("time 2");
    assert_eq!(loaded.run("show"), vec!["PreparingRebalance gen=1 [B]"]);
}
