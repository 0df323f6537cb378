//! `chronik dev --demo` fills a cluster with what the console can show, and keeps it busy through faults.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::Value;

const DEADLINE: Duration = Duration::from_secs(120);

/// Reads a topic with kcat, and returns one line in this format for each committed record.
fn read(cluster: &Cluster, topic: &str, format: &str) -> String {
    let kcat = Kcat::of(cluster, topic, DEADLINE).as_user(cluster.login());
    kcat.read(&format!("-f {format}\\n"))
}

/// Waits until the demo has committed more payments, and its queue has further dead letters.
fn wait_for_progress(cluster: &Cluster) {
    for topic in ["demo.payments", "dlq.demo.emails"] {
        let count = || read(cluster, topic, "%o").lines().count();
        let before = count();
        wait_for(&format!("more records in {topic}"), DEADLINE, || {
            holds(count() > before, before)
        });
    }
}

#[test]
fn the_demo_has_schemas_lag_transactions_and_dead_letters_and_outlasts_a_broker() {
    let options = Options {
        demo: true,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("demo", options);
    let operator = Operator::of(&cluster);
    for (topic, field) in [
        ("demo.orders", "total_cents"),
        ("demo.customers", "country"),
    ] {
        let line = format!("topic consume {topic} --last 1 --values");
        let value: Value =
            serde_json::from_str(&operator.run(&line).output_of_success(&line)).unwrap();
        assert!(!value[field].is_null(), "{value}");
    }
    let groups = operator.chronik("group list");
    let lag = |name: &str| {
        let mut groups = groups["groups"].as_array().unwrap().iter();
        groups.find(|group| group["group_id"] == name).expect(name)["lag"].as_u64()
    };
    assert!(lag("demo.analytics") > lag("demo.billing"), "{groups}");
    let transactions = operator.chronik("transaction list");
    assert_eq!(
        transactions["transactions"][0]["transactional_id"],
        "demo.payments"
    );
    wait_for("dead letters with both reasons", DEADLINE, || {
        let headers = read(&cluster, "dlq.demo.emails", "%h");
        holds(
            headers.contains("count=1") && headers.contains("count=3"),
            headers,
        )
    });

    cluster.kill_9("broker-1");
    wait_for_progress(&cluster);
    // Each committed transaction has both its records.
    let payments = read(&cluster, "demo.payments", "%s");
    assert_eq!(
        payments.matches("debit").count(),
        payments.matches("credit").count()
    );
    cluster.assert_no_panic();
}

#[test]
fn the_demo_logs_in_to_a_secured_cluster_and_keeps_the_changes_of_its_user() {
    let options = Options {
        demo: true,
        secure: true,
        ..Options::smallest()
    };
    let mut cluster = Cluster::start_with("demo-secured", options);
    let operator = Operator::of(&cluster);
    operator.chronik("topic alter-config demo.orders --set retention.ms=7d --yes");
    operator.chronik("topic delete demo.customers -y");
    wait_for_progress(&cluster);
    cluster.kill_9_everything();
    cluster.launch();
    let orders = operator.chronik("topic describe demo.orders");
    assert_eq!(orders["configs"]["retention.ms"], "604800000");
    assert_ne!(read(&cluster, "demo.customers", "%k"), "");
    wait_for_progress(&cluster);
    cluster.stop();
}
