//! The checker's combined mode: a new seed is clean, and the same judges find faults that releases are known to have.

use std::time::Duration;

use chronik_tests::checker::combined::{Options, Step, run};
use chronik_tests::checker::judge::Kind;
use chronik_tests::checker::run::seed_from_environment;
use chronik_tests::figures::report;

use crate::upgrade::release::Release;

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
    // With this seed, the failover leaves records behind.
    assert_found(Release::V0_2, 2, &known);
}

#[test]
fn faults_of_release_0_3_are_found() {
    let known = [
        (Step::Reset, Kind::Lost, "in checker-a-"),
        (Step::Tier, Kind::Lost, "in checker-tier-"),
        (Step::Policy, Kind::Lost, "in checker-policy-"),
    ];
    // With this seed, the source is reset, a leader loses its disk, and a failover follows a change to compaction.
    assert_found(Release::V0_3, 4, &known);
}

/// Each step runs alone, and must end with an anomaly of its kind that has its text.
fn assert_found(release: Release, seed: u64, known: &[(Step, Kind, &str)]) {
    for &(step, kind, text) in known {
        let options = Options {
            steps: vec![step],
            binary: release.binary(),
            bound: Duration::from_secs(30),
            ..Options::new(seed)
        };
        let outcome = run(&options, &|line| eprintln!("{line}"));
        let finding = outcome.finding.as_ref();
        assert!(
            finding.is_some_and(|it| it.kind == kind && it.what.contains(text)),
            "{outcome}"
        );
        report(&format!(
            "checker, release {}: {outcome}",
            release.version()
        ));
        let _ = std::fs::remove_dir_all(&outcome.folder);
    }
}
