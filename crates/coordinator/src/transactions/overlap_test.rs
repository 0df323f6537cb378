//! Transcripts of transactions that begin while the previous one ends.

use super::script_test::{Script, check};

#[test]
fn a_transaction_is_stored_before_the_previous_one_has_its_markers() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 t-1 -> ok
        commit2 a 1/0 -> 1/1
        add2 a 1/1 t-1 -> after markers
        add2 a 1/1 u-0 -> after markers
        Neither a retry nor a check gets its answer sooner.
        add2 a 1/1 u-0 -> after markers
        check a 1/1 u-0 -> after markers
        show a -> Ongoing 1/1 t-1 u-0
        unmarked a -> t-0 t-1
        Late requests of the previous transaction change nothing.
        commit2 a 1/0 -> Fenced
        abort2 a 1/0 -> Fenced
        add2 a 1/0 t-0 -> Fenced
        marked a -> commit2 1/1
        add2 a 1/1 u-0 -> ok
        abort2 a 1/1 -> 1/2
        move 0 -> ok
        marked a -> abort2 1/2
        ",
    );
}

#[test]
fn only_the_producer_of_the_next_epoch_overlaps() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 -> ok
        commit2 a 1/0 -> 1/1
        add1 a 1/1 t-0 -> Concurrent
        check a 1/1 t-0 -> Concurrent
        add2 a 1/0 t-0 -> Concurrent
        add2 a 1/2 t-0 -> Concurrent
        add2 a 9/1 t-0 -> Concurrent
        show a -> PrepareCommit 1/1 t-0
        marked a -> commit2 1/1
        The markers of the old protocol have the epoch of the next transaction's batches.
        add2 a 1/1 t-0 -> ok
        commit1 a 1/1 -> 1/1
        add2 a 1/1 t-0 -> Concurrent
        ",
    );
}

#[test]
fn the_next_coordinator_repeats_the_markers_until_a_later_record_lacks_them() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 -> ok
        abort2 a 1/0 -> 1/1
        add2 a 1/1 t-1 -> after markers
        marked a -> abort2 1/1
        move 0 -> ok
        unmarked a -> t-0
        add2 a 1/1 t-1 -> after markers
        marked a -> abort2 1/1
        add2 a 1/1 t-2 -> ok
        move 0 -> ok
        unmarked a -> nothing
        show a -> Ongoing 1/1 t-0 t-1 t-2
        ",
    );
}

#[test]
fn the_first_record_covers_the_partitions_of_the_previous_transaction() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 t-1 t-2 t-3 -> ok
        commit2 a 1/0 -> 1/1
        add2 a 1/1 t-0 -> after markers
        records -> 4
        add2 a 1/1 t-1 t-2 -> after markers
        marked a -> commit2 1/1
        records -> 4
        Only the partitions that were added get markers.
        commit2 a 1/1 -> 1/2
        unmarked a -> t-0 t-1 t-2
        The next coordinator does not know which those are.
        add2 a 1/2 t-0 -> after markers
        add2 a 1/2 t-1 -> after markers
        move 0 -> ok
        show a -> Ongoing 1/2 t-0 t-1 t-2
        marked a -> commit2 1/2
        commit2 a 1/2 -> 1/3
        add2 a 1/3 t-0 -> after markers
        records -> 8
        Other partitions need a record, and so do those of a later image.
        add2 a 1/3 t-1 u-0 -> after markers
        image 8 -> ok
        add2 a 1/3 t-2 -> after markers
        records -> 10
        ",
    );
}

/// Otherwise a coordinator with an image in between would take their topic for a deleted one, and write no marker.
#[test]
fn covered_partitions_keep_the_revision_of_their_image() {
    check(
        "
        init a -> 1/0
        image 9 -> ok
        add2 a 1/0 t-0 -> ok
        commit2 a 1/0 -> 1/1
        image 7 -> ok
        add2 a 1/1 u-0 -> after markers
        move 0 -> ok
        marked a -> commit2 1/1
        image 9 -> ok
        add2 a 1/1 t-0 -> ok
        commit2 a 1/1 -> 1/2
        revisions a -> 7..=9
        ",
    );
}

#[test]
fn a_transaction_can_end_in_every_way_while_the_previous_one_lacks_markers() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 -> ok
        commit2 a 1/0 -> 1/1
        add2 a 1/1 t-1 -> after markers
        abort2 a 1/1 -> 1/2
        unmarked a -> t-0 t-1
        A third transaction has to wait.
        add2 a 1/2 t-0 -> Concurrent
        abort2 a 1/1 -> Concurrent
        move 0 -> ok
        marked a -> commit2 1/1, abort2 1/2
        abort2 a 1/1 -> 1/2
        It times out at the next coordinator, which does not know whether it has records.
        add2 a 1/2 t-0 -> ok
        wait 50000 -> 0
        commit2 a 1/2 -> 1/3
        add2 a 1/3 t-0 -> after markers
        move 0 -> ok
        wait 59999 -> 0
        wait 1 -> 1
        marked a -> commit2 1/3, abort2 1/4
        By the next producer.
        add2 a 1/4 t-0 -> ok
        commit2 a 1/4 -> 1/5
        add2 a 1/5 t-0 -> after markers
        init a -> Concurrent
        init a -> Concurrent
        marked a -> commit2 1/5, abort2 1/6
        init a -> 1/7
        move 0 -> ok
        unmarked a -> nothing
        ",
    );
}

#[test]
fn the_timeout_starts_when_the_previous_transaction_has_its_markers() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 -> ok
        commit2 a 1/0 -> 1/1
        add2 a 1/1 t-0 -> after markers
        wait 100000 -> 0
        add2 a 1/1 t-1 -> after markers
        wait 100000 -> 0
        marked a -> commit2 1/1
        add2 a 1/1 t-2 -> ok
        wait 59999 -> 0
        wait 1 -> 1
        marked a -> abort2 1/2
        ",
    );
}

#[test]
fn no_transaction_overlaps_the_one_of_the_last_epoch() {
    check(
        "
        epoch a 90/32765 -> ok
        add2 a 90/32765 t-0 -> ok
        commit2 a 90/32765 -> 90/32766
        add2 a 90/32766 t-0 -> after markers
        commit2 a 90/32766 -> 2/0
        marked a -> commit2 90/32766, commit2 90/32767
        add2 a 2/0 t-0 -> ok
        epoch a 90/32766 -> ok
        add2 a 90/32766 t-0 -> ok
        commit2 a 90/32766 -> 3/0
        add2 a 3/0 t-0 -> Concurrent
        add2 a 90/32767 t-0 -> Concurrent
        ",
    );
}

#[test]
fn two_transactions_that_do_not_fit_into_one_record_follow_each_other() {
    let many: String = (0..100_000).map(|index| format!(" t-{index}")).collect();
    let mut script = Script::new();
    assert_eq!(script.step("init a"), "1/0");
    assert_eq!(script.step(&format!("add2 a 1/0{many}")), "ok");
    assert_eq!(script.step("commit2 a 1/0"), "1/1");
    let add = format!("add2 a 1/1{}", many.replace('t', "u"));
    assert_eq!(script.step(&add), "Concurrent");
    assert_eq!(script.step("add2 a 1/1 t-0"), "after markers");
    assert_eq!(script.step(&add), "Concurrent");
    assert_eq!(script.step("marked a"), "commit2 1/1");
    assert_eq!(script.step(&add), "ok");
}
