//! The checker's combined mode is clean with a new seed.

use chronik_tests::checker::combined::{Options, run};
use chronik_tests::checker::run::seed_from_environment;

#[test]
fn an_episode_with_two_clusters_is_clean() {
    let outcome = run(&Options::new(seed_from_environment()), &|line| {
        println!("{line}")
    });
    assert!(outcome.finding.is_none(), "{outcome}");
}
