//! Tests of the judge with histories of transactions, and of a partition that was copied in transactions.

use super::*;

/// Transaction 7 of client 5 has a value in each of two partitions.
const SENT: &str = "send 5/0 7; send 5/0 7 p1";
const COMMITTED: &str = "ending 7 commit; ok 5/0 0; ok 5/0 0 p1";

/// Asserts that exactly these kinds of anomaly are found in two partitions that only have transactions. `first` and
/// `second` are read back from them.
fn check_both(lines: &str, [first, second]: [&str; 2], kinds: &[Kind]) {
    let poll = |values: &str, suffix: &str| match values {
        "" => String::new(),
        values => format!("poll 9 0: {values}{suffix}; "),
    };
    let (first, second) = (poll(first, ""), poll(second, " p1"));
    let lines = format!("{lines}; readback 9; {first}{second}complete 9");
    let verdict = verdict_of(&[RetentionRule::Committed; 2], &lines);
    let found: Vec<Kind> = verdict.counts.keys().copied().collect();
    assert_eq!(found, kinds, "{verdict}");
}

#[test]
fn whole_transactions_pass() {
    check_both(&format!("{SENT}; {COMMITTED}"), ["5/0", "5/0"], &[]);
    // Another one was aborted, and leaves a hole in the sequence of the client.
    let aborted = "send 5/1 8; ending 8 abort; fail 5/1; send 5/2 9; ending 9 commit; ok 5/2 1";
    let lines = format!("{SENT}; {COMMITTED}; {aborted}");
    check_both(&lines, ["5/0 5/2", "5/0"], &[]);
}

#[test]
fn values_of_an_aborted_transaction_are_found() {
    let aborted = "send 5/1 8; ending 8 abort; fail 5/1";
    let lines = format!("{SENT}; {COMMITTED}; {aborted}");
    let kinds = [Kind::FailedRead, Kind::ReadTooEarly];
    check_both(&lines, ["5/0 5/1", "5/0"], &kinds);
}

#[test]
fn values_that_are_read_before_the_commit_are_found() {
    let early = format!("{SENT}; poll 8 0: 5/0; {COMMITTED}");
    check_both(&early, ["5/0", "5/0"], &[Kind::ReadTooEarly]);
}

#[test]
fn half_a_transaction_is_found() {
    let committed = format!("{SENT}; {COMMITTED}");
    check_both(&committed, ["5/0", ""], &[Kind::Lost, Kind::Torn]);
    // If its client was not told the outcome, everything may be there or nothing.
    let unknown = "send 5/1 8; send 5/1 8 p1; ending 8 commit; unknown 5/1; unknown 5/1 p1";
    let lines = format!("{committed}; {unknown}");
    check_both(&lines, ["5/0", "5/0"], &[]);
    check_both(&lines, ["5/0 5/1", "5/0 5/1"], &[]);
    check_both(&lines, ["5/0 5/1", "5/0"], &[Kind::Torn]);
}

#[test]
fn a_copy_has_every_value_once() {
    let check = |copy: &str, kinds: &[Kind]| {
        let all = "0: 1/0 1/1";
        let lines = format!(
            "{TWO}; seek 1 0; poll 1 {all}; poll 2 {all}; readback 9; seek 9 0; end 9 2; \
             poll 9 {all}; poll 9 0: {copy} p1; complete 9"
        );
        let verdict = verdict_of(&[RetentionRule::All, RetentionRule::CopyOf(0)], &lines);
        let found: Vec<Kind> = verdict.counts.keys().copied().collect();
        assert_eq!(found, kinds, "{verdict}");
    };
    check("1/0 1/1", &[]);
    check("1/0", &[Kind::Lost]);
    check("1/0 1/1 1/0", &[Kind::Duplicated]);
    check("1/1 1/0", &[Kind::Reordered]);
}
