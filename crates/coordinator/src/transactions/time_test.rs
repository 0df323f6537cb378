//! Transcripts of timeouts, and of clocks that differ or are set.

use super::script_test::check;

#[test]
fn clocks_of_two_coordinators_are_not_compared() {
    check(
        "
        init a -> 1/0
        add1 a 1/0 t-0 -> ok
        The next coordinator's clock is slow, so the transaction began in its future.
        move -9000 -> ok
        add1 a 1/0 t-1 -> ok
        commit1 a 1/0 from-before -> Late
        commit1 a 1/0 -> 1/0
        marked a -> commit1 1/0
        add1 a 1/0 t-0 -> ok
        With a fast clock, a copy of the first commit seems to be newer than the transaction.
        move 9000 -> ok
        commit1 a 1/0 from-before -> Late
        abort1 a 1/0 -> 1/0
        marked a -> abort1 1/0
        wait 10 -> 0
        add1 a 1/0 t-0 -> ok
        commit1 a 1/0 from-before -> Late
        ",
    );
}

#[test]
fn a_clock_that_is_set_back_delays_neither_commits_nor_timeouts() {
    check(
        "
        init a -> 1/0
        add1 a 1/0 t-0 -> ok
        set-clock -40000 -> ok
        commit1 a 1/0 from-before -> Late
        commit1 a 1/0 -> 1/0
        marked a -> commit1 1/0
        add1 a 1/0 t-0 -> ok
        set-clock -40000 -> ok
        wait 59999 -> 0
        add1 a 1/0 t-1 -> ok
        wait 1 -> 1
        marked a -> abort2 1/1
        A coordinator with a slow clock waits for one timeout at most.
        add1 a 1/1 t-0 -> ok
        move -500000 -> ok
        wait 60000 -> 1
        ",
    );
}

#[test]
fn a_clock_that_is_set_forward_ends_no_transaction_and_no_id() {
    check(
        "
        init a -> 1/0
        init b -> 2/0
        add1 a 1/0 t-0 -> ok
        set-clock 9000000000 -> ok
        wait 59999 -> 0
        commit1 a 1/0 -> 1/0
        show b -> Empty 2/0
        ",
    );
}

#[test]
fn a_producer_whose_transaction_timed_out_gets_the_next_epoch() {
    check(
        "
        init a -> 1/0
        add1 a 1/0 t-0 -> ok
        wait 60000 -> 1
        marked a -> abort2 1/1
        move 0 -> ok
        commit1 a 1/0 -> Fenced
        init a 1/0 -> 1/1
        Not after another producer has taken over.
        add1 a 1/1 t-0 -> ok
        wait 60000 -> 1
        marked a -> abort2 1/2
        init a -> 1/3
        init a 1/1 -> Fenced
        After the last epoch comes a new producer id.
        epoch a 90/32766 -> ok
        add1 a 90/32766 t-0 -> ok
        wait 60000 -> 1
        marked a -> abort2 90/32767
        init a 90/32766 -> 6/0
        init a 90/32766 -> 6/0
        ",
    );
}
