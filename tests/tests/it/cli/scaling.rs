//! `chronik cluster scale`, which the hooks of the Helm chart run.

use chronik_tests::cluster::Options;
use chronik_tests::operator::Operator;
use serde_json::json;

use super::{create, start, text};

#[test]
fn brokers_are_emptied_before_they_leave_and_a_refusal_is_taken_back() {
    let mut cluster = start("cli-scale", Options::one_controller());
    let operator = Operator::of(&cluster);
    // No scale-down drains a broker below one that stays.
    text(&operator, "broker drain 2 --decommission");
    let kept = operator.run("cluster scale prepare --brokers 3 --rollback");
    assert!(
        kept.success && kept.stderr.contains("broker undrain 2"),
        "{kept:?}"
    );
    text(&operator, "broker undrain 2");

    create(
        &cluster,
        &json!({"name": "orders", "assignments": [[3, 1], [2, 3]]}),
    );
    operator.assert_fails("cluster scale finish --brokers 2", "it holds 2 replicas");
    operator.assert_fails("cluster scale prepare --brokers 1", "drain of broker 2");
    assert_eq!(operator.chronik("broker describe 3")["drain"], "none");

    for _ in 0..2 {
        text(&operator, "cluster scale prepare --brokers 2");
        assert_eq!(operator.chronik("broker describe 3")["replica_count"], 0);
    }
    let kept = operator.run("cluster scale prepare --brokers 3");
    assert!(
        kept.success && kept.stderr.contains("broker undrain 3"),
        "{kept:?}"
    );
    // Only a rollback takes the scale-down back.
    text(&operator, "cluster scale prepare --brokers 3 --rollback");
    assert_eq!(operator.chronik("broker describe 3")["drain"], "none");
    text(&operator, "cluster scale prepare --brokers 2");
    cluster.kill_9("broker-3");
    for _ in 0..2 {
        text(&operator, "cluster scale finish --brokers 2");
        operator.assert_fails("broker describe 3", "404");
    }

    cluster.kill_9("controller-1");
    let prepare = "cluster scale prepare --timeout-ms 1 --brokers 2";
    for unchanged in ["", " --previous-brokers 2"] {
        text(&operator, &format!("{prepare} --if-reachable{unchanged}"));
    }
    for flags in [
        "",
        " --if-reachable --previous-brokers 3",
        " --if-reachable --previous-controllers 3 --controllers 1 --rpc-address c{id}:1 --rest-address c{id}:2",
    ] {
        operator.assert_fails(&format!("{prepare}{flags}"), "cannot list the brokers");
    }
    cluster.assert_no_panic();
    cluster.stop();
}
