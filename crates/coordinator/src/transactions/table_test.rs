//! Tests of a transaction coordinator's decisions, as transcripts: one request per line, with its response.

use bytes::Bytes;
use chronik_types::id::ProducerId;

use super::add_partitions::AddPartitionsCommand;
use super::init_producer::InitProducerCommand;
use super::script_test::{Script, check, producer, shown};
use super::transaction::TransactionPartitions;
use crate::runtime::batch::CoordinatorRecord;

#[test]
fn a_producer_commits_and_aborts_with_an_epoch_for_each_transaction() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 t-1 -> ok
        add2 a 1/0 t-1 u-0 -> ok
        show a -> Ongoing 1/0 t-0 t-1 u-0
        commit2 a 1/0 -> 1/1
        show a -> PrepareCommit 1/1 t-0 t-1 u-0
        While markers are written, these have to wait.
        commit2 a 1/0 -> Concurrent
        init a -> Concurrent
        marked a -> commit2 1/1
        show a -> CompleteCommit 1/1
        add2 a 1/1 t-0 -> ok
        abort2 a 1/1 -> 1/2
        marked a -> abort2 1/2
        show a -> CompleteAbort 1/2
        ",
    );
}

#[test]
fn a_late_or_repeated_end_changes_nothing() {
    check(
        "
        init a -> 1/0
        add2 a 1/0 t-0 -> ok
        commit2 a 1/0 -> 1/1
        marked a -> commit2 1/1
        The answer was lost.
        commit2 a 1/0 -> 1/1
        abort2 a 1/0 -> InvalidState
        commit2 a 1/1 -> InvalidState
        The next transaction is open.
        add2 a 1/1 t-0 -> ok
        commit2 a 1/0 -> Fenced
        abort2 a 1/0 -> Fenced
        commit2 a 1/2 -> Fenced
        commit2 a 9/1 -> InvalidProducerId
        commit2 b 1/1 -> InvalidProducerId
        show a -> Ongoing 1/1 t-0
        abort2 a 1/1 -> 1/2
        marked a -> abort2 1/2
        abort2 a 1/1 -> 1/2
        commit2 a 1/1 -> Fenced
        ",
    );
}

#[test]
fn aborting_nothing_ends_the_epoch() {
    check(
        "
        init a -> 1/0
        commit2 a 1/0 -> InvalidState
        abort2 a 1/0 -> 1/1
        show a -> CompleteAbort 1/1
        abort2 a 1/0 -> 1/1
        abort2 a 1/1 -> 1/2
        ",
    );
}

#[test]
fn a_transaction_without_partitions_starts_when_it_is_aborted() {
    check(
        "
        init a -> 1/0
        started a -> -1
        wait 10 -> 0
        abort2 a 1/0 -> 1/1
        started a -> 1000010
        A repeated request changes nothing.
        wait 10 -> 0
        abort2 a 1/0 -> 1/1
        started a -> 1000010
        A transaction with partitions keeps its start time, and does not pass it on to the next one.
        add2 a 1/1 t-0 -> ok
        wait 10 -> 0
        abort2 a 1/1 -> 1/2
        marked a -> abort2 1/2
        started a -> 1000020
        abort2 a 1/2 -> 1/3
        started a -> 1000030
        So does one that timed out in the last epoch.
        epoch b 90/32766 -> ok
        add2 b 90/32766 t-0 -> ok
        wait 60000 -> 1
        marked b -> abort2 90/32767
        abort2 b 90/32766 -> 6/0
        started b -> 1000030
        ",
    );
}

#[test]
fn the_old_protocol_keeps_the_epoch() {
    check(
        "
        init a -> 1/0
        commit1 a 1/0 -> InvalidState
        add1 a 1/0 t-0 -> ok
        commit1 a 1/0 -> 1/0
        commit1 a 1/0 -> Concurrent
        marked a -> commit1 1/0
        commit1 a 1/0 -> 1/0
        abort1 a 1/0 -> InvalidState
        wait 10 -> 0
        add1 a 1/0 t-1 -> ok
        A copy of the first commit, which reached its gateway before this transaction began.
        commit1 a 1/0 from-before -> Late
        abort1 a 1/0 -> 1/0
        marked a -> abort1 1/0
        commit1 a 1/1 -> Fenced
        commit1 a 2/0 -> InvalidProducerId
        ",
    );
}

#[test]
fn only_a_new_id_and_the_last_epoch_need_a_producer_id() {
    check(
        "
        init-without-id a -> InvalidRequest
        init a -> 1/0
        init-without-id a -> 1/1
        add1 a 1/1 t-0 -> ok
        init-without-id a -> Concurrent
        marked a -> abort2 1/2
        init-without-id a -> 1/3
        epoch a 90/32766 -> ok
        init-without-id a -> InvalidRequest
        init a -> 2/0
        ",
    );
}

#[test]
fn the_next_producer_fences_the_one_before() {
    check(
        "
        init a -> 1/0
        init a -> 1/1
        add2 a 1/0 t-0 -> Fenced
        add2 a 1/1 t-0 -> ok
        An open transaction is aborted first, with one epoch.
        init a -> Concurrent
        show a -> PrepareAbort 1/2 t-0
        marked a -> abort2 1/2
        init a -> 1/3
        commit2 a 1/1 -> Fenced
        add2 a 1/2 t-0 -> Fenced
        add2 a 1/3 t-0 -> ok
        ",
    );
}

#[test]
fn a_producer_that_continues_gets_the_next_epoch_once() {
    check(
        "
        init a -> 1/0
        init a 1/0 -> 1/1
        The answer was lost.
        init a 1/0 -> 1/1
        init a 1/1 -> 1/2
        init a 1/0 -> Fenced
        init a 9/2 -> Fenced
        After another producer has taken over, nothing is repeated.
        init a -> 1/3
        init a 1/2 -> Fenced
        Its own open transaction is aborted, and the request is repeated until that is done.
        add2 a 1/3 t-0 -> ok
        init a 1/3 -> Concurrent
        marked a -> abort2 1/4
        init a 1/3 -> 1/4
        A fenced producer does not abort the transaction of its successor.
        add2 a 1/4 t-0 -> ok
        init a 1/2 -> Fenced
        show a -> Ongoing 1/4 t-0
        ",
    );
}

#[test]
fn a_restarted_producer_gives_up_an_id_that_other_clusters_use_too() {
    check(
        "
        init a -> 1/0
        upgrade -> ok
        A producer that continues keeps its id.
        init a 1/0 -> 1/1
        Epoch 0 would say that the transactional id is unused.
        init a -> 4503599627370497/2
        init a 1/1 -> Fenced
        commit2 a 1/1 -> InvalidProducerId
        init a -> 4503599627370497/3
        ",
    );
}

#[test]
fn used_up_epochs_lead_to_a_new_producer_id() {
    check(
        "
        epoch a 90/32765 -> ok
        init a -> 90/32766
        init a -> 2/0
        epoch a 90/32766 -> ok
        init a 90/32766 -> 3/0
        init a 90/32766 -> 3/0
        At the end of a transaction.
        epoch a 90/32766 -> ok
        add2 a 90/32766 t-0 -> ok
        commit2 a 90/32766 without-id -> Coordinator(Unavailable)
        commit2 a 90/32766 -> 5/0
        show a -> PrepareCommit 90/32767 t-0
        add2 a 5/0 t-0 -> Concurrent
        marked a -> commit2 90/32767
        commit2 a 90/32766 -> 5/0
        add2 a 5/0 t-0 -> ok
        When the next producer takes over.
        epoch a 90/32766 -> ok
        add2 a 90/32766 t-0 -> ok
        init a -> Concurrent
        marked a -> abort2 90/32767
        show a -> CompleteAbort 7/0
        init a -> 7/1
        When there is nothing to abort.
        epoch a 90/32766 -> ok
        abort2 a 90/32766 -> 9/0
        ",
    );
}

#[test]
fn a_timeout_in_the_last_epoch_leaves_no_producer_stuck() {
    check(
        "
        epoch a 90/32766 -> ok
        add2 a 90/32766 t-0 -> ok
        wait 60000 -> 1
        marked a -> abort2 90/32767
        show a -> CompleteAbort 90/32767
        abort2 a 90/32766 -> 1/0
        abort2 a 90/32766 -> 1/0
        epoch a 90/32766 -> ok
        add2 a 90/32766 t-0 -> ok
        wait 60000 -> 1
        marked a -> abort2 90/32767
        init a -> 3/0
        ",
    );
}

#[test]
fn transactions_time_out_and_ids_expire() {
    check(
        "
        init a -> 1/0
        wait 50000 -> 0
        add2 a 1/0 t-0 -> ok
        wait 59999 -> 0
        The time counts from the first partition.
        add2 a 1/0 t-1 -> ok
        wait 1 -> 1
        show a -> PrepareAbort 1/1 t-0 t-1
        marked a -> abort2 1/1
        The producer's commit is refused, and its abort gives it the next epoch.
        commit2 a 1/0 -> Fenced
        abort2 a 1/0 -> 1/1
        wait 604799999 -> 0
        wait 1 -> 1
        show a -> nothing
        add2 a 1/1 t-0 -> InvalidProducerId
        ",
    );
}

#[test]
fn a_check_names_partitions_that_are_not_in_the_transaction() {
    check(
        "
        check a 1/0 t-0 -> InvalidProducerId
        init a -> 1/0
        check a 1/0 t-0 -> without t-0
        add1 a 1/0 t-0 u-1 -> ok
        check a 1/0 t-0 -> ok
        check a 1/0 t-0 t-1 u-1 v-0 -> without t-1 v-0
        check a 1/1 t-0 -> Fenced
        check a 2/0 t-0 -> InvalidProducerId
        commit1 a 1/0 -> 1/0
        check a 1/0 t-0 -> Concurrent
        marked a -> commit1 1/0
        check a 1/0 t-0 -> without t-0
        ",
    );
}

#[test]
fn invalid_requests_are_refused() {
    let mut script = Script::new();
    let mut init = |id: &str, timeout_ms| {
        let request = InitProducerCommand {
            transactional_id: id.to_owned(),
            timeout_ms,
            current: None,
            new_producer_id: ProducerId(1),
        };
        script.decide(|table, now| table.init_producer(&request, now), shown)
    };
    assert_eq!(init("", 1), "InvalidRequest");
    assert_eq!(init(&"x".repeat(40_000), 1), "InvalidRequest");
    assert_eq!(init("a", 0), "InvalidTimeout");
    assert_eq!(init("a", 15 * 60_000 + 1), "InvalidTimeout");
    assert_eq!(init("a", 15 * 60_000), "1/0");
    // A transaction that would not fit into a record can still be ended.
    let mut many = |from: i32, count: i32| {
        let partitions = (from..from + count).collect();
        let request = AddPartitionsCommand {
            transactional_id: "a".to_owned(),
            producer: producer("1/0"),
            partitions: TransactionPartitions::from([("t".to_owned(), partitions)]),
            verify_only: false,
            version: 2,
            image_revision: 7,
        };
        let show = |_| "ok".to_owned();
        script.decide(
            |table, now| table.add_or_verify_partitions(&request, now),
            show,
        )
    };
    assert_eq!(many(0, 200_000), "ok");
    assert!(many(200_000, 100_000).starts_with("Coordinator(TooLarge"));
    assert_eq!(script.step("commit2 a 1/0"), "1/1");
}

#[test]
fn records_that_cannot_be_read_are_skipped() {
    let mut script = Script::new();
    script.step("init a");
    let strange: [(&'static [u8], Option<&'static [u8]>); 5] = [
        (b"", None),
        (b"\0\0\0\x05a", None),
        (b"\0\x09new", Some(b"?")),
        (b"\0\0\0\x01a", Some(b"\0\x63")),
        (b"\0\0\0\x01b", Some(b"")),
    ];
    let records = strange.map(|(key, value)| CoordinatorRecord {
        key: Bytes::from_static(key),
        value: value.map(Bytes::from_static),
    });
    script.apply(records.to_vec());
    assert_eq!(script.step("show a"), "Empty 1/0");
    assert_eq!(script.step("show b"), "nothing");
}
