//! The checker's combined mode: a new seed is clean, and the same judges find faults that release 0.2 is known to have.

use std::time::Duration;

use chronik_tests::checker::combined::{Options, Step, run};
use chronik_tests::checker::judge::Kind;
use chronik_tests::checker::run::seed_from_environment;
use chronik_tests::figures::report;

use crate::upgrade::release::Release;

/// It chooses the details of the steps, such as a failover that leaves records behind.
const SEED: u64 = 2;

#[test]
fn an_episode_with_two_clusters_is_clean() {
    let outcome = run(&Options::new(seed_from_environment()), &|line| {
        println!("{line}")
    });
    assert!(outcome.finding.is_none(), "{outcome}");
}

#[test]
fn faults_of_release_0_2_are_found() {
    let known = [
        (Step::Rights, Kind::Widened, "the standby allows"),
        (Step::Staged, Kind::Refused, "has lost rights"),
        (Step::Clone, Kind::Displaced, "a clone has registered"),
        (Step::Failover, Kind::FalseWord, "are not saved"),
    ];
    for (step, kind, text) in known {
        let options = Options {
            steps: vec![step],
            binary: Release::V0_2.binary(),
            bound: Duration::from_secs(30),
            ..Options::new(SEED)
        };
        let outcome = run(&options, &|line| println!("{line}"));
        let finding = outcome.finding.as_ref();
        assert!(
            finding.is_some_and(|it| it.kind == kind && it.what.contains(text)),
            "{outcome}"
        );
        report(&format!("checker, release 0.2: {outcome}"));
        let _ = std::fs::remove_dir_all(&outcome.folder);
    }
}
