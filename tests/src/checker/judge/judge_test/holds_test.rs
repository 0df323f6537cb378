//! Tests of the judge with a partition of three records that is held for the slow group, whose reader is 7.

use super::*;

/// The read back finds only the last record.
fn check_hold(lines: &str, kinds: &[Kind]) -> Verdict {
    let lines = format!(
        "reader 7 slow; {TWO}; send 1/2; ok 1/2 2; {lines}; readback 9; end 9 3; poll 9 2: 1/2; complete 9"
    );
    let verdict = verdict_of(&[RetentionRule::Held], &lines);
    assert_eq!(
        Vec::from_iter(verdict.counts.keys().copied()),
        kinds,
        "{lines}: {verdict}"
    );
    verdict
}

#[test]
fn retention_may_delete_below_a_commit_even_if_its_outcome_is_unknown() {
    let verdict = check_hold("poll 7 0: 1/0 1/1; commit 5 7 2", &[]);
    assert_eq!(verdict.notes[DELETED_BEHIND_HOLD], 2);
}

#[test]
fn a_deletion_at_or_above_the_committed_offset_is_found() {
    let verdict = check_hold(
        "poll 7 0: 1/0 1/1; commit 5 7 1; committed 5",
        &[Kind::Lost],
    );
    assert_eq!(verdict.counts[&Kind::Lost], 1);
    assert_eq!(check_hold("", &[Kind::Lost]).counts[&Kind::Lost], 2);
}

#[test]
fn a_gap_is_found_although_the_group_has_committed_past_it() {
    check_hold("poll 7 1: 1/1; commit 5 7 2", &[Kind::Skipped]);
    // It does not help that another reader got the record.
    check_hold(
        "poll 7 0: 1/0; poll 8 1: 1/1; poll 7 2: 1/2; commit 5 7 3",
        &[Kind::Skipped],
    );
}
