//! The short run of the consistency checker: 25 s of faults, then the judge. `CHRONIK_CHECKER_SEED` repeats the faults
//! of an earlier run; `make check-consistency` runs longer.

use std::time::Duration;

use chronik_tests::checker::judge::{DELETED_BEHIND_HOLD, EXHAUSTED_LETTERS, REJECTED_LETTERS};
use chronik_tests::checker::run::{Options, run, seed_from_environment};
use chronik_tests::checker::schedule::FaultFamily;
use chronik_tests::figures::report;

#[test]
fn clients_see_a_consistent_log_whatever_fails() {
    let mut options = Options::new(seed_from_environment(), Duration::from_secs(25));
    // Overload takes minutes to drain beside other tests, so it is left to the longer runs.
    options
        .families
        .retain(|family| *family != FaultFamily::Overload);
    options.shape.has_least_memory = false;
    // The usual rate is itself an overload for the `dev` build on two cores.
    options.rate = 20;
    let outcome = run(&options, &|line| report(&format!("checker: {line}")));
    report(&format!("checker: {outcome}"));
    assert!(
        outcome.is_clean(),
        "repeat with CHRONIK_CHECKER_SEED={}: {outcome}",
        outcome.seed
    );
    // A run with hardly any faults or records would prove hardly anything.
    let faults: usize = outcome.faults.values().sum();
    assert!(faults >= 2 && outcome.verdict.acked >= 500, "{outcome}");
    assert!(outcome.copies > 0, "no replica copied a log: {outcome}");
    for note in [REJECTED_LETTERS, EXHAUSTED_LETTERS, DELETED_BEHIND_HOLD] {
        assert!(
            outcome.verdict.notes.contains_key(note),
            "no {note}: {outcome}"
        );
    }
}
