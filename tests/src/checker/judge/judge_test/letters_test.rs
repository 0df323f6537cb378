//! Tests of the judge with dead letters, for a limit of 3 deliveries. `letter 9 1 3 exhausted: 1/1` is what reader 9
//! found for offset 1: a letter after 3 deliveries, with a copy of 1/1. It is at offset 0 of partition 1, in epoch 2.

use super::*;

/// The record at offset 0 is accepted, and `lines` say what happens to the one at offset 1.
fn check_letters(lines: &str, kinds: &[Kind]) -> Verdict {
    let lines = format!(
        "shared; {TWO}; delivered 1 3 0 1 accept: 1/0; {}; {lines}",
        read_by_all("1/0 1/1")
    );
    let verdict = verdict_of(
        &[
            RetentionRule::All,
            RetentionRule::Letters { delivery_limit: 3 },
        ],
        &lines,
    );
    assert_eq!(
        Vec::from_iter(verdict.counts.keys().copied()),
        kinds,
        "{lines}: {verdict}"
    );
    verdict
}

const REJECTED: &str = "delivered 5 3 1 1 reject: 1/1";
const EXHAUSTED: &str = "letter 9 1 3 exhausted: 1/1";

#[test]
fn a_letter_finishes_a_record_and_may_be_repeated() {
    let letter = "letter 9 1 1 rejected: 1/1";
    let verdict = check_letters(&format!("{REJECTED}; {letter}; {letter}"), &[]);
    assert_eq!(verdict.notes[REJECTED_LETTERS], 1);
    // Faults may have lost all deliveries.
    assert_eq!(check_letters(EXHAUSTED, &[]).notes[EXHAUSTED_LETTERS], 1);
}

#[test]
fn a_missing_letter_is_found() {
    check_letters(REJECTED, &[Kind::Unseen]);
    check_letters("delivered 5 3 1 3 release: 1/1", &[Kind::Unseen]);
    let again = format!("{EXHAUSTED}; readback 8; end 8 2; poll 8 0: 1/0 1/1; complete 8");
    check_letters(&again, &[Kind::Lost]);
    check_letters(&format!("{again}; letter 8 1 3 exhausted: 1/1"), &[]);
}

#[test]
fn a_letter_of_no_record_or_with_another_copy_is_found() {
    check_letters(
        &format!("{EXHAUSTED}; letter 9 2 3 exhausted: 1/1"),
        &[Kind::Phantom],
    );
    check_letters(
        &format!("{EXHAUSTED}; letter 9 1 3 exhausted: 1/0"),
        &[Kind::Corrupt],
    );
}

#[test]
fn a_delivery_count_beyond_the_limit_is_found() {
    check_letters("delivered 5 3 1 3 accept: 1/1", &[]);
    check_letters("delivered 5 3 1 4 accept: 1/1", &[Kind::OverLimit]);
    check_letters("letter 9 1 4 exhausted: 1/1", &[Kind::OverLimit]);
}

#[test]
fn a_letter_with_an_untrue_cause_is_found() {
    check_letters("letter 9 1 2 exhausted: 1/1", &[Kind::FalseLetter]);
    check_letters(
        "delivered 5 3 1 1 release: 1/1; letter 9 1 1 rejected: 1/1",
        &[Kind::FalseLetter],
    );
}

#[test]
fn a_letter_after_an_acceptance_that_has_succeeded_is_found() {
    for (lines, kinds) in [
        (
            "accepted 5; ask 7; watermark 7 2 0 p1",
            &[Kind::FalseLetter][..],
        ),
        // The acceptance may have failed.
        ("ask 7; watermark 7 2 0 p1", &[]),
        // In these, the letter may have been there before the acceptance.
        ("accepted 5; ask 7; watermark 7 2 1 p1", &[]),
        ("ask 7; accepted 5; watermark 7 2 0 p1", &[]),
        ("accepted 5; ask 7; watermark 7 1 0 p1", &[]),
    ] {
        check_letters(
            &format!("delivered 5 3 1 3 accept: 1/1; {lines}; {EXHAUSTED}"),
            kinds,
        );
    }
}
