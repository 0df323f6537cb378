//! The balancer with real traffic, and among the faults of the consistency checker.

use std::time::Duration;

use chronik_tests::checker::run::{self, seed_from_environment};
use chronik_tests::cluster::{Cluster, EAGER_BALANCER, Options};
use chronik_tests::figures::report;
use chronik_tests::ledger::RunningProducer;
use chronik_tests::operator::Operator;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

#[test]
fn a_broker_that_leads_both_busy_topics_sheds_one() {
    let options = Options::one_controller()
        .with_settings("", &EAGER_BALANCER)
        .with_setting("CHRONIK_CONTROLLER_BALANCER__BUSY_BYTES_PER_SECOND", 1000);
    let mut cluster = Cluster::start_with("traffic", options);
    let rest = cluster.rest();
    // The numbers of leaders are as even as they can be.
    for (name, replicas) in [
        ("a", [1, 2, 3]),
        ("b", [1, 2, 3]),
        ("c", [2, 3, 1]),
        ("d", [3, 1, 2]),
    ] {
        rest.create_topic_in_the_end(&json!({"name": name, "assignments": [replicas]}), DEADLINE);
    }
    Operator::of(&cluster).chronik("balancer include a b c d");
    let arguments = words("-partitions 1 -until-told -records 3000000 -rate 1000 -timeout 600s");
    let producers = ["a", "b"].map(|topic| RunningProducer::start(&cluster, topic, &arguments));
    cluster.expect_metrics("controller", "balancer_moves_total{task=traffic} > 0");
    wait_for("two leaders", DEADLINE, || {
        let (a, b) = (rest.partition("a", 0)?, rest.partition("b", 0)?);
        holds(
            a.is_healthy() && b.is_healthy() && a.leader != b.leader,
            format!("{a:?} {b:?}"),
        )
    });
    for producer in producers {
        let produced = producer.finish(DEADLINE);
        produced.assert_at_least_acked(1);
        produced.verify(&cluster);
    }
    cluster.stop();
}

#[test]
fn clients_see_a_consistent_log_while_the_balancer_moves_replicas() {
    let options = run::Options {
        balancer: true,
        ..run::Options::new(seed_from_environment(), Duration::from_secs(120))
    };
    let outcome = run::run(&options, &|line| report(&format!("checker: {line}")));
    report(&format!("checker: {outcome}"));
    assert!(outcome.is_clean() && !outcome.moves.is_empty(), "{outcome}");
}
